//! The state of one consensus instance: the payloads, votes and decision at one height.
//!
//! Invariants:
//! - At most one WRITE vote and one ACCEPT vote are counted for each committee member. A vote from
//!   a later leader term replaces an earlier vote. A conflicting vote in the same term is reported
//!   as evidence of a fault. Enforced by `count`.
//! - A decision never changes. Enforced by `decide`.

use std::collections::BTreeMap;

use consortium_committee::{Certificate, Lock, Regency, Seat, SeatSet, View, Vote};
use consortium_crypto::{Digest, Verified};
use consortium_machine::Time;
use consortium_machine::mutants::{self, Mutant};

use super::message::Payload;
use super::unanimity::Wait;

/// The maximum number of payloads held for one height. There can be several, because each leader
/// may propose a different one. At the limit, the oldest payload is evicted unless it is currently
/// proposed, written, locked, decided or required by a leader change.
pub const PAYLOADS_MAX: usize = 6;

/// A payload that is held for a height.
#[derive(Debug)]
struct Candidate {
    payload: Payload,
    /// Whether the replica has confirmed that it is valid, so that we may send WRITE for it.
    is_valid: bool,
}

/// The result of adding a vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Counted {
    /// The vote was counted.
    New,
    /// The same vote, or a later one from that committee member, was already counted.
    Known,
    /// The committee member voted for another digest in the same leader term. The two votes prove
    /// equivocation.
    Conflict(Box<(Vote, Vote)>),
}

/// The result of adding a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decided {
    /// The height is newly decided.
    New,
    /// The height was already decided for the same digest.
    Known,
    /// The height was already decided for another digest, so more than f committee members are
    /// faulty.
    Split,
}

/// The consensus state of one height.
#[derive(Debug, Default)]
pub(super) struct Instance {
    payloads: Vec<Candidate>,
    proposal: Option<Verified<Vote>>,
    writes: BTreeMap<Seat, Verified<Vote>>,
    accepts: BTreeMap<Seat, Verified<Vote>>,
    decision: Option<Certificate>,
    /// When we first saw a proposal or vote for this height in the current leader term.
    opened: Option<Time>,
    /// When we signed our WRITE in the current leader term.
    pub(super) written_at: Option<Time>,
    /// Our wait for the remaining WRITEs, once a quorum has written in the current leader term.
    pub(super) wait: Option<Wait>,
}

impl Instance {
    /// Adds a payload and returns whether it was added. `kept` lists the digests of the payloads
    /// that must not be evicted to make room.
    pub(super) fn add_payload(&mut self, payload: &Payload, kept: &[Digest]) -> bool {
        if self.payload(&payload.digest).is_some() {
            return false;
        }

        if self.payloads.len() == PAYLOADS_MAX {
            let is_spare = |held: &Candidate| !kept.contains(&held.payload.digest);
            let Some(spare) = self.payloads.iter().position(is_spare) else {
                return false;
            };
            self.payloads.remove(spare);
        }

        self.payloads.push(Candidate {
            payload: payload.clone(),
            is_valid: false,
        });
        assert!(self.payloads.len() <= PAYLOADS_MAX, "too many payloads");
        true
    }

    /// Returns the payload with `digest`, if it is held.
    pub(super) fn payload(&self, digest: &Digest) -> Option<Payload> {
        self.candidate(digest).map(|held| held.payload.clone())
    }

    fn candidate(&self, digest: &Digest) -> Option<&Candidate> {
        self.payloads
            .iter()
            .find(|held| held.payload.digest == *digest)
    }

