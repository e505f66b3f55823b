//! Rebuilds the ordered tree from its stored entries, which are the page boundaries (fences) and
//! then the rows, in ascending order.
//!
//! Apart from the cache, only one leaf's rows are in memory at a time. Wrong fences only lead to a
//! different root, which the caller detects by comparing it with the certified one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::cache::Cache;
use super::node::{Child, Node};
use super::page::Page;
use super::{FENCE, Tree};

/// A tree under construction.
pub(crate) struct Loader<'a> {
    cache: &'a mut Cache,
    /// For each level of the tree, the page boundaries that the loaded rows have not reached yet.
    fences: BTreeMap<u8, VecDeque<Bytes>>,
    leaves: Vec<Child>,
    /// The lower bound of the leaf that is being filled with `rows`.
    low: Bytes,
    rows: Vec<(Bytes, Bytes)>,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(cache: &'a mut Cache) -> Self {
        Self {
            cache,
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
        while let Some(next) = self.take_fence(0, Some(&key)) {
            self.close(next);
        }
        self.rows.push((key, body));
    }

    pub(crate) fn finish(mut self) -> Tree {
        while let Some(next) = self.take_fence(0, None) {
            self.close(next);
        }
        self.close(Bytes::new());
        let mut nodes = std::mem::take(&mut self.leaves);
        while nodes.len() > 1 {
            let level = nodes[0].node.level().checked_add(1);
            let is_one = |_: &Child, next: &Child| {
                let fence = level.and_then(|level| self.take_fence(level, Some(&next.low)));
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
    fn take_fence(&mut self, level: u8, key: Option<&Bytes>) -> Option<Bytes> {
        let fences = self.fences.get_mut(&level)?;
        fences.pop_front_if(|low| key.is_none_or(|key| *low <= *key))
    }

    /// Finishes the current leaf, and starts one with the lower bound `next`.
    fn close(&mut self, next: Bytes) {
        let rows = self.rows.iter().map(|(key, body)| (&key[..], &body[..]));
        let node = self.cache.leaf(Page::leaf(rows));
        let low = std::mem::replace(&mut self.low, next);
        self.leaves.push(Child { low, node });
        self.rows.clear();
    }
}
