//! A rate limit without a lock (the generic cell rate algorithm).
//!
//! The only state is the time until which the caller has used up its allowance. A request is
//! admitted if that time is less than one burst ahead, and then moves it forward by its cost. A
//! request that costs more than a burst is therefore admitted too, and delays the following ones.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const SECOND_NS: u64 = 1_000_000_000;

/// Limits how many units may be used per second.
#[derive(Debug)]
pub(super) struct Rate {
    start: Instant,
    /// The time that one unit costs.
    unit_ns: u64,
    /// How far ahead of the clock a caller may be.
    burst_ns: u64,
    /// The time since `start` until which the allowance is used up.
    used_until_ns: AtomicU64,
}

impl Rate {
    /// Allows `count` units per second, all of which may be used at once.
    pub(super) fn per_second(count: NonZeroU32) -> Self {
        Self::new(SECOND_NS / u64::from(count.get()), count.get())
    }

    /// Allows one unit every `unit_ns`, and `burst` units at once.
    pub(super) fn new(unit_ns: u64, burst: u32) -> Self {
        Self {
            start: Instant::now(),
            unit_ns,
            burst_ns: unit_ns * u64::from(burst),
            used_until_ns: AtomicU64::new(0),
        }
    }

    /// Uses one unit, or returns how long to wait for it.
    pub(super) fn take(&self) -> Result<(), Duration> {
        self.take_at(self.now_ns(), 0, 1)
    }

    /// Raises the cost of a request that has taken one unit to `count` units.
    pub(super) fn raise_to(&self, count: u64) -> Result<(), Duration> {
        self.take_at(self.now_ns(), 1, count.saturating_sub(1))
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Uses `more` units for a request that has already `paid` some.
    fn take_at(&self, now_ns: u64, paid: u64, more: u64) -> Result<(), Duration> {
        let limit_ns = now_ns + self.burst_ns + paid * self.unit_ns - self.unit_ns;
        let used = |until: u64| {
            if until > limit_ns {
                return None;
            }
            Some(until.max(now_ns) + more * self.unit_ns)
        };

        let order = Ordering::Relaxed;
        match self.used_until_ns.try_update(order, order, used) {
            Ok(_) => Ok(()),
            Err(until) => Err(Duration::from_nanos(until - limit_ns)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn a_burst_is_admitted_and_the_next_request_waits_for_one_unit() {
        let rate = Rate::new(100 * MS, 10);
        assert!((0..10).all(|_| rate.take_at(0, 0, 1).is_ok()));
        assert_eq!(rate.take_at(0, 0, 1), Err(Duration::from_millis(100)));
        assert_eq!(rate.take_at(100 * MS, 0, 1), Ok(()));
    }

    #[test]
    fn a_request_larger_than_the_burst_is_admitted_once_and_paid_for_in_full() {
        let rate = Rate::new(100 * MS, 10);
        assert!((0..2).all(|_| rate.take_at(0, 0, 1).is_ok()));
        assert_eq!(rate.take_at(0, 1, 99), Ok(()));
        assert!(rate.take_at(0, 1, 99).is_err(), "the second large request");
        assert_eq!(rate.take_at(0, 0, 1), Err(Duration::from_millis(9_200)));
    }
}
