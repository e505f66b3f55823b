//! The messages between members, and the checks that they pass before they reach the replica.
//!
//! [`FrameChecker`] turns a frame from an authenticated connection into a [`Heard`] message, which
//! is canonically encoded, within its limits and correctly signed. The checks need only the current
//! view, so the driver can run them in parallel on other threads.

use bytes::Bytes;
use consortium_blocks::codec::{self, DecodeError, ENCODED_BYTES_MAX};
use consortium_blocks::evidence::{Evidence, Law};
use consortium_blocks::{
    Body, Bounds, CheckedBatch, GroupError, Header, NextKey, Proposal, ProposalError,
};
use consortium_bootstrap as bootstrap;
use consortium_committee::{
    Certificate, CertificateError, CheckpointVote, Height, Kind, MemberId, Seat, View, ViewId, Vote,
};
use consortium_crypto::internal::vouch;
use consortium_crypto::threshold::SIGNATURE_BYTES;
use consortium_crypto::{Check, Digest, Verified, Verifier};
use consortium_fsm as fsm;
use serde::{Deserialize, Serialize};

use super::contract::Fault;

/// The maximum number of digests in one request or acknowledgement.
pub const DIGESTS_MAX: usize = 256;
/// The maximum number of blocks in one [`Extent`], the range of blocks that is sent to a member
/// that is catching up.
pub const EXTENT_BLOCKS_MAX: usize = 1024;
/// The maximum size of a message on the connection for urgent messages, [`Lane::Votes`].
pub const VOTES_BYTES_MAX: usize = 1 << 20;
/// The maximum size of an overlay message that is sent as urgent, on [`Lane::Votes`]. The limit is
/// large enough for any certificate.
const OVERLAY_URGENT_BYTES_MAX: usize = 32 << 10;

/// Room for an encoded vote and a few other fields, so that a buffer need not grow for them.
const VOTE_BYTES: usize = 192;

/// The encoded variant number of [`Message::Batch`].
const BATCH_TAG: [u8; 4] = 2u32.to_le_bytes();
/// The size of an encoded [`Message::Batch`] without the batch: the variant number and the length.
const BATCH_HEAD_BYTES: usize = BATCH_TAG.len() + 8;

/// A block in the form in which it is stored and served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The header, which commits to the body.
    pub header: Header,
    /// The body. Batches that it refers to by digest are stored separately.
    pub body: Body,
}

/// A run of consecutive blocks that ends at a certified height.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The blocks in height order.
    pub blocks: Vec<Block>,
    /// The certificate of the last block's header.
    pub certificate: Certificate,
}

impl Extent {
    /// Checks the structure and hash links of this range of blocks, and returns the signatures that
    /// remain to be verified against `view`.
    pub(crate) fn checks(&self, view: &View) -> Result<Vec<Check>, HearError> {
        let malformed = Err(HearError::Malformed { what: "extent" });
        if self.blocks.is_empty() || self.blocks.len() > EXTENT_BLOCKS_MAX {
            return malformed;
        }

        let mut parent: Option<(&Header, Digest)> = None;
        for Block { header, body } in &self.blocks {
            let is_linked =
                parent.is_none_or(|(before, digest)| header.follows(before, &digest).is_ok());
            if !is_linked || header.body != body.root() || header.chain != *view.chain() {
                return malformed;
            }
            parent = Some((header, header.digest()));
        }

        let ballot = self.certificate.ballot;
        let is_covered = parent.is_some_and(|(header, digest)| {
            ballot.kind == Kind::Persist
                && ballot.height == header.height
                && ballot.digest == digest
                && ballot.regency.0 == 0
        });
        if !is_covered {
            return malformed;
        }

        Ok(self.certificate.checks(view)?)
    }
}

