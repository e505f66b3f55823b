//! Proposals, the values on which the committee runs consensus.
//!
//! A proposal contains no parent hash, regency (leader term) or execution result. Several heights
//! can therefore be in consensus at once, and a new leader can propose exactly the same bytes
//! again. The header is computed later, when the decided proposals are executed.
//!
//! The validity of a proposal depends only on its bytes, the view and the genesis parameters, so
//! all correct members agree on it however far their execution has progressed. The byte layout is
//! in `docs/reference/formats.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_committee::{Certificate, CertificateError, Height, Kind, View, ViewId};
use consortium_crypto::{Check, Digest, Domain, Hasher};
use serde::{Deserialize, Serialize};

use super::body::{BLOCK_BATCHES_MAX, BatchRef, Body, BodyError};
use super::checkpoint::CheckpointError;
use super::codec::{self, DecodeError};
use super::genesis::Bounds;
use super::reconfiguration::ReconfigurationError;
use super::transaction::{CheckedBatch, GroupError};

/// The format version of proposals, headers and bodies.
pub const FORMAT_VERSION: u8 = 1;
/// The maximum size of an encoded proposal. Proposals travel in the same kind of network frame as
/// votes, and this size leaves room for the message envelope.
pub const PROPOSAL_BYTES_MAX: usize = 960 << 10;

/// The maximum total size of the inline batches in one proposal. Larger batches are disseminated
/// separately and referenced by digest.
pub const INLINE_BYTES_MAX: usize = 32 << 10;

/// The reason why a proposal is invalid. The leader that signed it is faulty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// The proposal has a different format version, chain ID or view.
    #[error("the proposal belongs to another format version, chain or view")]
    OtherChain,
    /// The proposal is for a different height.
    #[error("the proposal is for height {got}, not {want}")]
    OtherHeight {
        /// The height in the proposal.
        got: Height,
        /// The height for which it was proposed.
        want: Height,
    },
    /// The proposal has more than [`BLOCK_BATCHES_MAX`] batches.
    #[error("the proposal has {got} batches, but at most {BLOCK_BATCHES_MAX} are allowed")]
    TooManyBatches {
        /// The number of batches.
        got: usize,
    },
    /// A batch appears twice.
    #[error("batch {digest} appears twice")]
    Repeated {
        /// The digest of the repeated batch.
        digest: Digest,
    },
    /// An inline batch is empty, or the inline batches together exceed [`INLINE_BYTES_MAX`].
    #[error(
        "the transaction batches embedded in the proposal are too large ({bytes} bytes in \
         total), or one of them is empty"
    )]
    Inline {
        /// The total size of the inline batches.
        bytes: usize,
    },
    /// The body of a control block, such as a reconfiguration, is malformed, or the body is a
    /// genesis body.
    #[error("body: {0}")]
    Body(#[from] BodyError),
    /// The proposal's block certificate is missing or is for the wrong block. A proposal must
    /// include the certificate of an earlier block of this view (epoch), or of the block that
    /// started the view. Only in view 0 may the certificate be missing.
    #[error("the proposal does not include the certificate of an earlier block")]
    Carried,
    /// The block certificate included in the proposal is invalid.
    #[error("the certificate in the proposal is invalid: {0}")]
    Certificate(#[from] CertificateError),
    /// An inline batch is invalid.
    #[error("an inline batch: {0}")]
    Batch(#[from] GroupError),
    /// This control block, such as a reconfiguration, is not allowed in this view or at this
    /// height.
    #[error(
        "the proposal is for a special block, such as a reconfiguration, that is not allowed in \
         this view or at this height"
    )]
    Control,
    /// The checkpoint body is invalid.
    #[error("checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    /// The reconfiguration body is invalid.
    #[error("reconfiguration: {0}")]
    Reconfiguration(#[from] ReconfigurationError),
    /// The proposal is too many blocks ahead of the latest certified block, whose certificate it
    /// includes.
    #[error(
        "the proposal includes the certificate of block {carried}, so its height must be at most \
         {most} blocks above that block, but it is higher"
    )]
    TooFarAhead {
        /// The height of the block certificate included in the proposal.
        carried: Height,
        /// The maximum distance, which is the genesis parameter `ahead_max`.
        most: u32,
    },
}

/// The value that a leader proposes for one height.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The format version, which is always [`FORMAT_VERSION`].
    pub version: u8,
    /// The chain ID.
    pub chain: Digest,
    /// The view in which the proposal is ordered.
    pub view: ViewId,
    /// The height of the proposed block.
    pub height: Height,
    /// The leader's clock, in microseconds since the Unix epoch.
    pub timestamp_us: u64,
    /// Whether the leader requests a block certificate (PERSIST votes) for this height.
    pub is_sealed: bool,
    /// The content of the proposed block.
    pub body: Body,
    /// The leader's latest block certificate, or `None` if no block after genesis is certified. It
    /// limits how far ordering can run ahead of execution.
    pub carried: Option<Certificate>,
}

