//! The *ordered tree*: a copy-on-write Merkle B+ tree (Comer, 1979), whose pages are hashed with
//! BLAKE3 and whose leaves can be moved to disk.
//!
//! Up to format 6, each page is hashed whole. From format 7, pages are hashed by rows (`digests`),
//! so that a proof can omit the other rows of a page. A tree changes from one kind to the other
//! gradually (`conversion`).
//!
//! The page boundaries depend on the history of edits, so they are part of the state. Each page is
//! recorded as a *fence*, except for the first on its level if that is hashed whole. A fence is
//! stored as an entry whose key is `!`, the level (0 for leaves) and the page's lower bound. Row
//! keys must sort after `!`. Its body says how the page is hashed, and whether it is pinned or
//! dropped (see `mark` and `pins`).
//!
//! Versions share their nodes by reference counts. After a start, the two lowest levels are loaded
//! on first use (`outline`). The pages of leaves occupy the slots of a cache (`slots`), or are only
//! on disk. A block finds the leaves of its keys together (`lookup`), and its edits rewrite the
//! tree one level at a time (`edit`). Both tell the store which pages they will read, so that the
//! reads overlap.
//!
//! Invariants:
//! - The same batches of edits give the same pages on every member. Tested by
//!   `batches_of_edits_do_what_they_do_to_a_plain_map`.
//! - A clone takes constant time, and later edits do not affect it. Tested by
//!   `earlier_versions_keep_their_rows_while_other_threads_evict_save_and_drop`.
//! - No choice of keys can make the tree unbalanced, and only a leaf with a single long row can be
//!   oversized. Tested by `no_order_of_keys_makes_the_tree_deep`.

mod bounds;
mod cache;
mod conversion;
pub(crate) mod digests;
mod edit;
mod edit_leaves;
mod excerpt;
mod excerpt_bytes;
mod leaf;
mod load;
mod lookup;
mod mark;
mod node;
mod outline;
mod page;
mod pieces;
mod pins;
mod route;
mod row;
mod saved;
mod slots;
mod stored_page;
mod unhashed;
mod walk;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use bytes::Bytes;
use consortium_application::Change;
use consortium_crypto::Digest;

pub(crate) use self::cache::Cache;
pub(crate) use self::edit::LEAF_BYTES_MAX;
pub(crate) use self::excerpt_bytes::{read_excerpt, read_excerpt_pages, write_excerpt};
pub(crate) use self::load::Loader;
pub(crate) use self::lookup::{Located, Place};
pub use self::node::PageId;
use self::node::{Leaf, Node};
pub(crate) use self::page::{BODY, Hashing, Page, read_row, write_row};
pub(crate) use self::pins::Pin;
pub(crate) use self::row::{Missing, Reads, Row};
pub(crate) use self::saved::{Directory, NODE};
pub use self::walk::Fetch;
pub(crate) use self::walk::{KnownPages, Walk};

/// The first byte of a key that records a page boundary (a fence).
const FENCE: u8 = b'!';

/// Returns the key that records a page boundary, given the page's level and lower bound.
fn fence(level: u8, low: &[u8]) -> Bytes {
    [&[FENCE, level], low].concat().into()
}

/// Returns the fence of the first node on a level, if it has one.
fn first_fence(node: &Node) -> Option<(Bytes, Bytes)> {
    (node.hashing() == Hashing::ByRows).then(|| (fence(node.level(), &[]), node.mark()))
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

impl Drop for Tree {
    fn drop(&mut self) {
        self.root.drop_children();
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

    /// Returns whether `other` is a clone of this tree, and neither has changed since.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.root.is_same(&other.root)
    }

    /// Returns the total size of all rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.root.bytes()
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
    /// boundaries to `fences`. If a boundary appears twice, the later change is the valid one.
    pub(crate) fn apply(&mut self, edits: &[Change], cache: &mut Cache, fences: &mut Vec<Change>) {
        assert!(
            edits.is_sorted_by(|(one, _), (next, _)| one < next),
            "edits must be sorted by key"
        );

        let hashing = self.hashing();
        self.root = edit::apply(&self.root, edits, cache, fences);
        if hashing == Hashing::ByRows {
            self.convert_root(cache, fences);
        }
    }

    /// Returns the page boundaries and then the rows, in key order, as a [`Loader`] expects them.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Bytes, Bytes)> + Send + use<> {
        let fences = self.fences();
        fences.chain(leaves(vec![self.root.clone()]).flat_map(|page| {
            let rows = page
                .rows()
                .map(|(key, body)| (page.slice_ref(key), page.slice_ref(body)));
            rows.collect::<Vec<_>>()
        }))
    }

    /// Returns the page boundaries in key order, without collecting them.
    fn fences(&self) -> impl Iterator<Item = (Bytes, Bytes)> + Send + use<> {
        let root = self.root.clone();
        let top = first_fence(&root);
        let lower = (0..root.level()).flat_map(move |level| {
            let parents = nodes_on(level + 1, vec![root.clone()]);
            let children = parents.flat_map(|parent| parent.children());
            children.filter_map(move |child| {
                if child.low.is_empty() {
                    return first_fence(&child.node);
                }
                Some((fence(level, &child.low), child.node.mark()))
            })
        });
        lower.chain(top)
    }
}

/// Scans the rows from `from` below `node`, and returns false if `each` has stopped the scan.
fn scan(node: &Node, from: &[u8], each: &mut dyn FnMut(Bytes, Bytes) -> bool) -> bool {
    if node.bytes() == 0 {
        return true;
    }
    if let Node::Inner(inner) = node {
        let children = &inner.below()[inner.bounds().child_of(from)..];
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

    let first = inner.bounds().child_of(prefix);
    (first..inner.below().len()).all(|index| {
        let is_beyond = index > first && !inner.bounds().get(index).starts_with(prefix);
        let most = if is_beyond { 0 } else { most };
        add_scan_bytes(&inner.below()[index], prefix, most, bytes)
    })
}

/// Returns the leaf pages below `nodes` in order, except for dropped ones. Each is read only when
/// it is needed.
fn leaves(nodes: Vec<Node>) -> impl Iterator<Item = Page> + Send {
    nodes_on(0, nodes).filter_map(|node| Some(node.as_leaf()?.page()))
}

/// Returns the nodes of `level` in the subtrees `nodes`, in order.
fn nodes_on(level: u8, mut nodes: Vec<Node>) -> impl Iterator<Item = Node> + Send {
    nodes.reverse();
    std::iter::from_fn(move || {
        loop {
            let node = nodes.pop()?;
            if node.level() == level {
                return Some(node);
            }
            nodes.extend(node.below().iter().rev().cloned());
        }
    })
}
