//! Keeps the leaves that were written or needed most recently in memory, and moves older ones to
//! the member's on-disk [`Store`].
//!
//! A leaf that is replaced soon is therefore never written to disk. If there is no store or it is
//! full, all leaves stay in memory. Readers of the tree see no difference. A leaf that an edit has
//! replaced leaves memory as soon as it is stored, because only earlier versions contain it.
//!
//! The executor only chooses the pages to evict. The store can write them on another thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use consortium_application::Store;
use consortium_crypto::{Digest, Domain};

use super::leaf::Leaf;
use super::slots::{Frame, Slots, memory_bytes};
use super::stored_page::{Layout, NewPage, Rows};
use crate::merkle::CacheShares;
use crate::merkle::saving::store_all;

/// The size of one eviction. It makes a write worth its system call, but does not delay the log.
const EVICTED_BYTES_MAX: usize = 256 << 10;
/// One eviction frees at most the cache's size divided by this number.
const EVICTED_PARTS: usize = 64;
/// After the store has failed, the cache's size divided by this number is admitted before the next
/// attempt.
const RETRY_PARTS: usize = 8;

/// The state that the cache shares with the evictions that are in progress.
#[derive(Debug, Default)]
struct Evictions {
    /// The size of the pages that will leave memory once they are written.
    pending_bytes: AtomicUsize,
    /// The size of the pages that must be admitted before the next eviction.
    pause_bytes: AtomicUsize,
}

/// Tracks the in-memory leaves of a tree and its clones.
///
/// A cache without a store never loads or unloads a page of an existing leaf. It can therefore edit
/// a temporary copy of a tree without disturbing the original's cache.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    store: Option<Arc<dyn Store>>,
    bytes_max: usize,
    slots: Slots,
    evictions: Arc<Evictions>,
}

