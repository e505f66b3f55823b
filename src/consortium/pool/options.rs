//! The pool's parameters, and the quotas that are derived from them.

use consortium_blocks::GROUP_TRANSACTIONS_MAX;
use consortium_blocks::body::BLOCK_BATCHES_MAX;
use consortium_committee::MemberId;

use super::overtaken::Allowance;
use super::weight::Weight;
use super::{ORIGINS_BYTES_MAX, ORIGINS_TRANSACTIONS_MAX, POOL_BYTES_MAX, POOL_TRANSACTIONS_MAX};

/// The total size of batches at which a leader closes a block.
pub const BLOCK_BYTES_TARGET: usize = 2 << 20;
/// A lower bound on the average size of full blocks. A block is full when the next batch would take
/// it over the target size. That batch goes into a later block, so the two blocks together exceed
/// the target and average at least half of it.
const FULL_BLOCK_BYTES: u64 = BLOCK_BYTES_TARGET as u64 / 2;
/// The base number of blocks that may leave out a batch before we suspect censorship. Counting
/// starts when a quorum holds the batch. The actual limit adds two consensus windows, and the
/// blocks needed to order the backlog of the batch's sender.
pub const TURN_BLOCKS_LEAST: u64 = 8;

/// The parameters of a [`Pool`](super::Pool).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// This member's ID.
    pub me: MemberId,
    /// The number of members that may send batches, including this one.
    pub members_count: usize,
    /// The maximum size of one batch.
    pub batch_bytes_max: usize,
    /// How many heights may be open above the decided prefix.
    pub window: u64,
}

impl Options {
    /// Returns how much of the pool one member's batches may use. The quota has room for several
    /// batches, however many members there are.
    ///
    /// The quota is at least twice the amount that a member admits from its clients. The extra room
    /// is for a sender that is ahead of us. That sender has already seen its old batches commit, so
    /// it sends new batches while the old ones are still in our pool.
    pub(super) fn share(&self) -> Weight {
        let members = self.members_count.max(1);
        let bytes = (2 * POOL_BYTES_MAX).min(ORIGINS_BYTES_MAX / members);
        let transactions = (2 * POOL_TRANSACTIONS_MAX).min(ORIGINS_TRANSACTIONS_MAX / members);
        Weight {
            bytes: bytes.max(4 * self.batch_bytes_max),
            transactions: transactions.max(4 * GROUP_TRANSACTIONS_MAX),
            read_bytes: 0,
        }
    }

    /// Returns how many blocks may leave out a batch before we suspect the leader of censorship.
    /// Counting starts when a quorum holds the batch. `queue` is the backlog of the batch's sender,
    /// and `origins` is the number of members with a backlog.
    ///
    /// The base allowance is two consensus windows plus a margin, because those blocks may have
    /// been proposed before the leader received the acknowledgements. We add the number of blocks
    /// that a fair leader needs to order `queue`.
    ///
    /// The sender's backlog at the leader may be larger than the one that we see, up to the
    /// sender's quota. The leader would then produce full blocks, so full blocks get a separate
    /// allowance that is based on the quota.
    pub(super) fn allowance(&self, queue: Weight, origins: usize) -> Allowance {
        let origins = origins.max(self.members_count) as u64;
        let drain = |queue: Weight| {
            let by_bytes = (origins * queue.bytes as u64).div_ceil(FULL_BLOCK_BYTES);
            // No batch is empty, so the number of transactions bounds the number of batches.
            let count = origins * queue.transactions as u64;
            (by_bytes, count.div_ceil(BLOCK_BATCHES_MAX as u64))
        };

        let (by_bytes, by_count) = drain(queue);
        let (most_bytes, most_count) = drain(self.share());
        Allowance {
            blocks: 2 * self.window + TURN_BLOCKS_LEAST + by_bytes.max(by_count),
            full: most_bytes + most_count,
        }
    }

    /// Returns whether a block of this size counts as full, meaning that a batch of the maximum
    /// size would not have fitted.
    pub(super) fn is_full(&self, bytes: usize, batches: usize) -> bool {
        bytes + self.batch_bytes_max > BLOCK_BYTES_TARGET || batches >= BLOCK_BATCHES_MAX
    }

    /// Returns how many bytes and transactions this member may accept from its own clients before
    /// any of them commit.
    pub(super) fn own(&self) -> Weight {
        let share = self.share();
        Weight {
            bytes: POOL_BYTES_MAX.min(share.bytes / 2),
            transactions: POOL_TRANSACTIONS_MAX.min(share.transactions / 2),
            read_bytes: 0,
        }
    }
}
