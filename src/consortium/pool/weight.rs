//! Measures the load that transactions put on the pool. A [`Weight`] holds their size and count,
//! which the pool compares with its quotas. The [`cost`] function combines both into one number,
//! for scheduling and throughput estimates.

use consortium_blocks::{CheckedBatch, Group, SignedGroup};

/// The encoding overhead of a signed transaction group in a batch: the client key, the length and
/// the signature.
pub(super) const GROUP_EXTRA_BYTES: usize = 32 + 8 + 64;

/// The fixed cost of a transaction, in bytes. It accounts for the signature check, the receipt and
/// the response.
const TRANSACTION_COST: u64 = 256;

/// The size and number of some transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Weight {
    pub(super) bytes: usize,
    pub(super) transactions: usize,
    /// The size of the stored values that the transactions are expected to read. It counts against
    /// the pool's limits but not towards [`cost`], because only the member that admits the
    /// transactions has this estimate.
    pub(super) read_bytes: usize,
}

impl Weight {
    pub(super) fn of_batch(batch: &CheckedBatch) -> Self {
        Self {
            bytes: batch.bytes.len(),
            transactions: batch.transactions_count(),
            read_bytes: 0,
        }
    }

    pub(super) fn of_group(signed: &SignedGroup, group: &Group) -> Self {
        Self {
            bytes: signed.bytes.len() + GROUP_EXTRA_BYTES,
            transactions: group.transactions.len(),
            read_bytes: 0,
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.transactions += other.transactions;
        self.read_bytes += other.read_bytes;
    }

    pub(super) fn subtract(&mut self, other: Self) {
        assert!(
            self.bytes >= other.bytes,
            "the pool's usage must not become negative"
        );
        assert!(
            self.transactions >= other.transactions,
            "the pool's usage must not become negative"
        );

        self.bytes -= other.bytes;
        self.transactions -= other.transactions;
        self.read_bytes -= other.read_bytes;
    }

    pub(super) fn plus(mut self, other: Self) -> Self {
        self.add(other);
        self
    }

    /// Returns whether this weight is within `bound` in every dimension.
    pub(super) fn fits(&self, bound: &Self) -> bool {
        self.bytes + self.read_bytes <= bound.bytes && self.transactions <= bound.transactions
    }

    /// Returns the fraction `parts / of` of this weight.
    pub(super) fn share(self, parts: usize, of: usize) -> Self {
        Self {
            bytes: self.bytes / of * parts,
            transactions: self.transactions / of * parts,
            read_bytes: 0,
        }
    }
}

/// Estimates the work, in bytes, of ordering and executing transactions of this weight.
pub(super) fn cost(weight: Weight) -> u64 {
    weight.bytes as u64 + TRANSACTION_COST * weight.transactions as u64
}

/// Returns how many transactions of `bytes_each` it takes to reach the cost `total`.
pub fn transactions_within(total: u64, bytes_each: usize) -> usize {
    total.div_ceil(bytes_each as u64 + TRANSACTION_COST) as usize
}
