//! Applies a sorted batch of edits to the ordered tree, splitting and merging pages as needed.
//!
//! The page boundaries determine the root digest, so all members must compute the same ones, and
//! the rules for splitting and merging must not change. Rows stay encoded throughout: the unchanged
//! rows between two edits are copied as one run.
//!
//! Invariants:
//! - Untouched subtrees are shared with the old tree.
//! - A leaf has at most [`LEAF_BYTES_MAX`] bytes of rows, or a single row.
//! - An inner page has at most [`CHILDREN_MAX`] children, and an inner root has at least two.

use std::borrow::Cow;

use bytes::Bytes;

use super::super::Change;
use super::bounds::{Bounds, shared_bytes};
use super::cache::Cache;
use super::fence;
use super::node::{Inner, Node};
use super::page::{Page, row_bytes, rows_in, write_row};
use super::route::{Route, Visit};
use super::unhashed::Unhashed;

/// The maximum size of a leaf's rows. Together with the kind byte, they fill a 4 KiB page.
pub(crate) const LEAF_BYTES_MAX: usize = 4095;
/// The maximum number of children of an inner page.
pub(super) const CHILDREN_MAX: usize = 16;
/// Two neighbouring leaves are merged if together they have at most this many bytes, which is half
/// a page. A fuller page would soon be split again.
const LEAF_BYTES_JOINED: u64 = 2048;
const CHILDREN_JOINED: usize = 8;

/// Returns the root after applying `edits`, and appends the changed page boundaries to `fences`.
pub(super) fn apply(
    root: &Node,
    edits: &[Change],
    cache: &mut Cache,
    fences: &mut Vec<Change>,
) -> Node {
    let mut route = Route::new(root, edits);
    // An empty batch must not even join the children of the root.
    let Some(first) = route.next(root.level(), edits.len()) else {
        return root.clone();
    };
    let mut editor = Editor {
        route,
        edits,
        unhashed: Unhashed::new(cache),
        fences,
        stack: Vec::new(),
        rows: Vec::new(),
    };
    editor.edit(&[], first);
    while editor.stack.len() > 1 {
        editor.cut_children(0);
    }
    editor.unhashed.finish();
    let mut root = editor.stack.remove(0).node;
    while let [only] = root.below() {
        root = only.clone();
    }
    root
}

/// A node of the new tree with its lower bound, which is usually borrowed from the old tree.
struct Placed<'a> {
    low: Cow<'a, [u8]>,
    node: Node,
}

struct Editor<'a, 'b> {
    route: Route<'a>,
    edits: &'b [Change],
    unhashed: Unhashed<'b>,
    fences: &'b mut Vec<Change>,
    /// The nodes that have no parent yet, in key order. Those of the lowest level are on top.
    stack: Vec<Placed<'a>>,
    /// Temporary space for the encoded rows of one edited leaf.
    rows: Vec<u8>,
}

