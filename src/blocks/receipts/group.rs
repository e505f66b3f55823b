//! Proves the results of a transaction group (the transactions under one client signature) against
//! one certified header.
//!
//! The client rebuilds each receipt from the transactions that it signed and the results that a
//! member reports. It then checks one combined Merkle path, which verifies each transaction's
//! height, position in the block, block digest and result. For the self-contained offline proof of
//! a single transaction, see `blocks::proof`.

use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::{Receipt, verify_several};
use crate::Header;

/// The maximum number of headers in one [`GroupProof`].
pub const GROUP_HEADERS_MAX: usize = 64;

/// Proves the results of a transaction group (transactions under one client signature) against a
/// certified header. The verifier must already know the group's digest and the client's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProof {
    /// Consecutive block headers, ending with the certified header. The list starts with the parent
    /// of the earliest block that executed one of the proved transactions. It has at most
    /// [`GROUP_HEADERS_MAX`] entries.
    pub headers: Vec<Header>,
    /// The indexes, within the transaction group, of executed transactions that this proof leaves
    /// out. A transaction is left out if it already executed as part of another transaction group,
    /// or if its block is too far below the certified header.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<u32>,
    /// The combined Merkle path for the remaining executed transactions. See [`verify_several`].
    pub path: Vec<Digest>,
}

/// A member's unverified report of where a submitted transaction executed and what its result was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// The transaction's zero-based index among the transactions that its client signed together.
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
    #[error("the reported transaction results do not match the certified receipt log")]
    NotInLog,
}

impl GroupProof {
    /// Verifies the results that a member reported for a group of transactions. Returns, for each
    /// transaction, the digest of the block that executed it.
    ///
    /// The arguments are the client's key with the digest of the transaction group (`signed`), the
    /// reported results (`told`), and the digest of the certified header (`certified`).
    pub fn check(
        &self,
        signed: (&PublicKey, &Digest),
        told: &[Told],
        certified: &Digest,
    ) -> Result<Vec<Digest>, GroupProofError> {
        let (client, group) = signed;
        self.check_each(client, |place| (*group, place), told, certified)
    }

    /// Like [`GroupProof::check`], for transactions from several groups. The function `origin` maps
    /// a [`Told::place`] to the digest of a group and an index in it. Unstable.
    pub fn check_each(
        &self,
        client: &PublicKey,
        origin: impl Fn(u32) -> (Digest, u32),
        told: &[Told],
        certified: &Digest,
    ) -> Result<Vec<Digest>, GroupProofError> {
        let [first, .., last] = &self.headers[..] else {
            return Err(GroupProofError::Headers);
        };
        if self.headers.len() > GROUP_HEADERS_MAX {
            return Err(GroupProofError::Headers);
        }

        // The certificate covers the last header directly, and the others through their digests.
        let digests: Vec<Digest> = self.headers.iter().map(Header::digest).collect();
        let mut pairs = self.headers.iter().skip(1).zip(&digests);
        let are_linked = pairs.all(|(header, before)| header.previous == *before);
        if !are_linked || digests.last() != Some(certified) {
            return Err(GroupProofError::Headers);
        }

        let mut leaves = Vec::new();
        let mut blocks = Vec::new();
        for report in told {
            let wrong = GroupProofError::Place {
                height: report.height,
                index: report.index,
            };

            let at = report.height.0.checked_sub(first.height.0).ok_or(wrong)?;
            let at = usize::try_from(at).map_err(|_| wrong)?;
            let before = at.checked_sub(1).and_then(|at| self.headers.get(at));
            let before = before.ok_or(wrong)?;
            let block = self.headers.get(at).ok_or(wrong)?;

            // A block's receipts start where its parent's log ends, so the index in the block
            // determines the position in the log.
            let sequence = before.receipts.size.checked_add(report.index.into());
            let sequence = sequence.ok_or(wrong)?;
            if sequence >= block.receipts.size {
                return Err(wrong);
            }

            let (group, index) = origin(report.place);
            let receipt = Receipt {
                sequence,
                height: report.height.0,
                client: *client,
                client_sequence: report.sequence,
                group,
                index,
                outcome: report.outcome,
            };
            leaves.push((receipt.sequence, receipt.leaf()));
            blocks.push(digests[at]);
        }

        leaves.sort_unstable_by_key(|(place, _)| *place);
        let log = &last.receipts;
        if verify_several(&log.root, log.size, &leaves, &self.path) {
            Ok(blocks)
        } else {
            Err(GroupProofError::NotInLog)
        }
    }
}
