//! Keeps a member from blaming the leader for its own delays.
//!
//! Progress is counted when a block has executed, and every vote waits for the log. All members
//! execute and write the same data, so a large block or a stalled disk tends to delay them all at
//! once. Another leader would not help, and the progress timer is therefore extended.
//!
//! A faulty leader gains little from this. A block that extends the timer has transactions, so it
//! will count as progress anyway. Flooding our disk gains at most [`STALLS_MAX`] for each of the
//! timer's two halves.

use consortium_machine::{Span, Time};

/// The log has stalled once it has completed no write for this long. The timeout allows for shorter
/// syncs.
const SYNC_MAX: Span = Span::from_ms(25);
/// The most by which stalls of the log extend one run of the timer.
const STALLS_MAX: Span = Span::from_ms(1_000);
/// How often an expired timer is checked while a block executes.
const EXECUTION_POLL: Span = Span::from_ms(50);

/// The time that this member has lost since the progress timer was set.
#[derive(Debug, Default)]
pub(crate) struct OwnDelays {
    /// From when the log's current write counts as a stall that is not in `stalled` yet.
    stalls_at: Option<Time>,
    stalled: Span,
    /// The part of `stalled` by which the timer has already been extended.
    granted: Span,
}

impl OwnDelays {
    /// Records that the progress timer has restarted.
    pub(crate) fn restart(&mut self, now: Time) {
        self.count_stall(now);
        self.stalled = Span(0);
        self.granted = Span(0);
    }

    /// Records that the log has begun its next write, or has none left.
    pub(crate) fn on_log(&mut self, now: Time, is_writing: bool) {
        self.count_stall(now);
        self.stalls_at = is_writing.then_some(now + SYNC_MAX);
    }

    /// Returns how much longer the expired progress timer must run, if at all. `is_executing` says
    /// whether the application is executing transactions.
    pub(crate) fn extension(&mut self, now: Time, is_executing: bool) -> Option<Span> {
        if is_executing {
            return Some(EXECUTION_POLL);
        }

        self.count_stall(now);
        let owed = Span(self.stalled.0 - self.granted.0);
        self.granted = self.stalled;
        (owed > Span(0)).then_some(owed)
    }

    fn count_stall(&mut self, now: Time) {
        if let Some(stalls_at) = self.stalls_at
            && stalls_at < now
        {
            self.stalled = Span(self.stalled.0 + (now - stalls_at).0).min(STALLS_MAX);
            self.stalls_at = Some(now);
        }
    }
}
