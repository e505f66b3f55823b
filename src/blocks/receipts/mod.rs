//! The receipt log: an append-only Merkle tree with one fixed-size receipt for each executed
//! transaction.
//!
//! Every header contains the size and root of the tree. An inclusion proof against any later
//! certified header therefore shows a transaction's position and result, even after its block has
//! been pruned. The tree is the SHA-256 tree of Certificate Transparency (RFC 6962 §2.1 and RFC
//! 9162 §2.1).
//!
//! Invariants:
//! - A leaf never moves or changes after it is appended. Tested by
//!   `every_tree_up_to_seventy_leaves_agrees_with_the_definition`.
//! - Only the roots of complete subtrees are stored, so a stored node never changes. Enforced by
//!   `append_with`. Asserted in `put`.

mod group;
mod several;
mod tree;
mod verify;

#[cfg(test)]
mod tests;

use consortium_crypto::{Digest, Domain, Hasher, PublicKey, sha256};

pub use self::group::{GROUP_HEADERS_MAX, GroupProof, GroupProofError, Told};
pub use self::several::verify_several;
pub use self::tree::{Frontier, MemoryNodes, Nodes, ReceiptTree};
pub use self::verify::verify_inclusion;

/// The format version, which is the first byte of an encoded receipt.
pub const RECEIPT_VERSION: u8 = 1;

/// The size of an encoded receipt. The field sizes are: version 1, sequence 8, height 8, client 32,
/// client sequence 8, group 32, index 4 and outcome 32.
pub const RECEIPT_BYTES: usize = 125;

/// The maximum number of digests in an inclusion proof, for a tree of up to 2⁶⁴ − 1 leaves.
pub const INCLUSION_PATH_MAX: usize = 64;

/// The position and result of one executed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The zero-based position among all transactions executed since genesis, which is also the
    /// leaf index.
    pub sequence: u64,
    /// The height of the block that contains the transaction.
    pub height: u64,
    /// The key that signed the transaction.
    pub client: PublicKey,
    /// The sequence number that the client gave the transaction.
    pub client_sequence: u64,
    /// The digest of the transaction group (the transactions under one client signature) that
    /// contains this transaction.
    pub group: Digest,
    /// The transaction's zero-based index among the transactions that its client signed together.
    pub index: u32,
    /// The digest of the result, as computed by [`outcome_digest`].
    pub outcome: Digest,
}

impl Receipt {
    /// Returns the encoding: the version byte, then the fields in order, with little-endian
    /// integers.
    pub fn to_bytes(&self) -> [u8; RECEIPT_BYTES] {
        let mut bytes = [0; RECEIPT_BYTES];
        bytes[0] = RECEIPT_VERSION;
        bytes[1..9].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[9..17].copy_from_slice(&self.height.to_le_bytes());
        bytes[17..49].copy_from_slice(self.client.as_bytes());
        bytes[49..57].copy_from_slice(&self.client_sequence.to_le_bytes());
        bytes[57..89].copy_from_slice(self.group.as_bytes());
        bytes[89..93].copy_from_slice(&self.index.to_le_bytes());
        bytes[93..125].copy_from_slice(self.outcome.as_bytes());
        bytes
    }

    /// Decodes the output of [`Receipt::to_bytes`].
    ///
    /// # Errors
    ///
    /// Fails if the length or the version byte is wrong.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ReceiptError> {
        let bytes: &[u8; RECEIPT_BYTES] = bytes
            .try_into()
            .map_err(|_| ReceiptError::Length { got: bytes.len() })?;
        if bytes[0] != RECEIPT_VERSION {
            return Err(ReceiptError::Version { got: bytes[0] });
        }

        Ok(Self {
            sequence: u64::from_le_bytes(field(bytes, 1)),
            height: u64::from_le_bytes(field(bytes, 9)),
            client: PublicKey(Digest(field(bytes, 17))),
            client_sequence: u64::from_le_bytes(field(bytes, 49)),
            group: Digest(field(bytes, 57)),
            index: u32::from_le_bytes(field(bytes, 89)),
            outcome: Digest(field(bytes, 93)),
        })
    }

    /// Returns the receipt's leaf hash.
    pub fn leaf(&self) -> Digest {
        leaf_hash(&self.to_bytes())
    }
}

fn field<const N: usize>(bytes: &[u8; RECEIPT_BYTES], from: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[from..from + N]);
    field
}

/// Returns the digest of a transaction's result: BLAKE3 over the little-endian code and the bytes.
pub fn outcome_digest(code: u16, bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::new(Domain::Outcome);
    hasher.update(&code.to_le_bytes()).update(bytes);
    hasher.finish()
}

/// Returns the hash of a leaf: SHA-256 over 0x00 and the leaf's bytes.
pub fn leaf_hash(leaf: &[u8]) -> Digest {
    sha256(&[&[0], leaf])
}

/// Returns the hash of an inner node: SHA-256 over 0x01 and its two children.
pub fn node_hash(left: &Digest, right: &Digest) -> Digest {
    sha256(&[&[1], left.as_bytes(), right.as_bytes()])
}

/// Returns the root of an empty tree: SHA-256 of the empty string.
pub fn empty_root() -> Digest {
    sha256(&[])
}

/// An error from decoding a receipt or using the receipt tree. The tree is left unchanged.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiptError {
    /// The encoded receipt has the wrong length.
    #[error("a receipt must have 125 bytes, not {got}")]
    Length {
        /// The length of the input.
        got: usize,
    },
    /// The receipt is corrupt or was written by a newer version.
    #[error("receipt version {got} is not known")]
    Version {
        /// The version byte of the input.
        got: u8,
    },
    /// A frontier (the right edge of the Merkle tree) has the wrong number of nodes for the tree's
    /// size.
    #[error(
        "the right edge of a Merkle tree with {size} leaves must have {need} nodes, not {have}"
    )]
    Edge {
        /// The stated number of leaves.
        size: u64,
        /// The number of nodes given.
        have: usize,
        /// The number of nodes that the size requires.
        need: usize,
    },
    /// The requested index or size is outside the tree.
    #[error("the requested index or size {asked} is out of range for a tree of {size} leaves")]
    Range {
        /// The requested index or size.
        asked: u64,
        /// The number of leaves in the tree.
        size: u64,
    },
    /// A required node is not stored locally, for example because the member started from a
    /// checkpoint and has not fetched it.
    #[error("the Merkle tree node at level {level}, index {index} is not stored on this member")]
    Missing {
        /// The level of the node. Leaves are at level 0.
        level: u8,
        /// The index of the node within its level.
        index: u64,
    },
    /// Two fetched nodes do not hash to their parent. The sender is faulty.
    #[error(
        "the two fetched Merkle nodes do not hash to their parent at level {level}, index \
         {index}"
    )]
    Children {
        /// The level of the parent.
        level: u8,
        /// The index of the parent within its level.
        index: u64,
    },
}
