//! Block bodies: a list of transaction batches, or one of five control bodies.
//!
//! Control bodies (genesis, freeze, assemble, reconfiguration and checkpoint) record decisions
//! about the ledger itself. A header commits to its body through the body root, a hash over the
//! kind and every field. A batch contributes only its digest, so the root is the same whether the
//! batch is inline or was sent separately.
//!
//! This module checks only sizes and duplicates. `consortium::ledger` decides whether a control
//! body is due and takes effect. The byte layout is in `docs/reference/formats.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
pub use consortium_committee::MEMBERS_MAX;
use consortium_committee::{Height, KeyProof, MemberId, SEATS_MAX, SeatSet, ViewId};
use consortium_crypto::threshold::SIGNATURE_BYTES;
use consortium_crypto::{Digest, Domain, Hasher, PublicKey, SignBytes, Signature, Tag};
use serde::{Deserialize, Serialize};

use super::genesis::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};
use super::header::BlockRef;
use super::proposal::FORMAT_VERSION;

/// The maximum number of batches in one block.
pub const BLOCK_BATCHES_MAX: usize = 256;

/// The maximum size of a threshold public key or a threshold signature over a snapshot, in bytes.
pub const THRESHOLD_BYTES_MAX: usize = 16 << 10;

/// A defect in the body of a control block, such as a reconfiguration. These defects can be
/// detected without reading any state, and show that the leader that proposed the block is faulty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// A leader proposed a genesis body. That body is derived from the genesis document and must
    /// never be proposed.
    #[error("the block has the body of a genesis block, which a leader must never propose")]
    Genesis,
    /// A list or a field is empty, too long or malformed.
    #[error("the field '{field}' has an invalid size")]
    Bounds {
        /// The name of the field.
        field: &'static str,
    },
    /// A committee position, a member or a key appears twice.
    #[error("the same {field} appears twice")]
    Repeated {
        /// The kind of item that is repeated.
        field: &'static str,
    },
}

/// A reference to a batch of transactions in a block body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchRef {
    /// The digest of a batch that was disseminated earlier and acknowledged by a quorum.
    Named(Digest),
    /// A small batch that is included in full, which saves a round of dissemination.
    Inline(Bytes),
}

impl BatchRef {
    /// Returns the digest of the batch, hashing it if it is inline.
    pub fn digest(&self) -> Digest {
        match self {
            BatchRef::Named(digest) => *digest,
            BatchRef::Inline(bytes) => Digest::of(Domain::Batch, bytes),
        }
    }
}

/// The body of a freeze block, which fixes the member list from which the next committee is
/// sampled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The ID of the next view.
    pub next: ViewId,
    /// The digest of the membership list.
    pub list: Digest,
}

/// The source of randomness for sampling a committee. It is unpredictable until the member list is
/// frozen, so members cannot change the list to influence the sample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beacon {
    /// The block that froze the member list.
    pub freeze: BlockRef,
    /// The current committee's threshold signature over the block that froze the member list.
    pub signature: Bytes,
}

impl Beacon {
    /// Returns the message that a committee signs for the beacon once the member list is frozen.
    pub fn statement(chain: &Digest, view: ViewId, freeze: &BlockRef) -> SignBytes {
        SignBytes::new(Tag::Beacon, chain)
            .u64(view.0)
            .u64(freeze.height.0)
            .digest(&freeze.digest)
    }

    /// Returns the seed for the sample. A threshold signature is unique for its key and message, so
    /// the signers cannot choose the seed.
    pub fn seed(&self) -> Digest {
        Digest::of(Domain::Ring, &self.signature)
    }
}

/// The body of an assemble block, which announces the next committee. That committee's members then
/// create fresh consensus keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assemble {
    /// The ID of the next view.
    pub next: ViewId,
    /// The random beacon from which `seed` is derived. It is `None` if no sample is drawn, which is
    /// the case when all members are on the committee or the committee stays the same.
    pub beacon: Option<Beacon>,
    /// The random seed from which the committee is sampled.
    pub seed: Digest,
    /// The members of the next committee, in order.
    pub committee: Vec<MemberId>,
}

/// An entry in the membership list of a reconfiguration block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The member's permanent identity key.
    pub identity: PublicKey,
    /// The member's human-readable name.
    pub name: String,
    /// The address at which other members connect to it.
    pub address: String,
    /// The member's weight when a committee is sampled.
    pub weight: u32,
    /// The consensus key that the chain records for the member. If the member is on the next
    /// committee and supplies no fresh key, it votes with this key.
    pub admitted: KeyProof,
}

/// One member of the next view's committee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextSeat {
    /// The member's ID.
    pub member: MemberId,
    /// The member's fresh consensus key, or `None` if it keeps using its existing key,
    /// [`Listed::admitted`].
    pub fresh: Option<KeyProof>,
}

/// The body of a reconfiguration block, which ends the current view and defines the membership and
/// committee of the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconfiguration {
    /// The ID of the view that this block starts.
    pub next: ViewId,
    /// The height and header digest of the block that announced the next committee.
    pub assemble: (Height, Digest),
    /// All members, including those outside the committee.
    pub members: Vec<Listed>,
    /// The next committee, in order.
    pub seats: Vec<NextSeat>,
    /// The next committee's threshold public key, if it generated one.
    pub threshold: Option<Bytes>,
}

