//! Merkle proofs that a key has a given value, or is absent, under a root of the map.
//!
//! The canonical encoding is the version `01`, a kind byte, and then:
//!
//! | Kind | Meaning | Fields |
//! |---|---|---|
//! | `00` | The map is empty. | the key's path |
//! | `01` | The key is present. | the value's length (u32), the value, the steps |
//! | `02` | The key is absent. | its path, the other leaf's path and value digest, the steps |
//!
//! The steps are a count (u16), followed by each branch from the root down as its bit index (u8)
//! and the sibling's hash. Paths and hashes have 32 bytes, and integers are little-endian. Bit
//! indexes must strictly increase, and trailing bytes are not allowed.

use bytes::Bytes;
use consortium_crypto::Digest;

use super::super::read::{ReadError, check_end, cursor_over, unknown};
use super::hash::{
    branch_hash, empty_hash, first_difference, key_path, leaf_hash, side, value_digest,
};
use super::{VALUE, VALUE_BYTES_MAX};

/// The format version, which is the first byte of an encoded proof.
const PROOF_VERSION: u8 = 1;

/// The maximum number of branches in a proof, which is one per bit of a key's digest.
const STEPS_MAX: usize = 256;

/// The maximum size of an encoded proof.
pub const PROOF_BYTES_MAX: usize = 1 + 1 + 4 + VALUE_BYTES_MAX + 2 + STEPS_MAX * 33;

/// A Merkle path from the root to the leaf that a key leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapProof {
    end: End,
    /// The branches from the root down. Each is a bit index and the sibling hash at that level.
    steps: Vec<(u8, Digest)>,
}

/// The end of the Merkle path.
#[derive(Clone, Debug, PartialEq, Eq)]
enum End {
    /// The map is empty.
    Nothing { path: Digest },
    /// The path ends at the key's own leaf.
    Present { value: Bytes },
    /// The path ends at another key's leaf, so the key is absent.
    Other {
        path: Digest,
        leaf: Digest,
        value: Digest,
    },
}

impl MapProof {
    /// Creates a proof that the map is empty, for the key whose digest is `path`.
    pub fn nothing(path: Digest) -> Self {
        Self {
            end: End::Nothing { path },
            steps: Vec::new(),
        }
    }

    /// Creates a proof that a key has `value`.
    pub fn present(value: Bytes, steps: Vec<(u8, Digest)>) -> Self {
        let end = End::Present { value };
        Self { end, steps }
    }

    /// Creates a proof that a key is absent. `path` is the digest of that key. A lookup of `path`
    /// in the trie ends at a different entry: `leaf` is the digest of that entry's key, and `value`
    /// is the digest of its value.
    pub fn other(path: Digest, leaf: Digest, value: Digest, steps: Vec<(u8, Digest)>) -> Self {
        let end = End::Other { path, leaf, value };
        Self { end, steps }
    }

    /// Verifies the proof for `key` under `root`. Returns the key's value, or `None` if the key is
    /// proved to be absent.
    ///
    /// # Errors
    ///
    /// Returns [`ProofError::Key`] if the proof is for another key, [`ProofError::Root`] if it does
    /// not lead to `root`, and [`ProofError::Walk`] if its steps are inconsistent.
    pub fn verify(&self, root: &Digest, key: &[u8]) -> Result<Option<&Bytes>, ProofError> {
        let asked = key_path(key);
        self.check_shape()?;

        let (leaf, value) = match &self.end {
            End::Nothing { path } | End::Other { path, .. } if *path != asked => {
                return Err(ProofError::Key);
            }
            End::Nothing { .. } => (empty_hash(), None),
            End::Present { value } => (leaf_hash(&asked, &value_digest(value)), Some(value)),
            End::Other { leaf, value, .. } => (leaf_hash(leaf, value), None),
        };

        // At each branch, the key's digest decides whether the path goes left or right. The proof
        // has no say, so a prover cannot steer the path to another leaf.
        let folded = self.steps.iter().rev().fold(leaf, |node, (bit, sibling)| {
            let pair = [&node, sibling];
            let high = side(&asked, *bit);
            branch_hash(*bit, [pair[high], pair[1 - high]])
        });

        if folded != *root {
            return Err(ProofError::Root { got: folded });
        }

        Ok(value)
    }

