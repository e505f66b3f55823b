//! Keeps the most recently written leaves in memory, and moves older ones to the member's on-disk
//! [`Store`].
//!
//! A leaf that is replaced soon is therefore never written to disk. If there is no store or it is
//! full, all leaves stay in memory. Readers of the tree see no difference.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::super::Store;
use super::node::{Leaf, Node};
use super::page::Page;

/// The approximate total size of the leaves that stay in memory. Tests use a small size, so that
/// their few leaves are evicted too.
const MEMORY_BYTES: usize = if cfg!(test) { 16 << 10 } else { 16 << 20 };

/// Tracks the in-memory leaves of a tree and its clones.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    store: Option<Arc<dyn Store>>,
    /// The leaves with their sizes, oldest first. Some may already have been dropped.
    leaves: VecDeque<(Weak<Leaf>, usize)>,
    /// The size of the leaves created since the last eviction pass.
    made: usize,
}

impl Cache {
    /// Creates a cache that evicts leaves to `store`.
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            store: Some(store),
            ..Self::default()
        }
    }

    /// Creates a leaf node for `page`, and evicts older leaves if necessary.
    pub(super) fn leaf(&mut self, page: Page) -> Node {
        let bytes = page.bytes().len();
        let leaf = Leaf::new(page);
        if self.store.is_some() {
            self.leaves.push_back((Arc::downgrade(&leaf), bytes));
            self.made += bytes;
            if self.made > MEMORY_BYTES / 8 {
                self.make_room();
            }
        }
        Node::Leaf(leaf)
    }

    fn make_room(&mut self) {
        let Some(store) = &self.store else { return };
        self.made = 0;
        self.leaves.retain(|(leaf, _)| leaf.strong_count() > 0);
        let mut held: usize = self.leaves.iter().map(|(_, bytes)| bytes).sum();
        while let Some((leaf, bytes)) = self.leaves.front().filter(|_| held > MEMORY_BYTES) {
            if let Some(Err(error)) = leaf.upgrade().map(|leaf| leaf.move_to(&**store)) {
                tracing::warn!(%error, held, "cannot move records to disk, so they stay in memory");
                return;
            }
            held -= bytes;
            self.leaves.pop_front();
        }
    }
}
