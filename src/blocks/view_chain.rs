//! The view chain, which proves the current committee to a verifier that trusts only genesis.
//!
//! Each view (an epoch with a fixed committee) ends with a reconfiguration block that defines the
//! next committee and is certified by the current one. A verifier follows these blocks from view 0
//! and needs none of the blocks between them. Light clients, offline proofs and bootstrap all rely
//! on this.
//!
//! Invariants:
//! - A view is accepted only if a quorum of the previous, already accepted view certified the block
//!   that starts it. The exception is the view from which a chain is resumed. Tested by
//!   `every_kind_of_tampering_is_refused_and_the_view_named`.
//! - A failed walk leaves the chain unchanged. Enforced by `walk`.
//!
//! The encoding is in `docs/reference/formats.md`.

use consortium_committee::{
    Certificate, CertificateError, Height, Kind, MemberId, Opening, Seat, View, ViewError, ViewId,
};
use consortium_crypto::{Check, Digest, PublicKey, Verifier};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::body::{BodyError, Reconfiguration};
use super::codec::{self, DecodeError};
use super::genesis::Genesis;
use super::header::{BlockRef, Header};
use super::proposal::{FORMAT_VERSION, PROPOSAL_BYTES_MAX};
use super::reconfiguration::ReconfigurationError;

/// The maximum number of steps in one call to [`ViewChain::walk`]. Verify a longer chain in several
/// calls.
pub const STEPS_MAX: usize = 16_384;
/// The maximum size of an encoded step (a certified reconfiguration block): the largest body, plus
/// a header and a certificate.
pub const STEP_BYTES_MAX: usize = PROPOSAL_BYTES_MAX + (64 << 10);
/// The number of signatures that are collected before they are verified as a batch.
const GROUP: usize = 512;

/// One step of the view chain: a certified reconfiguration block.
///
/// Text formats store a step as the hex of its binary encoding, so that it has a single canonical
/// form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The header of the reconfiguration block.
    pub header: Header,
    /// The body, which defines the next view.
    pub body: Reconfiguration,
    /// The block's certificate: signatures over the header's digest from a quorum of the outgoing
    /// committee.
    pub certificate: Certificate,
}

impl Step {
    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&(&self.header, &self.body, &self.certificate))
    }

    /// Decodes a step. Use [`ViewChain::walk`] to verify it.
    ///
    /// # Errors
    ///
    /// Fails if `bytes` is too long or is not a canonical encoding.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (header, body, certificate) = codec::decode(bytes, STEP_BYTES_MAX)?;
        Ok(Self {
            header,
            body,
            certificate,
        })
    }

    /// Returns the view that this step starts, without verifying the step.
    fn seated(&self) -> Result<Seated, ReconfigurationError> {
        let opening = Opening {
            height: self.header.height,
            digest: self.header.digest(),
        };
        let members = self.body.seated();
        let members = members.map(|listed| (listed.identity, listed.name.clone()));
        Ok(Seated {
            view: self.body.view(&self.header.chain, opening)?,
            members: members.collect(),
        })
    }
}

impl Serialize for Step {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(self.to_bytes()))
    }
}

impl<'de> Deserialize<'de> for Step {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = hex::decode(&text).map_err(serde::de::Error::custom)?;
        Self::from_bytes(&bytes).map_err(serde::de::Error::custom)
    }
}

/// An invalid step in the view chain. The party that created or relayed it is faulty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("view {view}: {why}")]
pub struct ViewChainError {
    /// The view that the step should have started.
    pub view: ViewId,
    /// The reason why the step is invalid.
    pub why: StepError,
}

/// The reason why a step of the view chain is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// More than [`STEPS_MAX`] steps were given at once.
    #[error("more than {STEPS_MAX} reconfiguration blocks were given at once")]
    TooMany,
    /// The header has a different chain ID or format version.
    #[error("its block belongs to another chain or format version")]
    OtherChain,
    /// A step is missing or out of order.
    #[error(
        "the block that starts this view must come from the previous view, but it comes from \
         view {got}"
    )]
    OtherView {
        /// The view in the block's header.
        got: ViewId,
    },
    /// The header's reference to the latest reconfiguration block is wrong, or the header's height
    /// is not above that block. The reference must point to the block that started the header's
    /// view.
    #[error(
        "the view's reconfiguration block does not link to the block that started the previous \
         view"
    )]
    OtherOpening,
    /// The body does not match the body root in the header.
    #[error("the body of the view's reconfiguration block does not match the header")]
    OtherBody,
    /// The certificate does not consist of PERSIST votes over this header.
    #[error("the certificate of the view's reconfiguration block does not match the header")]
    OtherHeader,
    /// The certificate is not valid for the ending view.
    #[error("its certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// The body exceeds a size limit or contains a duplicate.
    #[error("its body: {0}")]
    Body(#[from] BodyError),
    /// The body does not define a valid next view.
    #[error("its body: {0}")]
    Reconfiguration(#[from] ReconfigurationError),
    /// A fresh consensus key has an invalid proof of possession or an invalid signature by the
    /// identity key.
    #[error("the view's reconfiguration block has a new consensus key with an invalid key proof")]
    KeyProof,
}

/// A view, together with the identities of its committee members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seated {
    /// The committee and its consensus keys.
    pub view: View,
    /// The members' identity keys and names, in committee order.
    pub members: Vec<(PublicKey, String)>,
}