/// A message between members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A message of the ordering and leader change protocols, between committee members.
    Order(fsm::Message),
    /// A PERSIST vote, which is the sender's signature over the header of a block that it has
    /// executed and stored.
    Persist(Vote),
    /// An encoded batch.
    Batch(Bytes),
    /// Acknowledges that the sender has stored these batches.
    Held(Vec<Digest>),
    /// Requests these batches.
    Fetch(Vec<Digest>),
    /// Requests certified blocks, starting at this height.
    Request(Height),
    /// Responds to [`Message::Request`] with blocks.
    Extent(Extent),
    /// A block certificate that the receiver may lack, normally the newest.
    Certificate(Certificate),
    /// An opaque message of the overlay.
    Overlay(Bytes),
    /// An opaque message of the finality protocol that all members run (the group engine, and the
    /// gate that drives it).
    Engine(Bytes),
    /// The sender's new key for the next view, sent after a block has selected the sender for the
    /// next committee.
    Key(Box<NextKey>),
    /// A contribution to the random beacon from which the next committee is drawn. The digest
    /// identifies the block that froze the membership list for that draw.
    Beacon(Digest, BeaconPart),
    /// Announces that the sender is on this view's committee but can no longer vote.
    Vacant(ViewId),
    /// A committee member's vote for the snapshot that it took.
    Snapshot(CheckpointVote),
    /// A request from a joining member that is bootstrapping, or a response to such a request.
    Bootstrap(Box<bootstrap::Message>),
    /// Responds to a request for pruned blocks with the lowest height that the sender still has.
    Pruned(Height),
    /// Advises the receiver that fetching the checkpoint at this height would be much faster than
    /// fetching all blocks up to it. The advice is sent together with requested blocks.
    Shorter(Height),
    /// An opaque message of the leaderless engine, between the committee members of this view.
    Committee(ViewId, Bytes),
    /// The sender's time limit. It is sent only in views with unanimous decisions.
    TimeLimit(TimeLimit),
}

/// The latest time of a proposal for which a committee member would vote now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeLimit {
    /// That time, in microseconds since the Unix epoch.
    pub latest_us: u64,
    /// Whether the sender asks for the receiver's limit.
    pub is_question: bool,
}

/// A committee member's contribution to the random beacon, which is a threshold signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BeaconPart {
    /// The sender's signature share.
    Share(Bytes),
    /// The combined signature.
    Whole(Bytes),
}

impl BeaconPart {
    fn is_sized(&self) -> bool {
        let (BeaconPart::Share(bytes) | BeaconPart::Whole(bytes)) = self;
        bytes.len() == SIGNATURE_BYTES
    }
}

/// The queue and connection that a message uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Small, urgent messages. They may contain votes that the sender must remember after a crash,
    /// so they are sent only once earlier log writes are durable.
    Votes,
    /// Large messages. They commit the sender to nothing, so they may be sent before earlier log
    /// writes are durable.
    Bulk,
}

impl Message {
    /// Returns the queue and connection on which this message is sent.
    pub fn lane(&self) -> Lane {
        match self {
            Message::Batch(_) | Message::Extent(_) => Lane::Bulk,
            // Large overlay messages carry blocks, and must not delay votes.
            Message::Overlay(bytes) if bytes.len() > OVERLAY_URGENT_BYTES_MAX => Lane::Bulk,
            // Bootstrapping, including its requests, has lower priority than consensus.
            Message::Bootstrap(_) => Lane::Bulk,
            Message::Order(_) | Message::Persist(_) | Message::Held(_) => Lane::Votes,
            Message::Fetch(_) | Message::Request(_) | Message::Committee(..) => Lane::Votes,
            Message::Certificate(_) | Message::Overlay(_) | Message::Engine(_) => Lane::Votes,
            Message::Key(_) | Message::Beacon(..) | Message::Vacant(_) => Lane::Votes,
            Message::Snapshot(_) | Message::Pruned(_) | Message::Shorter(_) => Lane::Votes,
            Message::TimeLimit(_) => Lane::Votes,
        }
    }

    /// Returns whether this is a PROPOSE.
    pub fn is_proposal(&self) -> bool {
        matches!(self, Message::Order(fsm::Message::Propose(..)))
    }

    /// Encodes the message as a frame.
    pub fn to_bytes(&self) -> Bytes {
        let size_bytes = if let Message::Batch(batch) = self {
            BATCH_HEAD_BYTES + batch.len()
        } else if let Message::Order(fsm::Message::Propose(_, payload)) = self {
            VOTE_BYTES + payload.bytes.len()
        } else {
            VOTE_BYTES
        };
        codec::encode_sized(self, size_bytes).into()
    }
}

