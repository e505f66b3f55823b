//! Hashing with domain separation.
//!
//! Digests are BLAKE3 in key-derivation mode with a different context string for each [`Domain`],
//! so a digest of one kind of object cannot be passed off as another kind. SHA-256 is used where
//! other tools must reproduce the hash, as in the receipt log (`blocks::receipts`).

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use blake3::hazmat::{ContextKey, HasherExt, hash_derive_key_context};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::Digest as _;

use super::tally;

/// A 32-byte hash. It is serialized as hex in text formats and as raw bytes in binary formats.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// The all-zero digest, used as a placeholder, for example for the parent of genesis.
    pub const ZERO: Digest = Digest([0; 32]);

    /// Returns the BLAKE3 hash of `bytes` in `domain`.
    pub fn of(domain: Domain, bytes: &[u8]) -> Self {
        let mut hasher = Hasher::new(domain);
        hasher.update(bytes);
        hasher.finish()
    }

    /// Returns [`Digest::of`] for each of `inputs`. For eight or more short inputs, this is several
    /// times faster than hashing them one by one.
    pub fn of_many(domain: Domain, inputs: &[&[u8]]) -> Vec<Self> {
        tally::add(inputs.iter().map(|input| input.len() as u64).sum());
        let hashes = consortium_lanes::hash_many(&CONTEXT_KEYS[domain as usize], inputs);
        hashes.into_iter().map(Self).collect()
    }

    /// Returns the raw bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// The kind of object that is hashed. Each domain has its own BLAKE3 context string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// An identity key. Its hash is the member ID.
    Member,
    /// The canonical bytes of a genesis document. Their hash is the chain ID.
    Chain,
    /// A proposal.
    Proposal,
    /// A certificate that a proposal carries.
    Certificate,
    /// A block header.
    Header,
    /// A block body.
    Body,
    /// A batch of signed client transactions.
    Batch,
    /// A client's group of transactions.
    Group,
    /// One operation, hashed to distinguish a retry from a conflict.
    Operation,
    /// The result of one transaction.
    Outcome,
    /// A node, leaf or key of the authenticated map.
    Map,
    /// A member's position in a pseudorandom ordering of the members. Leader rotation and committee
    /// sampling use such orderings. The seeds of the orderings are also hashed in this domain.
    Ring,
    /// A complete application state.
    State,
    /// Data that is internal to local storage.
    Storage,
    /// A snapshot manifest or segment.
    Snapshot,
    /// The simulator's event trace, and other hashes that are not part of the chain.
    Audit,
    /// A membership list.
    List,
    /// The secrets, pads and proofs of threshold key generation.
    Threshold,
    /// The state that a successor ledger inherits.
    Carried,
    /// An object in an archive.
    Archive,
}

impl Domain {
    /// All domains, in declaration order.
    pub const ALL: [Domain; 20] = [
        Domain::Member,
        Domain::Chain,
        Domain::Proposal,
        Domain::Certificate,
        Domain::Header,
        Domain::Body,
        Domain::Batch,
        Domain::Group,
        Domain::Operation,
        Domain::Outcome,
        Domain::Map,
        Domain::Ring,
        Domain::State,
        Domain::Storage,
        Domain::Snapshot,
        Domain::Audit,
        Domain::List,
        Domain::Threshold,
        Domain::Carried,
        Domain::Archive,
    ];

    /// Returns the BLAKE3 context string. It is part of the ledger format and must never change.
    pub const fn context(self) -> &'static str {
        match self {
            Domain::Member => "consortium 1 member",
            Domain::Chain => "consortium 1 chain",
            Domain::Proposal => "consortium 1 proposal",
            Domain::Certificate => "consortium 1 certificate",
            Domain::Header => "consortium 1 header",
            Domain::Body => "consortium 1 body",
            Domain::Batch => "consortium 1 batch",
            Domain::Group => "consortium 1 group",
            Domain::Operation => "consortium 1 operation",
            Domain::Outcome => "consortium 1 outcome",
            Domain::Map => "consortium 1 map",
            Domain::Ring => "consortium 1 ring",
            Domain::State => "consortium 1 state",
            Domain::Storage => "consortium 1 storage",
            Domain::Snapshot => "consortium 1 snapshot",
            Domain::Audit => "consortium 1 audit",
            Domain::List => "consortium 1 list",
            Domain::Threshold => "consortium 1 threshold",
            Domain::Carried => "consortium 1 carried",
            Domain::Archive => "consortium 1 archive",
        }
    }
}

