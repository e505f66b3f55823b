//! Keeps the leaves that were written or needed most recently in memory, and moves older ones to
//! the member's on-disk [`Store`].
//!
//! A leaf that is replaced soon is therefore never written to disk. If there is no store or it is
//! full, all leaves stay in memory. Readers of the tree see no difference. A leaf that an edit has
//! replaced leaves memory as soon as it is stored, because only earlier versions contain it.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::super::Store;
use super::leaf::Leaf;

/// The approximate total size of the leaves that stay in memory. Tests use a small size, so that
/// their few leaves are evicted too.
const MEMORY_BYTES: usize = if cfg!(test) { 16 << 10 } else { 128 << 20 };
/// Dropped and retired leaves are subtracted from the total this many times while the cache is
/// filled once.
const SWEEPS: usize = 8;
/// One eviction frees the cache's size divided by this number.
const EVICTED_PARTS: usize = 512;
/// The memory that a leaf and its place in the queue take in addition to its rows.
const LEAF_OVERHEAD_BYTES: usize = 160;

/// Tracks the in-memory leaves of a tree and its clones.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    store: Option<Arc<dyn Store>>,
    /// The size that the store has asked for in place of [`MEMORY_BYTES`].
    bytes_max: Option<usize>,
    /// The leaves with their sizes, oldest first. Some may already have been dropped.
    leaves: VecDeque<(Weak<Leaf>, usize)>,
    /// The total of the sizes in `leaves`.
    held: usize,
    /// The size of the leaves admitted since the last sweep.
    admitted: usize,
    /// Whether the store has failed since the last sweep.
    has_failed: bool,
}

impl Cache {
    /// Creates a cache that evicts leaves to `store`.
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            bytes_max: store.cache_bytes(),
            store: Some(store),
            ..Self::default()
        }
    }

    /// Creates a cache for a temporary copy of a tree. It counts as full, so that reading through
    /// it leaves no page in memory that the original's cache does not know about.
    pub(crate) fn full() -> Self {
        Self {
            held: MEMORY_BYTES + 1,
            ..Self::default()
        }
    }

    fn bytes_max(&self) -> usize {
        self.bytes_max.unwrap_or(MEMORY_BYTES)
    }

    /// Returns the body of a row in a leaf that is probably about to change. The page stays in
    /// memory unless it is oversized, so that the change does not read it again.
    pub(super) fn load(&mut self, leaf: &Arc<Leaf>, key: &[u8]) -> Option<Bytes> {
        if let Some(page) = &*leaf.in_memory() {
            return page.get(key);
        }
        let page = leaf.page();
        let body = page.get(key);
        // If the store is full, nothing can be evicted, and reads must not fill the memory.
        if leaf.long_key().is_none() && self.held <= self.bytes_max() {
            *leaf.in_memory() = Some(page);
            self.admit(leaf);
        }
        body
    }

    /// Tracks a leaf whose page has come into memory, and evicts older leaves if necessary.
    pub(super) fn admit(&mut self, leaf: &Arc<Leaf>) {
        if self.store.is_none() {
            return;
        }
        let bytes = leaf.bytes as usize + LEAF_OVERHEAD_BYTES;
        self.leaves.push_back((Arc::downgrade(leaf), bytes));
        self.held += bytes;
        self.admitted += bytes;
        if self.admitted > self.bytes_max() / SWEEPS {
            let is_held = |leaf: &Weak<Leaf>| leaf.upgrade().is_some_and(|it| !it.is_retired());
            self.leaves.retain(|(leaf, _)| is_held(leaf));
            self.held = self.leaves.iter().map(|(_, bytes)| bytes).sum();
            (self.admitted, self.has_failed) = (0, false);
        }
        if self.held > self.bytes_max() && !self.has_failed {
            self.evict();
        }
    }

    /// Tells the cache that an edit has replaced `leaf`. A cache without a store does nothing,
    /// because it may belong to a temporary copy of the tree.
    pub(super) fn retire(&self, leaf: &Leaf) {
        if self.store.is_some() {
            leaf.retire();
        }
    }

    fn evict(&mut self) {
        let Some(store) = &self.store else { return };
        let (mut held, mut count, mut evicted) = (self.held, 0, Vec::new());
        while let Some((leaf, bytes)) = self.leaves.get(count)
            && held > self.bytes_max() - self.bytes_max() / EVICTED_PARTS
        {
            evicted.extend(leaf.upgrade());
            (held, count) = (held - bytes, count + 1);
        }
        if let Err(error) = Leaf::store_all(evicted.iter().map(|leaf| &**leaf), &**store) {
            tracing::warn!(
                %error,
                held = self.held,
                "cannot move records to disk, so they stay in memory"
            );
            self.has_failed = true;
            return;
        }
        evicted.iter().for_each(|leaf| leaf.unload());
        self.leaves.drain(..count);
        self.held = held;
    }
}
