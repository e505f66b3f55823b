//! Builds the Merkle tree of receipts and generates its proofs (RFC 9162 §2.1.1 to §2.1.4).
//!
//! A [`Frontier`] is enough to append leaves and compute the root. A [`ReceiptTree`] also stores
//! the root of every complete subtree, which it needs to generate proofs.

use std::collections::BTreeMap;

use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::{ReceiptError, empty_root, node_hash};

/// The right edge of a Merkle tree, which is enough to append leaves and compute the root.
///
/// It contains the root of one complete subtree for each set bit of the size, largest first, so it
/// has at most 64 nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(u64, Vec<Digest>)", into = "(u64, Vec<Digest>)")]
pub struct Frontier {
    size: u64,
    nodes: Vec<Digest>,
}

impl Frontier {
    /// Creates the frontier of an empty tree.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of leaves.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the nodes of the right edge, largest subtree first.
    pub fn nodes(&self) -> &[Digest] {
        &self.nodes
    }

    /// Appends a leaf hash.
    pub fn append(&mut self, leaf: Digest) {
        self.append_with(leaf, |_, _, _| {});
    }

    /// Appends a leaf hash. Also pushes onto the list `completed` the leaf hash and the root of
    /// every subtree that the leaf completes. [`ReceiptTree::adopt`] can then reuse those hashes.
    pub fn append_into(&mut self, leaf: Digest, completed: &mut Vec<Digest>) {
        self.append_with(leaf, |_, _, node| completed.push(node));
    }

    /// Returns the current root of the tree.
    pub fn root(&self) -> Digest {
        let edge = self.nodes.iter().rev().copied();
        edge.reduce(|right, left| node_hash(&left, &right))
            .unwrap_or_else(empty_root)
    }

    /// Appends a leaf. Calls the closure `completed` for the leaf and for the root of every subtree
    /// that the leaf completes, passing the node's level, index and hash.
    fn append_with(&mut self, leaf: Digest, mut completed: impl FnMut(u8, u64, Digest)) {
        let mut level = 0;
        let mut index = self.size;
        let mut node = leaf;
        completed(level, index, node);

        // A node with an odd index is a right child, so it completes its parent.
        while index & 1 == 1 {
            let left = self.nodes.pop();
            let left = left.expect(
                "the Merkle tree's right edge must have a node for each 1 bit in the leaf count",
            );
            node = node_hash(&left, &node);
            level += 1;
            index >>= 1;
            completed(level, index, node);
        }

        self.nodes.push(node);
        self.size = self
            .size
            .checked_add(1)
            .expect("the receipt tree must have fewer than 2^64 leaves");
        assert_eq!(
            self.nodes.len(),
            self.size.count_ones() as usize,
            "the Merkle tree's right edge must have one node for each 1 bit in the leaf count"
        );
    }

    /// Returns the level, index and hash of each node on the edge.
    pub fn placed(&self) -> impl Iterator<Item = (u8, u64, Digest)> + '_ {
        let levels = (0..64u8).rev().filter(|level| self.size >> level & 1 == 1);
        levels.zip(&self.nodes).map(|(level, node)| {
            // Each node on the tree's right edge is the root of the last complete subtree of its
            // level.
            (level, (self.size >> level) - 1, *node)
        })
    }
}

impl From<Frontier> for (u64, Vec<Digest>) {
    fn from(frontier: Frontier) -> Self {
        (frontier.size, frontier.nodes)
    }
}

impl TryFrom<(u64, Vec<Digest>)> for Frontier {
    type Error = ReceiptError;
    fn try_from(parts: (u64, Vec<Digest>)) -> Result<Self, ReceiptError> {
        let (size, nodes) = parts;
        let need = size.count_ones() as usize;
        if nodes.len() != need {
            return Err(ReceiptError::Edge {
                size,
                have: nodes.len(),
                need,
            });
        }
        Ok(Self { size, nodes })
    }
}

/// Storage for the roots of complete subtrees. Level 0 contains the leaves, and a node at level l
/// covers 2^l leaves.
pub trait Nodes {
    /// Returns the node at `level` and `index` if it is stored.
    fn get(&self, level: u8, index: u64) -> Option<Digest>;
    /// Stores a node. A position may be written again, but only with the same value.
    fn put(&mut self, level: u8, index: u64, node: Digest);
}

/// An in-memory implementation of [`Nodes`].
#[derive(Clone, Debug, Default)]
pub struct MemoryNodes(BTreeMap<(u8, u64), Digest>);

impl Nodes for MemoryNodes {
    fn get(&self, level: u8, index: u64) -> Option<Digest> {
        self.0.get(&(level, index)).copied()
    }

    fn put(&mut self, level: u8, index: u64, node: Digest) {
        let before = self.0.insert((level, index), node);
        assert!(
            before.is_none_or(|before| before == node),
            "the stored hash of a complete subtree must never change"
        );
    }
}

/// A Merkle tree that can generate proofs, because it stores complete nodes in addition to its
/// frontier.
#[derive(Clone, Debug, Default)]
pub struct ReceiptTree<N> {
    frontier: Frontier,
    nodes: N,
}

