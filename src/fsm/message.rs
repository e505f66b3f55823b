//! The messages of the ordering protocol and their stateless validation.
//!
//! [`Message::checks`] enforces the size limits and returns the signatures to verify. The driver
//! verifies them before it passes the message to the protocol as [`Heard`].

use bytes::Bytes;
use consortium_committee::{
    CLAIMS_MAX, Certificate, CertificateError, Height, Kind, Regency, Seat, StopData, View, ViewId,
    Vote,
};
use consortium_crypto::{Check, Digest, Verified};
use consortium_machine::mutants::{self, Mutant};
use serde::{Deserialize, Serialize};

/// The maximum number of certificates in a leader-change message (STOP-DATA or SYNC).
pub(super) const PROOFS_MAX: usize = 2 * CLAIMS_MAX;

/// An opaque value to be ordered, and the digest by which votes refer to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    /// The digest of the value. The receiving replica checks it against `bytes`.
    pub digest: Digest,
    /// The encoded value.
    pub bytes: Bytes,
}

/// A request to replace the leader. It is unsigned and makes no promise, so it can be retracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The current view.
    pub view: ViewId,
    /// The requested leader term. Naming the current term retracts an earlier STOP.
    pub regency: Regency,
    /// The sender's index in the committee, which must match the authenticated connection.
    pub seat: Seat,
}

/// The message that starts a leader term (PBFT's new-view). It consists of the members' signed
/// reports (STOP-DATA). A receiver can therefore verify it without trusting the sender, so any
/// committee member can forward it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sync {
    /// The current view.
    pub view: ViewId,
    /// The leader term that this message starts.
    pub regency: Regency,
    /// The reports of locks and decisions (STOP-DATA) from n − f distinct committee members, in
    /// committee order.
    pub set: Vec<StopData>,
    /// The certificates that prove the reports: the highest block certificate, one for every
    /// reported decision, and one for the highest lock at each height.
    pub proofs: Vec<Certificate>,
}

/// A committee member's progress, exchanged to detect and repair lost messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The sender's view.
    pub view: ViewId,
    /// The sender's current leader term.
    pub regency: Regency,
    /// Whether the sender has processed the SYNC message that starts that leader term.
    pub is_synchronised: bool,
    /// The end of the sender's decided prefix.
    pub decided: Height,
    /// The height of the sender's latest block certificate.
    pub certified: Height,
    /// Whether the receiver should respond with its own status and any messages that the sender
    /// lacks.
    pub is_question: bool,
}

/// The maximum number of votes in a [`Held`]. The lowest heights are omitted first.
pub(super) const HELD_VOTES_MAX: usize = 1024;

/// The votes and reports that we have received from one committee member. We send them back when
/// that member asks, so that it can check whether its own log has lost any of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The requester's votes at the highest heights, at most 1024.
    pub votes: Vec<Vote>,
    /// The requester's latest STOP-DATA.
    pub stop_data: Option<StopData>,
}

/// The messages of the rollback check, by which a restarting committee member verifies that its log
/// is complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recall {
    /// Asks the receiver to send back the signed votes and reports that it has received from the
    /// requester. The number identifies the request.
    Ask(u64),
    /// The response, with the number of the request.
    Held(u64, Held),
}

/// A message between committee members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The leader's PROPOSE, with its payload.
    Propose(Vote, Payload),
    /// A WRITE or an ACCEPT.
    Vote(Vote),
    /// A request to replace the leader.
    Stop(Stop),
    /// A committee member's report to the new leader, with the certificates that prove it.
    StopData(StopData, Vec<Certificate>),
    /// The start of a leader term.
    Sync(Sync),
    /// The certificate and the payload of a decision, for a committee member that missed it.
    Decision(Certificate, Payload),
    /// A request for the payload with this height and digest.
    Fetch(Height, Digest),
    /// The response to [`Message::Fetch`]. It is used for a payload that has not been decided, and
    /// that the current leader has not proposed.
    Payload(Height, Payload),
    /// The sender's progress.
    Status(Status),
    /// A request or response of the rollback check.
    Recall(Recall),
    /// The STOP of a leader that has restarted and may not propose any more. The other members join
    /// it without waiting for a timeout.
    Resign(Stop),
}