    /// Returns the payloads that are valid or decided.
    pub(super) fn payloads(&self) -> impl Iterator<Item = Payload> + '_ {
        let decided = self.decision().map(|decision| decision.ballot.digest);
        self.payloads
            .iter()
            .filter(move |held| held.is_valid || Some(held.payload.digest) == decided)
            .map(|held| held.payload.clone())
    }

    /// Returns the total size of the held payloads.
    pub(super) fn bytes(&self) -> usize {
        self.payloads
            .iter()
            .map(|held| held.payload.bytes.len())
            .sum()
    }

    /// Records that the replica has validated the payload with `digest`.
    pub(super) fn mark_valid(&mut self, digest: &Digest) {
        for held in &mut self.payloads {
            held.is_valid |= held.payload.digest == *digest;
        }
    }

    /// Returns whether the payload with `digest` is held and has been validated.
    pub(super) fn is_valid(&self, digest: &Digest) -> bool {
        self.candidate(digest).is_some_and(|held| held.is_valid)
    }

    /// Records a leader's PROPOSE.
    pub(super) fn propose(&mut self, vote: Verified<Vote>) -> Counted {
        match &self.proposal {
            Some(held) if held.ballot.regency > vote.ballot.regency => Counted::Known,
            Some(held) if held.ballot == vote.ballot => Counted::Known,
            Some(held) if held.ballot.regency == vote.ballot.regency => {
                Counted::Conflict(Box::new((**held, *vote)))
            }
            Some(_) | None => {
                self.proposal = Some(vote);
                Counted::New
            }
        }
    }

    /// Returns the leader term and digest of the latest PROPOSE.
    pub(super) fn proposed(&self) -> Option<Lock> {
        let ballot = self.proposal.as_ref()?.ballot;
        Some(Lock {
            regency: ballot.regency,
            digest: ballot.digest,
        })
    }

    /// Returns the latest PROPOSE, for forwarding.
    pub(super) fn proposal(&self) -> Option<&Vote> {
        self.proposal.as_deref()
    }

    /// Counts a WRITE from the current leader term.
    pub(super) fn write(&mut self, vote: Verified<Vote>) -> Counted {
        count(&mut self.writes, vote)
    }

    /// Counts an ACCEPT from any leader term.
    pub(super) fn accept(&mut self, vote: Verified<Vote>) -> Counted {
        count(&mut self.accepts, vote)
    }

    /// Returns a WRITE certificate for the given leader term if a quorum has voted for one digest.
    pub(super) fn written(&self, view: &View, regency: Regency) -> Option<Verified<Certificate>> {
        let need = if mutants::is(Mutant::BlindAccept) {
            1
        } else {
            view.sizes().q
        };

        // WRITEs from different leader terms must never add up to a lock.
        let of_regency = self
            .writes
            .values()
            .filter(|vote| vote.ballot.regency == regency || mutants::is(Mutant::LockLowered));
        certificate(view, need, of_regency)
    }

    /// Returns the decision that the WRITEs make, if all members have sent the same one and `view`
    /// allows that.
    pub(super) fn unanimous(&self, view: &View) -> Option<Verified<Certificate>> {
        let first = self.writes.values().next()?.ballot;
        let agreeing = self.writes.values().filter(|vote| vote.ballot == first);
        if !view.is_unanimous() || agreeing.clone().count() < view.sizes().n {
            return None;
        }

        Certificate::assemble_unanimous(view, agreeing)
    }

    /// Returns whether any member has sent ACCEPT.
    pub(super) fn has_accepts(&self) -> bool {
        !self.accepts.is_empty()
    }

    /// Returns an ACCEPT certificate if a quorum has voted for one digest in one leader term.
    pub(super) fn accepted(&self, view: &View) -> Option<Verified<Certificate>> {
        certificate(view, view.sizes().q, self.accepts.values())
    }

    /// Records a decision. An earlier decision is never replaced.
    pub(super) fn decide(&mut self, certificate: &Certificate) -> Decided {
        match &self.decision {
            Some(held) if held.ballot.digest == certificate.ballot.digest => Decided::Known,
            Some(_) => Decided::Split,
            None => {
                self.decision = Some(certificate.clone());
                Decided::New
            }
        }
    }

    /// Returns the certificate that decided this height.
    pub(super) fn decision(&self) -> Option<&Certificate> {
        self.decision.as_ref()
    }

    /// Returns whether this height is undecided and in progress. A height is in progress once it
    /// has a PROPOSE, or has votes from `join` (f + 1) committee members. Requiring f + 1 votes
    /// prevents faulty followers from starting the progress timer on their own.
    pub(super) fn is_open(&self, join: usize) -> bool {
        let voters: SeatSet = self
            .writes
            .keys()
            .chain(self.accepts.keys())
            .copied()
            .collect();
        self.decision.is_none() && (self.proposal.is_some() || voters.count() >= join)
    }

    /// Returns the counted WRITE and ACCEPT votes of the committee member `seat`.
    pub(super) fn votes_of(&self, seat: Seat) -> impl Iterator<Item = Vote> + '_ {
        let votes = [self.writes.get(&seat), self.accepts.get(&seat)];
        votes.into_iter().flatten().map(|vote| **vote)
    }

    /// Records the time of the first activity at this height.
    pub(super) fn open(&mut self, now: Time) {
        self.opened.get_or_insert(now);
    }

    /// Returns the time of the first activity at this height in the current leader term.
    pub(super) fn opened(&self) -> Option<Time> {
        self.opened
    }

    /// Discards the WRITEs of the previous leader term. Its ACCEPTs are kept, because they can
    /// still form a decision.
    pub(super) fn enter_regency(&mut self) {
        self.writes.clear();
        self.opened = None;
        self.written_at = None;
        self.wait = None;
    }
}

/// Stores `vote` as its signer's only vote in `votes`. Keeping one vote for each member bounds the
/// memory that a faulty member can use by voting in many leader terms.
fn count(votes: &mut BTreeMap<Seat, Verified<Vote>>, vote: Verified<Vote>) -> Counted {
    match votes.get(&vote.seat) {
        Some(held) if held.ballot == vote.ballot => Counted::Known,
        Some(held) if held.ballot.regency > vote.ballot.regency => Counted::Known,
        Some(held) if held.ballot.regency == vote.ballot.regency => {
            Counted::Conflict(Box::new((**held, *vote)))
        }
        Some(_) | None => {
            votes.insert(vote.seat, vote);
            Counted::New
        }
    }
}

/// Returns a certificate if at least `need` of the votes agree on the leader term and the digest.
fn certificate<'a>(
    view: &View,
    need: usize,
    votes: impl Iterator<Item = &'a Verified<Vote>>,
) -> Option<Verified<Certificate>> {
    let mut tally: BTreeMap<_, Vec<&Verified<Vote>>> = BTreeMap::new();
    for vote in votes {
        tally.entry(vote.ballot).or_default().push(vote);
    }

    let (_, votes) = tally.into_iter().find(|(_, votes)| votes.len() >= need)?;
    Certificate::assemble(view, votes)
}