/// The hashes of the BLAKE3 context strings, in the order of [`Domain::ALL`]. They are cached
/// because hashing a context string on every call would double the cost of hashing a short input.
static CONTEXT_KEYS: LazyLock<[ContextKey; Domain::ALL.len()]> =
    LazyLock::new(|| Domain::ALL.map(|domain| hash_derive_key_context(domain.context())));

/// An incremental BLAKE3 hasher for one domain.
pub struct Hasher(blake3::Hasher);

impl Hasher {
    /// Creates a hasher for `domain`.
    pub fn new(domain: Domain) -> Self {
        // A test checks that `ALL` is in the order of the discriminants.
        let key = &CONTEXT_KEYS[domain as usize];
        Self(blake3::Hasher::new_from_context_key(key))
    }

    /// Appends `bytes` to the input.
    pub fn update(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.update(bytes);
        self
    }

    /// Returns the digest of the input so far.
    pub fn finish(&self) -> Digest {
        tally::add(self.0.count());
        Digest(*self.0.finalize().as_bytes())
    }

    /// Returns BLAKE3's extended output as an endless sequence of digests. The first one equals
    /// [`Self::finish`].
    pub fn stretch(&self) -> impl Iterator<Item = Digest> + use<> {
        let mut output = self.0.finalize_xof();
        let blocks = std::iter::repeat_with(move || {
            let mut block = [[0; 32]; 2]; // BLAKE3 produces 64 bytes at a time.
            output.fill(block.as_flattened_mut());
            block
        });
        blocks.flatten().map(Digest)
    }
}

/// Returns the SHA-256 hash of the concatenation of `parts`.
pub fn sha256(parts: &[&[u8]]) -> Digest {
    let mut hasher = sha2::Sha256::new();
    for part in parts {
        tally::add(part.len() as u64);
        hasher.update(part);
    }
    Digest(hasher.finalize().into())
}

/// The error for parsing text that is not 64 hex digits.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not 64 hex digits")]
pub struct ParseDigestError {
    text: String,
}

impl FromStr for Digest {
    type Err = ParseDigestError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| ParseDigestError {
            text: text.chars().take(80).collect(),
        })?;
        Ok(Self(bytes))
    }
}

/// Encodes `bytes` as hex into `room`, which must be twice as long. This avoids an allocation for
/// each of the many digests in an API response.
pub(super) fn hex_in<'a>(bytes: &[u8], room: &'a mut [u8]) -> &'a str {
    let text = const_hex::encode_to_str(bytes, room);
    text.expect("the hex buffer must be twice as long as the input")
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(hex_in(&self.0, &mut [0; 64]))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", hex::encode(&self.0[..4]))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(hex_in(&self.0, &mut [0; 64]))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            text.parse().map_err(serde::de::Error::custom)
        } else {
            deserializer.deserialize_tuple(32, DigestVisitor)
        }
    }
}

/// Reads the same encoding as `[u8; 32]`. Serde unrolls its own visitor into every type that has a
/// digest, and fetching that much code takes longer than decoding a vote.
struct DigestVisitor;

impl<'de> Visitor<'de> for DigestVisitor {
    type Value = Digest;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of length 32")
    }

    #[inline(never)]
    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<Digest, A::Error> {
        let mut digest = Digest::ZERO;
        for (at, byte) in digest.0.iter_mut().enumerate() {
            let next = bytes.next_element()?;
            *byte = next.ok_or_else(|| serde::de::Error::invalid_length(at, &self))?;
        }
        Ok(digest)
    }
}
