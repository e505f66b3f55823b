//! Proves the results of all transactions in a group against one certified header.
//!
//! The client rebuilds each receipt from the group that it signed and the results that a member
//! reports, and checks one combined Merkle path. This verifies the height, the position in the
//! block, the block's digest and the result of each transaction together. `blocks::proof` has the
//! self-contained offline proof of a single transaction.

use serde::{Deserialize, Serialize};

use super::{Receipt, verify_several};
use crate::blocks::Header;
use crate::committee::Height;
use crate::crypto::{Digest, PublicKey};

/// The maximum number of headers in one [`GroupProof`].
pub const GROUP_HEADERS_MAX: usize = 64;

/// Proves the results of a transaction group (transactions under one client signature) against a
/// certified header. The verifier must already know the group's digest and the client's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProof {
    /// Consecutive headers that end at the certified one. They start one block before the first
    /// block that executed a proved transaction. There are at most [`GROUP_HEADERS_MAX`].
    pub headers: Vec<Header>,
    /// The executed transactions that this proof does not cover, by their index in the transaction
    /// group. Such a transaction either executed earlier as part of another group, or is in a block
    /// too far before the certified header.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<u32>,
    /// The combined Merkle path for the remaining executed transactions. See [`verify_several`].
    pub path: Vec<Digest>,
}

/// A member's unverified report about one transaction in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// The transaction's zero-based index in the group.
    pub place: u32,
    /// The sequence number that the client gave the transaction.
    pub sequence: u64,
    /// The height of the block that executed it.
    pub height: Height,
    /// Its index among the transactions that the block executed.
    pub index: u32,
    /// The digest of its complete result.
    pub outcome: Digest,
}

/// The reason why a [`GroupProof`] is invalid. The member that sent it is faulty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupProofError {
    /// There are too few or too many headers, or they do not form a chain that ends at the
    /// certified header.
    #[error("the proof's block headers do not form a chain that ends at the certified header")]
    Headers,
    /// The headers show no transaction at the height and index that the member reported.
    #[error(
        "the proof's headers do not show that block {height} has a transaction at index {index}"
    )]
    Place {
        /// The reported height.
        height: Height,
        /// The reported index in the block.
        index: u32,
    },
    /// A reported result differs from the receipt log, or the path is wrong.
    #[error("its results do not match the certified receipt log")]
    NotInLog,
}

impl GroupProof {
    /// Verifies the results that a member reported (`told`) for a transaction group that `client`
    /// signed. `certified` is the digest of the certified header. Returns the digest of the block
    /// that executed each reported transaction.
    pub fn check(
        &self,
        (client, group): (&PublicKey, &Digest),
        told: &[Told],
        certified: &Digest,
    ) -> Result<Vec<Digest>, GroupProofError> {
        let [first, .., last] = &self.headers[..] else {
            return Err(GroupProofError::Headers);
        };
        if self.headers.len() > GROUP_HEADERS_MAX {
            return Err(GroupProofError::Headers);
        }
        let digests: Vec<Digest> = self.headers.iter().map(Header::digest).collect();
        let mut links = self.headers.iter().skip(1).zip(&digests);
        let are_linked = links.all(|(header, before)| header.previous == *before);
        if !are_linked || digests.last() != Some(certified) {
            return Err(GroupProofError::Headers);
        }
        let (mut leaves, mut blocks) = (Vec::new(), Vec::new());
        for one in told {
            let (height, index) = (one.height, one.index);
            let wrong = GroupProofError::Place { height, index };
            let at = height.0.checked_sub(first.height.0).ok_or(wrong)?;
            let at = usize::try_from(at).map_err(|_| wrong)?;
            let before = at.checked_sub(1).and_then(|at| self.headers.get(at));
            let (Some(before), Some(block)) = (before, self.headers.get(at)) else {
                return Err(wrong);
            };
            let sequence = before.receipts.size.checked_add(index.into());
            let sequence = sequence.filter(|sequence| *sequence < block.receipts.size);
            let receipt = Receipt {
                sequence: sequence.ok_or(wrong)?,
                height: height.0,
                client: *client,
                client_sequence: one.sequence,
                group: *group,
                index: one.place,
                outcome: one.outcome,
            };
            leaves.push((receipt.sequence, receipt.leaf()));
            blocks.push(digests[at]);
        }
        leaves.sort_unstable_by_key(|(place, _)| *place);
        let log = &last.receipts;
        match verify_several(&log.root, log.size, &leaves, &self.path) {
            true => Ok(blocks),
            false => Err(GroupProofError::NotInLog),
        }
    }
}
