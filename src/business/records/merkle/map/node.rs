//! The immutable upper levels of the map, which its versions share.
//!
//! A branch at depth `d` tests bit `d`, so a node's position says which paths it covers, and two
//! versions can be compared side by side. Unlike in the Merkle trie, one side of a branch may be
//! empty. Such a branch has the hash of its other side.
//!
//! Invariants:
//! - Every way from the top to a leaf passes exactly one group. Enforced by `into_groups`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::cache::MapCache;
use super::group::Group;
use super::hashing::{Hashing, joined_hash};
use super::leaf::Leaf;
use super::page::{ENTRIES_MAX, by_bucket};
use super::{ABSENT, Entry, split};
use crate::merkle::workers;

/// The maximum number of keys in a group. A larger group would take longer to read on first use.
/// With smaller ones, a start would read more entries, and a save would write emptier blocks.
pub(super) const GROUP_KEYS_MAX: u64 = if cfg!(test) { 1 << 10 } else { 1 << 16 };
/// How many nodes ahead a drop prefetches, which is about the cache misses that can overlap.
const DROPS_AHEAD: usize = 12;

#[derive(Clone)]
pub(super) enum Node {
    Empty,
    Leaf(Arc<Leaf>),
    Branch(Arc<[Subtree; 2]>),
    Group(Arc<Group>),
}

/// A node with its hash and its number of keys, so that a change need not visit its siblings.
#[derive(Clone)]
pub(super) struct Subtree {
    pub(super) node: Node,
    pub(super) hash: Digest,
    pub(super) count: u64,
}

/// An empty subtree that can be borrowed for any time.
pub(super) static NOTHING: Subtree = Subtree::EMPTY;

impl Subtree {
    pub(super) const EMPTY: Self = Self {
        node: Node::Empty,
        hash: ABSENT,
        count: 0,
    };

    /// Builds the subtree at `depth` from sorted entries, without groups.
    pub(super) fn of_entries(entries: &[Entry], depth: u8, cache: &MapCache) -> Self {
        if entries.is_empty() {
            return Self::EMPTY;
        }
        if entries.len() > ENTRIES_MAX {
            let (low, high) = split(entries, depth);
            let build = |entries| Self::of_entries(entries, depth + 1, cache);
            let pages = entries.len() / ENTRIES_MAX;
            let sides = workers::join(pages, || build(low), || build(high));
            return Self::branch(sides.into(), depth);
        }

        let mut hashing = Hashing::new();
        let buckets = by_bucket(entries, depth).map(|entries| hashing.of_entries(entries));
        let hash = hashing.of_buckets(buckets, depth);
        hashing.compute();

        let hashes = buckets.map(|hash| hashing.get(hash));
        Self {
            node: Node::Leaf(Leaf::of_entries(entries, &hashes, depth, cache)),
            hash: hashing.get(hash),
            count: entries.len() as u64,
        }
    }

    pub(super) fn branch(sides: [Self; 2], depth: u8) -> Self {
        let hash = joined_hash(depth, [sides[0].hash, sides[1].hash]);
        Self::branch_with_hash(sides, hash)
    }

    pub(super) fn branch_with_hash(sides: [Self; 2], hash: Digest) -> Self {
        Self {
            hash,
            count: sides[0].count + sides[1].count,
            node: Node::Branch(Arc::new(sides)),
        }
    }

    /// Turns a subtree without groups into one group, or into several if it is too large. Groups
    /// are never joined again, because even a huge map has only thousands.
    pub(super) fn into_groups(self) -> Self {
        if self.count > GROUP_KEYS_MAX {
            let sides = self.sides().map(|side| side.clone().into_groups());
            return Self::branch_with_hash(sides, self.hash);
        }

        Self {
            hash: self.hash,
            count: self.count,
            node: Node::Group(Arc::new(Group::new(self))),
        }
    }

    /// Returns the sides of a branch. Those of any other node are empty.
    pub(super) fn sides(&self) -> [&Self; 2] {
        match &self.node {
            Node::Branch(sides) => sides.each_ref(),
            Node::Empty | Node::Leaf(_) | Node::Group(_) => [&NOTHING; 2],
        }
    }

    pub(super) fn leaf(&self) -> Option<&Leaf> {
        match &self.node {
            Node::Leaf(leaf) => Some(leaf),
            Node::Empty | Node::Branch(_) | Node::Group(_) => None,
        }
    }

    /// Returns whether two versions share this node. Equal hashes would not imply equal pages.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (&self.node, &other.node) {
            (Node::Empty, Node::Empty) => true,
            (Node::Leaf(one), Node::Leaf(other)) => Arc::ptr_eq(one, other),
            (Node::Branch(one), Node::Branch(other)) => Arc::ptr_eq(one, other),
            (Node::Group(one), Node::Group(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// Returns whether dropping this subtree would free nothing.
    pub(super) fn is_shared(&self) -> bool {
        match &self.node {
            Node::Empty => true,
            Node::Leaf(leaf) => Arc::strong_count(leaf) > 1,
            Node::Branch(sides) => Arc::strong_count(sides) > 1,
            Node::Group(group) => Arc::strong_count(group) > 1,
        }
    }

    /// Drops the subtree from the top down, so that the cache misses of a level overlap.
    pub(super) fn drop_by_levels(self) {
        let mut queue = VecDeque::from([self.node]);
        while let Some(node) = queue.pop_front() {
            if let Some(later) = queue.get(DROPS_AHEAD) {
                later.prefetch(usize::MAX);
            }

            match node {
                Node::Empty | Node::Leaf(_) => {}
                Node::Branch(sides) => {
                    if let Some(sides) = Arc::into_inner(sides) {
                        queue.extend(sides.map(|side| side.node));
                    }
                }
                Node::Group(group) => {
                    let content = Arc::into_inner(group).and_then(Group::into_content);
                    queue.extend(content.map(|content| content.node));
                }
            }
        }
    }
}

impl Node {
    /// Loads the node's reference count and up to `bytes` of it into the processor's cache.
    pub(super) fn prefetch(&self, bytes: usize) {
        let region = match self {
            Node::Empty => return,
            Node::Leaf(leaf) => Region::of(&**leaf),
            Node::Branch(sides) => Region::of(&**sides),
            Node::Group(group) => Region::of(&**group),
        };
        region.first(bytes).with_counts().prefetch();
    }
}

impl fmt::Debug for Subtree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hash.fmt(f)
    }
}