impl Reconfiguration {
    /// Returns the body root, which the header contains.
    pub fn root(&self) -> Digest {
        let mut writer = Writer::new();
        writer.u8(3).reconfiguration(self);
        writer.0.finish()
    }

    /// Checks the size limits, and that no committee position, member or key appears twice.
    pub(super) fn check(&self) -> Result<(), BodyError> {
        check_seats(self.seats.iter().map(|seat| &seat.member))?;
        check_key_material("threshold", &self.threshold)?;

        if self.members.is_empty() || self.members.len() > MEMBERS_MAX {
            return Err(BodyError::Bounds { field: "members" });
        }
        let fits = |member: &Listed| {
            (1..=NAME_BYTES_MAX).contains(&member.name.len())
                && member.address.len() <= ADDRESS_BYTES_MAX
        };
        if !self.members.iter().all(fits) {
            return Err(BodyError::Bounds { field: "member" });
        }
        check_distinct("member", self.members.iter().map(|member| member.identity))?;

        // Look for duplicates in one combined list of identity keys and consensus keys. This
        // ensures that no identity key is used for voting and that no two committee members share a
        // key.
        let keys = self.seats.iter().filter_map(|seat| seat.fresh.as_ref());
        let identities = self.members.iter().map(|member| member.identity);
        check_distinct("key", identities.chain(keys.map(|proof| proof.key)))
    }
}

/// The body of a checkpoint block. The block certifies a snapshot of the state, after which the
/// blocks up to the snapshot's height can be pruned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The height of the snapshot, which is below the height of this block.
    pub height: Height,
    /// The digest of the header at that height.
    pub header: Digest,
    /// The Merkle root of the snapshot's manifest.
    pub manifest: Digest,
    /// The digest of the complete state.
    pub state: Digest,
    /// The size of the snapshot in bytes.
    pub bytes: u64,
    /// The number of segments in the snapshot.
    pub segments: u32,
    /// The committee members that voted for the snapshot.
    pub signers: SeatSet,
    /// The signatures of the CHECKPOINT votes, in the same order as the signers.
    pub votes: Vec<Signature>,
    /// Reserved for a threshold signature over the snapshot. [`Checkpoint::checks`] rejects a body
    /// that has one.
    pub compact: Option<Bytes>,
}

impl Checkpoint {
    fn check(&self) -> Result<(), BodyError> {
        let votes = self.votes.len();
        if votes == 0 || votes != self.signers.count() || !self.signers.is_canonical() {
            return Err(BodyError::Bounds { field: "votes" });
        }

        check_key_material("compact", &self.compact)
    }
}

fn check_seats<'a>(members: impl ExactSizeIterator<Item = &'a MemberId>) -> Result<(), BodyError> {
    if !(1..=SEATS_MAX).contains(&members.len()) {
        return Err(BodyError::Bounds { field: "seats" });
    }
    check_distinct("seat", members)
}

fn check_distinct<T: Ord>(
    field: &'static str,
    items: impl Iterator<Item = T>,
) -> Result<(), BodyError> {
    let mut seen = BTreeSet::new();
    for item in items {
        if !seen.insert(item) {
            return Err(BodyError::Repeated { field });
        }
    }
    Ok(())
}

fn check_key_material(field: &'static str, bytes: &Option<Bytes>) -> Result<(), BodyError> {
    if let Some(bytes) = bytes
        && !(1..=THRESHOLD_BYTES_MAX).contains(&bytes.len())
    {
        return Err(BodyError::Bounds { field });
    }
    Ok(())
}

/// The content of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// The body of block 0, which contains the chain ID. It is derived from the genesis document
    /// and never proposed.
    Genesis(Digest),
    /// Fixes the member list from which the next committee is sampled.
    Freeze(Freeze),
    /// Announces the next committee.
    Assemble(Assemble),
    /// Ends the view and defines the next one.
    Reconfiguration(Reconfiguration),
    /// Certifies a snapshot.
    Checkpoint(Checkpoint),
    /// Batches in execution order. The list is empty if the block was proposed only to fill a gap
    /// in the heights.
    Transactions(Vec<BatchRef>),
}

