//! An amount of transactions, by bytes and by number.
//!
//! In: groups, batches. Out: sums, and whether they fit a bound.
//! Holds: no more leaves an amount than came in. Elsewhere: what is weighed (`client_shares`,
//! `batch_store`).

use crate::blocks::{CheckedBatch, Group, SignedGroup};

/// Bytes that a signed group needs in a batch beside its own: client, length, signature.
pub(super) const GROUP_EXTRA_BYTES: usize = 32 + 8 + 64;

/// What one transaction costs beside its bytes, in bytes: its signature, its receipt, its answer.
const TRANSACTION_COST: u64 = 256;

/// An amount of transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Weight {
    pub(super) bytes: usize,
    pub(super) transactions: usize,
    /// The stored values that the transactions are expected to read. They count against bounds
    /// but not towards [`cost`], because only the member that admits a group estimates them.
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
        assert!(self.bytes >= other.bytes, "no more leaves than came in");
        assert!(
            self.transactions >= other.transactions,
            "no more leaves than came in"
        );
        self.bytes -= other.bytes;
        self.transactions -= other.transactions;
        self.read_bytes -= other.read_bytes;
    }

    pub(super) fn plus(mut self, other: Self) -> Self {
        self.add(other);
        self
    }

    /// Whether neither bytes nor transactions exceed those of `bound`.
    pub(super) fn fits(&self, bound: &Self) -> bool {
        self.bytes + self.read_bytes <= bound.bytes && self.transactions <= bound.transactions
    }

    /// So many `parts` of `of`.
    pub(super) fn share(self, parts: usize, of: usize) -> Self {
        Self {
            bytes: self.bytes / of * parts,
            transactions: self.transactions / of * parts,
            read_bytes: 0,
        }
    }
}

/// What ordering and executing an amount of transactions costs, in bytes.
pub(super) fn cost(weight: Weight) -> u64 {
    weight.bytes as u64 + TRANSACTION_COST * weight.transactions as u64
}