/// A message whose structure and signatures have been verified.
pub type Heard = Verified<Message>;

/// The reason why a message is dropped. Every reason except `OtherView` shows that the sender is
/// faulty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message belongs to another view, which is normal during a view change.
    #[error("the message belongs to view {got}, which is not the current view")]
    OtherView {
        /// The view in the message.
        got: ViewId,
    },
    /// The message violates a size limit or a structural rule.
    #[error("malformed {what}")]
    Malformed {
        /// The kind of message.
        what: &'static str,
    },
    /// The message names a different committee member than the one that sent it.
    #[error("the message claims to be from committee member {named}, but another member sent it")]
    NotSender {
        /// The committee index in the message.
        named: Seat,
    },
    /// A certificate in the message is invalid.
    #[error("certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// A signature is invalid.
    #[error("a signature is invalid")]
    BadSignature,
}

impl Message {
    /// Returns the view of the message, if it has one.
    pub fn view(&self) -> Option<ViewId> {
        match self {
            Message::Propose(vote, _) | Message::Vote(vote) => Some(vote.ballot.view),
            Message::Stop(stop) | Message::Resign(stop) => Some(stop.view),
            Message::StopData(data, _) => Some(data.view),
            Message::Sync(sync) => Some(sync.view),
            Message::Decision(proof, _) => Some(proof.ballot.view),
            Message::Status(status) => Some(status.view),
            Message::Fetch(..) | Message::Payload(..) | Message::Recall(_) => None,
        }
    }

    /// Returns whether only a view with unanimous decisions allows this message. Members of other
    /// views may run programs that cannot decode it.
    pub(super) fn needs_unanimity(&self) -> bool {
        match self {
            Message::Resign(_) => true,
            Message::Decision(certificate, _) => certificate.ballot.kind == Kind::Write,
            Message::StopData(data, _) => data.writes_count() > 0,
            Message::Sync(sync) => sync.set.iter().any(|data| data.writes_count() > 0),
            Message::Propose(..) | Message::Vote(_) | Message::Stop(_) => false,
            Message::Fetch(..) | Message::Payload(..) => false,
            Message::Status(_) | Message::Recall(_) => false,
        }
    }

    /// Checks the structure of a message from the committee member `from`, and returns the
    /// signatures that the caller must verify.
    ///
    /// The replica must also check that a payload matches its digest, because payloads are opaque
    /// here.
    pub fn checks(&self, view: &View, from: Seat) -> Result<Vec<Check>, MessageError> {
        match self {
            // Any member may forward a PROPOSE, so its signer need not be the sender.
            Message::Propose(vote, _) => vote_checks(vote, view, &[Kind::Propose], "propose"),
            Message::Vote(vote) => {
                is_from(vote.seat, from)?;
                vote_checks(vote, view, &[Kind::Write, Kind::Accept], "vote")
            }
            Message::Stop(stop) | Message::Resign(stop) => {
                is_of(stop.view, view)?;
                is_from(stop.seat, from)?;
                Ok(Vec::new())
            }
            Message::StopData(data, proofs) => {
                is_from(data.seat, from)?;
                let mut checks = stop_data_checks(data, view)?;
                checks.extend(proof_checks(proofs, view)?);
                Ok(checks)
            }
            Message::Sync(sync) => sync.checks(view),
            Message::Decision(certificate, payload) => {
                let ballot = certificate.ballot;
                let can_decide = ballot.kind == Kind::Accept || certificate.is_unanimous(view);
                if !can_decide || ballot.digest != payload.digest {
                    return Err(MessageError::Malformed { what: "decision" });
                }
                Ok(certificate.checks(view)?)
            }
            Message::Fetch(..) | Message::Payload(..) => Ok(Vec::new()),
            Message::Status(status) => {
                is_of(status.view, view)?;
                Ok(Vec::new())
            }
            Message::Recall(Recall::Ask(_)) => Ok(Vec::new()),
            Message::Recall(Recall::Held(_, held)) => held.checks(view),
        }
    }
}