    /// Encodes the proof, in at most [`PROOF_BYTES_MAX`] bytes.
    ///
    /// # Errors
    ///
    /// Returns [`ProofError::Read`] if the value is too long.
    pub fn to_bytes(&self) -> Result<Vec<u8>, ProofError> {
        let mut bytes = vec![PROOF_VERSION];
        match &self.end {
            End::Nothing { path } => {
                bytes.push(0);
                bytes.extend_from_slice(path.as_bytes());
                return Ok(bytes);
            }
            End::Present { value } => {
                bytes.push(1);
                VALUE.write(value, &mut bytes)?;
            }
            End::Other { path, leaf, value } => {
                bytes.push(2);
                for digest in [path, leaf, value] {
                    bytes.extend_from_slice(digest.as_bytes());
                }
            }
        }

        let count = u16::try_from(self.steps.len()).expect("a proof must have at most 256 steps");
        bytes.extend_from_slice(&count.to_le_bytes());
        for (bit, sibling) in &self.steps {
            bytes.push(*bit);
            bytes.extend_from_slice(sibling.as_bytes());
        }

        Ok(bytes)
    }

    /// Decodes a proof without verifying it.
    ///
    /// # Errors
    ///
    /// Returns [`ProofError::Read`] if it is malformed, and [`ProofError::Walk`] if its steps are
    /// inconsistent.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ProofError> {
        let mut cursor = cursor_over(bytes);
        let version = cursor.u8()?;
        if version != PROOF_VERSION {
            return Err(unknown("proof version", version).into());
        }

        let kind = cursor.u8()?;
        let end = match kind {
            0 => End::Nothing {
                path: Digest(cursor.array()?),
            },
            1 => End::Present {
                value: Bytes::copy_from_slice(VALUE.read(&mut cursor)?),
            },
            2 => End::Other {
                path: Digest(cursor.array()?),
                leaf: Digest(cursor.array()?),
                value: Digest(cursor.array()?),
            },
            value => return Err(unknown("proof kind", value).into()),
        };

        let count = if kind == 0 { 0 } else { cursor.u16()? };
        let mut steps = Vec::new();
        for _ in 0..count {
            steps.push((cursor.u8()?, Digest(cursor.array()?)));
        }

        check_end(cursor.rest())?;
        let proof = Self { end, steps };
        proof.check_shape()?;
        Ok(proof)
    }

    /// Checks that the bit indexes increase. An absence proof must also end at the leaf of a
    /// different key. The digests of the two keys must agree in every bit that a branch on the path
    /// tests.
    fn check_shape(&self) -> Result<(), ProofError> {
        let steps = &self.steps;
        if !steps.is_sorted_by(|(above, _), (below, _)| above < below) {
            return Err(ProofError::Walk);
        }

        let End::Other { path, leaf, .. } = &self.end else {
            return Ok(());
        };

        let first_different_bit = first_difference(path, leaf).ok_or(ProofError::Walk)?;
        let agrees_in = |bit: u8| bit < first_different_bit || side(path, bit) == side(leaf, bit);
        if !steps.iter().all(|(bit, _)| agrees_in(*bit)) {
            return Err(ProofError::Walk);
        }

        Ok(())
    }
}

/// The reason why a proof is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The proof cannot be decoded.
    #[error("unreadable proof: {0}")]
    Read(#[from] ReadError),
    /// The steps cannot occur in any map.
    #[error("the proof's steps are not a valid Merkle path")]
    Walk,
    /// The proof is for a different key.
    #[error("the proof is for another key")]
    Key,
    /// The proof leads to a different root, so its key, value or state is wrong.
    #[error("the proof leads to a different root, {got}")]
    Root {
        /// The root that the proof leads to.
        got: Digest,
    },
}