/// A message that has passed the checks of [`FrameChecker`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// See [`Message::Order`].
    Order(fsm::Heard),
    /// See [`Message::Persist`].
    Persist(Verified<Vote>),
    /// See [`Message::Batch`].
    Batch(Verified<CheckedBatch>),
    /// See [`Message::Held`].
    Held(Vec<Digest>),
    /// See [`Message::Fetch`].
    Fetch(Vec<Digest>),
    /// See [`Message::Request`].
    Request(Height),
    /// See [`Message::Extent`]. The headers are linked and certified, and each body matches its
    /// header.
    Extent(Verified<Extent>),
    /// See [`Message::Certificate`].
    Certificate(Verified<Certificate>),
    /// See [`Message::Overlay`].
    Overlay(Bytes),
    /// See [`Message::Engine`].
    Engine(Bytes),
    /// See [`Message::Key`].
    Key(Verified<NextKey>),
    /// See [`Message::Beacon`]. Only the size is checked here. The signature is verified when the
    /// shares are combined.
    Beacon(Digest, BeaconPart),
    /// See [`Message::Vacant`].
    Vacant(ViewId),
    /// See [`Message::Snapshot`].
    Snapshot(Verified<CheckpointVote>),
    /// See [`Message::Bootstrap`]. Only the limits are checked here, not the signatures.
    Bootstrap(Box<bootstrap::Message>),
    /// See [`Message::Pruned`].
    Pruned(Height),
    /// See [`Message::Shorter`].
    Shorter(Height),
    /// See [`Message::Committee`].
    Committee(ViewId, Bytes),
    /// See [`Message::TimeLimit`].
    TimeLimit(TimeLimit),
}

impl Heard {
    /// Returns the view against which the message was checked, or `None` if it is valid in any
    /// view.
    pub(crate) fn view(&self) -> Option<ViewId> {
        match self {
            Heard::Order(message) => message.view(),
            Heard::Persist(vote) => Some(vote.ballot.view),
            Heard::Extent(extent) => Some(extent.certificate.ballot.view),
            Heard::Certificate(certificate) => Some(certificate.ballot.view),
            Heard::Batch(_) | Heard::Held(_) | Heard::Fetch(_) | Heard::Request(_) => None,
            Heard::Vacant(view) | Heard::Committee(view, _) => Some(*view),
            Heard::Snapshot(vote) => Some(vote.view),
            Heard::Overlay(_) | Heard::Engine(_) | Heard::Key(_) | Heard::Beacon(..) => None,
            Heard::Bootstrap(_) | Heard::Pruned(_) | Heard::Shorter(_) | Heard::TimeLimit(_) => {
                None
            }
        }
    }
}

