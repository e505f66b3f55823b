//! Uses the wall clock to timestamp our proposals and to check the timestamps of other leaders.
//!
//! Timers never use the wall clock, so it may jump in either direction. A proposal that may already
//! have been decided is never checked against the clock, so the clock cannot affect safety.
//!
//! If the driver reports a *trusted time*, we neither propose nor vote for a time that is more than
//! [`JUMP_MAX`] later. If our own clock is that late, the trusted time takes its place.
//!
//! We also refuse a fresh proposal whose block would be more than [`SKEW_MAX`] in the past. Other
//! leaders then take over, and one with a correct clock orders the block. If every seat has led
//! without a block, too few running members agree on the time, because one has a wrong clock and
//! others are down. We then accept past times for a while, so that the ledger continues. We never
//! relax the check for future times, because the ledger's time cannot go back.

use consortium_committee::{MemberId, Regency, View};
use consortium_machine::{Span, Time};

use crate::ledger::TIMESTAMP_US_MAX;

/// How far a leader's clock may differ from ours before we refuse to vote for its new proposals.
pub const SKEW_MAX: Span = Span::from_ms(600_000);

/// How far the time may jump without the operator's confirmation. With 60 days, a ledger resumes by
/// itself after a shutdown of several weeks, but never follows a clock into the wrong year.
pub const JUMP_MAX: Span = Span::from_ms(60 * 86_400_000);

/// How long we accept past times after every seat has led in vain. The ledger then pauses for
/// another round of leaders, which replaces a slow leader if the missing members have returned.
const LENIENCE: Span = Span::from_ms(3_600_000);

/// The longest that we expect a leader to last without ordering a block. If a round of leaders took
/// longer than this for each seat, the ledger was idle and not stuck.
const TERM_MAX: Span = Span::from_ms(600_000);

/// A leader whose new proposals we reject, because its clock is too far ahead of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Untimely {
    /// The leader's ID.
    pub leader: MemberId,
    /// How far its clock is ahead of ours.
    pub ahead: Span,
}

/// A proposal that cannot have been decided in an earlier term.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreshProposal {
    pub(crate) regency: Regency,
    pub(crate) time: Time,
    /// The time of our newest block, below which the proposal's block cannot go.
    pub(crate) newest_block: Time,
    /// Whether too few members are running to replace its leader.
    pub(crate) is_only_leader: bool,
}

/// The wall clock as the driver last reported it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallClock {
    /// The wall clock's offset, in microseconds, from the monotonic time that is passed with each
    /// input.
    ahead_us: i64,
    trusted: Option<Time>,
    untimely: Option<Untimely>,
    /// The leader term and the monotonic time at which we first refused a past time, if no block
    /// has followed.
    refusing_since: Option<(Regency, Time)>,
    /// The monotonic time until which we accept past times.
    lenient_until: Option<Time>,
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
        self.trusted
            .is_none_or(|trusted| time - trusted <= JUMP_MAX)
    }

    /// Returns the latest time of a proposal that we would accept at `now`.
    pub(crate) fn latest(&self, now: Time) -> Time {
        let latest = self.at(now) + SKEW_MAX;
        match self.trusted {
            Some(trusted) => latest.min(trusted + JUMP_MAX),
            None => latest,
        }
    }

    pub(crate) fn untimely(&self) -> Option<Untimely> {
        self.untimely
    }

    /// Returns the timestamp for a proposal that is made at `now`. Without a leader, the others may
    /// need our part of a block although our clock is implausible. It then has the trusted time.
    pub(crate) fn timestamp(&self, now: Time) -> u64 {
        let time = match self.trusted {
            Some(trusted) if !self.is_plausible(now) => trusted,
            Some(_) | None => self.at(now),
        };
        time.0.min(TIMESTAMP_US_MAX)
    }

    /// Returns whether the timestamp of `proposal` is acceptable.
    pub(crate) fn accepts(&mut self, now: Time, view: &View, proposal: FreshProposal) -> bool {
        let FreshProposal {
            regency,
            time,
            newest_block,
            is_only_leader,
        } = proposal;

        let ahead = time - self.at(now);
        if ahead > SKEW_MAX {
            let leader = view.member(view.leader(regency));
            self.untimely = leader.map(|leader| Untimely { leader, ahead });
            return false;
        }
        self.untimely = None;

        if !self.allows(time) {
            return false;
        }

        let is_past = Time(self.timestamp(now)) - time.max(newest_block) > SKEW_MAX;
        !is_past || is_only_leader || self.accepts_past(now, view, regency)
    }

    fn accepts_past(&mut self, now: Time, view: &View, regency: Regency) -> bool {
        if self.lenient_until.is_some_and(|until| now < until) {
            return true;
        }

        // A refusal from long ago shows only that the ledger was idle, so the count starts again.
        let seats = view.sizes().n as u64;
        let is_recent = |(_, at): &(Regency, Time)| now - *at <= Span(seats * TERM_MAX.0);
        self.refusing_since = self.refusing_since.filter(is_recent);

        let (since, _) = *self.refusing_since.get_or_insert((regency, now));
        let has_everyone_led = regency.0.saturating_sub(since.0) >= seats;
        if !has_everyone_led {
            return false;
        }

        self.refusing_since = None;
        self.lenient_until = Some(now + LENIENCE);
        true
    }

    /// Notes that a block was applied, which shows that the ledger continues despite our refusals.
    pub(crate) fn on_block(&mut self) {
        self.refusing_since = None;
    }

    fn at(&self, now: Time) -> Time {
        Time(now.0.saturating_add_signed(self.ahead_us))
    }
}
