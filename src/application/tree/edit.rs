//! The one act that changes the ordered tree: a batch of edits, from the root down.
//!
//! Source: this file is the specification of where pages end, a rule of the chain.
//! In: a root, edits by ascending key. Out: the next root, and which fences came and went.
//! Holds: what no edit touches is shared; a leaf has at most [`LEAF_BYTES_MAX`] or one row, an
//! inner page at most [`CHILDREN_MAX`] rows; a root that is no leaf has two children or more.
//! Elsewhere: the bytes of a page (`page`).

use bytes::Bytes;

use super::super::Change;
use super::cache::Cache;
use super::fence;
use super::node::{Child, Node};
use super::page::{Page, Row, row_bytes};

/// Bytes of the rows of a leaf: with its first byte it fills one page of the system.
pub(crate) const LEAF_BYTES_MAX: usize = 4095;
/// Rows of an inner page.
pub(super) const CHILDREN_MAX: usize = 16;
/// Neighbours become one where that fills no more than these, so that it is not split again soon.
const LEAF_BYTES_JOINED: u64 = 2048;
const CHILDREN_JOINED: usize = 8;

/// What an edit needs beside the nodes.
pub(super) struct Editor<'a> {
    pub(super) cache: &'a mut Cache,
    pub(super) fences: &'a mut Vec<Change>,
}

impl Editor<'_> {
    /// The root after `edits`.
    pub(super) fn root(&mut self, root: &Node, edits: &[Change]) -> Node {
        let (low, node) = (Bytes::new(), root.clone());
        let mut level = Vec::new();
        self.edit(Child { low, node }, edits, &mut level);
        while level.len() > 1 {
            self.cut_children(&std::mem::take(&mut level), &mut level);
        }
        let mut root = level.remove(0).node;
        while let [only] = root.below() {
            root = only.clone();
        }
        root
    }

    /// Appends to `out` what `child` is after `edits`: one node of its level, or several.
    fn edit(&mut self, child: Child, mut edits: &[Change], out: &mut Vec<Child>) {
        if edits.is_empty() {
            return out.push(child);
        }
        if child.node.level() == 0 {
            let page = child.node.whole_page();
            return self.cut_rows(child.low, &edited(&page, edits), out);
        }
        let mut edited = Vec::with_capacity(CHILDREN_MAX + 2);
        let mut children = child.node.children().into_iter().peekable();
        while let Some(child) = children.next() {
            let count = match children.peek() {
                Some(next) => edits.partition_point(|(key, _)| *key < next.low),
                None => edits.len(),
            };
            let its;
            (its, edits) = edits.split_at(count);
            self.edit(child, its, &mut edited);
        }
        let joined = self.join(edited);
        self.cut_children(&joined, out);
    }

    /// Appends leaves of about equal size that hold `rows`, the first from `low` on.
    fn cut_rows(&mut self, mut low: Bytes, mut rows: &[Row<'_>], out: &mut Vec<Child>) {
        let mut left: usize = rows.iter().copied().map(row_bytes).sum();
        loop {
            let share = left.div_ceil(left.div_ceil(LEAF_BYTES_MAX).max(1));
            let (mut count, mut bytes) = (0, 0);
            while let Some(more) = rows.get(count).copied().map(row_bytes)
                && (count == 0 || bytes < share && bytes + more <= LEAF_BYTES_MAX)
            {
                (count, bytes) = (count + 1, bytes + more);
            }
            let taken;
            (taken, rows) = rows.split_at(count);
            let node = self.cache.leaf(Page::leaf(taken.iter().copied()));
            out.push(Child { low, node });
            let (Some((last, _)), Some((next, _))) = (taken.last(), rows.first()) else {
                return;
            };
            left -= bytes;
            // The shortest key above the last one that is not above the next.
            let shared = last.iter().zip(*next).take_while(|(a, b)| a == b).count();
            low = Bytes::copy_from_slice(&next[..=shared]);
            self.fences.push((fence(0, &low), Some(Bytes::new())));
        }
    }

    /// Appends inner nodes of about equal size above `children`.
    fn cut_children(&mut self, children: &[Child], out: &mut Vec<Child>) {
        let share = children
            .len()
            .div_ceil(children.len().div_ceil(CHILDREN_MAX));
        for (index, children) in children.chunks(share).enumerate() {
            let (low, node) = (children[0].low.clone(), Node::above(children));
            if index > 0 {
                let key = fence(node.level(), &low);
                self.fences.push((key, Some(Bytes::new())));
            }
            out.push(Child { low, node });
        }
    }

    /// `children`, where neighbours that are small or empty have become one, from the left.
    fn join(&mut self, children: Vec<Child>) -> Vec<Child> {
        let mut joined: Vec<Child> = Vec::with_capacity(children.len());
        for child in children {
            let left = joined.last_mut();
            let Some(left) = left.filter(|left| fit_one(&left.node, &child.node)) else {
                joined.push(child);
                continue;
            };
            let (level, both) = (child.node.level(), [&left.node, &child.node]);
            left.node = if level == 0 {
                let [one, other] = both.map(Node::whole_page);
                self.cache.leaf(Page::leaf(one.rows().chain(other.rows())))
            } else {
                Node::above(&both.map(Node::children).concat())
            };
            self.fences.push((fence(level, &child.low), None));
        }
        joined
    }
}

fn fit_one(left: &Node, right: &Node) -> bool {
    let (one, other) = (left.bytes(), right.bytes());
    match left.level() {
        0 => one + other <= LEAF_BYTES_JOINED || one == 0 || other == 0,
        _ => left.below().len() + right.below().len() <= CHILDREN_JOINED,
    }
}

/// The rows of `page` after `edits`.
fn edited<'a>(page: &'a Page, edits: &'a [Change]) -> Vec<Row<'a>> {
    let mut rows = Vec::with_capacity(32 + edits.len());
    let mut old = page.rows().peekable();
    for (key, body) in edits {
        rows.extend(std::iter::from_fn(|| old.next_if(|row| row.0 < &key[..])));
        old.next_if(|row| row.0 == &key[..]);
        rows.extend(body.as_ref().map(|body| (&key[..], &body[..])));
    }
    rows.extend(old);
    rows
}