impl Seated {
    /// Returns the identity key of `member` if it is on this view's committee.
    pub fn identity(&self, member: &MemberId) -> Option<PublicKey> {
        Some(self.at(self.view.seat_of(member)?)?.0)
    }

    /// Returns the identity key and name of the committee member at index `seat`.
    pub fn at(&self, seat: Seat) -> Option<(PublicKey, &str)> {
        let (identity, name) = self.members.get(seat.index())?;
        Some((*identity, name))
    }
}

/// The verified views of a ledger, starting with view 0 or with the view from which the chain was
/// resumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChain {
    /// The genesis block. A header normally refers to the latest reconfiguration block. View 0 has
    /// none, so its headers refer to the genesis block instead.
    genesis: BlockRef,
    /// Consecutive views, and never none.
    seated: Vec<Seated>,
    /// The number of members in the newest view, including those outside the committee.
    members_count: usize,
    signatures: u64,
}

impl ViewChain {
    /// Creates a chain that contains only view 0.
    ///
    /// # Errors
    ///
    /// Fails if the founders do not form a valid committee.
    pub fn of(genesis: &Genesis) -> Result<Self, ViewError> {
        let founders = genesis.founders.iter();
        let members = founders.map(|founder| (founder.identity, founder.name.clone()));
        let header = genesis.header();
        Ok(Self {
            genesis: BlockRef {
                height: header.height,
                digest: header.digest(),
            },
            seated: vec![Seated {
                view: genesis.view()?,
                members: members.collect(),
            }],
            members_count: genesis.founders.len(),
            signatures: 0,
        })
    }

    /// Creates a chain that contains only the view that `step` starts. The caller must have
    /// verified `step` earlier, because its signatures are **not** checked. Returns `None` if the
    /// step is damaged or belongs to another ledger.
    pub fn resume(genesis: &Genesis, step: &Step) -> Option<Self> {
        let header = &step.header;
        let body = &step.body;
        let is_intact = header.chain == genesis.chain()
            && header.body == body.root()
            && header.digest() == step.certificate.ballot.digest;
        if !is_intact {
            return None;
        }

        Some(Self {
            seated: vec![step.seated().ok()?],
            members_count: body.members.len(),
            ..Self::of(genesis).ok()?
        })
    }

    /// Returns the newest verified view.
    pub fn newest(&self) -> &Seated {
        self.seated
            .last()
            .expect("a view chain must never be empty")
    }

    /// Returns view `id` if it has been verified.
    pub fn get(&self, id: ViewId) -> Option<&Seated> {
        let index = id.0.checked_sub(self.seated[0].view.id().0)?;
        self.seated.get(usize::try_from(index).ok()?)
    }

    /// Returns the view (epoch) with this `id`, if `height` belongs to that view. A view begins
    /// after one reconfiguration block and extends up to and including the next one. The newest
    /// known view has no upper limit.
    pub fn certifier(&self, id: ViewId, height: Height) -> Option<&Seated> {
        let seated = self.get(id)?;
        let next = self.get(id.next());
        let is_above = height > seated.view.opening().height;
        let is_ended = next.is_some_and(|next| height > next.view.opening().height);
        (is_above && !is_ended).then_some(seated)
    }

    /// Returns the chain ID.
    pub fn chain(&self) -> &Digest {
        self.newest().view.chain()
    }

    /// Returns the number of members in the newest view, including those outside the committee.
    pub fn members_count(&self) -> usize {
        self.members_count
    }

    /// Returns the total number of signatures that successful calls to [`ViewChain::walk`] have
    /// verified.
    pub fn signatures(&self) -> u64 {
        self.signatures
    }

    /// Verifies the next reconfiguration blocks (`steps`), and appends the views that they start.
    ///
    /// # Errors
    ///
    /// Reports the first invalid block. No view is appended in that case.
    pub fn walk(&mut self, steps: &[Step], verifier: &Verifier) -> Result<(), ViewChainError> {
        let known = self.seated.len();
        let signatures = match self.follow(steps, verifier) {
            Ok(signatures) => signatures,
            Err(error) => {
                // `follow` appends views before their signatures are verified.
                self.seated.truncate(known);
                return Err(error);
            }
        };
        assert_eq!(
            self.seated.len(),
            known + steps.len(),
            "each step must start exactly one view"
        );

        self.signatures += signatures;
        if let Some(step) = steps.last() {
            self.members_count = step.body.members.len();
        }
        Ok(())
    }

