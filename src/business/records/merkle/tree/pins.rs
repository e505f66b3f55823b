//! Pins ranges of rows, and drops their pages without changing any digest.
//!
//! To pin a range, the tree is cut at both ends of it, so that one inner node covers exactly that
//! range. This node is the *pin*. Its pages can then be copied elsewhere and *dropped*, which
//! replaces a subtree by its digest. A proof that needs such a page gets it from the copy.
//!
//! Invariants:
//! - No edit reaches a pin, and no pin is merged with a neighbour, so its range never changes.
//!   Asserted in `next_level`. Tested by
//!   `pinned_pages_never_change_and_dropping_them_keeps_the_root`.
//! - Only nodes at or below a pin are dropped, from left to right. The pages above a pin keep
//!   changing, so no copy has them. Enforced by `drop_leaves` and `collect_pins`.
//! - An inner node at or below a pin is dropped as soon as all its children are. Tested by
//!   `a_dropped_range_leaves_one_digest_and_frees_its_pages`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::Change;
use consortium_crypto::Digest;

use super::cache::Cache;
use super::edit::CHILDREN_MAX;
use super::node::{Below, Child, Leaf, Node, PageId};
use super::page::{row_bytes, rows_in};
use super::stored_page::{Layout, Rows};
use super::{Tree, fence, first_fence};

/// The description of a pin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pin {
    pub(crate) level: u8,
    pub(crate) digest: Digest,
    /// The size of the rows that have not been dropped.
    pub(crate) bytes: u64,
    /// The lower bound of the first leaf that has not been dropped, if there is one.
    pub(crate) kept_from: Option<Bytes>,
}

impl Pin {
    fn of(node: &Node) -> Self {
        Self {
            level: node.level(),
            digest: node.hash(),
            bytes: node.bytes(),
            kept_from: kept_from(node),
        }
    }
}

impl Tree {
    /// Pins the rows in `range`, which must not overlap another pin or start at the empty key.
    /// Appends the changed page boundaries to `fences`.
    pub(crate) fn pin(
        &mut self,
        range: &Range<Bytes>,
        cache: &mut Cache,
        fences: &mut Vec<Change>,
    ) -> Pin {
        if self.root.level() == 0 {
            self.grow(&[self.root_child()], fences);
        }

        let level = self.level_around(range);
        for key in [&range.start, &range.end] {
            let mut cutter = Cutter {
                key,
                level,
                cache,
                fences,
            };
            match &cutter.cut(self.root_child())[..] {
                [only] => self.root = only.node.clone(),
                both => self.grow(both, fences),
            }
        }

        let is_pin = |node: &Node| node.level() == level;
        self.root = replace(&self.root, &range.start, &is_pin, &mut |node| {
            mark(node, &range.start, true, fences)
        });
        self.pin_at(&range.start)
    }

    /// Lets the rows of the pin that starts at `low` change again. None of them may be dropped.
    pub(crate) fn unpin(&mut self, low: &[u8], fences: &mut Vec<Change>) {
        self.root = replace(&self.root, low, &Node::is_pinned, &mut |node| {
            mark(node, low, false, fences)
        });
    }

    /// Drops the next leaves of the pin that starts at `low`, until their pages have `bytes_min`
    /// bytes or none is left. Returns their rows.
    pub(crate) fn drop_leaves(
        &mut self,
        low: &[u8],
        bytes_min: u64,
        cache: &Cache,
        fences: &mut Vec<Change>,
    ) -> Vec<(Bytes, Bytes)> {
        let mut dropper = Dropper {
            bytes_left: bytes_min,
            cache,
            fences,
            rows: Vec::new(),
        };
        self.root = replace(&self.root, low, &Node::is_pinned, &mut |node| {
            dropper.drop_front(node, low)
        });
        dropper.rows
    }

    /// Describes the pin that starts at `low`, which must exist.
    pub(crate) fn pin_at(&self, low: &[u8]) -> Pin {
        let mut node = &self.root;
        while !node.is_pinned() {
            let Node::Inner(inner) = node else {
                unreachable!("a pin must start at this key")
            };
            node = &inner.below()[inner.bounds().child_of(low)];
        }
        Pin::of(node)
    }