impl Proposal {
    /// Returns the digest that PROPOSE, WRITE and ACCEPT votes sign. It covers every field.
    pub fn digest(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::Proposal);
        hasher.update(&[self.version]);
        hasher.update(self.chain.as_bytes());
        hasher.update(&self.view.0.to_le_bytes());
        hasher.update(&self.height.0.to_le_bytes());
        hasher.update(&self.timestamp_us.to_le_bytes());
        hasher.update(&[self.is_sealed.into(), self.carried.is_some().into()]);
        hasher.update(self.body.root().as_bytes());
        if let Some(certificate) = &self.carried {
            hasher.update(certificate.digest().as_bytes());
        }
        hasher.finish()
    }

    /// Checks that the proposal is well formed for `height` in `view`. `ahead_max` is the genesis
    /// parameter of that name.
    ///
    /// This verifies no signatures and does not look inside batches. See [`Proposal::checks`].
    pub fn check(&self, view: &View, height: Height, ahead_max: u32) -> Result<(), ProposalError> {
        let is_ours = self.version == FORMAT_VERSION && self.chain == *view.chain();
        if !is_ours || self.view != view.id() {
            return Err(ProposalError::OtherChain);
        }
        if self.height != height || height == Height(0) {
            return Err(ProposalError::OtherHeight {
                got: self.height,
                want: height,
            });
        }

        self.check_carried(view, ahead_max)?;
        match &self.body {
            Body::Transactions(batches) => check_batches(batches),
            body @ (Body::Genesis(_)
            | Body::Freeze(_)
            | Body::Assemble(_)
            | Body::Reconfiguration(_)
            | Body::Checkpoint(_)) => Ok(body.check()?),
        }
    }

    /// Runs all stateless checks, including [`Proposal::check`]. Returns the signatures that the
    /// caller must still verify. They come from the included block certificate, from the inline
    /// batches, and from the body of a control block such as a reconfiguration.
    pub fn checks(
        &self,
        view: &View,
        height: Height,
        bounds: &Bounds,
        ahead_max: u32,
    ) -> Result<Vec<Check>, ProposalError> {
        self.check(view, height, ahead_max)?;
        let mut checks = Self::control_checks(&self.body, view, height)?;

        // If the included certificate is from the previous view, it certifies the block that
        // started this view. Every voter has already verified that block, so the signatures are not
        // checked again.
        if let Some(certificate) = &self.carried
            && certificate.ballot.view == view.id()
        {
            checks.extend(certificate.checks(view)?);
        }

        for batch in self.body.batches() {
            if let BatchRef::Inline(bytes) = batch {
                let (_, batch_checks) = CheckedBatch::decode(bytes.clone(), view.chain(), bounds)?;
                checks.extend(batch_checks);
            }
        }
        Ok(checks)
    }

    /// Checks that a control block, such as a reconfiguration, is allowed at `height` in `view`,
    /// and returns the signatures in it that the caller must verify.
    pub fn control_checks(
        body: &Body,
        view: &View,
        height: Height,
    ) -> Result<Vec<Check>, ProposalError> {
        Ok(match body {
            Body::Transactions(_) => Vec::new(),
            Body::Freeze(body) if body.next == view.id().next() => Vec::new(),
            Body::Assemble(body) if body.next == view.id().next() => Vec::new(),
            Body::Reconfiguration(body) => body.checks(view)?,
            Body::Checkpoint(body) if body.height < height => body.checks(view)?,
            Body::Genesis(_) | Body::Checkpoint(_) => return Err(ProposalError::Control),
            Body::Freeze(_) | Body::Assemble(_) => return Err(ProposalError::Control),
        })
    }

    /// Checks that the proposal includes a block certificate that is at most `ahead_max` heights
    /// below it. The certificate's signatures are not verified.
    fn check_carried(&self, view: &View, ahead_max: u32) -> Result<(), ProposalError> {
        let is_good = match &self.carried {
            None => self.view == ViewId(0),
            Some(certificate) => {
                let ballot = &certificate.ballot;
                let opening = view.opening();
                let is_opening = ballot.view.next() == self.view
                    && (ballot.height, ballot.digest) == (opening.height, opening.digest);
                let is_block = ballot.kind == Kind::Persist && ballot.is_canonical();
                let is_near = ballot.view == self.view || is_opening;
                is_near && is_block && ballot.height < self.height
            }
        };
        if !is_good {
            return Err(ProposalError::Carried);
        }

        let carried = self.carried_height();
        if self.height > carried.plus(ahead_max.into()) {
            return Err(ProposalError::TooFarAhead {
                carried,
                most: ahead_max,
            });
        }
        Ok(())
    }

    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Bytes {
        Bytes::from(codec::encode(self))
    }

    /// Decodes a proposal without validating it.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(bytes, PROPOSAL_BYTES_MAX)
    }

    /// Returns the height of the block certificate included in the proposal, or 0 if there is none.
    pub fn carried_height(&self) -> Height {
        self.carried
            .as_ref()
            .map_or(Height(0), |certificate| certificate.ballot.height)
    }
}

fn check_batches(batches: &[BatchRef]) -> Result<(), ProposalError> {
    let got = batches.len();
    if got > BLOCK_BATCHES_MAX {
        return Err(ProposalError::TooManyBatches { got });
    }

    let inline = batches.iter().filter_map(|batch| match batch {
        BatchRef::Named(_) => None,
        BatchRef::Inline(bytes) => Some(bytes.len()),
    });
    let bytes = inline.clone().sum();
    if bytes > INLINE_BYTES_MAX || inline.clone().any(|length| length == 0) {
        return Err(ProposalError::Inline { bytes });
    }

    // The size check above limits the hashing below to `INLINE_BYTES_MAX` bytes.
    let mut seen = BTreeSet::new();
    for digest in batches.iter().map(BatchRef::digest) {
        if !seen.insert(digest) {
            return Err(ProposalError::Repeated { digest });
        }
    }
    Ok(())
}
