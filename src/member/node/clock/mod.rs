//! The driver's monotonic clock, which starts at the wall clock's time.
//!
//! Timers use the monotonic clock, so setting the system time does not affect them. Only timestamps
//! follow the wall clock.
//!
//! `timers` holds the deadlines of one state machine, and `trusted_time` decides whether the wall
//! clock is plausible.

pub(crate) mod timers;
pub mod trusted_time;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use consortium_machine::Time;

/// A clock that never goes backwards, and counts from the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
    base: Time,
}

impl Clock {
    /// Starts a clock at the current wall clock time.
    pub(crate) fn start() -> Self {
        Self {
            start: Instant::now(),
            base: Self::wall(),
        }
    }

    /// Returns the wall clock time, which may have been adjusted since the start.
    pub(crate) fn wall() -> Time {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        Time(micros(since.unwrap_or_default()))
    }

    /// Returns the monotonic time.
    pub(crate) fn now(&self) -> Time {
        Time(self.base.0 + micros(self.start.elapsed()))
    }

    /// Returns the time remaining until `deadline`.
    pub(crate) fn until(&self, deadline: Time) -> Duration {
        Duration::from_micros((deadline - self.now()).0)
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
