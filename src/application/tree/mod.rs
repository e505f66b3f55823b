//! The *ordered tree*: a copy-on-write Merkle B+ tree (Comer, 1979), whose pages are hashed with
//! BLAKE3 and whose leaves can be moved to disk.
//!
//! Unlike the shape of the map, the page boundaries depend on the history of edits, so they are
//! part of the state. Each page that is not the first on its level is recorded as a *fence*. A
//! fence is stored as an entry whose key is `!`, the level (0 for leaves) and the page's lower
//! bound. Row keys must sort after `!`.
//!
//! Invariants:
//! - The same batches of edits give the same pages on every member.
//! - A clone takes constant time, and later edits do not affect it.
//! - No choice of keys can make a page oversized or the tree unbalanced.

mod cache;
mod edit;
mod load;
mod node;
mod page;
mod walk;

#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;
use consortium_crypto::Digest;

pub(crate) use self::cache::Cache;
pub(crate) use self::edit::LEAF_BYTES_MAX;
pub(crate) use self::load::Loader;
use self::node::{Child, Node};
pub(crate) use self::page::{BODY, Page, read_row, write_row};
pub(crate) use self::walk::{Missing, Walk};
use super::Change;

/// The first byte of a key that records a page boundary (a fence).
const FENCE: u8 = b'!';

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

/// A sorted, authenticated collection of rows. A clone is an independent snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Node,
}

impl Default for Tree {
    fn default() -> Self {
        let root = Cache::default().leaf(Page::leaf([]));
        Self { root }
    }
}

impl Tree {
    /// Returns the root digest, which covers all rows and page boundaries.
    pub(crate) fn root(&self) -> Digest {
        self.root.hash()
    }

    /// Returns the total size of all rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.root.bytes()
    }

    /// Returns the body of the row with this `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let leaf = self.leaf(key);
        if leaf.long_key().is_some_and(|other| other != key) {
            return None;
        }
        let found = walk::get(leaf, key, Node::page);
        found.expect("a member's own tree must have no missing page")
    }

    /// Estimates the cost of reading a long value, without reading the disk. A row that is too long
    /// for a normal leaf gets an oversized leaf of its own. Returns the size of the leaf in which
    /// `key` belongs if that leaf is oversized, and 0 otherwise.
    pub(crate) fn long_row_bytes(&self, key: &[u8]) -> usize {
        let bytes = self.leaf(key).bytes() as usize;
        if bytes > LEAF_BYTES_MAX { bytes } else { 0 }
    }

    /// Describes the leaf in which `key` belongs, without reading it.
    pub(crate) fn place_of(&self, key: &[u8]) -> Place {
        let leaf = self.leaf(key);
        Place {
            hash: leaf.hash(),
            bytes: leaf.bytes(),
            is_long: leaf.long_key().is_some(),
            is_long_row: leaf.long_key() == Some(key),
        }
    }

    /// Returns the size of the leaves that a scan of `prefix` opens, without reading them. It stops
    /// counting once the size exceeds `most`.
    pub(crate) fn scan_bytes(&self, prefix: &[u8], most: u64) -> u64 {
        let mut bytes = 0;
        add_scan_bytes(&self.root, prefix, most, &mut bytes);
        bytes
    }

    fn leaf(&self, key: &[u8]) -> &Node {
        let mut node = &self.root;
        while node.level() > 0 {
            node = &node.below()[node.whole_page().child_of(key)];
        }
        node
    }

    /// Passes the rows under a key prefix to a closure, in order, until the closure returns false.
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
        let mut each = |key: Bytes, body| Ok(key.starts_with(prefix) && each(key, body));
        let scanned = walk::scan(&self.root, from.max(prefix), &Node::page, &mut each);
        scanned.expect("a member's own tree must have no missing page");
    }

    /// Applies `edits`, which must be strictly sorted by key. Appends the added and removed page
    /// boundaries to `fences`, in the order in which they changed.
    pub(crate) fn apply(&mut self, edits: &[Change], cache: &mut Cache, fences: &mut Vec<Change>) {
        assert!(
            edits.is_sorted_by(|(one, _), (next, _)| one < next),
            "edits must be sorted by key"
        );
        self.root = edit::Editor { cache, fences }.root(&self.root, edits);
    }

    /// Returns the page boundaries and then the rows, in key order, as a [`Loader`] expects them.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Bytes, Bytes)> + Send + use<> {
        let fences = self.fences().into_iter().map(|key| (key, Bytes::new()));
        fences.chain(leaves(vec![self.root.clone()]).flat_map(|page| {
            let rows = page
                .rows()
                .map(|(key, body)| (page.slice_ref(key), page.slice_ref(body)));
            rows.collect::<Vec<_>>()
        }))
    }

    /// Encodes [`Tree::entries`] with [`write_row`] and splits the output into pieces of at most
    /// `most` bytes. A leaf that alone exceeds `most` forms its own piece. Pieces end at page
    /// boundaries, so a change to the tree affects only a few pieces.
    pub(crate) fn pieces(&self, most: usize) -> impl Iterator<Item = Bytes> + Send + use<> {
        let mut fences = vec![Vec::new()];
        for key in self.fences() {
            if fences
                .last()
                .is_some_and(|piece| piece.len() + key.len() + 6 > most)
            {
                fences.push(Vec::new());
            }
            write_row(
                &key,
                &[],
                fences.last_mut().expect("the list must not be empty"),
            );
        }
        let mut groups = Vec::new();
        group(std::slice::from_ref(&self.root), most as u64, &mut groups);
        let rows = groups.into_iter().map(|nodes| {
            let mut piece = Vec::new();
            leaves(nodes).for_each(|page| piece.extend_from_slice(page.row_bytes()));
            piece
        });
        let pieces = fences.into_iter().chain(rows);
        pieces.filter(|piece| !piece.is_empty()).map(Bytes::from)
    }

    fn fences(&self) -> Vec<Bytes> {
        let (mut levels, mut nodes) = (Vec::new(), vec![self.root.clone()]);
        for level in (0..self.root.level()).rev() {
            let below: Vec<Child> = nodes.iter().flat_map(Node::children).collect();
            let lows = below[1..].iter().map(|child| fence(level, &child.low));
            levels.push(lows.collect::<Vec<_>>());
            nodes = below.into_iter().map(|child| child.node).collect();
        }
        levels.into_iter().rev().flatten().collect()
    }
}

