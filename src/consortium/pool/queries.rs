//! What the rest of the replica may ask of a pool, without changing it.
//!
//! In: digests. Out: batches, counts, whether there is work.
//! Holds: work is what somebody waits for: what this member admitted, and what a quorum holds.
//! Elsewhere: what comes in and what leaves (`pool`).

use std::collections::BTreeMap;

use super::Pool;
use crate::blocks::CheckedBatch;
use crate::consortium::PoolOverview;
use crate::crypto::{Digest, Verified};
use crate::machine::{Span, Time};

impl Pool {
    /// A batch that is here.
    pub fn get(&self, digest: &Digest) -> Option<&Verified<CheckedBatch>> {
        self.batch_store.get(digest).map(|entry| &entry.batch)
    }

    /// Those of `digests` that are not here, each once.
    pub fn missing(&self, digests: &[Digest]) -> Vec<Digest> {
        let mut missing: Vec<Digest> = Vec::new();
        for digest in digests {
            if self.get(digest).is_none() && !missing.contains(digest) {
                missing.push(*digest);
            }
        }
        missing
    }

    /// Every batch that is here, oldest first: to acknowledge them to a new leader.
    pub fn held(&self) -> impl Iterator<Item = Digest> {
        self.batch_store.in_order()
    }

    /// Up to `count` batches that are here, each with its bytes: the oldest of each origin, then
    /// the next of each.
    pub(crate) fn in_turn(&self, count: usize) -> Vec<(Digest, u64)> {
        let mut turns = BTreeMap::new();
        let entries = self.held().filter_map(|one| self.batch_store.get(&one));
        let lined = entries.map(|entry| {
            let turn: &mut usize = turns.entry(entry.origin).or_default();
            *turn += 1;
            (
                (*turn, entry.arrival),
                (entry.batch.digest, entry.batch.bytes.len() as u64),
            )
        });
        lined
            .collect::<BTreeMap<_, _>>()
            .into_values()
            .take(count)
            .collect()
    }

    /// Batches of this member that are here, and those of others that are ours too, oldest first:
    /// to spread them again.
    pub fn own(&self) -> impl Iterator<Item = &Verified<CheckedBatch>> {
        self.held().filter_map(move |digest| {
            let entry = self.batch_store.get(&digest)?;
            entry.is_ours().then_some(&entry.batch)
        })
    }

    /// Whether there is one of [`Pool::own`].
    pub fn has_own(&self) -> bool {
        self.batch_store.has_ours()
    }

    /// Whether a group waits for its batch.
    pub fn has_unsent(&self) -> bool {
        self.own.waits()
    }

    /// Whether something is to be ordered: what this member admitted, or a batch that a quorum
    /// holds. A batch that its origin spread to a few alone is no reason to replace a leader.
    pub fn has_work(&self) -> bool {
        !self.work.is_empty() || self.own.waits()
    }

    /// Whether [`Pool::pick`] would give something.
    pub fn has_choice(&self) -> bool {
        let picked = self
            .ready_batches
            .pick(0, 1, |digest| self.is_spoken_for(digest));
        !picked.is_empty()
    }

    /// Bytes of the batches that may be proposed.
    pub fn ready_bytes(&self) -> usize {
        self.ready_batches.bytes()
    }

    /// Whether a batch can be proposed by name.
    pub fn has_ready(&self) -> bool {
        self.ready_batches.has_ready()
    }

    /// How long the oldest work has waited that a leader could have proposed and did not. What
    /// waits for its batch is no leader's business yet.
    pub fn oldest_wait(&self, now: Time) -> Option<Span> {
        let first = self.left_out.values().next();
        first.map(|since| now - *since)
    }

    /// Batches that are here.
    pub fn len(&self) -> usize {
        self.batch_store.len()
    }

    /// Whether there is neither a batch nor a group that waits for one.
    pub fn is_empty(&self) -> bool {
        self.batch_store.len() == 0 && !self.own.waits()
    }

    /// Bytes of the batches that are here.
    pub fn bytes(&self) -> usize {
        self.batch_store.total().bytes
    }

    /// What is here, for operators.
    pub fn overview(&self) -> PoolOverview {
        let here = self.batch_store.total().plus(self.own.unsent());
        PoolOverview {
            has_work: self.has_work(),
            transactions: here.transactions,
            bytes: here.bytes,
        }
    }

    /// Transactions that this member admitted and that are not committed.
    pub fn admitted(&self) -> usize {
        self.own.total().transactions
    }

    /// Batches refused so far because their origin had its share.
    pub fn refused(&self) -> u64 {
        self.refused
    }
}
