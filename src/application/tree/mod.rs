//! The *ordered tree*: a copy-on-write Merkle B+ tree (Comer, 1979), whose pages are hashed with
//! BLAKE3 and whose leaves can be moved to disk.
//!
//! Unlike the shape of the map, the page boundaries depend on the history of edits, so they are
//! part of the state. Each page that is not the first on its level is recorded as a *fence*. A
//! fence is stored as an entry whose key is `!`, the level (0 for leaves) and the page's lower
//! bound. Row keys must sort after `!`. Its body is empty, unless the page is pinned or dropped
//! (see `pins`).
//!
//! Invariants:
//! - The same batches of edits give the same pages on every member.
//! - A clone takes constant time, and later edits do not affect it.
//! - No choice of keys can make a page oversized or the tree unbalanced.

mod bounds;
mod cache;
mod edit;
mod leaf;
mod load;
mod node;
mod page;
mod pieces;
mod pins;
mod route;
mod saved;
mod unhashed;
mod walk;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_lanes::Region;

pub(crate) use self::cache::Cache;
pub(crate) use self::edit::LEAF_BYTES_MAX;
pub(crate) use self::load::Loader;
pub use self::node::PageId;
use self::node::{Child, Leaf, Node};
pub(crate) use self::page::{BODY, Page, read_row, write_row};
pub use self::pieces::Piece;
pub(crate) use self::pins::Pin;
pub use self::saved::UnstoredPages;
pub(crate) use self::saved::{Directory, NODE};
pub use self::walk::Fetch;
pub(crate) use self::walk::{Missing, Walk};
use super::Change;

/// The first byte of a key that records a page boundary (a fence).
const FENCE: u8 = b'!';

/// The number of inner levels that have too many nodes for the processor's cache in a large tree.
const COLD_LEVELS: u8 = 2;

/// Returns the key that records a page boundary, given the page's level and lower bound.
fn fence(level: u8, low: &[u8]) -> Bytes {
    [&[FENCE, level], low].concat().into()
}

/// The leaf in which a key belongs. It is the same on every member, wherever the leaf is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) hash: Digest,
    pub(crate) bytes: u64,
    /// Whether the leaf is oversized.
    pub(crate) is_long: bool,
    /// Whether the leaf is oversized and its only row has this key.
    pub(crate) is_long_row: bool,
}

/// The result of looking for a key, before its leaf is read.
pub(crate) struct Found<'a> {
    /// The leaf, or `None` if it has been dropped.
    leaf: Option<&'a Arc<Leaf>>,
    key: &'a [u8],
}

impl Found<'_> {
    /// Describes the leaf without reading it.
    pub(crate) fn place(&self) -> Place {
        let leaf = self.leaf.expect("a dropped row must not be accessed");
        let hash = leaf.hash.get();
        Place {
            hash: *hash.expect("a leaf in a tree must have been hashed"),
            bytes: leaf.bytes.into(),
            is_long: leaf.long_key().is_some(),
            is_long_row: leaf.long_key() == Some(self.key),
        }
    }

    /// Returns the row's body, and keeps its leaf in `cache` for the change that usually follows.
    pub(crate) fn load(&self, cache: &mut Cache) -> Option<Bytes> {
        cache.load(self.leaf_to_read()?, self.key)
    }

    /// Returns the leaf, unless it is known not to contain the key.
    fn leaf_to_read(&self) -> Option<&Arc<Leaf>> {
        self.leaf
            .filter(|leaf| leaf.long_key().is_none_or(|only| only == self.key))
    }
}

/// A sorted, authenticated collection of rows. A clone is an independent snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Node,
}

impl Default for Tree {
    fn default() -> Self {
        let root = Node::Leaf(Leaf::new(Page::of_rows(&[])));
        Self { root }
    }
}

impl Tree {
    /// Creates a tree of which only the root's digest is known. A [`Walk`] can fetch its pages.
    pub(crate) fn dropped(digest: Digest, level: u8) -> Self {
        let low = Bytes::new();
        let root = Node::Dropped(Arc::new(PageId { digest, level, low }));
        Self { root }
    }

    /// Returns the level of the root.
    pub(crate) fn level(&self) -> u8 {
        self.root.level()
    }

    /// Returns the root digest, which covers all rows and page boundaries.
    pub(crate) fn root(&self) -> Digest {
        self.root.hash()
    }