impl<'a> Editor<'a, '_> {
    /// Applies the edits of `visit` to its node, and pushes the resulting nodes of the same level.
    fn edit(&mut self, low: &'a [u8], visit: Visit<'a>) {
        let inner = match visit.node {
            Node::Inner(inner) => inner,
            Node::Leaf(leaf) => {
                let (edits, rows) = (&self.edits[visit.edits], &mut self.rows);
                leaf.with_page(|page| merge_rows(page.row_bytes(), edits, rows));
                self.unhashed.retire(leaf);
                return self.cut_rows(low.into());
            }
            Node::Dropped(_) | Node::Missing => unreachable!("an edited page must be present"),
        };
        let (start, mut is_split, mut next) = (self.stack.len(), false, 0);
        while let Some(child) = self.route.next(inner.level - 1, visit.edits.end) {
            self.keep(inner, next..child.index);
            next = child.index + 1;
            let before = self.stack.len();
            self.edit(inner.bounds.get(child.index), child);
            is_split |= self.stack.len() > before + 1;
        }
        self.keep(inner, next..inner.below.len());
        self.join(start);
        let count = self.stack.len() - start;
        if is_split || count != inner.below.len() || count > CHILDREN_MAX {
            return self.cut_children(start);
        }
        let below = self.stack.drain(start..).map(|child| child.node);
        let node = Inner::unhashed(inner.bounds.clone(), below.collect());
        let (low, node) = (inner.bounds.get(0).into(), self.unhashed.inner(node));
        self.stack.push(Placed { low, node });
    }

    /// Pushes children of `inner` that no edit reaches.
    fn keep(&mut self, inner: &'a Inner, indexes: std::ops::Range<usize>) {
        self.stack.extend(indexes.map(|index| Placed {
            low: inner.bounds.get(index).into(),
            node: inner.below[index].clone(),
        }));
    }

    /// Splits `self.rows` into leaves of about equal size. The first one starts at `low`.
    fn cut_rows(&mut self, mut low: Cow<'a, [u8]>) {
        let mut rest = &self.rows[..];
        loop {
            let (bytes, separator) = first_leaf(rest);
            let node = self.unhashed.leaf(Page::of_rows(&[&rest[..bytes]]));
            self.stack.push(Placed { low, node });
            let Some(separator) = separator else {
                return;
            };
            self.fences.push((fence(0, separator), Some(Bytes::new())));
            (low, rest) = (separator.to_vec().into(), &rest[bytes..]);
        }
    }

    /// Replaces the nodes from `start` on the stack with parents of about equal size.
    fn cut_children(&mut self, start: usize) {
        let mut children = self.stack.split_off(start).into_iter();
        let count = children.len();
        let share = count.div_ceil(count.div_ceil(CHILDREN_MAX));
        while let Some(first) = children.as_slice().first() {
            let low = first.low.clone();
            let lows = children.as_slice().iter().take(share);
            let bounds = Bounds::new(lows.map(|child| &child.low[..]));
            let below = children.by_ref().take(share).map(|child| child.node);
            let node = self
                .unhashed
                .inner(Inner::unhashed(bounds, below.collect()));
            if self.stack.len() > start {
                let key = fence(node.level(), &low);
                self.fences.push((key, Some(Bytes::new())));
            }
            self.stack.push(Placed { low, node });
        }
    }

    /// Merges small or empty neighbours among the nodes from `start`, from left to right.
    fn join(&mut self, start: usize) {
        let mut left = start;
        for right in start + 1..self.stack.len() {
            let both = [&self.stack[left].node, &self.stack[right].node];
            if fit_one(both) {
                let key = fence(both[0].level(), &self.stack[right].low);
                self.fences.push((key, None));
                self.stack[left].node = joined(both, &mut self.unhashed);
            } else {
                left += 1;
                if left < right {
                    self.stack.swap(left, right);
                }
            }
        }
        self.stack.truncate(left + 1);
    }
}

fn fit_one([left, right]: [&Node; 2]) -> bool {
    if let [Node::Inner(left), Node::Inner(right)] = [left, right] {
        let width = usize::from(left.width) + usize::from(right.width);
        return width <= CHILDREN_JOINED && !left.is_pinned && !right.is_pinned;
    }
    if left.is_dropped() || right.is_dropped() {
        return false;
    }
    let (one, other) = (left.bytes(), right.bytes());
    one + other <= LEAF_BYTES_JOINED || one == 0 || other == 0
}

fn joined(both: [&Node; 2], unhashed: &mut Unhashed<'_>) -> Node {
    if both[0].level() == 0 {
        let [one, other] = both.map(Node::whole_page);
        return unhashed.leaf(Page::of_rows(&[one.row_bytes(), other.row_bytes()]));
    }
    let children = both.map(Node::children).concat();
    let bounds = Bounds::new(children.iter().map(|child| &child.low[..]));
    let below = children.into_iter().map(|child| child.node);
    unhashed.inner(Inner::unhashed(bounds, below.collect()))
}

/// Returns the size of the first leaf that the encoded `rows` are split into. If more leaves
/// follow, also returns the shortest key that separates the next one from it.
fn first_leaf(rows: &[u8]) -> (usize, Option<&[u8]>) {
    if rows.len() > LEAF_BYTES_MAX {
        let share = rows.len().div_ceil(rows.len().div_ceil(LEAF_BYTES_MAX));
        let (mut bytes, mut last) = (0, &[][..]);
        for row in rows_in(rows) {
            if bytes > 0 && (bytes >= share || bytes + row_bytes(row) > LEAF_BYTES_MAX) {
                return (bytes, Some(&row.0[..=shared_bytes(last, row.0)]));
            }
            (bytes, last) = (bytes + row_bytes(row), row.0);
        }
    }
    (rows.len(), None)
}

/// Fills `out` with the encoded rows `old` after applying `edits`.
fn merge_rows(old: &[u8], edits: &[Change], out: &mut Vec<u8>) {
    out.clear();
    let (mut rows, mut start) = (rows_in(old).peekable(), 0);
    for (key, body) in edits {
        let mut end = start;
        while let Some(row) = rows.next_if(|row| row.0 < &key[..]) {
            end += row_bytes(row);
        }
        out.extend_from_slice(&old[start..end]);
        start = end + rows.next_if(|row| row.0 == &key[..]).map_or(0, row_bytes);
        if let Some(body) = body {
            write_row(key, body, out);
        }
    }
    out.extend_from_slice(&old[start..]);
}
