//! Makes the ordered tree again from the entries that it stored.
//!
//! In: fences, then rows, by ascending key. Out: the tree that had them.
//! Holds: of the rows one leaf is in memory beside what the cache keeps; fences of another tree
//! give another root, and nothing worse. Elsewhere: who compares that root (`node`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::cache::Cache;
use super::node::{Child, Node};
use super::page::Page;
use super::{FENCE, Tree};

/// A tree that is being filled.
pub(crate) struct Loader<'a> {
    cache: &'a mut Cache,
    /// By level, the fences that are not passed yet.
    fences: BTreeMap<u8, VecDeque<Bytes>>,
    leaves: Vec<Child>,
    /// The leaf that is being filled: its lowest key and its rows.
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

    /// Whether `key` is that of a fence, and not of a row.
    pub(crate) fn is_fence(key: &[u8]) -> bool {
        matches!(key, [FENCE, _, ..])
    }

    /// Takes the next entry, whose key is above all before.
    pub(crate) fn add(&mut self, key: Bytes, body: Bytes) {
        if Self::is_fence(&key) {
            let fences = self.fences.entry(key[1]).or_default();
            return fences.push_back(key.slice(2..));
        }
        while let Some(next) = self.pass(0, Some(&key)) {
            self.close(next);
        }
        self.rows.push((key, body));
    }

    pub(crate) fn finish(mut self) -> Tree {
        while let Some(next) = self.pass(0, None) {
            self.close(next);
        }
        self.close(Bytes::new());
        let mut nodes = std::mem::take(&mut self.leaves);
        while nodes.len() > 1 {
            let level = nodes[0].node.level().checked_add(1);
            let is_one = |_: &Child, next: &Child| {
                let fence = level.and_then(|level| self.pass(level, Some(&next.low)));
                fence.is_none()
            };
            let above = |children: &[Child]| Child {
                low: children[0].low.clone(),
                node: Node::above(children),
            };
            nodes = nodes.chunk_by(is_one).map(above).collect();
        }
        let root = nodes.remove(0).node;
        Tree { root }
    }

    /// The next fence of `level`, unless it is above `key`.
    fn pass(&mut self, level: u8, key: Option<&Bytes>) -> Option<Bytes> {
        let fences = self.fences.get_mut(&level)?;
        fences.pop_front_if(|low| key.is_none_or(|key| *low <= *key))
    }

    /// Ends the leaf that is being filled; the next one begins at `next`.
    fn close(&mut self, next: Bytes) {
        let rows = self.rows.iter().map(|(key, body)| (&key[..], &body[..]));
        let node = self.cache.leaf(Page::leaf(rows));
        let low = std::mem::replace(&mut self.low, next);
        self.leaves.push(Child { low, node });
        self.rows.clear();
    }
}
