//! A simple reference implementation that edits the ordered tree row by row. Tests compare page
//! boundaries with it, because those must never change.

use bytes::Bytes;
use consortium_application::Change;

use crate::merkle::tree::fence;
use crate::merkle::tree::node::{Child, Leaf, Node};
use crate::merkle::tree::page::{Hashing, Page, Row, row_bytes, write_row};

/// The maximum size of a leaf's rows. Together with the kind byte, they fill a 4 KiB page.
const LEAF_BYTES_MAX: usize = 4095;
/// The maximum number of children of an inner page.
const CHILDREN_MAX: usize = 16;
/// Two neighbouring leaves are merged if together they have at most this many bytes, which is half
/// a page. A fuller page would soon be split again.
const LEAF_BYTES_JOINED: u64 = 2048;
const CHILDREN_JOINED: usize = 8;

fn leaf<'a>(rows: impl Iterator<Item = Row<'a>>) -> Node {
    let mut bytes = Vec::new();
    rows.for_each(|(key, body)| write_row(key, body, &mut bytes));
    Node::Leaf(Leaf::new(Page::of_rows(&[&bytes])))
}

/// The list of page boundaries (fences) that a batch adds and removes.
pub(super) struct Editor<'a> {
    pub(super) fences: &'a mut Vec<Change>,
}

impl Editor<'_> {
    /// Returns the new root after applying `edits`.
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

    /// Applies `edits` to `child`, and appends the resulting nodes of the same level to `out`.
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

    /// Splits `rows` into leaves of about equal size. The first leaf's key range starts at `low`.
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
            let node = leaf(taken.iter().copied());
            out.push(Child { low, node });
            let (Some((last, _)), Some((next, _))) = (taken.last(), rows.first()) else {
                return;
            };
            left -= bytes;
            // Choose the shortest separator key such that `last < separator <= next`.
            let shared = last.iter().zip(*next).take_while(|(a, b)| a == b).count();
            low = Bytes::copy_from_slice(&next[..=shared]);
            self.fences.push((fence(0, &low), Some(Bytes::new())));
        }
    }

    /// Groups `children` into inner nodes of about equal size.
    fn cut_children(&mut self, children: &[Child], out: &mut Vec<Child>) {
        let share = children
            .len()
            .div_ceil(children.len().div_ceil(CHILDREN_MAX));
        for (index, children) in children.chunks(share).enumerate() {
            let (low, node) = (
                children[0].low.clone(),
                Node::parent_of(children, Hashing::Whole),
            );
            if index > 0 {
                let key = fence(node.level(), &low);
                self.fences.push((key, Some(Bytes::new())));
            }
            out.push(Child { low, node });
        }
    }

    /// Merges small or empty neighbours in `children`, from left to right.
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
                leaf(one.rows().chain(other.rows()))
            } else {
                Node::parent_of(&both.map(Node::children).concat(), Hashing::Whole)
            };
            self.fences.push((fence(level, &child.low), None));
        }
        joined
    }
}

fn fit_one(left: &Node, right: &Node) -> bool {
    let (one, other) = (left.bytes(), right.bytes());
    match left.level() {
        _ if left.is_pinned() || right.is_pinned() => false,
        0 => one + other <= LEAF_BYTES_JOINED || one == 0 || other == 0,
        _ => left.below().len() + right.below().len() <= CHILDREN_JOINED,
    }
}

/// Returns the rows of `page` after applying `edits`.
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
