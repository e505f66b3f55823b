//! Collects the new nodes of one level and hashes them in groups, so that their pages share vector
//! lanes.
//!
//! A group is hashed soon after it was built, while its pages are still in the processor's cache.
//! Its leaves then go to the [`Cache`], so even a large batch holds only a few pages of its own.

use std::sync::Arc;

use consortium_crypto::{Digest, Domain};
use smallvec::SmallVec;

use super::cache::Cache;
use super::node::{Inner, Node};
use super::page::NewPage;

/// The number of nodes that are hashed together.
const NODES_AT_ONCE: usize = 32;

type Inputs<'a> = SmallVec<&'a [u8], NODES_AT_ONCE>;

/// New leaves, in the order in which they were added.
pub(super) struct NewLeaves<'a> {
    pub(super) cache: &'a Cache,
    hashed: Vec<Node>,
    unhashed: Vec<NewPage>,
}

impl<'a> NewLeaves<'a> {
    /// Makes room for about `count` leaves.
    pub(super) fn new(cache: &'a Cache, count: usize) -> Self {
        Self {
            cache,
            hashed: Vec::with_capacity(count),
            unhashed: Vec::with_capacity(count.min(NODES_AT_ONCE)),
        }
    }

    pub(super) fn add(&mut self, page: NewPage) {
        self.unhashed.push(page);
        if self.unhashed.len() == NODES_AT_ONCE {
            self.hash();
        }
    }

    /// Adds a leaf with these encoded rows.
    pub(super) fn add_rows(&mut self, rows: &[u8]) {
        let mut page = self.cache.page(rows.len());
        page.append(rows);
        self.add(page);
    }

    pub(super) fn finish(mut self) -> Vec<Node> {
        self.hash();
        self.hashed
    }

    fn hash(&mut self) {
        let inputs = self.unhashed.iter().map(NewPage::bytes);
        let hashes = Digest::of_many(Domain::Map, &Inputs::from_iter(inputs));
        for (page, hash) in self.unhashed.drain(..).zip(hashes) {
            self.hashed.push(Node::Leaf(self.cache.leaf(page, hash)));
        }
    }
}

/// New inner nodes, in the order in which they were added.
#[derive(Default)]
pub(super) struct NewParents {
    nodes: Vec<Node>,
    /// The pages of the last nodes, which have no hash yet, and the offset at which each one ends.
    pages: Vec<u8>,
    ends: Vec<usize>,
}

impl NewParents {
    /// Makes room for about `count` nodes.
    pub(super) fn reserve(&mut self, count: usize) {
        self.nodes.reserve(count);
    }

    /// Encodes the node's page at once, while its children are still in the processor's cache.
    pub(super) fn add(&mut self, inner: Inner) {
        inner.write_page(&mut self.pages);
        self.ends.push(self.pages.len());
        self.nodes.push(Node::Inner(Arc::new(inner)));
        if self.ends.len() == NODES_AT_ONCE {
            self.hash();
        }
    }

    /// Removes and returns the nodes.
    pub(super) fn take(&mut self) -> Vec<Node> {
        self.hash();
        std::mem::take(&mut self.nodes)
    }

    fn hash(&mut self) {
        let starts = std::iter::once(&0).chain(&self.ends);
        let inputs = starts.zip(&self.ends);
        let inputs = inputs.map(|(start, end)| &self.pages[*start..*end]);
        let hashes = Digest::of_many(Domain::Map, &Inputs::from_iter(inputs));

        let first = self.nodes.len() - hashes.len();
        for (node, hash) in self.nodes[first..].iter_mut().zip(hashes) {
            if let Node::Inner(inner) = node {
                let inner = Arc::get_mut(inner).expect("a node without a hash must not be shared");
                inner.hash = hash;
            }
        }

        self.pages.clear();
        self.ends.clear();
    }
}