/// The reason why a frame was rejected. The sender is faulty, unless [`HearError::is_innocent`]
/// returns true.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HearError {
    /// The frame cannot be decoded.
    #[error("malformed frame: {0}")]
    Decode(#[from] DecodeError),
    /// Only a particular committee member may send this message, and the sender is not that member.
    #[error("the sender is not a committee member that may send this message")]
    NoSeat,
    /// The message belongs to another view, so either the sender or this member lags.
    #[error("the message belongs to another view ({got})")]
    OtherView {
        /// The view that the message names.
        got: ViewId,
    },
    /// The message is inconsistent or exceeds a limit.
    #[error("malformed {what}")]
    Malformed {
        /// The kind of message.
        what: &'static str,
    },
    /// A proposal is invalid, regardless of the ledger's state.
    #[error("invalid proposal: {0}")]
    Proposal(#[from] ProposalError),
    /// An ordering message is invalid.
    #[error(transparent)]
    Order(#[from] fsm::MessageError),
    /// A batch is invalid.
    #[error("invalid batch: {0}")]
    Batch(#[from] GroupError),
    /// A certificate is invalid.
    #[error("invalid certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// A signature is invalid.
    #[error("a signature is invalid")]
    BadSignature,
}

impl HearError {
    /// Returns whether a correct member that is in a different view could have caused this error.
    pub fn is_innocent(&self) -> bool {
        match self {
            HearError::OtherView { .. } | HearError::NoSeat => true,
            HearError::Certificate(CertificateError::OtherView { .. }) => true,
            HearError::Order(fsm::MessageError::OtherView { .. }) => true,
            HearError::Decode(_)
            | HearError::Malformed { .. }
            | HearError::Proposal(_)
            | HearError::Order(_)
            | HearError::Batch(_)
            | HearError::Certificate(_)
            | HearError::BadSignature => false,
        }
    }
}

/// Decodes and verifies the frames that are received in one view.
#[derive(Clone, Debug)]
pub struct FrameChecker {
    /// The current view.
    pub view: View,
    /// The size limits from the genesis file.
    pub bounds: Bounds,
    /// A proposal carries a recent block certificate. This is how far the proposal's height may be
    /// above that certificate's height.
    pub ahead_max: u32,
    /// The signature scheme.
    pub verifier: Verifier,
}

/// A decoded frame that has passed all checks except signature verification.
#[derive(Debug)]
pub struct Opened {
    /// The message. It must not reach the replica until the signatures in `checks` are verified.
    heard: Heard,
    checks: Vec<Check>,
}

impl Opened {
    /// Returns the unverified message, so that the caller can apply further checks first.
    pub fn claim(&self) -> &Heard {
        &self.heard
    }

    /// Returns the signatures that remain to be verified.
    pub fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// Removes the signatures that the caller has already verified.
    pub fn skip(&mut self, mut is_known: impl FnMut(&Check) -> bool) {
        self.checks.retain(|check| !is_known(check));
    }
}

impl FrameChecker {
    /// Decodes and verifies a frame that the member `from` sent. This is expensive, so the driver
    /// should call this method outside the replica's thread.
    pub fn hear(&self, from: &MemberId, frame: &[u8]) -> Result<Heard, HearError> {
        let opened = self.open(from, frame)?;
        self.all_valid(&opened.checks)?;
        Ok(opened.heard)
    }

    /// Verifies the signatures of several frames as one batch, which is faster. If the batch fails,
    /// the frames are verified separately, so that only the invalid ones are rejected.
    pub fn judge(&self, opened: Vec<Opened>) -> Vec<Result<Heard, HearError>> {
        let checks = opened.iter().flat_map(|frame| frame.checks.iter().cloned());
        let checks: Vec<Check> = checks.collect();
        let are_all_valid = self.verifier.all_valid(&checks);

        let judged = opened.into_iter().map(|frame| {
            if !are_all_valid {
                self.all_valid(&frame.checks)?;
            }
            Ok(frame.heard)
        });
        judged.collect()
    }

    /// Returns the context that is needed to verify evidence of misbehaviour in this view.
    pub fn law(&self) -> Law<'_> {
        Law {
            view: &self.view,
            bounds: &self.bounds,
            ahead_max: self.ahead_max,
            verifier: &self.verifier,
        }
    }

    /// Returns a fault if a rejected frame proves that the leader is faulty. A frame proves this if
    /// it contains an invalid proposal that the leader has signed. Other rejected frames prove
    /// nothing to third parties, so their senders are left to the network layer.
    pub fn convict(&self, frame: &[u8], refused: &HearError) -> Option<Fault> {
        if !matches!(refused, HearError::Proposal(_) | HearError::BadSignature) {
            return None;
        }
        self.convict_message(codec::decode(frame, ENCODED_BYTES_MAX).ok()?)
    }

    /// Like [`FrameChecker::convict`], for a message that is already decoded.
    pub fn convict_message(&self, message: Message) -> Option<Fault> {
        let Message::Order(fsm::Message::Propose(vote, payload)) = message else {
            return None;
        };

        let evidence = Evidence::Proposal(vote, payload.bytes);
        let (seat, kind) = evidence.check(&self.law()).ok()?;

        Some(Fault {
            who: self.view.member(seat)?,
            kind,
            evidence: Some(Box::new(evidence)),
        })
    }

    /// Decodes a frame that the member `from` sent, and checks everything except its signatures.
    pub fn open(&self, from: &MemberId, frame: &[u8]) -> Result<Opened, HearError> {
        self.open_message(from, codec::decode(frame, ENCODED_BYTES_MAX)?)
    }

    /// Like [`FrameChecker::open`], but a batch shares the buffer of `frame` instead of copying it.
    pub fn open_shared(&self, from: &MemberId, frame: &Bytes) -> Result<Opened, HearError> {
        let rest = frame.strip_prefix(&BATCH_TAG);
        match rest.and_then(<[u8]>::split_first_chunk) {
            Some((length, batch)) if u64::from_le_bytes(*length) == batch.len() as u64 => {
                self.open_message(from, Message::Batch(frame.slice_ref(batch)))
            }
            Some(_) | None => self.open(from, frame),
        }
    }

    /// Like [`FrameChecker::hear`], for a message that is already decoded.
    pub fn hear_message(&self, from: &MemberId, message: Message) -> Result<Heard, HearError> {
        let opened = self.open_message(from, message)?;
        self.all_valid(&opened.checks)?;
        Ok(opened.heard)
    }

    fn open_message(&self, from: &MemberId, message: Message) -> Result<Opened, HearError> {
        let seat = self.view.seat_of(from);
        match message {
            Message::Order(order) => self.order(seat, order),
            Message::Persist(vote) => {
                self.is_ours(vote.ballot.view)?;
                let is_sender = Some(vote.seat) == seat && vote.ballot.kind == Kind::Persist;
                if !is_sender || vote.ballot.regency.0 != 0 {
                    return Err(HearError::NoSeat);
                }

                let check = vote.check(&self.view).ok_or(HearError::BadSignature)?;
                Ok(Opened {
                    heard: Heard::Persist(vouch(vote)),
                    checks: vec![check],
                })
            }
            Message::Batch(bytes) => {
                let chain = self.view.chain();
                let (batch, checks) = CheckedBatch::decode(bytes, chain, &self.bounds)?;
                let heard = Heard::Batch(vouch(batch));
                Ok(Opened { heard, checks })
            }
            Message::Held(digests) => bounded(digests, "held").map(Heard::Held).map(plain),
            Message::Fetch(digests) => bounded(digests, "fetch").map(Heard::Fetch).map(plain),
            Message::Request(from) => Ok(plain(Heard::Request(from))),
            Message::Extent(extent) => self.extent(extent),
            // This is the certificate that started our view. The previous committee signed it, so
            // it carries the old view number even if the sender is up to date. Do not return
            // `HearError::OtherView`. That would make us treat the sender as lagging, and send this
            // same certificate back to it.
            Message::Certificate(Certificate { ballot, .. })
                if ballot.view < self.view.id() && ballot.height == self.view.opening().height =>
            {
                let error = CertificateError::OtherView {
                    got: ballot.view,
                    want: self.view.id(),
                };
                Err(error.into())
            }
            Message::Certificate(certificate) => {
                let checks = self.certificate_checks(&certificate)?;
                let heard = Heard::Certificate(vouch(certificate));
                Ok(Opened { heard, checks })
            }
            Message::Overlay(bytes) => Ok(plain(Heard::Overlay(bytes))),
            Message::Engine(bytes) => Ok(plain(Heard::Engine(bytes))),
            Message::Key(key) => {
                if key.member() != *from {
                    return Err(HearError::Malformed { what: "key" });
                }

                let checks = key.checks(self.view.chain()).to_vec();
                let heard = Heard::Key(vouch(*key));
                Ok(Opened { heard, checks })
            }
            Message::Beacon(freeze, part) if part.is_sized() => {
                Ok(plain(Heard::Beacon(freeze, part)))
            }
            Message::Beacon(..) => Err(HearError::Malformed { what: "beacon" }),
            Message::Vacant(view) => {
                self.is_ours(view)?;
                seat.ok_or(HearError::NoSeat)?;
                Ok(plain(Heard::Vacant(view)))
            }
            Message::Committee(view, bytes) => {
                self.is_ours(view)?;
                seat.ok_or(HearError::NoSeat)?;
                Ok(plain(Heard::Committee(view, bytes)))
            }
            Message::Snapshot(vote) => self.seat_snapshot(seat, vote),
            Message::Bootstrap(message) if message.is_bounded() => {
                Ok(plain(Heard::Bootstrap(message)))
            }
            Message::Bootstrap(_) => Err(HearError::Malformed { what: "bootstrap" }),
            Message::Pruned(first) => Ok(plain(Heard::Pruned(first))),
            Message::Shorter(height) => Ok(plain(Heard::Shorter(height))),
            Message::TimeLimit(limit) => Ok(plain(Heard::TimeLimit(limit))),
        }
    }

    fn seat_snapshot(&self, seat: Option<Seat>, vote: CheckpointVote) -> Result<Opened, HearError> {
        self.is_ours(vote.view)?;
        if Some(vote.seat) != seat {
            return Err(HearError::NoSeat);
        }

        let check = vote.check(&self.view).ok_or(HearError::BadSignature)?;
        Ok(Opened {
            heard: Heard::Snapshot(vouch(vote)),
            checks: vec![check],
        })
    }

    fn order(&self, seat: Option<Seat>, order: fsm::Message) -> Result<Opened, HearError> {
        if let Some(view) = order.view() {
            self.is_ours(view)?;
        }

        if let fsm::Message::Payload(_, payload) = &order
            && let Ok(proposal) = Proposal::from_bytes(&payload.bytes)
        {
            self.is_ours(proposal.view)?; // It may have been requested before a view change.
        }

        let seat = seat.ok_or(HearError::NoSeat)?;
        let mut checks = order.checks(&self.view, seat)?;

        let brought = match &order {
            fsm::Message::Propose(vote, payload) => Some((vote.ballot.height, payload)),
            fsm::Message::Decision(proof, payload) => Some((proof.ballot.height, payload)),
            fsm::Message::Payload(height, payload) => Some((*height, payload)),
            fsm::Message::Vote(_) | fsm::Message::Stop(_) | fsm::Message::Sync(_) => None,
            fsm::Message::StopData(..) | fsm::Message::Fetch(..) => None,
            fsm::Message::Status(_) | fsm::Message::Recall(_) | fsm::Message::Resign(_) => None,
        };
        if let Some((height, payload)) = brought {
            checks.extend(self.payload_checks(height, payload)?);
        }

        let heard = Heard::Order(vouch(order));
        Ok(Opened { heard, checks })
    }

    /// Verifies a block certificate of the current view.
    pub fn certificate(
        &self,
        certificate: Certificate,
    ) -> Result<Verified<Certificate>, HearError> {
        self.all_valid(&self.certificate_checks(&certificate)?)?;
        Ok(vouch(certificate))
    }

    fn certificate_checks(&self, certificate: &Certificate) -> Result<Vec<Check>, HearError> {
        let ballot = certificate.ballot;
        self.is_ours(ballot.view)?;
        if ballot.kind != Kind::Persist || ballot.regency.0 != 0 {
            return Err(HearError::Malformed {
                what: "certificate",
            });
        }

        Ok(certificate.checks(&self.view)?)
    }

    /// Checks that `payload` is a valid proposal for `height` and matches its digest. Checks that
    /// need the ledger's state are left for later. Returns the signatures to verify, including
    /// those in the proposal's inline batches and certificate.
    fn payload_checks(
        &self,
        height: Height,
        payload: &fsm::Payload,
    ) -> Result<Vec<Check>, HearError> {
        let proposal = Proposal::from_bytes(&payload.bytes)?;
        let checks = proposal.checks(&self.view, height, &self.bounds, self.ahead_max)?;
        if proposal.digest() != payload.digest {
            return Err(HearError::Malformed { what: "payload" });
        }
        Ok(checks)
    }

    fn extent(&self, extent: Extent) -> Result<Opened, HearError> {
        let checks = extent.checks(&self.view)?;
        let heard = Heard::Extent(vouch(extent));
        Ok(Opened { heard, checks })
    }

    fn is_ours(&self, got: ViewId) -> Result<(), HearError> {
        if got == self.view.id() {
            Ok(())
        } else {
            Err(HearError::OtherView { got })
        }
    }

    fn all_valid(&self, checks: &[Check]) -> Result<(), HearError> {
        if self.verifier.all_valid(checks) {
            Ok(())
        } else {
            Err(HearError::BadSignature)
        }
    }
}

/// Wraps a message that has no signatures to verify.
fn plain(heard: Heard) -> Opened {
    let checks = Vec::new();
    Opened { heard, checks }
}

fn bounded(digests: Vec<Digest>, what: &'static str) -> Result<Vec<Digest>, HearError> {
    if digests.is_empty() || digests.len() > DIGESTS_MAX {
        return Err(HearError::Malformed { what });
    }
    Ok(digests)
}
