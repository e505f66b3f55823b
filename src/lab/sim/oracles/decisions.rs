//! Checks and counts how correct members vote and decide.
//!
//! A height is decided by a quorum of ACCEPTs or, in some views, by the WRITEs of all members. The
//! counters show that the runs exercise both ways, and the leader changes that must preserve them.

use consortium_blocks::Proposal;
use consortium_committee::{Certificate, Claim, ClaimKind, Kind, Seat, Vote, VoterRecord};
use consortium_fsm as fsm;
use consortium_replica::{Message, Record};

use super::choices::Committee;
use super::ledger::{faulty_max, quorum};
use crate::faults::ill_timed::Moment;
use crate::world::World;

/// Decisions by the WRITEs of all members.
pub(crate) const UNANIMOUS: &str = "unanimous decisions";
/// Decisions by a quorum of ACCEPTs, in views that also allow unanimous ones.
pub(crate) const FALLBACKS: &str = "fallbacks to ACCEPT";
/// ACCEPTs that a member sent after its unanimous decision, for the sake of the others.
pub(crate) const LATE_ACCEPTS: &str = "late ACCEPTs";
/// Payloads that a leader change binds by their WRITEs alone.
pub(crate) const WITNESSED: &str = "witnessed payloads";
/// Proposals that were sent before their record was durable.
pub(crate) const EARLY_PROPOSALS: &str = "early proposals";

/// The largest committee that the protocol allows to decide unanimously.
const UNANIMOUS_SEATS_MAX: usize = 16;

impl World {
    /// Checks a message of the ordering protocol that the correct `member` sends.
    pub(crate) fn judge_ordering(&mut self, member: usize, message: &Message) {
        let Message::Order(message) = message else {
            return;
        };
        if let fsm::Message::Sync(sync) = message {
            self.on_sync(sync);
            self.count_witnessed(member, sync);
        }

        // A member whose disk was rolled back can send again what it no longer has.
        if self.oracle.may_lapse(member) {
            return;
        }
        if let fsm::Message::Propose(vote, payload) = message
            && self.is_own(member, vote)
        {
            self.judge_proposal(member, vote, payload);
        }
        if let fsm::Message::Vote(vote) = message
            && self.is_own(member, vote)
        {
            self.judge_vote(member, vote);
        }
    }

    /// Notes the block certificate in a valid SYNC. A faulty member may be its only holder.
    pub(crate) fn on_sync(&mut self, sync: &fsm::Sync) {
        for proof in &sync.proofs {
            if proof.ballot.kind == Kind::Persist {
                self.choices.on_certified(proof.ballot.height);
            }
        }
    }

    /// Checks the records that `member` passes to its log.
    pub(crate) fn judge_records(&mut self, member: usize, records: &[Record]) {
        if self.oracle.is_faulty(member) {
            return;
        }

        for record in records {
            if let Record::Decision(certificate) = record {
                self.judge_decision(member, certificate);
            }
            if let Record::Voter(_, VoterRecord::Locked(lock)) = record
                && let Some(running) = &self.members[member].running
                && running.unanimous == Some(lock.ballot)
            {
                self.count(LATE_ACCEPTS);
            }
        }
    }

    fn judge_vote(&mut self, member: usize, vote: &Vote) {
        let ballot = vote.ballot;
        if !self.members[member].disk.has_vote(&ballot) {
            let what = format!("member {member} sent {ballot:?} before it was durable");
            self.breaks("durability", what);
        }

        let committee = self.committee_at(member);
        let is_correct = |signer| !self.oracle.may_lapse(signer);
        self.choices.on_certified(self.oracle.certified);
        if let Err(what) = self.choices.on_vote(member, ballot, committee, is_correct) {
            self.breaks("choice", what);
        }
    }

    /// A PROPOSE may leave before its record in some views, but the votes that it carries may not.
    fn judge_proposal(&mut self, member: usize, vote: &Vote, payload: &fsm::Payload) {
        let disk = &self.members[member].disk;
        let height = vote.ballot.height;
        let proposal = Proposal::from_bytes(&payload.bytes).ok();
        if let Some(carried) = proposal.and_then(|proposal| proposal.carried)
            && carried.ballot.view == vote.ballot.view
            && carried.signers.contains(vote.seat)
            && !disk.has_vote(&carried.ballot)
        {
            let what = format!("member {member} proposed block {height} with an unsynced PERSIST");
            return self.breaks("durability", what);
        }

        if disk.has_vote(&vote.ballot) {
            return;
        }
        if !self.committee_at(member).is_unanimous {
            let what = format!("member {member} proposed block {height} before that was durable");
            return self.breaks("durability", what);
        }
        self.count(EARLY_PROPOSALS);
        self.crash_if_awaited(member, Moment::EarlyProposal);
    }

    fn judge_decision(&mut self, member: usize, certificate: &Certificate) {
        let ballot = certificate.ballot;
        if ballot.view != self.view_at(member).id() {
            return;
        }

        let committee = self.committee_at(member);
        let signers = certificate.signers.count();
        let is_unanimous = ballot.kind == Kind::Write && signers == committee.seats;
        let is_accepted = ballot.kind == Kind::Accept && signers >= quorum(committee.seats);

        if is_unanimous && committee.is_unanimous {
            if let Some(running) = &mut self.members[member].running {
                running.unanimous = Some(ballot);
            }
            self.count(UNANIMOUS);
            self.crash_if_awaited(member, Moment::UnanimousDecision);
        } else if !is_accepted {
            let what = format!("member {member} decided on {signers} votes for {ballot:?}");
            self.breaks("decision", what);
        } else if committee.is_unanimous {
            self.count(FALLBACKS);
        }
    }

    /// Counts the payloads in a leader's own SYNC that have n − 2f WRITEs and no certificate.
    fn count_witnessed(&mut self, member: usize, sync: &fsm::Sync) {
        let view = self.view_at(member);
        if sync.view != view.id() || !self.has_seat(member, view.leader(sync.regency)) {
            return;
        }
        let seats = view.seats().len();

        let claims = || sync.set.iter().flat_map(|data| &data.claims);
        let payload = |claim: &Claim| (claim.height, claim.lock.digest);
        let mut payloads: Vec<_> = claims().map(payload).collect();
        payloads.sort_unstable();
        payloads.dedup();

        for named in payloads {
            let mut own = claims().filter(|claim| payload(claim) == named);
            let has_witnesses = own.clone().count() >= seats - 2 * faulty_max(seats);
            if has_witnesses && own.all(|claim| claim.kind == ClaimKind::Written) {
                self.count(WITNESSED);
            }
        }
    }

    /// Returns whether `member` signed `vote` in its current view.
    fn is_own(&self, member: usize, vote: &Vote) -> bool {
        vote.ballot.view == self.view_at(member).id() && self.has_seat(member, vote.seat)
    }

    fn has_seat(&self, member: usize, seat: Seat) -> bool {
        self.view_at(member).member(seat) == Some(self.members[member].id)
    }

    fn committee_at(&self, member: usize) -> Committee {
        let view = self.view_at(member);
        let seats = view.seats().len();
        let is_allowed = self.members[member]
            .running
            .as_ref()
            .is_some_and(|running| {
                let register = running.replica.ledger().register();
                register.allows_unanimity(view.id())
            });

        Committee {
            seats,
            is_unanimous: is_allowed && seats <= UNANIMOUS_SEATS_MAX,
        }
    }
}
