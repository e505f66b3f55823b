//! Decides when `apply` next works on the backlog of a member.
//!
//! One database session serves all members. A failed attempt or a migration can take long although
//! it costs its owner only one small operation, so each is followed by a rest for that owner.

use std::time::Duration;

use tokio::time::Instant;

/// The delay after a failed attempt. It doubles up to `DELAY_MOST`, which is how long an operator
/// who has removed the cause has to wait.
const DELAY_LEAST: Duration = Duration::from_millis(500);
const DELAY_MOST: Duration = Duration::from_secs(4);
/// The rest after a failed attempt is this many times its duration, so that a paused member takes
/// at most a fifth of the session's time.
const FAILURE_REST_FACTOR: u32 = 4;
/// A migration that takes longer than this is followed by a rest of the same length, up to
/// `MIGRATION_REST_MOST`. Further migrations that arrive in the meantime are combined into one.
const SLOW_MIGRATION: Duration = Duration::from_millis(250);
const MIGRATION_REST_MOST: Duration = Duration::from_secs(10);

/// The times at which a member's backlog may be applied. The default is at once.
#[derive(Debug, Default)]
pub(super) struct Retry {
    rests_until: Option<Instant>,
    failed_at: Option<Instant>,
    delay: Duration,
}

impl Retry {
    /// Returns the time from `now` until the next attempt.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        let delayed_until = self.failed_at.map(|at| at + self.delay);
        let due = self.rests_until.max(delayed_until);
        due.map_or(Duration::ZERO, |due| due.saturating_duration_since(now))
    }

    pub(super) fn is_resting(&self, now: Instant) -> bool {
        self.rests_until.is_some_and(|until| now < until)
    }

    pub(super) fn on_failure(&mut self, now: Instant, took: Duration) {
        self.rests_until = Some(now + took * FAILURE_REST_FACTOR);
        self.failed_at = Some(now);
        self.delay = (self.delay * 2).clamp(DELAY_LEAST, DELAY_MOST);
    }

    pub(super) fn on_migration(&mut self, now: Instant, took: Duration) {
        if took > SLOW_MIGRATION {
            self.rests_until = Some(now + took.min(MIGRATION_REST_MOST));
        }
    }

    /// Shortens the delay, because the member's new changes may have corrected the fault.
    pub(super) fn on_changes(&mut self) {
        self.delay = self.delay.min(DELAY_LEAST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_changes_shorten_the_delay_but_not_the_rest_after_a_slow_failure() {
        let (mut retry, now) = (Retry::default(), Instant::now());
        assert_eq!(retry.wait(now), Duration::ZERO);
        for _ in 0..10 {
            retry.on_failure(now, Duration::ZERO);
        }
        assert_eq!(retry.wait(now), DELAY_MOST);
        retry.on_changes();
        assert_eq!(retry.wait(now), DELAY_LEAST);
        retry.on_failure(now, Duration::from_secs(60));
        retry.on_changes();
        assert_eq!(retry.wait(now), Duration::from_secs(240));
    }

    #[test]
    fn only_a_slow_migration_is_followed_by_a_rest() {
        let (mut retry, now) = (Retry::default(), Instant::now());
        retry.on_migration(now, SLOW_MIGRATION);
        assert!(!retry.is_resting(now));
        retry.on_migration(now, Duration::from_secs(600));
        assert!(retry.is_resting(now));
        assert!(!retry.is_resting(now + MIGRATION_REST_MOST));
    }
}
