//! Rebuilds the ordered tree from its stored entries, which are the page boundaries (fences) and
//! then the rows, in ascending order.
//!
//! Apart from the cache, only a few leaves are in memory at a time. Wrong fences only lead to a
//! different root, which the caller detects by comparing it with the certified one. The root does
//! not show which pages are pinned or dropped, so the caller must also check [`Tree::pins`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;

use super::cache::Cache;
use super::node::{Below, Child, DROPPED, Node, PINNED, PageId};
use super::page::write_row;
use super::unhashed::NewLeaves;
use super::{FENCE, Tree};

/// A tree under construction.
pub(crate) struct Loader<'a> {
    leaves: NewLeaves<'a>,
    fences: Fences,
    /// The lower bounds of `leaves`, and last that of the leaf that is being filled with `rows`.
    lows: Vec<Bytes>,
    rows: Vec<u8>,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(cache: &'a mut Cache) -> Self {
        Self {
            leaves: NewLeaves::new(cache, 0),
            fences: Fences::default(),
            lows: vec![Bytes::new()],
            rows: Vec::new(),
        }
    }

    /// Returns whether `key` records a page boundary (a fence), as opposed to a row.
    pub(crate) fn is_fence(key: &[u8]) -> bool {
        matches!(key, [FENCE, _, ..])
    }

    /// Adds the next entry, whose key must be greater than all earlier ones.
    pub(crate) fn add(&mut self, key: Bytes, body: Bytes) {
        if Self::is_fence(&key) {
            return self.fences.add(key[1], key.slice(2..), &body);
        }

        while let Some(next) = self.fences.take(0, Some(&key)) {
            self.close(next);
        }
        write_row(&key, &body, &mut self.rows);
    }

    pub(crate) fn finish(mut self) -> Tree {
        while let Some(next) = self.fences.take(0, None) {
            self.close(next);
        }
        self.leaves.add_rows(&self.rows);

        let leaves = self.lows.into_iter().zip(self.leaves.finish());
        let leaves = leaves.map(|(low, node)| Child { low, node });
        root_of(leaves.collect(), self.fences)
    }

    /// Finishes the current leaf, and starts one with the lower bound `next`.
    fn close(&mut self, next: Bytes) {
        self.leaves.add_rows(&self.rows);
        self.lows.push(next);
        self.rows.clear();
    }
}

/// The page boundaries of each level that the loaded nodes have not reached yet.
#[derive(Default)]
pub(super) struct Fences {
    /// The lower bounds of the nodes that have not been dropped.
    lows: BTreeMap<u8, VecDeque<Bytes>>,
    /// The levels and lower bounds of the pins among them.
    pinned: BTreeSet<(u8, Bytes)>,
    dropped: BTreeMap<u8, Vec<Child>>,
}

impl Fences {
    /// Adds the next boundary of a level, with the [`Node::mark`] of its node.
    pub(super) fn add(&mut self, level: u8, low: Bytes, mark: &[u8]) {
        if let Some(digest) = dropped_digest(mark) {
            let id = PageId { digest, level, low };
            let low = id.low.clone();
            let node = Node::Dropped(Arc::new(id));
            let dropped = self.dropped.entry(level).or_default();
            return dropped.push(Child { low, node });
        }

        if mark == [PINNED] {
            self.pinned.insert((level, low.clone()));
        }
        self.lows.entry(level).or_default().push_back(low);
    }

    /// Removes and returns a level's next boundary, unless that boundary is above `key`.
    fn take(&mut self, level: u8, key: Option<&Bytes>) -> Option<Bytes> {
        let lows = self.lows.get_mut(&level)?;
        lows.pop_front_if(|low| key.is_none_or(|key| *low <= *key))
    }

    /// Marks the pins among the `nodes` of one level, and adds the level's dropped nodes.
    fn complete(&mut self, nodes: &mut Vec<Child>) {
        let level = nodes[0].node.level();
        for child in nodes.iter_mut() {
            if let Node::Inner(inner) = &child.node
                && self.pinned.remove(&(level, child.low.clone()))
            {
                child.node = inner.with(Below::from(inner.below()), true);
            }
        }

        if let Some(dropped) = self.dropped.remove(&level) {
            nodes.extend(dropped);
            nodes.sort_by(|one, other| one.low.cmp(&other.low));
        }
    }
}

/// Returns the digest in the [`Node::mark`] of a dropped node.
pub(super) fn dropped_digest(mark: &[u8]) -> Option<Digest> {
    mark.strip_prefix(&[DROPPED])?.try_into().ok().map(Digest)
}

/// Builds the inner levels above the leaves `nodes`, given each level's page boundaries.
pub(super) fn root_of(mut nodes: Vec<Child>, mut fences: Fences) -> Tree {
    fences.complete(&mut nodes);
    while nodes.len() > 1 {
        let level = nodes[0].node.level().checked_add(1);
        let is_one = |_: &Child, next: &Child| {
            let fence = level.and_then(|level| fences.take(level, Some(&next.low)));
            fence.is_none()
        };
        let above = |children: &[Child]| Child {
            low: children[0].low.clone(),
            node: Node::parent_of(children),
        };
        nodes = nodes.chunk_by(is_one).map(above).collect();
        fences.complete(&mut nodes);
    }

    let root = nodes.remove(0).node;
    Tree { root }
}