    /// Returns all pins by the start and the end of their ranges. Returns `None` if a loaded tree
    /// breaks the invariants, which its root digest would not show.
    pub(crate) fn pins(&self) -> Option<BTreeMap<(Bytes, Bytes), Pin>> {
        let mut pins = BTreeMap::new();
        collect_pins(&self.root, &[], &[], &mut pins).then_some(pins)
    }

    /// Replaces the root by a parent of `children`.
    fn grow(&mut self, children: &[Child], fences: &mut Vec<Change>) {
        self.root = Node::parent_of(children, self.hashing());
        fences.extend(first_fence(&self.root).map(|(key, mark)| (key, Some(mark))));
    }

    fn root_child(&self) -> Child {
        let low = Bytes::new();
        let node = self.root.clone();
        Child { low, node }
    }

    /// Returns the level of the lowest inner node that contains all of `range`.
    fn level_around(&self, range: &Range<Bytes>) -> u8 {
        let mut node = &self.root;
        while let Node::Inner(inner) = node
            && inner.level > 1
        {
            let next = inner.bounds().child_of(&range.start) + 1;
            if next < inner.below().len() && inner.bounds().get(next) < &range.end[..] {
                break;
            }
            node = &inner.below()[next - 1];
        }
        node.level()
    }
}

/// Makes `key` a page boundary on all levels up to `level`.
struct Cutter<'a> {
    key: &'a Bytes,
    level: u8,
    cache: &'a mut Cache,
    fences: &'a mut Vec<Change>,
}

impl Cutter<'_> {
    /// Returns the one or two nodes that replace `child`.
    fn cut(&mut self, child: Child) -> Vec<Child> {
        if child.low == self.key {
            return vec![child];
        }
        assert!(!child.node.is_pinned(), "pins must not overlap");

        let parts = match &child.node {
            Node::Leaf(leaf) => self.cut_leaf(leaf, &child.low),
            Node::Inner(inner) => {
                let mut children = child.node.children();
                let index = inner.bounds().child_of(self.key);
                let parts = self.cut(children[index].clone());
                children.splice(index..=index, parts);

                let middle = if inner.level <= self.level {
                    children.partition_point(|child| child.low < self.key)
                } else if children.len() > CHILDREN_MAX {
                    children.len() / 2
                } else {
                    children.len()
                };

                let halves = [&children[..middle], &children[middle..]].into_iter();
                let parents = halves.filter_map(|half| {
                    let low = half.first()?.low.clone();
                    let node = Node::parent_of(half, inner.hashing);
                    Some(Child { low, node })
                });
                parents.collect()
            }
            Node::Dropped(_) => unreachable!("only a pin may lack pages"),
        };

        if let [_, right] = &parts[..] {
            let key = fence(right.node.level(), &right.low);
            self.fences.push((key, Some(right.node.mark())));
        }
        parts
    }

    fn cut_leaf(&mut self, leaf: &Arc<Leaf>, low: &Bytes) -> Vec<Child> {
        let page = leaf.stored_page();
        let all = leaf.layout().rows_in(&page);
        let before = rows_in(all.encoded).take_while(|(key, _)| *key < &self.key[..]);
        let before = before.map(row_bytes);
        let (left, right) = all.split(before.fold(Layout::empty(all.hashing), Layout::with_row));
        if !left.encoded.is_empty() && !right.encoded.is_empty() {
            self.cache.retire(leaf);
        }

        let child = |low: &Bytes, rows: Rows<'_>| {
            let leaf = if !rows.encoded.is_empty() && rows.encoded.len() == all.encoded.len() {
                Arc::clone(leaf)
            } else {
                self.cache.leaf_of(&[rows])
            };
            let low = low.clone();
            let node = Node::Leaf(leaf);
            Child { low, node }
        };
        vec![child(low, left), child(self.key, right)]
    }
}

/// Drops the leftmost leaves of a pin.
struct Dropper<'a> {
    bytes_left: u64,
    cache: &'a Cache,
    fences: &'a mut Vec<Change>,
    rows: Vec<(Bytes, Bytes)>,
}