/// Adds the leaves below `node` that a scan of `prefix` opens to `bytes`, including the one at
/// which the scan ends. Returns whether the count continues after this node.
fn add_scan_bytes(node: &Node, prefix: &[u8], most: u64, bytes: &mut u64) -> bool {
    if node.level() == 0 {
        *bytes += 1 + node.bytes();
        return *bytes <= most;
    }
    let page = node.whole_page();
    let children = page.rows().zip(node.below()).skip(page.child_of(prefix));
    children.enumerate().all(|(index, ((low, _), child))| {
        let is_beyond = index > 0 && !low.starts_with(prefix);
        add_scan_bytes(child, prefix, if is_beyond { 0 } else { most }, bytes)
    })
}

/// Groups adjacent `siblings` into runs of at most `most` bytes. A node that alone exceeds `most`
/// is split into its children.
fn group(siblings: &[Node], most: u64, groups: &mut Vec<Vec<Node>>) {
    let mut room = None;
    for node in siblings {
        if node.bytes() > most && node.level() > 0 {
            group(node.below(), most, groups);
            room = None;
            continue;
        }
        room = room.and_then(|room: u64| room.checked_sub(node.bytes()));
        if room.is_none() {
            groups.push(Vec::new());
            room = most.checked_sub(node.bytes());
        }
        groups
            .last_mut()
            .expect("the list must not be empty")
            .push(node.clone());
    }
}

/// Returns the leaf pages below `nodes` in order, reading each only when it is needed.
fn leaves(mut nodes: Vec<Node>) -> impl Iterator<Item = Page> + Send {
    nodes.reverse();
    std::iter::from_fn(move || {
        loop {
            let node = nodes.pop()?;
            if node.level() == 0 {
                return Some(node.whole_page());
            }
            nodes.extend(node.below().iter().rev().cloned());
        }
    })
}
