//! The ledger's chain state, such as the last header and the current view. It excludes the two
//! large parts of the ledger's state: the membership state and the duplicate detection table.

use consortium_blocks::receipts::Frontier;
use consortium_blocks::{BlockRef, Genesis, Header};
use consortium_crypto::{Digest, PublicKey};
use consortium_membership::register::Marks;
use serde::{Deserialize, Serialize};

use super::snapshot_schedule::Snapshots;
use super::views::Views;

/// The state from which the ledger derives the next header and decides when a control block, such
/// as a reconfiguration, is needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parts {
    /// The last applied header.
    pub tip: Header,
    /// The latest checkpoint block, to which the next header will refer.
    pub checkpoint: BlockRef,
    /// The latest reconfiguration block, to which the next header will refer.
    pub reconfiguration: BlockRef,
    /// The right edge of the receipt log's Merkle tree.
    pub frontier: Frontier,
    /// The digests of recent blocks. A joining member cites one of them to show that it has caught
    /// up.
    pub marks: Marks,
    /// The current view, and the progress towards the next one.
    pub views: Views,
    /// The snapshot schedule.
    pub snapshots: Snapshots,
}

impl Parts {
    /// Returns the state of a new chain, at height 0.
    pub fn genesis(genesis: &Genesis) -> Self {
        let tip = genesis.header();
        let block_ref = BlockRef {
            height: tip.height,
            digest: tip.digest(),
        };
        Self {
            tip,
            checkpoint: block_ref,
            reconfiguration: block_ref,
            frontier: Frontier::new(),
            marks: Marks::new(block_ref),
            views: Views::genesis(block_ref),
            snapshots: Snapshots::default(),
        }
    }
}

/// The stored state is inconsistent, so no ledger can be restored from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The last header belongs to a different chain.
    #[error("the last stored block belongs to chain {got}, not {want}")]
    OtherChain {
        /// The header's chain ID.
        got: Digest,
        /// The chain ID of the genesis file.
        want: Digest,
    },
    /// The receipt log's size or root differs from that in the last header.
    #[error("the stored receipt log ({have} receipts) does not match the last block ({want})")]
    Receipts {
        /// The size of the stored receipt log.
        have: u64,
        /// The size in the header.
        want: u64,
    },
    /// The stored membership state belongs to a different chain.
    #[error("the stored membership list belongs to chain {got}, not {want}")]
    OtherRegister {
        /// The chain ID in the stored membership state.
        got: Digest,
        /// The chain ID of the genesis file.
        want: Digest,
    },
    /// An entry in the stored table of executed transactions is invalid. It has expired, is newer
    /// than the last header, is a duplicate, or does not fit within the table's size limit.
    #[error("stored transaction {sequence} of client {client} is inconsistent with the last block")]
    Entry {
        /// The transaction's client.
        client: PublicKey,
        /// The transaction's sequence number.
        sequence: u64,
    },
    /// A stored chunk of ids is out of order, follows a gap or repeats an id.
    #[error("stored chunk {chunk} of the ids does not continue the previous one")]
    Ids {
        /// The number of the chunk.
        chunk: u64,
    },
}
