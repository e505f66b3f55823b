//! A retry delay that doubles after every attempt (exponential backoff).

use std::time::Duration;

/// Produces the delays `min`, `2 * min`, `4 * min` and so on, none of them longer than `max`.
///
/// It reads no clock and has no randomness. The caller sleeps, and adds jitter if it needs any.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Returns a backoff whose first delay is `min`. Pass [`Duration::MAX`] for no upper limit.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            next: min,
        }
    }

    /// Returns the delay before the next attempt, and doubles the delay that follows it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next.min(self.max);
        self.next = delay.saturating_mul(2);
        delay
    }

    /// Starts again with the shortest delay, for example after a success.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_limit_until_it_is_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(20));
        let delays = [(); 5].map(|()| backoff.next_delay().as_secs());
        assert_eq!(delays, [3, 6, 12, 20, 20]);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 3);
    }

    #[test]
    fn an_unlimited_delay_does_not_overflow() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::MAX);
        let longest = (0..100).map(|_| backoff.next_delay()).max();
        assert_eq!(longest, Some(Duration::MAX));
    }
}
