//! Tracks whether a quorum of committee members is able to vote.
//!
//! Time spent without a quorum says nothing about the leader's speed, so `progress_timeout`
//! excludes it from its measurements.
//!
//! Some messages are sent only by a member that can vote. A member is counted from the first such
//! message until it disconnects or restarts. A member whose log was rolled back sends no such
//! message, so it is never counted again.

use std::collections::BTreeSet;

use consortium_committee::Seat;
use consortium_machine::Time;

use super::message::{Message, Recall};

/// The committee members that can vote and those that are disconnected.
#[derive(Debug)]
pub(super) struct Presence {
    quorum: usize,
    able: BTreeSet<Seat>,
    /// The committee members whose connection went down and has not come back.
    lost: BTreeSet<Seat>,
    /// When the number of members that can vote last rose to a quorum.
    since: Time,
}

impl Presence {
    /// Creates a tracker in which no committee member is known to be able to vote.
    pub(super) fn new(quorum: usize) -> Self {
        Self {
            quorum,
            able: BTreeSet::new(),
            lost: BTreeSet::new(),
            since: Time(0),
        }
    }

    /// Updates whether the committee member `seat` can vote, based on a message that it sent.
    pub(super) fn on_message(&mut self, seat: Seat, message: &Message, now: Time) {
        match message {
            // The sender has just restarted, and cannot vote until it has checked that its log was
            // not rolled back.
            Message::Recall(Recall::Ask(_)) => self.count(seat, false, now),
            Message::Propose(vote, _) | Message::Vote(vote) if vote.seat == seat => {
                self.count(seat, true, now);
            }
            Message::StopData(data, _) if data.seat == seat => self.count(seat, true, now),
            // A status message is either a question or an announcement. A member that cannot vote
            // yet sends only questions, so an announcement shows that the sender can vote.
            Message::Status(status) if !status.is_question => self.count(seat, true, now),
            // The sender only forwarded this message, so it does not show that the sender can vote.
            Message::Propose(..) | Message::Vote(_) | Message::StopData(..) => {}
            Message::Status(_) | Message::Stop(_) | Message::Resign(_) | Message::Sync(_) => {}
            Message::Decision(..) | Message::Fetch(..) | Message::Payload(..) => {}
            Message::Recall(Recall::Held(..)) => {}
        }
    }

    /// Records whether the committee member `seat`, which may be this member, can vote.
    pub(super) fn count(&mut self, seat: Seat, is_able: bool, now: Time) {
        let had_quorum = self.has_quorum();
        if is_able {
            self.able.insert(seat);
        } else {
            self.able.remove(&seat);
        }

        if self.has_quorum() && !had_quorum {
            self.since = now;
        }
    }

    /// Records that the connection to the member `seat` went up (if `is_up` is true) or down.
    pub(super) fn on_link(&mut self, seat: Seat, is_up: bool) {
        if is_up {
            self.lost.remove(&seat);
        } else {
            self.lost.insert(seat);
            self.able.remove(&seat);
        }
    }

    /// Returns whether the committee member `seat` is known to be able to vote.
    pub(super) fn is_able(&self, seat: Seat) -> bool {
        self.able.contains(&seat)
    }

    /// Returns the number of committee members that are known to be able to vote.
    pub(super) fn able_count(&self) -> usize {
        self.able.len()
    }

    /// Returns whether the connection to the member `seat` went down and has not come back.
    pub(super) fn has_lost(&self, seat: Seat) -> bool {
        self.lost.contains(&seat)
    }

    /// Returns when the most recent period without a quorum of members that can vote ended. Returns
    /// `now` if there is still no such quorum.
    pub(super) fn short_until(&self, now: Time) -> Time {
        if self.has_quorum() { self.since } else { now }
    }

    fn has_quorum(&self) -> bool {
        self.able.len() >= self.quorum
    }
}
