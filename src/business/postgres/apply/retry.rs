//! Decides when `apply` next works on the backlog of a member.
//!
//! One database session serves all members. An attempt can take long although it costs its owner
//! only one small operation, for example if it rewrites a table. A member that uses more than its
//! share of the session must therefore rest. Its changes then go to the backlog, which takes little
//! time, and its migrations are combined into one.

use std::mem;
use std::time::Duration;

use tokio::time::Instant;

/// The delay after a failed attempt. It doubles up to `DELAY_MOST`, which is how long an operator
/// who has removed the cause has to wait.
const DELAY_LEAST: Duration = Duration::from_millis(500);
const DELAY_MOST: Duration = Duration::from_secs(4);
/// The rest after a failed attempt is this many times its duration, so that a paused member takes
/// at most a fifth of the session's time.
const FAILURE_REST_FACTOR: u32 = 4;
/// The time that an attempt may take for each byte of new rows without counting as work. It is many
/// times what ordinary rows need, so a member is not slowed down merely because it writes a lot.
const ALLOWANCE_PER_BYTE: Duration = Duration::from_micros(1);
/// Work must be balanced by an equally long time without work. A member rests if it owes more than
/// `DEBT_MOST` of such time, but at most for `REST_MOST`.
const DEBT_MOST: Duration = Duration::from_secs(2);
const REST_MOST: Duration = Duration::from_secs(10);

/// The times at which a member's changes may be applied. The default is at once.
#[derive(Debug, Default)]
pub(super) struct Retry {
    rests_until: Option<Instant>,
    failed_at: Option<Instant>,
    delay: Duration,
    /// The part of the next attempt that does not count as work.
    allowance: Duration,
    /// When the member's work so far will have been balanced.
    balanced_at: Option<Instant>,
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

    pub(super) fn allow(&mut self, time: Duration) {
        self.allowance = self.allowance.saturating_add(time);
    }

    pub(super) fn on_new_rows(&mut self, bytes: usize) {
        self.allow(ALLOWANCE_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX));
    }

    /// Accounts for an attempt that ran from `start` until `now`, whether or not it succeeded.
    pub(super) fn on_attempt(&mut self, start: Instant, now: Instant) {
        let work = (now - start).saturating_sub(mem::take(&mut self.allowance));
        let earlier = self.balanced_at.filter(|at| *at > now - work);
        let balanced_at = earlier.unwrap_or(now - work) + work * 2;
        let debt = balanced_at
            .saturating_duration_since(now)
            .min(DEBT_MOST + REST_MOST);

        self.balanced_at = Some(now + debt);
        self.rests_until = Some(now + debt.saturating_sub(DEBT_MOST));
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
    fn a_slow_attempt_is_followed_by_a_rest_unless_it_wrote_many_new_rows() {
        let start = Instant::now();
        for (seconds, bytes, rest) in [(2, 0, 0), (5, 0, 3), (600, 0, 10), (600, 600 << 20, 0)] {
            let (mut retry, now) = (Retry::default(), start + Duration::from_secs(seconds));
            retry.on_new_rows(bytes);
            retry.on_attempt(start, now);
            assert_eq!(retry.wait(now), Duration::from_secs(rest));
            assert_eq!(retry.is_resting(now), rest > 0);
        }
    }

    #[test]
    fn many_quick_attempts_get_half_of_the_time() {
        let (mut retry, first) = (Retry::default(), Instant::now());
        let (mut now, each) = (first, Duration::from_millis(10));
        for _ in 0..10_000 {
            let start = now + retry.wait(now);
            now = start + each;
            retry.on_attempt(start, now);
        }
        assert_eq!(now + retry.wait(now) - first, each * 20_000 - DEBT_MOST);
    }
}
