//! Read-only queries on the pool.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::{BatchRef, CheckedBatch};
use consortium_crypto::{Digest, Verified};
use consortium_machine::{Span, Time};

use super::{INLINE_BYTES_MAX, Pool};
use crate::PoolOverview;

/// How many of the newest batches [`Pool::find_recent`] compares. It bounds the work of a search.
const RECENT_BATCHES: usize = 16;

impl Pool {
    /// Returns the batch with this digest, if it is in the pool.
    pub fn get(&self, digest: &Digest) -> Option<&Verified<CheckedBatch>> {
        self.batch_store.get(digest).map(|entry| &entry.batch)
    }

    /// Returns the digest of the encoded batch `bytes` if it is among the newest in the pool.
    /// Comparing the bytes is much cheaper than hashing them again.
    pub(crate) fn find_recent(&self, bytes: &[u8]) -> Option<Digest> {
        let is_same = |batch: &Verified<CheckedBatch>| {
            std::ptr::eq(&batch.bytes[..], bytes) || batch.bytes == bytes
        };
        let mut recent = self.batch_store.in_order().rev().take(RECENT_BATCHES);
        recent.find(|digest| self.get(digest).is_some_and(is_same))
    }

    /// Like [`Pool::find_recent`], for the batches that we know only from open proposals.
    fn find_inline(&self, bytes: &[u8]) -> Option<Digest> {
        let mut inline = self.inline_batches.values().take(RECENT_BATCHES);
        let found = inline.find(|batch| batch.bytes == bytes);
        found.map(|batch| batch.digest)
    }

    /// Returns the digest of `batch`, without hashing it if it is among the newest in the pool.
    pub(crate) fn digest_of(&self, batch: &BatchRef) -> Digest {
        let known = match batch {
            BatchRef::Named(_) => None,
            BatchRef::Inline(bytes) => self.find_recent(bytes).or_else(|| self.find_inline(bytes)),
        };
        known.unwrap_or_else(|| batch.digest())
    }

    /// Returns the size of `batch`, or 0 if it is named by digest and is not in the pool.
    pub(crate) fn bytes_of(&self, batch: &BatchRef) -> usize {
        match batch {
            BatchRef::Named(digest) => self.get(digest).map_or(0, |batch| batch.bytes.len()),
            BatchRef::Inline(bytes) => bytes.len(),
        }
    }

    /// Returns how many different keys have signed the groups in the given batches.
    pub(crate) fn signers_among(&self, digests: &[Digest]) -> usize {
        let batches = digests.iter().filter_map(|digest| self.get(digest));
        let groups = batches.flat_map(|batch| &batch.groups);
        BTreeSet::from_iter(groups.map(|group| group.client)).len()
    }

    /// Returns the given digests whose batches are not in the pool, without duplicates.
    pub fn missing(&self, digests: &[Digest]) -> Vec<Digest> {
        let mut missing: Vec<Digest> = Vec::new();
        for digest in digests {
            if self.get(digest).is_none() && !missing.contains(digest) {
                missing.push(*digest);
            }
        }
        missing
    }

    /// Returns the digests of all batches, oldest first.
    pub fn held(&self) -> impl Iterator<Item = Digest> {
        self.batch_store.in_order()
    }

    /// Returns the digests and sizes of up to `count` batches, taking the oldest from each sending
    /// member in round-robin order.
    pub(crate) fn in_turn(&self, count: usize) -> Vec<(Digest, u64)> {
        let mut turns = BTreeMap::new();
        let mut lined_up = BTreeMap::new();
        let store = &self.batch_store;
        for entry in self.held().filter_map(|digest| store.get(&digest)) {
            let turn: &mut usize = turns.entry(entry.origin).or_default();
            *turn += 1;
            let batch = (entry.batch.digest, entry.batch.bytes.len() as u64);
            lined_up.insert((*turn, entry.arrival), batch);
        }

        lined_up.into_values().take(count).collect()
    }

    /// Returns the batches that this member created or adopted, oldest first.
    pub fn own(&self) -> impl Iterator<Item = &Verified<CheckedBatch>> {
        self.held().filter_map(move |digest| {
            let entry = self.batch_store.get(&digest)?;
            entry.is_ours().then_some(&entry.batch)
        })
    }

    /// Returns whether [`Pool::own`] would yield any batch.
    pub fn has_own(&self) -> bool {
        self.batch_store.has_ours()
    }

    /// Returns whether any transactions are waiting to be put into a batch.
    pub fn has_unsent(&self) -> bool {
        self.own.waits()
    }

    /// Returns whether we expect the leader to order something: transactions that we admitted, or a
    /// batch that a quorum has acknowledged. Other batches do not count. If they did, a faulty
    /// member could cause a leader change by sending a batch to only a few members.
    pub fn has_work(&self) -> bool {
        !self.work.is_empty() || self.own.waits()
    }

    /// Returns whether [`Pool::pick`] would select any batch.
    pub fn has_choice(&self) -> bool {
        let is_idle = |digest: &Digest| self.is_skipped(digest);
        let picked = self.ready_batches.pick(0, 1, INLINE_BYTES_MAX, is_idle);
        !picked.is_empty()
    }

    /// Returns the total size of the batches that can be proposed.
    pub fn ready_bytes(&self) -> usize {
        self.ready_batches.bytes()
    }

    /// Returns whether any batch can be proposed by digest.
    pub fn has_ready(&self) -> bool {
        self.ready_batches.has_ready()
    }

    /// Returns the age of the oldest batch that the leader should order but has not proposed yet.
    /// Transactions that are not in a batch yet do not count, because the leader has not seen them.
    pub fn oldest_wait(&self, now: Time) -> Option<Span> {
        let first = self.left_out.values().next();
        first.map(|since| now - *since)
    }

    /// Returns the number of batches.
    pub fn len(&self) -> usize {
        self.batch_store.len()
    }

    /// Returns whether there are no batches and no queued transactions.
    pub fn is_empty(&self) -> bool {
        self.batch_store.len() == 0 && !self.own.waits()
    }

    /// Returns the total size of the batches.
    pub fn bytes(&self) -> usize {
        self.batch_store.total().bytes
    }

    /// Returns a summary for operators.
    pub fn overview(&self) -> PoolOverview {
        let here = self.batch_store.total().plus(self.own.unsent());
        PoolOverview {
            has_work: self.has_work(),
            transactions: here.transactions,
            bytes: here.bytes,
        }
    }

    /// Returns the number of transactions that this member has admitted and not yet seen committed.
    pub fn admitted(&self) -> usize {
        self.own.total().transactions
    }

    /// Returns how many batches have been dropped because their sender was over its quota.
    pub fn refused(&self) -> u64 {
        self.refused
    }
}
