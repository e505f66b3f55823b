//! A member's clock, which may be offset, may drift and may jump.
//!
//! A real member reads the wall clock when it starts, and runs its timers on a monotonic clock from
//! then on. A jump therefore affects the wall clock immediately, but affects timers only after a
//! restart.

use consortium_machine::{Span, Time};

const MILLION: i64 = 1_000_000;

/// Converts the simulation's true time into the time that a member sees.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// The offset from the simulation's true time.
    ahead_us: i64,
    /// How much faster than the true time this clock runs, in parts per million.
    drift: i64,
    /// How far the wall clock has jumped since the member started.
    jumped_us: i64,
}

impl Clock {
    /// Returns a clock that is `ahead_us` ahead at the time `beginning`, and drifts from there.
    pub(crate) fn new(ahead_us: i64, drift: i64, beginning: u64) -> Self {
        // `read` computes the drift as if it had accumulated since the Unix epoch. Subtract the
        // drift that would have accumulated before the simulation began.
        let gained = gain(signed(beginning), drift);
        let ahead_us = ahead_us - gained;
        Self {
            ahead_us,
            drift,
            jumped_us: 0,
        }
    }

    /// Sets the monotonic clock to the wall clock, as happens when a member starts.
    pub(crate) fn start(&mut self) {
        self.ahead_us += std::mem::take(&mut self.jumped_us);
    }

    /// Returns the wall clock's reading at the true time `now`.
    pub(crate) fn wall(&self, now: u64) -> Time {
        Time(self.read(now).0.saturating_add_signed(self.jumped_us))
    }

    /// Returns the monotonic clock's reading at the true time `now`.
    pub(crate) fn read(&self, now: u64) -> Time {
        let now = signed(now);
        let shown = now + gain(now, self.drift) + self.ahead_us;
        Time(u64::try_from(shown).unwrap_or_default())
    }

    /// Returns how much true time passes while this clock advances by `span`.
    pub(crate) fn lasts(&self, span: Span) -> u64 {
        let span = signed(span.0);
        let shorter = span.saturating_mul(self.drift) / MILLION;
        u64::try_from(span.saturating_sub(shorter)).unwrap_or_default()
    }

    /// Moves the wall clock by `by_us`.
    pub(crate) fn jump(&mut self, by_us: i64) {
        self.jumped_us += by_us;
    }

    /// Corrects the wall clock to `now`, as NTP eventually does.
    pub(crate) fn set(&mut self, now: u64) {
        self.jumped_us = signed(now) - signed(self.read(now).0);
    }
}

/// Returns the drift that accumulates during `us` microseconds. Its magnitude is less than `us`, so
/// a clock never runs backwards.
fn gain(us: i64, drift: i64) -> i64 {
    let seconds = us / MILLION;
    let rest = us % MILLION;
    seconds * drift + rest * drift / MILLION
}

fn signed(us: u64) -> i64 {
    i64::try_from(us).unwrap_or(i64::MAX)
}