impl Cache {
    /// Creates a cache that evicts leaves to `store`.
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            bytes_max: CacheShares::of(&*store).tree_bytes,
            store: Some(store),
            ..Self::default()
        }
    }

    /// Also uses the memory that was meant for the map, which the state no longer has.
    pub(crate) fn take_share_of_map(&mut self) {
        if let Some(store) = &self.store {
            let shares = CacheShares::of(&**store);
            self.bytes_max = shares.tree_bytes + shares.map_bytes;
        }
    }

    #[cfg(test)]
    pub(super) fn held_bytes(&self) -> usize {
        self.slots.held_bytes()
    }

    /// Returns an empty page with room for exactly the rows of `layout`.
    pub(super) fn page(&self, layout: Layout) -> NewPage {
        NewPage::new(self.slots.buffer(layout.stored_bytes()), layout)
    }

    /// Creates a leaf from a complete page and its hash.
    pub(super) fn leaf(&self, page: NewPage, hash: Digest) -> Arc<Leaf> {
        let leaf = Arc::new(Leaf::describing(page.rows(), hash));
        if leaf.bytes == 0 {
            // Evicting an empty page would free next to nothing, and take a block of the store.
            leaf.keep(|| Frame::untracked(Bytes::copy_from_slice(page.bytes())));
        } else {
            self.admit(&leaf, page.into_buffer().freeze());
        }
        leaf
    }

    /// Creates a leaf from `runs`, which must be hashed alike. `NewLeaves` is faster for many.
    pub(super) fn leaf_of(&self, runs: &[Rows<'_>]) -> Arc<Leaf> {
        let mut page = self.page(Layout {
            hashing: runs[0].hashing,
            row_bytes: runs.iter().map(|run| run.encoded.len()).sum(),
            digests: runs.iter().map(|run| run.digests.len()).sum(),
        });
        for run in runs {
            page.append(*run);
        }

        let hash = Digest::of(Domain::Map, page.hashed_bytes());
        self.leaf(page, hash)
    }

    /// Returns the body of a row in a leaf that is probably about to change. The page stays in
    /// memory unless it is oversized, so that the change does not read it again.
    pub(super) fn load(&self, leaf: &Arc<Leaf>, key: &[u8]) -> Option<Bytes> {
        if let Some(body) = leaf.get_in_memory(key) {
            return body;
        }

        let page = leaf.stored_page();
        let body = leaf.get_in(&page, key);
        self.keep(leaf, page);
        body
    }

    /// Keeps a page that was read from the store in memory, unless it is oversized.
    pub(super) fn keep(&self, leaf: &Arc<Leaf>, page: Bytes) {
        // If the store is full, nothing can be evicted, and reads must not fill the memory.
        let has_room = self.store.is_some() && self.excess_bytes(self.slots.held_bytes()) == 0;
        if !leaf.is_long() && has_room {
            self.admit(leaf, page);
        }
    }

    /// Tells the cache that an edit has replaced `leaf`.
    pub(super) fn retire(&self, leaf: &Leaf) {
        if self.store.is_some() {
            leaf.retire();
        }
    }

    /// Puts the page of `leaf` into memory, and evicts older leaves if necessary.
    fn admit(&self, leaf: &Arc<Leaf>, buffer: Bytes) {
        let mut held_bytes = 0;
        leaf.keep(|| {
            let frame;
            (frame, held_bytes) = self.slots.occupy(leaf, buffer);
            frame
        });

        let shorten = |bytes: usize| (bytes > 0).then(|| bytes.saturating_sub(memory_bytes(leaf)));
        let pause = &self.evictions.pause_bytes;
        // The update fails if there is no pause to shorten.
        let is_paused = pause
            .try_update(Ordering::Relaxed, Ordering::Relaxed, shorten)
            .is_ok();

        if !is_paused
            && let Some(store) = &self.store
            && self.excess_bytes(held_bytes) > 0
        {
            while self.evict(store) && self.excess_bytes(self.slots.held_bytes()) > 0 {}
        }
    }

    /// Returns by how much the cache is too large, apart from the pages that are being written.
    fn excess_bytes(&self, held_bytes: usize) -> usize {
        let pending_bytes = self.evictions.pending_bytes.load(Ordering::Relaxed);
        held_bytes.saturating_sub(self.bytes_max.saturating_add(pending_bytes))
    }

    /// Evicts a few pages. Returns false if there is none, or if the store has failed.
    fn evict(&self, store: &Arc<dyn Store>) -> bool {
        let bytes = (self.bytes_max / EVICTED_PARTS).clamp(1, EVICTED_BYTES_MAX);
        let mut leaves = self.slots.oldest(bytes);
        if leaves.is_empty() {
            return false;
        }

        leaves.retain(|leaf| !leaf.unload());
        if !leaves.is_empty() {
            store.offload(self.write_job(leaves, Arc::clone(store)));
        }

        self.evictions.pause_bytes.load(Ordering::Relaxed) == 0
    }

    /// Returns the job that stores `leaves` and removes their pages from memory.
    fn write_job(&self, leaves: Vec<Arc<Leaf>>, store: Arc<dyn Store>) -> Box<dyn FnOnce() + Send> {
        let bytes: usize = leaves.iter().map(|leaf| memory_bytes(leaf)).sum();
        let evictions = Arc::clone(&self.evictions);
        let pause_bytes = self.bytes_max / RETRY_PARTS;
        evictions.pending_bytes.fetch_add(bytes, Ordering::Relaxed);

        Box::new(move || {
            if let Err(error) = store_all(leaves.iter().map(|leaf| &**leaf), &*store) {
                tracing::warn!(%error, "cannot move records to disk, so they stay in memory");
                let pause = &evictions.pause_bytes;
                pause.store(pause_bytes.max(1), Ordering::Relaxed);
            }

            for leaf in leaves {
                leaf.unload();
            }
            evictions.pending_bytes.fetch_sub(bytes, Ordering::Relaxed);
        })
    }
}
