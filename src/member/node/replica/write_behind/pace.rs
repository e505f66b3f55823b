//! Spreads the pages of one commit over time, as PostgreSQL does for a checkpoint.
//!
//! A sync of the log waits for everything that the disk is already writing. If a commit wrote its
//! pages at full speed, votes would be delayed for seconds, and the leader could be replaced. The
//! written share of the pages therefore follows the time, or the growth of the next commit if that
//! is faster.

use std::time::{Duration, Instant};

/// The lowest rate of writing. Any disk has room for it beside the log, and it lets a small commit
/// finish soon.
const BYTES_PER_SECOND_MIN: f64 = (8 << 20) as f64;
/// The longest time for one commit. A longer time writes a frequently changed page less often, but
/// leaves more of the log to replay after a crash.
const LENGTH_MAX: Duration = Duration::from_secs(20);

/// The schedule of one commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    start: Instant,
    length: Duration,
    total_bytes: usize,
}

impl Pace {
    /// Returns the schedule for `total_bytes` of pages. Its longest time is scaled by `stagger`.
    pub(super) fn new(start: Instant, total_bytes: usize, stagger: f64) -> Self {
        let at_lowest_rate = Duration::from_secs_f64(total_bytes as f64 / BYTES_PER_SECOND_MIN);
        Self {
            start,
            length: at_lowest_rate.min(LENGTH_MAX.mul_f64(stagger)),
            total_bytes,
        }
    }

    /// Returns when the next pages are due, if `left_bytes` remain.
    pub(super) fn due(&self, left_bytes: usize) -> Instant {
        self.start + self.length.mul_f64(self.written_share(left_bytes))
    }

    /// Returns whether the next commit, whose buffer is filled to the share `fullness`, would be
    /// full before this one has finished.
    pub(super) fn is_overtaken(&self, left_bytes: usize, fullness: f64) -> bool {
        self.written_share(left_bytes) < fullness
    }

    fn written_share(&self, left_bytes: usize) -> f64 {
        1.0 - left_bytes as f64 / self.total_bytes.max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn pages_are_due_at_an_even_rate_that_ends_within_the_longest_time() {
        let start = Instant::now();
        for (total_mib, stagger, length_ms) in
            [(4, 1.0, 500), (80, 0.75, 10_000), (800, 0.75, 15_000)]
        {
            let pace = Pace::new(start, total_mib * MIB, stagger);
            for quarters in 0..=4 {
                let due = pace.due(total_mib * MIB / 4 * (4 - quarters)) - start;
                assert_eq!(due.as_millis() as usize, length_ms / 4 * quarters);
            }
        }
    }

    #[test]
    fn the_next_commit_may_fill_only_as_fast_as_this_one_is_written() {
        let pace = Pace::new(Instant::now(), 100 * MIB, 1.0);
        assert!(!pace.is_overtaken(50 * MIB, 0.4));
        assert!(pace.is_overtaken(50 * MIB, 0.6));
        assert!(pace.is_overtaken(1, 1.0));
    }
}
