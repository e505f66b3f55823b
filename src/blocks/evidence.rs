//! Evidence of Byzantine behaviour that anyone can verify offline.
//!
//! Evidence consists of messages that the accused committee member signed. No correct member would
//! sign them, even after a crash and restart. An example is two WRITE votes for different proposals
//! at the same height and in the same leader term. Verification needs only the committee's keys and
//! the genesis parameters, and does not trust the accuser.
//!
//! `fsm` and the replica detect faults, and `consortium` limits how much evidence is stored. The
//! encoding is in `docs/reference/formats.md`.

use bytes::Bytes;
use consortium_committee::{
    Certificate, ClaimKind, Height, Kind, Regency, Seat, StopData, View, ViewId, Vote,
};
use consortium_crypto::{Check, Verifier};
use serde::{Deserialize, Serialize};

use super::codec::{self, DecodeError, ENCODED_BYTES_MAX};
use super::genesis::Bounds;
use super::proposal::Proposal;

/// A kind of misbehaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// Two votes of the same kind, leader term and height have different digests.
    Equivocation,
    /// A member signed two different STOP-DATA messages (its reports to a new leader) for the same
    /// leader change.
    Claims,
    /// A member voted to commit a proposal (ACCEPT), which locked it on that proposal. Its later
    /// report to a new leader (STOP-DATA) omits that lock.
    Amnesia,
    /// A leader signed a proposal that fails the stateless validity checks.
    BadProposal,
    /// A member signed a block header (a PERSIST vote) that differs from the certified header at
    /// that height.
    WrongHeader,
    /// A message was received that no correct member sends. This cannot be proved to a third party.
    BadMessage,
}

impl FaultKind {
    /// All kinds, in declaration order.
    pub const ALL: [Self; 6] = [
        Self::Equivocation,
        Self::Claims,
        Self::Amnesia,
        Self::BadProposal,
        Self::WrongHeader,
        Self::BadMessage,
    ];

    /// Returns the name that JSON documents and metric labels use.
    pub const fn name(self) -> &'static str {
        match self {
            FaultKind::Equivocation => "equivocation",
            FaultKind::Claims => "claims",
            FaultKind::Amnesia => "amnesia",
            FaultKind::BadProposal => "bad_proposal",
            FaultKind::WrongHeader => "wrong_header",
            FaultKind::BadMessage => "bad_message",
        }
    }
}

/// Signed messages that prove that a committee member misbehaved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    /// Two votes with the same signer, kind, leader term and height, but different digests.
    Votes(Vote, Vote),
    /// Two different reports to a new leader (STOP-DATA), signed by one member for the same leader
    /// term.
    Claims(StopData, StopData),
    /// Two messages from one member: a vote to commit a proposal (ACCEPT), and a later report to a
    /// new leader (STOP-DATA). The vote locked the member on the proposal. The report should
    /// therefore list that lock, a newer lock or a decision for that height, but it lists none of
    /// them.
    Amnesia(Vote, StopData),
    /// A leader's signed PROPOSE message, and the encoded invalid proposal that it refers to.
    Proposal(Vote, Bytes),
    /// A member's signature over a header (PERSIST), and a block certificate for a different header
    /// at the same height.
    Header(Vote, Certificate),
}

/// The reason why evidence was rejected. A rejection shows neither that the accused member is
/// faulty nor that it is correct.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvidenceError {
    /// The evidence, or the proposal in it, could not be decoded.
    #[error("evidence: {0}")]
    Decode(#[from] DecodeError),
    /// The messages do not violate any rule.
    #[error(
        "the messages do not violate any rule of the protocol, so they are not evidence of a \
         fault"
    )]
    Innocent,
    /// The messages belong to another view or name a signer that is not on the view's committee.
    #[error("the messages belong to another view, or their signer is not on the committee")]
    OtherView,
    /// A signature is invalid.
    #[error("a signature is invalid")]
    BadSignature,
}

/// The context needed to verify evidence: the view and the genesis parameters that limit proposals.
#[derive(Clone, Copy, Debug)]
pub struct Law<'a> {
    /// The view in which the messages were signed.
    pub view: &'a View,
    /// The size limits for transactions and batches.
    pub bounds: &'a Bounds,
    /// Each proposal includes the leader's latest block certificate. This is the maximum number of
    /// blocks by which the proposal may be ahead of that certificate.
    pub ahead_max: u32,
    /// The signature verifier.
    pub verifier: &'a Verifier,
}

impl Evidence {
    /// Verifies the evidence and returns the faulty committee member and the kind of fault.
    ///
    /// # Errors
    ///
    /// Fails if the messages are not validly signed in `law.view` or do not violate a rule.
    pub fn check(&self, law: &Law<'_>) -> Result<(Seat, FaultKind), EvidenceError> {
        let is_guilty = match self {
            Evidence::Votes(a, b) => is_equivocation(a, b),
            Evidence::Claims(a, b) => a.seat == b.seat && a.regency == b.regency && a != b,
            Evidence::Amnesia(vote, data) => forgets(vote, data),
            Evidence::Proposal(vote, bytes) => is_for_invalid_proposal(vote, bytes, law)?,
            Evidence::Header(vote, certificate) => contradicts_certificate(vote, certificate),
        };
        if !is_guilty {
            return Err(EvidenceError::Innocent);
        }

        let checks = self.checks(law.view).ok_or(EvidenceError::OtherView)?;
        if !law.verifier.all_valid(&checks) {
            return Err(EvidenceError::BadSignature);
        }

        Ok((self.accused(), self.kind()))
    }