impl Body {
    /// Returns the name of the variant, in lower case.
    pub fn kind(&self) -> &'static str {
        match self {
            Body::Genesis(_) => "genesis",
            Body::Freeze(_) => "freeze",
            Body::Assemble(_) => "assemble",
            Body::Reconfiguration(_) => "reconfiguration",
            Body::Checkpoint(_) => "checkpoint",
            Body::Transactions(_) => "transactions",
        }
    }

    /// Returns whether this is the body of a control block, such as a reconfiguration or a
    /// checkpoint. A control block always gets its own block certificate.
    pub fn is_control(&self) -> bool {
        !matches!(self, Body::Transactions(_))
    }

    /// Returns the batches in order. A control block, such as a reconfiguration, has none.
    pub fn batches(&self) -> impl Iterator<Item = &BatchRef> {
        match self {
            Body::Transactions(batches) => batches.iter(),
            Body::Genesis(_)
            | Body::Freeze(_)
            | Body::Assemble(_)
            | Body::Reconfiguration(_)
            | Body::Checkpoint(_) => [].iter(),
        }
    }

    /// Checks that the body of a control block, such as a reconfiguration, is within its size
    /// limits and contains no duplicates. Signatures are not checked here.
    pub fn check(&self) -> Result<(), BodyError> {
        match self {
            Body::Genesis(_) => Err(BodyError::Genesis),
            Body::Freeze(_) | Body::Transactions(_) => Ok(()),
            Body::Assemble(body) => {
                let beacon = body.beacon.as_ref();
                if beacon.is_some_and(|beacon| beacon.signature.len() != SIGNATURE_BYTES) {
                    return Err(BodyError::Bounds { field: "beacon" });
                }
                check_seats(body.committee.iter())
            }
            Body::Reconfiguration(body) => body.check(),
            Body::Checkpoint(body) => body.check(),
        }
    }

    /// Returns the body root, which the header contains.
    pub fn root(&self) -> Digest {
        let mut writer = Writer::new();
        match self {
            Body::Genesis(document) => writer.u8(0).digest(document),
            Body::Freeze(freeze) => writer.u8(1).u64(freeze.next.0).digest(&freeze.list),
            Body::Assemble(assemble) => writer.u8(2).assemble(assemble),
            Body::Reconfiguration(reconfiguration) => return reconfiguration.root(),
            Body::Checkpoint(checkpoint) => writer.u8(4).checkpoint(checkpoint),
            Body::Transactions(batches) => {
                writer.u8(5).count(batches.len());
                for batch in batches {
                    writer.digest(&batch.digest());
                }
                &mut writer
            }
        };
        writer.0.finish()
    }
}

/// Hashes the fields of a body. Integers have a fixed width and variable-length fields have a
/// length prefix, so the encoding is unambiguous.
struct Writer(Hasher);

impl Writer {
    fn new() -> Self {
        let mut writer = Self(Hasher::new(Domain::Body));
        writer.u8(FORMAT_VERSION);
        writer
    }

    fn u8(&mut self, value: u8) -> &mut Self {
        self.0.update(&[value]);
        self
    }

    fn u64(&mut self, value: u64) -> &mut Self {
        self.0.update(&value.to_le_bytes());
        self
    }

    fn count(&mut self, value: usize) -> &mut Self {
        self.u64(value as u64)
    }

    fn digest(&mut self, value: &Digest) -> &mut Self {
        self.0.update(value.as_bytes());
        self
    }

    fn bytes(&mut self, value: &[u8]) -> &mut Self {
        self.count(value.len());
        self.0.update(value);
        self
    }

    fn optional(&mut self, value: Option<&[u8]>) -> &mut Self {
        self.u8(value.is_some().into())
            .bytes(value.unwrap_or_default())
    }

    fn key(&mut self, proof: &KeyProof) -> &mut Self {
        self.digest(&proof.key.0);
        self.0
            .update(&proof.possession.0)
            .update(&proof.certified.0);
        self
    }

    fn assemble(&mut self, assemble: &Assemble) -> &mut Self {
        let beacon = assemble.beacon.as_ref();
        let freeze = beacon.map_or(BlockRef::default(), |beacon| beacon.freeze);
        self.u64(assemble.next.0)
            .u8(beacon.is_some().into())
            .u64(freeze.height.0)
            .digest(&freeze.digest)
            .digest(&assemble.seed);

        if let Some(beacon) = beacon {
            self.bytes(&beacon.signature);
        }

        self.count(assemble.committee.len());
        for member in &assemble.committee {
            self.digest(&member.0);
        }
        self
    }

    fn reconfiguration(&mut self, body: &Reconfiguration) -> &mut Self {
        let (assemble_height, assemble_digest) = &body.assemble;
        self.u64(body.next.0)
            .u64(assemble_height.0)
            .digest(assemble_digest);

        self.count(body.members.len());
        for member in &body.members {
            self.digest(&member.identity.0)
                .bytes(member.name.as_bytes())
                .bytes(member.address.as_bytes())
                .u64(member.weight.into())
                .key(&member.admitted);
        }

        self.count(body.seats.len());
        for seat in &body.seats {
            self.digest(&seat.member.0).u8(seat.fresh.is_some().into());
            if let Some(proof) = &seat.fresh {
                self.key(proof);
            }
        }

        self.optional(body.threshold.as_deref())
    }

    fn checkpoint(&mut self, body: &Checkpoint) -> &mut Self {
        self.u64(body.height.0)
            .digest(&body.header)
            .digest(&body.manifest)
            .digest(&body.state)
            .u64(body.bytes)
            .u64(body.segments.into());

        self.bytes(body.signers.as_bytes()).count(body.votes.len());
        for vote in &body.votes {
            self.0.update(&vote.0);
        }

        self.optional(body.compact.as_deref())
    }
}