impl<N: Nodes> ReceiptTree<N> {
    /// Reopens a tree from its right edge (`frontier`) and its stored `nodes`. The nodes of the
    /// right edge are added to the store.
    ///
    /// Older nodes may be missing, for example after starting from a checkpoint. A proof that needs
    /// a missing node fails until [`ReceiptTree::fill`] supplies that node.
    pub fn resume(frontier: Frontier, mut nodes: N) -> Self {
        for (level, index, node) in frontier.placed() {
            nodes.put(level, index, node);
        }
        Self { frontier, nodes }
    }

    /// Returns the right edge of the tree.
    pub fn frontier(&self) -> &Frontier {
        &self.frontier
    }

    /// Returns the node store.
    pub fn nodes(&self) -> &N {
        &self.nodes
    }

    /// Returns the node store mutably, for operations that are specific to its type.
    pub fn nodes_mut(&mut self) -> &mut N {
        &mut self.nodes
    }

    /// Verifies and stores the children of the node at `parent` (level, index). Missing nodes can
    /// thus be fetched from untrusted peers, working down from the frontier.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiptError::Missing`] if the parent is not stored or is a leaf, and
    /// [`ReceiptError::Children`] if the children do not hash to it.
    pub fn fill(&mut self, parent: (u8, u64), children: [Digest; 2]) -> Result<(), ReceiptError> {
        let (level, index) = parent;
        let [left, right] = children;

        // A leaf has no children.
        let node = match self.nodes.get(level, index) {
            Some(node) if level > 0 => node,
            Some(_) | None => return Err(ReceiptError::Missing { level, index }),
        };
        if node_hash(&left, &right) != node {
            return Err(ReceiptError::Children { level, index });
        }

        self.nodes.put(level - 1, index * 2, left);
        self.nodes.put(level - 1, index * 2 + 1, right);
        Ok(())
    }

    /// Appends a leaf hash and returns its index.
    pub fn append(&mut self, leaf: Digest) -> u64 {
        let index = self.frontier.size;
        let nodes = &mut self.nodes;
        self.frontier
            .append_with(leaf, |level, index, node| nodes.put(level, index, node));
        index
    }

    /// Appends leaves without hashing them again. The hashes in `completed` must be the output of
    /// [`Frontier::append_into`], starting at this tree's current size.
    pub fn adopt(&mut self, mut completed: &[Digest]) {
        while !completed.is_empty() {
            let index = self.frontier.size;

            // Appending a leaf completes as many subtrees as its index has trailing 1 bits. For
            // example, leaf 3 (binary 11) completes a subtree of two leaves and one of four.
            let joined = index.trailing_ones() as usize;
            let (nodes, rest) = completed.split_at(joined + 1);

            for (level, node) in (0u8..).zip(nodes) {
                self.nodes.put(level, index >> level, *node);
            }

            let edge = &mut self.frontier.nodes;
            edge.truncate(edge.len() - joined);
            edge.push(nodes[joined]);

            self.frontier.size = index + 1;
            completed = rest;
        }
    }

    /// Returns the root of the tree of the first `size` leaves.
    ///
    /// # Errors
    ///
    /// Returns [`ReceiptError::Range`] if `size` exceeds the tree, and [`ReceiptError::Missing`] if
    /// a required node is not stored.
    pub fn root_at(&self, size: u64) -> Result<Digest, ReceiptError> {
        self.bound(size)?;
        if size == 0 {
            return Ok(empty_root());
        }
        self.subtree(0, size)
    }

    /// Returns the Merkle path for leaf `index` in the tree of the first `size` leaves, lowest node
    /// first.
    ///
    /// # Errors
    ///
    /// Fails like [`ReceiptTree::root_at`], and also if `index` is not below `size`.
    pub fn inclusion_proof(&self, index: u64, size: u64) -> Result<Vec<Digest>, ReceiptError> {
        self.bound(size)?;
        if index >= size {
            return Err(ReceiptError::Range { asked: index, size });
        }

        let mut from = 0;
        let mut to = size;
        let mut path = Vec::new();
        while to - from > 1 {
            let middle = from + split(to - from);
            if index < middle {
                path.push(self.subtree(middle, to)?);
                to = middle;
            } else {
                path.push(self.subtree(from, middle)?);
                from = middle;
            }
        }

        // The path was collected from the root downwards, but a proof starts at the leaf.
        path.reverse();
        Ok(path)
    }

    pub(super) fn bound(&self, size: u64) -> Result<(), ReceiptError> {
        if size > self.frontier.size {
            return Err(ReceiptError::Range {
                asked: size,
                size: self.frontier.size,
            });
        }
        Ok(())
    }

    /// Returns the hash of the subtree over the leaves `from..to`. `from` must be a multiple of the
    /// subtree's size rounded up to a power of two.
    pub(super) fn subtree(&self, from: u64, to: u64) -> Result<Digest, ReceiptError> {
        let size = to - from;
        if !size.is_power_of_two() {
            let middle = from + split(size);
            let left = self.subtree(from, middle)?;
            let right = self.subtree(middle, to)?;
            return Ok(node_hash(&left, &right));
        }

        let level = size.trailing_zeros() as u8;
        let index = from >> level;
        assert_eq!(
            index << level,
            from,
            "a complete subtree must start at a multiple of its size"
        );
        self.nodes
            .get(level, index)
            .ok_or(ReceiptError::Missing { level, index })
    }
}

/// Returns the largest power of two that is less than `size`. `size` must be at least 2.
pub(super) fn split(size: u64) -> u64 {
    1 << (63 - (size - 1).leading_zeros())
}