impl Held {
    fn checks(&self, view: &View) -> Result<Vec<Check>, MessageError> {
        if self.votes.len() > HELD_VOTES_MAX {
            return Err(MessageError::Malformed { what: "held" });
        }

        let kinds = [Kind::Propose, Kind::Write, Kind::Accept, Kind::Persist];
        let mut checks = Vec::new();
        for vote in &self.votes {
            checks.extend(vote_checks(vote, view, &kinds, "held")?);
        }
        if let Some(data) = &self.stop_data {
            checks.extend(stop_data_checks(data, view)?);
        }
        Ok(checks)
    }
}

impl Sync {
    /// Returns the number of members' reports (STOP-DATA) that a new leader must collect for its
    /// SYNC. It is n − f, because f members may never respond.
    pub(super) fn set_len(view: &View) -> usize {
        let sizes = view.sizes();
        sizes.n - sizes.f - usize::from(mutants::is(Mutant::ShortSync))
    }

    fn checks(&self, view: &View) -> Result<Vec<Check>, MessageError> {
        is_of(self.view, view)?;

        // Each member may report only once. Otherwise a faulty leader could fill the set with
        // reports that omit a lock.
        let mut seats: Vec<Seat> = self.set.iter().map(|data| data.seat).collect();
        seats.dedup();
        let is_sorted = seats.is_sorted() && seats.len() == self.set.len();
        let is_of_regency = self.set.iter().all(|data| data.is_for(self.regency));
        if !is_sorted || !is_of_regency || self.set.len() != Self::set_len(view) {
            return Err(MessageError::Malformed { what: "sync" });
        }

        let mut checks = proof_checks(&self.proofs, view)?;
        for data in &self.set {
            checks.extend(stop_data_checks(data, view)?);
        }
        Ok(checks)
    }
}

fn is_of(got: ViewId, view: &View) -> Result<(), MessageError> {
    if got == view.id() {
        Ok(())
    } else {
        Err(MessageError::OtherView { got })
    }
}

fn is_from(named: Seat, from: Seat) -> Result<(), MessageError> {
    if named == from {
        Ok(())
    } else {
        Err(MessageError::NotSender { named })
    }
}

fn vote_checks(
    vote: &Vote,
    view: &View,
    kinds: &[Kind],
    what: &'static str,
) -> Result<Vec<Check>, MessageError> {
    is_of(vote.ballot.view, view)?;
    if !kinds.contains(&vote.ballot.kind) {
        return Err(MessageError::Malformed { what });
    }

    let check = vote.check(view).ok_or(MessageError::Malformed { what })?;
    if mutants::is(Mutant::UncheckedVote) {
        return Ok(Vec::new());
    }
    Ok(vec![check])
}

fn stop_data_checks(data: &StopData, view: &View) -> Result<Vec<Check>, MessageError> {
    is_of(data.view, view)?;

    // The claims must be close to the base, and the base must not precede the start of the view.
    let top = data.claims.last().map_or(data.base, |claim| claim.height);
    let opening = view.opening();
    let is_near = top <= data.base.plus(CLAIMS_MAX as u64);
    let is_above = data.base > opening.height
        || (data.base == opening.height && data.base_digest == opening.digest);

    match data.check(view) {
        Some(check) if is_near && is_above => Ok(vec![check]),
        Some(_) | None => Err(MessageError::Malformed { what: "stop-data" }),
    }
}

fn proof_checks(proofs: &[Certificate], view: &View) -> Result<Vec<Check>, MessageError> {
    if proofs.len() > PROOFS_MAX {
        return Err(MessageError::Malformed { what: "proofs" });
    }

    let mut checks = Vec::new();
    for proof in proofs {
        checks.extend(proof.checks(view)?);
    }
    Ok(checks)
}