    /// Appends the views tentatively while verifying their signatures in batches. Returns the
    /// number of signatures.
    fn follow(&mut self, steps: &[Step], verifier: &Verifier) -> Result<u64, ViewChainError> {
        let first = self.newest().view.id().next();
        if steps.len() > STEPS_MAX {
            return Err(ViewChainError {
                view: first,
                why: StepError::TooMany,
            });
        }

        let mut group = Group::default();
        for step in steps {
            let view = self.newest().view.id().next();
            let wrong = |why| ViewChainError { view, why };
            let looked = self.check_structure(&self.newest().view, step);
            if looked.is_err() {
                // This reconfiguration block is invalid, but the error must name the first invalid
                // block. Verify the pending signatures of the earlier blocks first.
                group.verify_signatures(verifier)?;
            }
            let (seated, checks) = looked.map_err(wrong)?;

            group.add(view, checks);
            if group.checks.len() >= GROUP {
                group.verify_signatures(verifier)?;
            }
            self.seated.push(seated);
        }

        group.verify_signatures(verifier)?;
        Ok(group.count)
    }

    /// Verifies the reconfiguration block `step` against the committee that signed it, without
    /// changing the chain. The caller can use this to detect a fork: two different valid blocks
    /// that start the same view show that the committee signed both.
    ///
    /// # Errors
    ///
    /// Fails if the block is invalid, or if the signing committee's view has not been verified.
    pub fn examine(&self, step: &Step, verifier: &Verifier) -> Result<(), ViewChainError> {
        let got = step.header.view;
        let view = got.next();
        let wrong = |why| ViewChainError { view, why };

        let ending = self.get(got).ok_or(StepError::OtherView { got });
        let ending = &ending.map_err(wrong)?.view;
        let (_, checks) = self.check_structure(ending, step).map_err(wrong)?;

        let mut group = Group::default();
        group.add(view, checks);
        group.verify_signatures(verifier)
    }

    /// Runs the structural checks on the reconfiguration block `step`. Returns the view that this
    /// block starts, and the signatures that remain to be verified.
    fn check_structure(
        &self,
        ending: &View,
        step: &Step,
    ) -> Result<(Seated, StepChecks), StepError> {
        let Step {
            header,
            body,
            certificate,
        } = step;

        if header.version != FORMAT_VERSION || header.chain != *ending.chain() {
            return Err(StepError::OtherChain);
        }
        if header.view != ending.id() {
            return Err(StepError::OtherView { got: header.view });
        }

        // The reference makes the views one chain: the block must follow the very block that
        // started its own view.
        let opened = self.opened_by(ending);
        if header.reconfiguration != opened || header.height <= ending.opening().height {
            return Err(StepError::OtherOpening);
        }

        if header.body != body.root() {
            return Err(StepError::OtherBody);
        }
        let ballot = &certificate.ballot;
        let names_header = (ballot.height, ballot.digest) == (header.height, header.digest());
        if ballot.kind != Kind::Persist || !names_header {
            return Err(StepError::OtherHeader);
        }

        let votes = certificate.checks(ending)?;
        body.check()?;
        let keys = body.checks(ending)?;
        Ok((step.seated()?, StepChecks { votes, keys }))
    }

    /// Returns the block that started view `id` (genesis for view 0), if that view has been
    /// verified.
    pub fn opened(&self, id: ViewId) -> Option<BlockRef> {
        Some(self.opened_by(&self.get(id)?.view))
    }

    /// Returns the block that started `view`. Every header of that view refers to it as the latest
    /// reconfiguration.
    fn opened_by(&self, view: &View) -> BlockRef {
        let Opening { height, digest } = view.opening();
        match view.id() {
            ViewId(0) => self.genesis,
            ViewId(_) => BlockRef { height, digest },
        }
    }
}

/// The signatures in one certified reconfiguration block.
struct StepChecks {
    votes: Vec<Check>,
    keys: Vec<Check>,
}

/// The signatures of several reconfiguration blocks, collected for batch verification.
#[derive(Default)]
struct Group {
    /// The view, the number of votes and the number of key proofs of each reconfiguration block.
    parts: Vec<(ViewId, usize, usize)>,
    checks: Vec<Check>,
    count: u64,
}

impl Group {
    fn add(&mut self, view: ViewId, StepChecks { votes, keys }: StepChecks) {
        self.parts.push((view, votes.len(), keys.len()));
        self.checks.extend(votes);
        self.checks.extend(keys);
    }

    /// Verifies and clears the collected signatures. The error names the first step with an invalid
    /// signature.
    fn verify_signatures(&mut self, verifier: &Verifier) -> Result<(), ViewChainError> {
        let parts = std::mem::take(&mut self.parts);
        let checks = std::mem::take(&mut self.checks);
        self.count += checks.len() as u64;
        if verifier.all_valid(&checks) {
            return Ok(());
        }

        // A failed batch does not say which signature is invalid, so each block is verified again.
        let mut rest = &checks[..];
        for (view, votes_count, keys_count) in parts {
            let (votes, others) = rest.split_at(votes_count);
            let (keys, others) = others.split_at(keys_count);
            rest = others;
            let why = match (verifier.all_valid(votes), verifier.all_valid(keys)) {
                (false, _) => StepError::Certificate(CertificateError::BadSignature),
                (true, false) => StepError::KeyProof,
                (true, true) => continue,
            };
            return Err(ViewChainError { view, why });
        }
        unreachable!("if batch verification fails, at least one of the signatures must be invalid")
    }
}