    /// Returns the total size of all rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.root.bytes()
    }

    /// Returns the body of the row with this `key`. A dropped row is not found.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let found = self.find(key);
        found.leaf_to_read()?.with_page(|page| page.get(key))
    }

    /// Returns whether the leaf in which `key` belongs has been dropped.
    pub(crate) fn is_dropped(&self, key: &[u8]) -> bool {
        self.find(key).leaf.is_none()
    }

    /// Finds the leaf in which `key` belongs, without reading it.
    pub(crate) fn find<'a>(&'a self, key: &'a [u8]) -> Found<'a> {
        let mut node = &self.root;
        let leaf = loop {
            match node {
                Node::Inner(inner) => node = &inner.below[inner.bounds.child_of(key)],
                Node::Leaf(leaf) => break Some(leaf),
                Node::Dropped(_) => break None,
                Node::Missing => unreachable!("a member's own tree must have no missing page"),
            }
        };
        Found { leaf, key }
    }

    /// Loads the nodes that lead to a few dozen `keys` into the processor's cache, and returns the
    /// memory of each key's page. The lookups advance in step, so that their cache misses overlap.
    /// This never reads the disk.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> Vec<Region> {
        let mut walks = Vec::from_iter(keys.map(|key| (&self.root, key)));
        for level in (1..=self.root.level()).rev() {
            // The few nodes of the higher levels are in the cache anyway.
            let is_cold = level <= COLD_LEVELS;
            for (node, _) in walks.iter().filter(|_| is_cold) {
                if let Node::Inner(inner) = node {
                    inner.bounds.prefetch();
                }
            }
            for (node, key) in &mut walks {
                if let Node::Inner(inner) = node {
                    *node = &inner.below[inner.bounds.child_of(key)];
                    if level <= COLD_LEVELS + 1 {
                        node.prefetch();
                    }
                }
            }
        }
        let region = |(node, _): (&Node, _)| match node {
            Node::Leaf(leaf) => leaf.page_region(),
            Node::Inner(_) | Node::Dropped(_) | Node::Missing => Region::default(),
        };
        walks.into_iter().map(region).collect()
    }

    /// Estimates the cost of reading a long value, without reading the disk. A row that is too long
    /// for a normal leaf gets an oversized leaf of its own. Returns the size of the leaf in which
    /// `key` belongs if that leaf is oversized, and 0 otherwise.
    pub(crate) fn long_row_bytes(&self, key: &[u8]) -> usize {
        let bytes = self.find(key).leaf.map_or(0, |leaf| leaf.bytes as usize);
        if bytes > LEAF_BYTES_MAX { bytes } else { 0 }
    }

    /// Describes the leaf in which `key` belongs, without reading it.
    pub(crate) fn place_of(&self, key: &[u8]) -> Place {
        self.find(key).place()
    }

    /// Returns the size of the leaves that a scan of `prefix` opens, without reading them. It stops
    /// counting once the size exceeds `most`.
    pub(crate) fn scan_bytes(&self, prefix: &[u8], most: u64) -> u64 {
        let mut bytes = 0;
        add_scan_bytes(&self.root, prefix, most, &mut bytes);
        bytes
    }

    /// Passes the rows under a key prefix to a closure, in order, until the closure returns false.
    /// Dropped rows are skipped.
    pub(crate) fn scan(&self, prefix: &[u8], each: impl FnMut(Bytes, Bytes) -> bool) {
        self.scan_from(prefix, prefix, each);
    }

    /// Like [`Tree::scan`], but starts at the key `from`.
    pub(crate) fn scan_from(
        &self,
        from: &[u8],
        prefix: &[u8],
        mut each: impl FnMut(Bytes, Bytes) -> bool,
    ) {
        let mut each = |key: Bytes, body| key.starts_with(prefix) && each(key, body);
        scan(&self.root, from.max(prefix), &mut each);
    }

    /// Applies `edits`, which must be strictly sorted by key. Appends the added and removed page
    /// boundaries to `fences`, in the order in which they changed.
    pub(crate) fn apply(&mut self, edits: &[Change], cache: &mut Cache, fences: &mut Vec<Change>) {
        assert!(
            edits.is_sorted_by(|(one, _), (next, _)| one < next),
            "edits must be sorted by key"
        );
        self.root = edit::apply(&self.root, edits, cache, fences);
    }

    /// Returns the page boundaries and then the rows, in key order, as a [`Loader`] expects them.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Bytes, Bytes)> + Send + use<> {
        let fences = self.fences().into_iter();
        fences.chain(leaves(vec![self.root.clone()]).flat_map(|page| {
            let rows = page
                .rows()
                .map(|(key, body)| (page.slice_ref(key), page.slice_ref(body)));
            rows.collect::<Vec<_>>()
        }))
    }

    fn fences(&self) -> Vec<(Bytes, Bytes)> {
        let (mut levels, mut nodes) = (Vec::new(), vec![self.root.clone()]);
        for level in (0..self.root.level()).rev() {
            let below: Vec<Child> = nodes.iter().flat_map(Node::children).collect();
            let later = below.iter().skip(1);
            let lows = later.map(|child| (fence(level, &child.low), child.node.mark()));
            levels.push(lows.collect::<Vec<_>>());
            nodes = below.into_iter().map(|child| child.node).collect();
        }
        levels.into_iter().rev().flatten().collect()
    }
}

/// Scans the rows from `from` below `node`, and returns false if `each` has stopped the scan.
fn scan(node: &Node, from: &[u8], each: &mut dyn FnMut(Bytes, Bytes) -> bool) -> bool {
    if node.bytes() == 0 {
        return true;
    }
    if let Node::Inner(inner) = node {
        let children = &inner.below[inner.bounds.child_of(from)..];
        return children.iter().all(|child| scan(child, from, each));
    }
    let page = node.whole_page();
    let mut rows = page.rows().skip_while(|(key, _)| *key < from);
    rows.all(|(key, body)| each(page.slice_ref(key), page.slice_ref(body)))
}

/// Adds the leaves below `node` that a scan of `prefix` opens to `bytes`, including the one at
/// which the scan ends. Returns whether the count continues after this node.
fn add_scan_bytes(node: &Node, prefix: &[u8], most: u64, bytes: &mut u64) -> bool {
    let Node::Inner(inner) = node else {
        *bytes += 1 + node.bytes();
        return *bytes <= most;
    };
    let first = inner.bounds.child_of(prefix);
    (first..inner.below.len()).all(|index| {
        let is_beyond = index > first && !inner.bounds.get(index).starts_with(prefix);
        let most = if is_beyond { 0 } else { most };
        add_scan_bytes(&inner.below[index], prefix, most, bytes)
    })
}

/// Returns the leaf pages below `nodes` in order, except for dropped ones. Each is read only when
/// it is needed.
fn leaves(mut nodes: Vec<Node>) -> impl Iterator<Item = Page> + Send {
    nodes.reverse();
    std::iter::from_fn(move || {
        loop {
            let node = nodes.pop()?;
            if let Node::Leaf(leaf) = &node {
                return Some(leaf.page());
            }
            nodes.extend(node.below().iter().rev().cloned());
        }
    })
}
