//! Checks that a correct member never contradicts its own votes, even across restarts.
//!
//! A member whose disk was rolled back counts as one of the f faulty members. It normally detects
//! the rollback before it signs again, because it asks the other committee members which of its
//! votes they have (see `fsm::rollback_check`). That check is not a guarantee: the member continues
//! as soon as a quorum has responded, and the others remember its votes only in memory.
//!
//! The oracle therefore excuses a contradiction in exactly one case: the member was rolled back,
//! and the responding members may have missed or forgotten its earlier vote. The same rule applies
//! when another member presents evidence of the contradiction.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use consortium_blocks::evidence::Evidence;
use consortium_committee::{Height, Kind, Regency, Seat, ViewId, Vote};
use consortium_crypto::Digest;
use consortium_fsm as fsm;
use consortium_replica::{Heard, Message};

use super::ledger::quorum;
use crate::actors::membership_plan::{Set, bit};
use crate::world::World;

/// Identifies one vote of one member: the view, height, leader term, kind of vote and member's
/// index. A correct member signs only one digest for each.
type VoteKey = (ViewId, Height, Regency, Kind, usize);

/// The first vote that each correct member sent for each view, height, leader term and kind of
/// vote.
#[derive(Default)]
pub(crate) struct Promises {
    signed: BTreeMap<VoteKey, Promise>,
}

struct Promise {
    digest: Digest,
    /// The signer's state at the time when it sent the vote.
    signer: Speaker,
    /// The correct committee members that received the vote before the signer restarted.
    witnesses: Set,
}

/// What the oracle needs to know about a correct member at one moment.
#[derive(Clone, Copy)]
struct Speaker {
    life: u64,
    /// The size of the signer's committee.
    seats: usize,
    is_rolled_back: bool,
    /// How often the other members, in total, have lost their in-memory record of this member's
    /// votes.
    others_forgot: u64,
}

impl Promise {
    /// Returns whether the signer could have forgotten this vote without noticing. Two conditions
    /// must hold. The signer's disk was rolled back, and it could have asked a quorum about its
    /// votes without any of them knowing this one. `now` is the signer's current state.
    fn may_be_forgotten(&self, now: &Speaker) -> bool {
        let seats = self.signer.seats;
        // The number of members that do not know the vote includes the signer. This is deliberate:
        // when the restarted signer asks a quorum about its own votes, it counts itself towards
        // that quorum.
        let unaware = seats - self.witnesses.count_ones() as usize;
        let have_others_forgotten = now.others_forgot > self.signer.others_forgot;
        now.is_rolled_back && (have_others_forgotten || unaware >= quorum(seats))
    }
}

fn vote_key(vote: &Vote, member: usize) -> VoteKey {
    let ballot = &vote.ballot;
    (
        ballot.view,
        ballot.height,
        ballot.regency,
        ballot.kind,
        member,
    )
}

impl World {
    /// Checks a message that the correct `member` sends against the votes that it sent before.
    pub(crate) fn judge_promise(&mut self, member: usize, message: &Message) {
        let (Message::Order(fsm::Message::Propose(vote, _) | fsm::Message::Vote(vote))
        | Message::Persist(vote)) = message
        else {
            return;
        };
        if self.seat_of(member) != Some(vote.seat) {
            return; // The member is only forwarding another member's vote.
        }

        let signer = self.speaker(member);
        let ballot = vote.ballot;
        match self.promises.signed.entry(vote_key(vote, member)) {
            Entry::Vacant(slot) => {
                slot.insert(Promise {
                    digest: ballot.digest,
                    signer,
                    witnesses: 0,
                });
            }
            Entry::Occupied(slot) => {
                let earlier = slot.get();
                if earlier.digest != ballot.digest && !earlier.may_be_forgotten(&signer) {
                    let what = format!("member {member} contradicted itself with {ballot:?}");
                    self.breaks("contradiction", what);
                }
            }
        }
    }

    /// If a message from `sender` is a vote, records that the member `to` has received it.
    pub(crate) fn witness(&mut self, sender: usize, to: usize, message: &Heard) {
        let vote = if let Heard::Persist(vote) = message {
            &**vote
        } else if let Heard::Order(order) = message
            && let fsm::Message::Propose(vote, _) | fsm::Message::Vote(vote) = &**order
        {
            vote
        } else {
            return;
        };

        let is_own = self.view_at(to).member(vote.seat) == Some(self.members[sender].id);
        if is_own
            && self.seat_of(to).is_some()
            && !self.oracle.is_faulty(to)
            && let Some(promise) = self.promises.signed.get_mut(&vote_key(vote, sender))
            && promise.signer.life == self.members[sender].life
        {
            promise.witnesses |= bit(to);
        }
    }

    /// Returns whether the misbehaviour in `evidence` is excusable, because the disk of `member`
    /// was rolled back and the member could not have detected the rollback.
    pub(crate) fn rollback_explains(&self, member: usize, evidence: &Evidence) -> bool {
        let now = self.speaker(member);
        match evidence {
            Evidence::Votes(earlier, _) | Evidence::Amnesia(earlier, _) => {
                let promise = self.promises.signed.get(&vote_key(earlier, member));
                promise.is_some_and(|promise| promise.may_be_forgotten(&now))
            }
            // Any rollback excuses conflicting leader-change reports (STOP-DATA). A report is sent
            // only to the next leader, so the peers that the member asks after a restart may never
            // have seen it.
            Evidence::Claims(..) => now.is_rolled_back,
            Evidence::Proposal(..) | Evidence::Header(..) => false,
        }
    }

    fn seat_of(&self, member: usize) -> Option<Seat> {
        self.view_at(member).seat_of(&self.members[member].id)
    }

    fn speaker(&self, member: usize) -> Speaker {
        let forgotten: u64 = self.members.iter().map(|member| member.forgot).sum();
        Speaker {
            life: self.members[member].life,
            seats: self.view_at(member).seats().len(),
            is_rolled_back: self.oracle.may_lapse(member),
            others_forgot: forgotten - self.members[member].forgot,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_may_be_forgotten_only_after_a_rollback_that_a_quorum_cannot_reveal() {
        let signer = Speaker {
            life: 1,
            seats: 4,
            is_rolled_back: false,
            others_forgot: 3,
        };
        for (is_rolled_back, witnesses, others_forgot, expected) in [
            (false, 0b0000, 4, false),
            (true, 0b1110, 3, false),
            (true, 0b0110, 3, false),
            (true, 0b0010, 3, true),
            (true, 0b1110, 4, true),
        ] {
            let promise = Promise {
                digest: Digest::ZERO,
                signer,
                witnesses,
            };
            let now = Speaker {
                is_rolled_back,
                others_forgot,
                ..signer
            };
            let case = (is_rolled_back, witnesses, others_forgot);
            assert_eq!(promise.may_be_forgotten(&now), expected, "{case:?}");
        }
    }
}
