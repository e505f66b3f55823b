//! Makes sure that a quorum's clocks allow the time of a proposal before we propose or write it.
//!
//! With unanimous decisions, the WRITEs of n − 2f members can bind a height to a proposal (see
//! `fsm::sync`). If those members' clocks were ahead, the others would have to choose between
//! moving the ledger's time for good and refusing the height until that time has come. A member
//! therefore does not rely on its own clock alone. The members tell each other the latest time for
//! which they would vote, which is their *time limit*, and a member waits until a quorum's limits
//! cover a proposal. A limit is ten minutes ahead of its clock, so they rarely need to ask.
//!
//! Invariants:
//! - In a view with unanimous decisions, a correct member writes a fresh proposal only if a quorum
//!   has recently allowed its time, so a bound one needs no check. Enforced by `confirm_time`.

use std::collections::BTreeMap;

use consortium_committee::{Height, MemberId, Regency};
use consortium_fsm::Payload;
use consortium_machine::{Span, Time, To};

use super::{Consortium, Out};
use crate::message::{Message, TimeLimit};
use crate::wall_clock::SKEW_MAX;

/// How soon we ask again while a proposal waits, in case a question or its responses were lost.
const ASK_AGAIN: Span = Span::from_ms(200);

/// A peer's question announces a proposal, so we renew our limits too if they are older than this.
/// It is far above any round trip, so that two members cannot keep each other asking.
const RENEW_AFTER: Span = Span::from_ms(60_000);

/// The other members' time limits, and the proposals that wait for them.
#[derive(Debug, Default)]
pub(super) struct TimeLimits {
    reports: BTreeMap<MemberId, Report>,
    asked_at: Option<Time>,
    /// Since when our clock has kept us from proposing, or when we last acted on that.
    held_up_at: Option<Time>,
    waiting: BTreeMap<Height, Waiting>,
}

#[derive(Debug)]
struct Report {
    latest: Time,
    /// When it arrived. It lapses, because the clock behind it may have been corrected since.
    received_at: Time,
}

#[derive(Debug)]
struct Waiting {
    regency: Regency,
    time: Time,
    payload: Payload,
}

impl TimeLimits {
    fn allows(&self, now: Time, member: &MemberId, time: Time) -> bool {
        let report = self.reports.get(member);
        report.is_some_and(|report| report.is_recent(now) && time <= report.latest)
    }

    fn has_asked_within(&self, now: Time, span: Span) -> bool {
        self.asked_at.is_some_and(|at| now - at < span)
    }
}

impl Report {
    fn is_recent(&self, now: Time) -> bool {
        now - self.received_at <= SKEW_MAX
    }
}

impl Consortium {
    /// Returns whether a quorum allows `time`, which our own clock must already allow. If not, asks
    /// the committee for its limits.
    pub(super) fn confirm_time(&mut self, now: Time, time: Time, out: &mut Out) -> bool {
        let me = self.options.me;
        let can_bind = self.ordering.is_unanimous() && self.view.seat_of(&me).is_some();
        let moves_time = time.0 > self.ledger().tip().timestamp_us;
        if !can_bind || !moves_time {
            return true;
        }

        let members = self.view.seats().iter().map(|seat| seat.member);
        let allowing =
            members.filter(|member| *member == me || self.time_limits.allows(now, member, time));
        if allowing.count() >= self.view.sizes().q {
            return true;
        }

        if !self.time_limits.has_asked_within(now, ASK_AGAIN) {
            self.ask_for_limits(now, out);
        }
        false
    }

    /// Returns whether we, as the leader, may propose with the time `time`.
    pub(super) fn may_propose_at(&mut self, now: Time, time: Time, out: &mut Out) -> bool {
        if self.wall.is_plausible(now) && self.confirm_time(now, time, out) {
            self.time_limits.held_up_at = None;
            return true;
        }

        // The others replace us only if they see work, but a leader keeps its small batches for
        // its own proposals.
        let since = *self.time_limits.held_up_at.get_or_insert(now);
        if now - since >= ASK_AGAIN
            && let Some(batch) = self.pool.own().next()
        {
            self.time_limits.held_up_at = Some(now);
            out.send(To::Committee, Message::Batch(batch.bytes.clone()));
        }
        false
    }

    /// Postpones the check of a proposal until a quorum allows its `time`.
    pub(super) fn await_limits(&mut self, height: Height, time: Time, payload: Payload) {
        let waiting = Waiting {
            regency: self.ordering.regency().0,
            time,
            payload,
        };
        self.time_limits.waiting.insert(height, waiting);
    }

    /// Checks the postponed proposals that a quorum now allows, and forgets the obsolete ones.
    pub(super) fn check_awaited(&mut self, now: Time, out: &mut Out) {
        for (height, waiting) in std::mem::take(&mut self.time_limits.waiting) {
            if height <= self.ordering.decided() || waiting.regency != self.ordering.regency().0 {
                continue;
            }

            if self.confirm_time(now, waiting.time, out) {
                self.on_check(now, height, &waiting.payload, out);
            } else {
                self.time_limits.waiting.insert(height, waiting);
            }
        }
    }

    /// Forgets the postponed proposals of a view that has ended.
    pub(super) fn drop_awaited(&mut self) {
        self.time_limits.waiting.clear();
    }

    pub(super) fn on_time_limit(
        &mut self,
        now: Time,
        from: MemberId,
        limit: TimeLimit,
        out: &mut Out,
    ) {
        // A member of an older release could not decode our response.
        if !self.ordering.is_unanimous() || self.view.seat_of(&from).is_none() {
            return;
        }

        let report = Report {
            latest: Time(limit.latest_us),
            received_at: now,
        };
        let reports = &mut self.time_limits.reports;
        reports.retain(|_, report| report.is_recent(now));
        reports.insert(from, report);

        if !limit.is_question {
            return;
        }
        if self.time_limits.has_asked_within(now, RENEW_AFTER) {
            out.send(To::One(from), self.time_limit(now, false));
        } else {
            self.ask_for_limits(now, out);
        }
    }

    fn ask_for_limits(&mut self, now: Time, out: &mut Out) {
        self.time_limits.asked_at = Some(now);
        out.send(To::Committee, self.time_limit(now, true));
    }

    fn time_limit(&self, now: Time, is_question: bool) -> Message {
        Message::TimeLimit(TimeLimit {
            latest_us: self.wall.latest(now).0,
            is_question,
        })
    }
}
