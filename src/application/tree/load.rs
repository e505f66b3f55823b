//! Rebuilds the ordered tree from its stored entries, which are the page boundaries (fences) and
//! then the rows, in ascending order.
//!
//! Apart from the cache, only a few leaves are in memory at a time. Wrong fences only lead to a
//! different root, which the caller detects by comparing it with the certified one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::cache::Cache;
use super::node::{Child, Node};
use super::page::{Page, write_row};
use super::unhashed::Unhashed;
use super::{FENCE, Tree};

/// A tree under construction.
pub(crate) struct Loader<'a> {
    unhashed: Unhashed<'a>,
    /// For each level of the tree, the page boundaries that the loaded rows have not reached yet.
    fences: BTreeMap<u8, VecDeque<Bytes>>,
    leaves: Vec<Child>,
    /// The lower bound of the leaf that is being filled with `rows`.
    low: Bytes,
    rows: Vec<u8>,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(cache: &'a mut Cache) -> Self {
        Self {
            unhashed: Unhashed::new(cache),
            fences: BTreeMap::new(),
            leaves: Vec::new(),
            low: Bytes::new(),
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
            let fences = self.fences.entry(key[1]).or_default();
            return fences.push_back(key.slice(2..));
        }
        while let Some(next) = take_fence(&mut self.fences, 0, Some(&key)) {
            self.close(next);
        }
        write_row(&key, &body, &mut self.rows);
    }

    pub(crate) fn finish(mut self) -> Tree {
        while let Some(next) = take_fence(&mut self.fences, 0, None) {
            self.close(next);
        }
        self.close(Bytes::new());
        self.unhashed.finish();
        root_of(self.leaves, self.fences)
    }

    /// Finishes the current leaf, and starts one with the lower bound `next`.
    fn close(&mut self, next: Bytes) {
        let node = self.unhashed.leaf(Page::of_rows(&[&self.rows]));
        let low = std::mem::replace(&mut self.low, next);
        self.leaves.push(Child { low, node });
        self.rows.clear();
    }
}

/// Builds the inner levels above the leaves `nodes`, given each level's page boundaries.
pub(super) fn root_of(mut nodes: Vec<Child>, mut fences: BTreeMap<u8, VecDeque<Bytes>>) -> Tree {
    while nodes.len() > 1 {
        let level = nodes[0].node.level().checked_add(1);
        let is_one = |_: &Child, next: &Child| {
            let fence = level.and_then(|level| take_fence(&mut fences, level, Some(&next.low)));
            fence.is_none()
        };
        let above = |children: &[Child]| Child {
            low: children[0].low.clone(),
            node: Node::parent_of(children),
        };
        nodes = nodes.chunk_by(is_one).map(above).collect();
    }
    let root = nodes.remove(0).node;
    Tree { root }
}

/// Removes and returns a tree level's next page boundary, unless that boundary is above `key`.
fn take_fence(
    fences: &mut BTreeMap<u8, VecDeque<Bytes>>,
    level: u8,
    key: Option<&Bytes>,
) -> Option<Bytes> {
    let fences = fences.get_mut(&level)?;
    fences.pop_front_if(|low| key.is_none_or(|key| *low <= *key))
}
