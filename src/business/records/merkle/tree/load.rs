//! Rebuilds the ordered tree from its stored entries, which are the page boundaries (fences) and
//! then the rows, in ascending order.
//!
//! Apart from the cache, only a few leaves are in memory at a time. Wrong fences only lead to a
//! different root, which the caller detects by comparing it with the certified one. The root does
//! not show which pages are pinned or dropped, so the caller must also check [`Tree::pins`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::cache::Cache;
use super::digests::row_digests;
use super::mark::{Mark, dropped_digest};
use super::node::{Below, Child, Node, PageId};
use super::page::{Hashing, rows_in, write_row};
use super::stored_page::Rows;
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
        self.add_leaf();

        let leaves = self.lows.into_iter().zip(self.leaves.finish());
        let leaves = leaves.map(|(low, node)| Child { low, node });
        root_of(leaves.collect(), self.fences)
    }

    /// Finishes the current leaf, and starts one with the lower bound `next`.
    fn close(&mut self, next: Bytes) {
        self.add_leaf();
        self.lows.push(next);
        self.rows.clear();
    }

    fn add_leaf(&mut self) {
        let low = self.lows.last().expect("the first leaf must have a bound");
        let mut rows = Rows {
            hashing: self.fences.take_hashing(0, low),
            encoded: &self.rows,
            digests: &[],
        };

        let digests;
        if rows.hashing == Hashing::ByRows {
            digests = row_digests(rows_in(&self.rows));
            rows.digests = &digests;

            // Only forged fences put so many rows in a leaf. The caller will reject the root.
            if digests.len() > 1 && !rows.layout().fits() {
                rows.hashing = Hashing::Whole;
                rows.digests = &[];
            }
        }
        self.leaves.add_rows(rows);
    }
}

/// The page boundaries of each level that the loaded nodes have not reached yet.
#[derive(Default)]
pub(super) struct Fences {
    /// The lower bounds of the nodes that have not been dropped.
    lows: BTreeMap<u8, VecDeque<Bytes>>,
    /// The levels and lower bounds of the pins among them.
    pinned: BTreeSet<(u8, Bytes)>,
    /// The same for the nodes that are hashed by rows.
    by_rows: BTreeSet<(u8, Bytes)>,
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

        let mark = Mark::read(mark);
        if mark.hashing == Hashing::ByRows {
            self.by_rows.insert((level, low.clone()));
        }

        // The first page of a level has a fence only to say how it is hashed.
        if low.is_empty() {
            return;
        }
        if mark.is_pinned {
            self.pinned.insert((level, low.clone()));
        }
        self.lows.entry(level).or_default().push_back(low);
    }

    /// Returns how the node of `level` that starts at `low` is hashed, and forgets it.
    fn take_hashing(&mut self, level: u8, low: &Bytes) -> Hashing {
        if self.by_rows.remove(&(level, low.clone())) {
            Hashing::ByRows
        } else {
            Hashing::Whole
        }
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

/// Builds the inner levels above the leaves `nodes`, given each level's page boundaries.
pub(super) fn root_of(mut nodes: Vec<Child>, mut fences: Fences) -> Tree {
    fences.complete(&mut nodes);
    while nodes.len() > 1 {
        let level = nodes[0].node.level().checked_add(1);
        let is_one = |_: &Child, next: &Child| {
            let fence = level.and_then(|level| fences.take(level, Some(&next.low)));
            fence.is_none()
        };
        let families = Vec::from_iter(nodes.chunk_by(is_one));
        let above = |children: &[Child]| {
            let low = children[0].low.clone();
            let hashing = fences.take_hashing(level.unwrap_or(u8::MAX), &low);
            let node = Node::parent_of(children, hashing);
            Child { low, node }
        };
        nodes = families.into_iter().map(above).collect();
        fences.complete(&mut nodes);
    }

    let root = nodes.remove(0).node;
    Tree { root }
}
