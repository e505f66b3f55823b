//! Collects the new nodes of one level and hashes them in groups, so that their pages share vector
//! lanes.
//!
//! A group is hashed soon after it was built, while its pages are still in the processor's cache.
//! Its leaves then go to the [`Cache`], so even a large batch holds only a few pages of its own.

use std::sync::Arc;

use consortium_crypto::{Digest, Domain};
use smallvec::SmallVec;

use super::cache::Cache;
use super::digests::{INPUTS_AT_ONCE, Inputs};
use super::node::{Inner, Node};
use super::stored_page::{NewPage, Rows};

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
            unhashed: Vec::with_capacity(count.min(INPUTS_AT_ONCE)),
        }
    }

    pub(super) fn add(&mut self, page: NewPage) {
        self.unhashed.push(page);
        if self.unhashed.len() == INPUTS_AT_ONCE {
            self.hash();
        }
    }

    pub(super) fn add_rows(&mut self, rows: Rows<'_>) {
        let mut page = self.cache.page(rows.layout());
        page.append(rows);
        self.add(page);
    }

    pub(super) fn finish(mut self) -> Vec<Node> {
        self.hash();
        self.hashed
    }

    fn hash(&mut self) {
        let inputs = self.unhashed.iter().map(NewPage::hashed_bytes);
        let hashes = Digest::of_many(
            Domain::Map,
            &SmallVec::<_, INPUTS_AT_ONCE>::from_iter(inputs),
        );
        for (page, hash) in self.unhashed.drain(..).zip(hashes) {
            self.hashed.push(Node::Leaf(self.cache.leaf(page, hash)));
        }
    }
}

/// New inner nodes, in the order in which they were added.
#[derive(Default)]
pub(super) struct NewParents {
    nodes: Vec<Node>,
    /// The inputs for the hashes of the last nodes, which have none yet.
    inputs: Inputs,
}

impl NewParents {
    /// Makes room for about `count` nodes.
    pub(super) fn reserve(&mut self, count: usize) {
        self.nodes.reserve(count);
    }

    /// Reads the children's hashes at once, while they are still in the processor's cache.
    pub(super) fn add(&mut self, inner: Inner) {
        self.inputs.add(|out| inner.write_hashed(out));
        self.nodes.push(Node::Inner(Arc::new(inner)));
        if self.inputs.is_full() {
            self.hash();
        }
    }

    /// Removes and returns the nodes.
    pub(super) fn take(&mut self) -> Vec<Node> {
        self.hash();
        std::mem::take(&mut self.nodes)
    }

    fn hash(&mut self) {
        let hashes = self.inputs.hash();
        let first = self.nodes.len() - hashes.len();
        for (node, hash) in self.nodes[first..].iter_mut().zip(hashes) {
            if let Node::Inner(inner) = node {
                let inner = Arc::get_mut(inner).expect("a node without a hash must not be shared");
                inner.hash = hash;
            }
        }
    }
}