    fn checks(&self, view: &View) -> Option<Vec<Check>> {
        Some(match self {
            Evidence::Votes(a, b) => vec![a.check(view)?, b.check(view)?],
            Evidence::Claims(a, b) => vec![a.check(view)?, b.check(view)?],
            Evidence::Amnesia(vote, data) => vec![vote.check(view)?, data.check(view)?],
            Evidence::Proposal(vote, _) => vec![vote.check(view)?],
            Evidence::Header(vote, certificate) => {
                let mut checks = certificate.checks(view).ok()?;
                checks.push(vote.check(view)?);
                checks
            }
        })
    }

    /// Returns the accused committee member.
    pub fn accused(&self) -> Seat {
        match self {
            Evidence::Votes(vote, _)
            | Evidence::Amnesia(vote, _)
            | Evidence::Proposal(vote, _)
            | Evidence::Header(vote, _) => vote.seat,
            Evidence::Claims(data, _) => data.seat,
        }
    }

    /// Returns the kind of fault that is alleged.
    pub fn kind(&self) -> FaultKind {
        match self {
            Evidence::Votes(..) => FaultKind::Equivocation,
            Evidence::Claims(..) => FaultKind::Claims,
            Evidence::Amnesia(..) => FaultKind::Amnesia,
            Evidence::Proposal(..) => FaultKind::BadProposal,
            Evidence::Header(..) => FaultKind::WrongHeader,
        }
    }

    /// Returns the view to which the accused committee member belongs.
    pub fn view(&self) -> ViewId {
        match self {
            Evidence::Votes(vote, _)
            | Evidence::Amnesia(vote, _)
            | Evidence::Proposal(vote, _)
            | Evidence::Header(vote, _) => vote.ballot.view,
            Evidence::Claims(data, _) => data.view,
        }
    }

    /// Returns the height and leader term of the fault. If the evidence is two conflicting reports
    /// to a new leader (STOP-DATA), the fault has no height of its own. The method then returns the
    /// height of the block certificate in the first report.
    pub fn place(&self) -> (Height, Regency) {
        match self {
            Evidence::Votes(vote, _)
            | Evidence::Amnesia(vote, _)
            | Evidence::Proposal(vote, _)
            | Evidence::Header(vote, _) => (vote.ballot.height, vote.ballot.regency),
            Evidence::Claims(data, _) => (data.base, data.regency),
        }
    }

    /// Returns whether the evidence contains a report of a WRITE, which programs from before format
    /// 7 cannot decode.
    pub fn reports_writes(&self) -> bool {
        match self {
            Evidence::Claims(a, b) => a.writes_count() + b.writes_count() > 0,
            Evidence::Amnesia(_, data) => data.writes_count() > 0,
            Evidence::Votes(..) | Evidence::Proposal(..) | Evidence::Header(..) => false,
        }
    }

    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes evidence without verifying it.
    ///
    /// # Errors
    ///
    /// Returns [`EvidenceError::Decode`] if `bytes` is not a canonical encoding.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EvidenceError> {
        Ok(codec::decode(bytes, ENCODED_BYTES_MAX)?)
    }
}

fn is_equivocation(a: &Vote, b: &Vote) -> bool {
    let place = |vote: &Vote| {
        let ballot = vote.ballot;
        (
            vote.seat,
            ballot.kind,
            ballot.view,
            ballot.regency,
            ballot.height,
        )
    };

    place(a) == place(b) && a.ballot.digest != b.ballot.digest
}

/// Returns whether a member's report to a new leader (`data`) wrongly omits a lock. `vote` is the
/// member's earlier commit vote (ACCEPT), which proves that it held the lock.
pub fn forgets(vote: &Vote, data: &StopData) -> bool {
    let ballot = vote.ballot;

    // A member's report to a new leader (STOP-DATA) must list its locks only above `base`, the
    // height of its latest block certificate. A report that omits this lock is still valid if it
    // lists a decision or a later lock for the same height.
    let is_due = vote.seat == data.seat
        && ballot.kind == Kind::Accept
        && ballot.view == data.view
        && ballot.regency < data.regency
        && ballot.height > data.base;

    let mut claims = data
        .claims
        .iter()
        .filter(|claim| claim.height == ballot.height);
    let is_kept = claims.any(|claim| match claim.kind {
        ClaimKind::Decided => true,
        ClaimKind::Locked => claim.lock.regency >= ballot.regency,
        ClaimKind::Written => false,
    });
    is_due && !is_kept
}

fn contradicts_certificate(vote: &Vote, certificate: &Certificate) -> bool {
    let signed = vote.ballot;
    let certified = certificate.ballot;
    signed.kind == Kind::Persist
        && certified.kind == Kind::Persist
        && signed.height == certified.height
        && signed.digest != certified.digest
}

fn is_for_invalid_proposal(
    vote: &Vote,
    bytes: &[u8],
    law: &Law<'_>,
) -> Result<bool, EvidenceError> {
    let ballot = vote.ballot;
    let proposal = codec::decode::<Proposal>(bytes, ENCODED_BYTES_MAX)?;
    if ballot.kind != Kind::Propose || proposal.digest() != ballot.digest {
        return Ok(false);
    }

    match proposal.checks(law.view, ballot.height, law.bounds, law.ahead_max) {
        Ok(checks) => Ok(!law.verifier.all_valid(&checks)),
        Err(_) => Ok(true),
    }
}
