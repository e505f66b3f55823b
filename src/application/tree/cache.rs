//! Keeps the newest leaves in memory, and moves older ones into the host's store.
//!
//! In: new leaves. Out: nothing that a reader of the tree could tell.
//! Holds: leaves in memory have about [`MEMORY_BYTES`], unless there is no store or no room in it;
//! a leaf that is replaced soon is never written. Elsewhere: the store (`application::store`).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use super::super::Store;
use super::node::{Leaf, Node};
use super::page::Page;

/// Bytes of the leaves that stay in memory. Few in tests, which have few rows.
const MEMORY_BYTES: usize = if cfg!(test) { 16 << 10 } else { 16 << 20 };

/// The leaves of one tree and its clones that are in memory.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    store: Option<Arc<dyn Store>>,
    /// From the oldest on, each with its bytes; some are gone.
    leaves: VecDeque<(Weak<Leaf>, usize)>,
    /// Bytes of the leaves that were made since the last look.
    made: usize,
}

impl Cache {
    /// Leaves that are made from now on may go to `store`.
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            store: Some(store),
            ..Self::default()
        }
    }

    /// The leaf of `page`.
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
                tracing::warn!(%error, held, "records stay in memory: the disk takes none");
                return;
            }
            held -= bytes;
            self.leaves.pop_front();
        }
    }
}