impl Dropper<'_> {
    fn drop_front(&mut self, node: &Node, low: &[u8]) -> Node {
        match node {
            Node::Leaf(leaf) if self.bytes_left > 0 => {
                let page = leaf.page();
                let rows = page.rows();
                let rows = rows.map(|(key, body)| (page.slice_ref(key), page.slice_ref(body)));
                self.rows.extend(rows);
                self.bytes_left = self.bytes_left.saturating_sub(page.bytes().len() as u64);
                self.cache.retire(leaf);
            }
            Node::Inner(inner) if self.bytes_left > 0 => {
                let children = inner.below().iter().enumerate();
                let below: Below = children
                    .map(|(index, child)| self.drop_front(child, inner.bounds().get(index)))
                    .collect();
                if !below.iter().all(Node::is_dropped) {
                    return inner.with(below, inner.is_pinned);
                }

                let lows = (0..below.len()).map(|index| inner.bounds().get(index));
                self.fences
                    .extend(lows.map(|low| (fence(inner.level - 1, low), None)));
            }
            Node::Leaf(_) | Node::Inner(_) | Node::Dropped(_) => {
                return node.clone();
            }
        }

        let dropped = Node::Dropped(Arc::new(PageId {
            digest: node.hash(),
            level: node.level(),
            low: Bytes::copy_from_slice(low),
        }));
        self.fences
            .push((fence(node.level(), low), Some(dropped.mark())));
        dropped
    }
}

/// Replaces the first node on the path to `key` for which `is_target` is true. The replacement must
/// have the same digest.
fn replace(
    node: &Node,
    key: &[u8],
    is_target: &dyn Fn(&Node) -> bool,
    replacement: &mut dyn FnMut(&Node) -> Node,
) -> Node {
    if is_target(node) {
        return replacement(node);
    }
    let Node::Inner(inner) = node else {
        unreachable!("a pin must start at this key")
    };

    let mut below = Below::from(inner.below());
    let index = inner.bounds().child_of(key);
    below[index] = replace(&inner.below()[index], key, is_target, replacement);
    inner.with(below, false)
}

fn mark(node: &Node, low: &[u8], is_pinned: bool, fences: &mut Vec<Change>) -> Node {
    let Node::Inner(inner) = node else {
        unreachable!("a pin that has not been dropped must be an inner node")
    };

    let marked = inner.with(Below::from(inner.below()), is_pinned);
    fences.push((fence(inner.level, low), Some(marked.mark())));
    marked
}

fn kept_from(node: &Node) -> Option<Bytes> {
    let Node::Inner(inner) = node else {
        return None;
    };

    let index = inner.below().iter().position(|child| !child.is_dropped())?;
    let low = || Bytes::copy_from_slice(inner.bounds().get(index));
    Some(kept_from(&inner.below()[index]).unwrap_or_else(low))
}

/// Adds the pins below `node` to `pins`, and returns whether they are valid. `high` is empty for
/// the last node of a level.
fn collect_pins(
    node: &Node,
    low: &[u8],
    high: &[u8],
    pins: &mut BTreeMap<(Bytes, Bytes), Pin>,
) -> bool {
    if node.is_pinned() {
        let range = (Bytes::copy_from_slice(low), Bytes::copy_from_slice(high));
        return pins.insert(range, Pin::of(node)).is_none() && is_dropped_in_order(node);
    }
    let Some(inner) = node.as_inner().filter(|inner| inner.has_pins) else {
        return true;
    };

    inner.below().iter().enumerate().all(|(index, child)| {
        let is_last = index + 1 == inner.below().len();
        let high = if is_last {
            high
        } else {
            inner.bounds().get(index + 1)
        };
        collect_pins(child, inner.bounds().get(index), high, pins)
    })
}

/// Returns whether dropping leaves from left to right can have produced `node`.
fn is_dropped_in_order(node: &Node) -> bool {
    let mut kept = node.below().iter().skip_while(|child| child.is_dropped());
    match kept.next() {
        Some(first) => {
            !first.is_pinned() && is_dropped_in_order(first) && kept.all(Node::is_unmarked)
        }
        None => node.below().is_empty(),
    }
}
