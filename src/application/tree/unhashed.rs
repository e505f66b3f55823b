//! Collects new nodes and hashes them in groups, so that their pages share vector lanes.
//!
//! A group is hashed soon after it was built, while its pages are still in the processor's cache.
//! Its leaves then go to the [`Cache`], so even a large batch holds only a few pages of its own.

use std::sync::Arc;

use consortium_crypto::{Digest, Domain};

use super::cache::Cache;
use super::leaf::Leaf;
use super::node::{Inner, Node};
use super::page::Page;

/// The number of leaves that are hashed together.
const LEAVES_AT_ONCE: usize = 32;
/// The inner nodes of a level wait until there are this many.
const INNER_NODES_MIN: usize = 16;

/// The nodes that have no hash yet.
pub(super) struct Unhashed<'a> {
    cache: &'a mut Cache,
    leaves: Vec<Arc<Leaf>>,
    /// The inner nodes by level, starting with level 1.
    levels: Vec<Vec<Arc<Inner>>>,
    /// Temporary space for the pages of inner nodes.
    buffer: Vec<u8>,
}

impl<'a> Unhashed<'a> {
    pub(super) fn new(cache: &'a mut Cache) -> Self {
        Self {
            cache,
            leaves: Vec::new(),
            levels: Vec::new(),
            buffer: Vec::new(),
        }
    }

    /// See [`Cache::retire`].
    pub(super) fn retire(&self, leaf: &Leaf) {
        self.cache.retire(leaf);
    }

    /// Creates a leaf, whose hash is set at the latest by [`Unhashed::finish`].
    pub(super) fn leaf(&mut self, page: Page) -> Node {
        if self.leaves.len() == LEAVES_AT_ONCE {
            self.hash(INNER_NODES_MIN);
        }
        let leaf = Leaf::unhashed(page);
        self.leaves.push(Arc::clone(&leaf));
        Node::Leaf(leaf)
    }

    /// Like [`Unhashed::leaf`], for an inner node.
    pub(super) fn inner(&mut self, inner: Inner) -> Node {
        let (level, inner) = (usize::from(inner.level), Arc::new(inner));
        if self.levels.len() < level {
            self.levels.resize_with(level, Vec::new);
        }
        self.levels[level - 1].push(Arc::clone(&inner));
        Node::Inner(inner)
    }

    /// Hashes all remaining nodes.
    pub(super) fn finish(&mut self) {
        self.hash(0);
    }

    /// Hashes the leaves, and then each level until one has fewer than `nodes_min` nodes. The
    /// levels above that one must wait too, because their pages contain its hashes.
    fn hash(&mut self, nodes_min: usize) {
        let pages = Vec::from_iter(self.leaves.iter().map(|leaf| leaf.in_memory()));
        let inputs = pages.iter().map(|page| {
            let page = page.as_ref().expect("a new leaf must be in memory");
            &page.bytes()[..]
        });
        let hashes = Digest::of_many(Domain::Map, &Vec::from_iter(inputs));
        drop(pages);
        for (leaf, hash) in self.leaves.drain(..).zip(hashes) {
            leaf.hash.get_or_init(|| hash);
            self.cache.admit(&leaf);
        }
        for nodes in &mut self.levels {
            if nodes.len() < nodes_min {
                return;
            }
            self.buffer.clear();
            let mut ends = vec![0];
            for node in &*nodes {
                node.write_page(&mut self.buffer);
                ends.push(self.buffer.len());
            }
            let inputs = ends.windows(2).map(|ends| &self.buffer[ends[0]..ends[1]]);
            let hashes = Digest::of_many(Domain::Map, &Vec::from_iter(inputs));
            for (node, hash) in nodes.drain(..).zip(hashes) {
                node.hash.get_or_init(|| hash);
            }
        }
    }
}
