//! Uses the wall clock to timestamp our proposals and to check the timestamps of other leaders.
//!
//! Timers never use the wall clock, so it may jump in either direction. A proposal that may already
//! have been decided is never checked against the clock, so the clock cannot affect safety.
//!
//! If the driver reports a *trusted time*, we neither propose nor vote for a time that is more than
//! [`JUMP_MAX`] later. We still vote for earlier times, so our own wrong clock stops no block.

use consortium_committee::MemberId;
use consortium_machine::{Span, Time};

use crate::ledger::TIMESTAMP_US_MAX;

/// How far a leader's clock may be ahead of ours before we refuse to vote for its new proposals.
pub const SKEW_MAX: Span = Span::from_ms(600_000);

/// How far the time may jump without the operator's confirmation. With 60 days, a ledger resumes by
/// itself after a shutdown of several weeks, but never follows a clock into the wrong year.
#[doc(hidden)]
pub const JUMP_MAX: Span = Span::from_ms(60 * 86_400_000);

/// A leader whose new proposals we reject, because its clock is too far ahead of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Untimely {
    /// The leader's ID.
    pub leader: MemberId,
    /// How far its clock is ahead of ours.
    pub ahead: Span,
}

/// The wall clock as the driver last reported it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallClock {
    /// The wall clock's offset, in microseconds, from the monotonic time that is passed with each
    /// input.
    ahead_us: i64,
    trusted: Option<Time>,
    untimely: Option<Untimely>,
}

impl WallClock {
    /// Records the wall clock time (`wall`) that corresponds to the monotonic time `now`.
    pub(crate) fn set(&mut self, now: Time, wall: Time) {
        let signed = |time: Time| i64::try_from(time.0).unwrap_or(i64::MAX);
        self.ahead_us = signed(wall) - signed(now);
    }

    pub(crate) fn set_trusted(&mut self, trusted: Time) {
        self.trusted = Some(trusted);
    }

    /// Returns whether we may start a block with the time of our own clock.
    pub(crate) fn is_plausible(&self, now: Time) -> bool {
        self.allows(self.at(now))
    }

    fn allows(&self, time: Time) -> bool {
        self.trusted.is_none_or(|it| time - it <= JUMP_MAX)
    }

    pub(crate) fn untimely(&self) -> Option<Untimely> {
        self.untimely
    }

    /// Returns the timestamp for a proposal that is made at `now`. Without a leader, the others may
    /// need our part of a block although our clock is implausible. It then has the trusted time.
    pub(crate) fn timestamp(&self, now: Time) -> u64 {
        let instead = self.trusted.filter(|_| !self.is_plausible(now));
        instead.unwrap_or(self.at(now)).0.min(TIMESTAMP_US_MAX)
    }

    /// Returns whether the timestamp of a new proposal by `leader` is acceptable.
    pub(crate) fn accepts(&mut self, now: Time, leader: Option<MemberId>, time_us: u64) -> bool {
        let ahead = Time(time_us) - self.at(now);
        let is_timely = ahead <= SKEW_MAX;
        let leader = leader.filter(|_| !is_timely);
        self.untimely = leader.map(|leader| Untimely { leader, ahead });
        is_timely && self.allows(Time(time_us))
    }

    fn at(&self, now: Time) -> Time {
        Time(now.0.saturating_add_signed(self.ahead_us))
    }
}
