//! Applies a sorted batch of edits to the ordered tree, splitting and merging pages as needed.
//!
//! The page boundaries determine the root digest, so all members must compute the same ones, and
//! the rules for splitting and merging must not change. Rows stay encoded throughout: the unchanged
//! rows between two edits are copied as one run.
//!
//! The tree is rewritten one level at a time, starting with the leaves. A node's children therefore
//! have their hashes when it is built, and each of them is fetched from memory only once. Nodes
//! are merged only by their parent, so workers can rewrite separate subtrees independently.
//!
//! Invariants:
//! - Untouched subtrees are shared with the old tree, unless they are merged with a neighbour.
//!   Tested by `reopening_reads_no_values_and_saving_writes_only_what_has_changed`.
//! - A leaf has at most [`LEAF_BYTES_MAX`] bytes of rows, or a single row. Tested by
//!   `batches_of_edits_do_what_they_do_to_a_plain_map`. Asserted in `add_leaf`.
//! - An inner page has at most [`CHILDREN_MAX`] children, and an inner root has at least two.
//!   Enforced by `apply`. Asserted in `cut`.

use std::ops::Range;

use bytes::Bytes;
use consortium_application::Change;
use smallvec::SmallVec;

use super::bounds::{Bounds, shared_bytes};
use super::cache::Cache;
use super::fence;
use super::node::{Inner, Node};
use super::page::{encode_row, row_bytes, rows_in};
use super::route::{Position, Visit, announce, edit_count, next_level};
use super::unhashed::{NewLeaves, NewParents};
use crate::merkle::workers;

/// The maximum size of a leaf's rows. Together with the kind byte, they fill a 4 KiB page.
pub(crate) const LEAF_BYTES_MAX: usize = 4095;
/// The maximum number of children of an inner page.
pub(super) const CHILDREN_MAX: usize = 16;
/// Two neighbouring leaves are merged if together they have at most this many bytes, which is half
/// a page. A fuller page would soon be split again.
const LEAF_BYTES_JOINED: u64 = 2048;
const CHILDREN_JOINED: usize = 8;

/// How many steps ahead an inner node is prefetched. Its children follow half as far ahead.
const STEPS_AHEAD: usize = 4;

/// The work is divided into this many parts for each worker, so that one slow part or one late
/// worker does not keep the others waiting.
const PARTS_PER_WORKER: usize = 3;

/// Returns the root after applying `edits`, and appends the changed page boundaries to `fences`.
pub(super) fn apply(
    root: &Node,
    edits: &[Change],
    cache: &Cache,
    fences: &mut Vec<Change>,
) -> Node {
    // An empty batch must not even join the children of the root.
    if edits.is_empty() {
        return root.clone();
    }

    let visit = Visit {
        node: root,
        position: Position::default(),
        edits: 0..edits.len(),
    };
    let part_edits = match workers::count(edits.len()) {
        1 => edits.len(),
        count => edits.len().div_ceil(count * PARTS_PER_WORKER),
    };
    let batch = Batch {
        edits,
        cache,
        part_edits,
    };
    let mut parents = NewParents::default();
    let mut rewritten = batch.rewrite(&[visit], fences, &mut parents);

    // If the root was split, the tree grows until one node covers all parts again.
    let mut editor = ParentEditor::new(cache, fences, &mut parents);
    while rewritten.len() > 1 {
        let children = rewritten.iter().map(|new| new.placed(&[]));
        editor.cut(Position::default(), &Vec::from_iter(children));
        rewritten = editor.finish_level();
    }

    // If the root is left with a single child, the tree shrinks.
    let mut root = rewritten.remove(0).node;
    while let [only] = root.below() {
        root = only.clone();
    }
    root
}

/// The edits that are being applied, which all workers share.
struct Batch<'a> {
    edits: &'a [Change],
    cache: &'a Cache,
    /// Subtrees with at most this many edits are rewritten on one thread.
    part_edits: usize,
}

impl Batch<'_> {
    /// Rewrites the subtrees of `visits`, which are on one level, and returns the nodes that
    /// replace them. `parents` only lends its buffers.
    fn rewrite(
        &self,
        visits: &[Visit<'_>],
        fences: &mut Vec<Change>,
        parents: &mut NewParents,
    ) -> Vec<Rewritten> {
        if visits.len() > 1 && edit_count(visits) > self.part_edits {
            return self.rewrite_halves(visits, fences, parents);
        }
        if visits[0].node.level() == 0 {
            return rewrite_leaves(visits, self.edits, self.cache, fences);
        }

        let children = self.rewrite(&next_level(visits, self.edits), fences, parents);
        ParentEditor::new(self.cache, fences, parents).rewrite_level(visits, children)
    }

    /// Like [`Batch::rewrite`], but offers half of the subtrees to another worker.
    fn rewrite_halves(
        &self,
        visits: &[Visit<'_>],
        fences: &mut Vec<Change>,
        parents: &mut NewParents,
    ) -> Vec<Rewritten> {
        let (left, right) = visits.split_at(visits.len() / 2);
        let mut right_fences = Vec::new();
        let (mut nodes, right_nodes) = workers::join(
            self.edits.len(),
            || self.rewrite(left, fences, parents),
            || self.rewrite(right, &mut right_fences, &mut NewParents::default()),
        );

        fences.extend(right_fences);
        nodes.extend(right_nodes);
        nodes
    }
}

/// The place of a new node in the tree.
struct Origin {
    /// The position of the node that it replaces.
    position: Position,
    /// Its lower bound if it was split off, or `None` if it has the bound of the replaced node.
    low: Option<Box<[u8]>>,
}

impl Origin {
    /// Returns the origin of a node of `level`, and records its boundary if that is new.
    fn new(position: Position, level: u8, low: Option<&[u8]>, fences: &mut Vec<Change>) -> Self {
        if let Some(low) = low {
            fences.push((fence(level, low), Some(Bytes::new())));
        }

        let low = low.map(Box::from);
        Self { position, low }
    }
}

/// A new node that has no parent yet.
struct Rewritten {
    origin: Origin,
    node: Node,
}

impl Rewritten {
    fn all(origins: Vec<Origin>, nodes: Vec<Node>) -> Vec<Self> {
        assert_eq!(origins.len(), nodes.len(), "each node must have an origin");
        let both = origins.into_iter().zip(nodes);
        both.map(|(origin, node)| Self { origin, node }).collect()
    }

    /// `replaced_low` is the lower bound of the node that this one replaces.
    fn placed<'a>(&'a self, replaced_low: &'a [u8]) -> Placed<'a> {
        let low = self.origin.low.as_deref().unwrap_or(replaced_low);
        let node = self.node.clone();
        Placed { low, node }
    }
}

/// A child of a new node, with its lower bound.
struct Placed<'a> {
    low: &'a [u8],
    node: Node,
}

/// Applies `edits` to the leaves that they reach, and returns the resulting leaves in key order.
fn rewrite_leaves(
    visits: &[Visit<'_>],
    edits: &[Change],
    cache: &Cache,
    fences: &mut Vec<Change>,
) -> Vec<Rewritten> {
    let pages = announce(visits);
    // Some of the leaves will be split.
    let count = visits.len() + visits.len() / 2;
    let mut leaves = NewLeaves::new(cache, count);
    let mut origins = Vec::with_capacity(count);
    let mut merge = Merge::default();
    let mut rows = Vec::new();

    for (step, visit) in visits.iter().enumerate() {
        if let Some(next) = visits.get(step + 1) {
            next.node.prefetch();
            pages[step + 1].prefetch();
        }

        let leaf = visit
            .node
            .as_leaf()
            .expect("an edited page must be present");
        let edits = &edits[visit.edits.clone()];

        // Rows that fit in one leaf are copied straight into its page.
        let page = leaf.with_rows(|old| {
            let bytes = merge.plan(old, edits);
            let mut page = (bytes <= LEAF_BYTES_MAX).then(|| leaves.cache.page(bytes));
            rows.clear();
            match &mut page {
                Some(page) => merge.write(old, edits, |part| page.append(part)),
                None => merge.write(old, edits, |part| rows.extend_from_slice(part)),
            }
            page
        });
        leaves.cache.retire(leaf);

        origins.push(Origin::new(visit.position, 0, None, fences));
        if let Some(page) = page {
            leaves.add(page);
            continue;
        }

        let mut rest = &rows[..];
        while let (bytes, Some(separator)) = first_leaf(rest) {
            add_leaf(&mut leaves, &rest[..bytes]);
            origins.push(Origin::new(visit.position, 0, Some(separator), fences));
            rest = &rest[bytes..];
        }
        add_leaf(&mut leaves, rest);
    }

    Rewritten::all(origins, leaves.finish())
}

/// Adds a leaf with the encoded `rows`, which [`first_leaf`] has measured.
fn add_leaf(leaves: &mut NewLeaves<'_>, rows: &[u8]) {
    if rows.len() > LEAF_BYTES_MAX {
        let second_row = rows_in(rows).nth(1);
        assert!(second_row.is_none(), "an oversized leaf must have one row");
    }

    leaves.add_rows(rows);
}

/// Rewrites an inner level.
struct ParentEditor<'a> {
    cache: &'a Cache,
    fences: &'a mut Vec<Change>,
    /// The new nodes of the current level, and the origin of each.
    parents: &'a mut NewParents,
    origins: Vec<Origin>,
}

impl<'e> ParentEditor<'e> {
    fn new(cache: &'e Cache, fences: &'e mut Vec<Change>, parents: &'e mut NewParents) -> Self {
        Self {
            cache,
            fences,
            parents,
            origins: Vec::new(),
        }
    }

    /// Gives the nodes of `visits` their new `children`, and returns the resulting nodes.
    fn rewrite_level(&mut self, visits: &[Visit<'_>], children: Vec<Rewritten>) -> Vec<Rewritten> {
        let count = visits.len() + visits.len() / 8;
        self.parents.reserve(count);
        self.origins.reserve(count);

        let parent = |child: &Rewritten| child.origin.position.parent;
        for changed in children.chunk_by(|one, next| parent(one) == parent(next)) {
            let step = parent(&changed[0]);
            if let Some(later) = visits.get(step + STEPS_AHEAD) {
                later.node.prefetch();
            }
            if let Some(visit) = visits.get(step + STEPS_AHEAD / 2)
                && let Node::Inner(soon) = visit.node
            {
                soon.prefetch_bounds();
                soon.below().iter().for_each(Node::prefetch_summary);
            }

            let Node::Inner(inner) = visits[step].node else {
                unreachable!("a parent must be an inner node")
            };
            self.rewrite(visits[step].position, inner, changed);
        }

        self.finish_level()
    }

    fn finish_level(&mut self) -> Vec<Rewritten> {
        Rewritten::all(std::mem::take(&mut self.origins), self.parents.take())
    }

    /// Adds the nodes that replace `inner`, some of whose children have `changed`.
    fn rewrite(&mut self, position: Position, inner: &Inner, changed: &[Rewritten]) {
        // Usually no child is split or joined, so that the new node can share the old bounds.
        if inner.below().len() <= CHILDREN_MAX && changed.iter().all(|new| new.origin.low.is_none())
        {
            let mut children = SmallVec::<&Node, CHILDREN_MAX>::from_iter(inner.below());
            for new in changed {
                children[new.origin.position.index] = &new.node;
            }
            if !children.windows(2).any(|two| fit_one([two[0], two[1]])) {
                let below = children.into_iter().cloned().collect();
                self.origins.push(Origin {
                    position,
                    low: None,
                });
                let bounds = inner.bounds().clone();
                return self.parents.add(Inner::unhashed(bounds, below));
            }
        }

        let mut children = Children::new();
        let mut changed = changed.iter().peekable();
        for (index, old) in inner.below().iter().enumerate() {
            let low = inner.bounds().get(index);
            let mut is_replaced = false;
            while let Some(new) = changed.next_if(|new| new.origin.position.index == index) {
                self.push_or_join(&mut children, new.placed(low));
                is_replaced = true;
            }
            if !is_replaced {
                let node = old.clone();
                self.push_or_join(&mut children, Placed { low, node });
            }
        }

        self.cut(position, &children);
    }

    /// Appends `right` to `children`, or merges it into the last one if both are small or empty.
    fn push_or_join<'a>(&mut self, children: &mut Children<'a>, right: Placed<'a>) {
        match children.last_mut() {
            Some(left) if fit_one([&left.node, &right.node]) => {
                let key = fence(right.node.level(), right.low);
                self.fences.push((key, None));
                left.node = joined([&left.node, &right.node], self.cache);
            }
            Some(_) | None => children.push(right),
        }
    }

    /// Adds parents of about equal size for `children`.
    fn cut(&mut self, position: Position, children: &[Placed<'_>]) {
        let count = children.len();
        let share = count.div_ceil(count.div_ceil(CHILDREN_MAX));
        assert!(share <= CHILDREN_MAX, "the children must fit in one page");

        for (index, children) in children.chunks(share).enumerate() {
            let bounds = Bounds::new(children.iter().map(|child| child.low));
            let below = children.iter().map(|child| child.node.clone());
            let parent = Inner::unhashed(bounds, below.collect());
            let low = (index > 0).then_some(children[0].low);
            let origin = Origin::new(position, parent.level, low, self.fences);
            self.origins.push(origin);
            self.parents.add(parent);
        }
    }
}

/// The children of a rewritten node, which can be too many for one page.
type Children<'a> = SmallVec<Placed<'a>, { 2 * CHILDREN_MAX }>;

fn fit_one([left, right]: [&Node; 2]) -> bool {
    if let [Node::Inner(left), Node::Inner(right)] = [left, right] {
        let width = usize::from(left.width) + usize::from(right.width);
        return width <= CHILDREN_JOINED && !left.is_pinned && !right.is_pinned;
    }

    if left.is_dropped() || right.is_dropped() {
        return false;
    }

    let one = left.bytes();
    let other = right.bytes();
    one + other <= LEAF_BYTES_JOINED || one == 0 || other == 0
}

fn joined(both: [&Node; 2], cache: &Cache) -> Node {
    let [Node::Leaf(left), Node::Leaf(right)] = both else {
        return Node::parent_of(&both.map(Node::children).concat());
    };

    // A leaf that is joined with an empty one keeps its page, which then need not be read.
    if left.bytes == 0 || right.bytes == 0 {
        return both[usize::from(left.bytes == 0)].clone();
    }

    let one = left.page();
    let other = right.page();
    cache.retire(left);
    cache.retire(right);
    Node::Leaf(cache.leaf_of(&[one.row_bytes(), other.row_bytes()]))
}

/// Returns the size of the first leaf that the encoded `rows` are split into. If more leaves
/// follow, also returns the shortest key that separates the next one from it.
fn first_leaf(rows: &[u8]) -> (usize, Option<&[u8]>) {
    if rows.len() <= LEAF_BYTES_MAX {
        return (rows.len(), None);
    }

    let share = rows.len().div_ceil(rows.len().div_ceil(LEAF_BYTES_MAX));
    let mut bytes = 0;
    let mut last_key: &[u8] = &[];
    for row in rows_in(rows) {
        let (key, _) = row;
        if bytes > 0 && (bytes >= share || bytes + row_bytes(row) > LEAF_BYTES_MAX) {
            return (bytes, Some(&key[..=shared_bytes(last_key, key)]));
        }
        bytes += row_bytes(row);
        last_key = key;
    }

    (rows.len(), None)
}

/// Merges edits into the encoded rows of a leaf.
#[derive(Default)]
struct Merge {
    /// The runs of old rows that are kept: one before each edit, and one after the last.
    kept: Vec<Range<usize>>,
}

impl Merge {
    /// Finds the places of `edits` in `old`, and returns the size of the resulting rows.
    fn plan(&mut self, old: &[u8], edits: &[Change]) -> usize {
        self.kept.clear();
        let mut rows = rows_in(old).peekable();
        let mut start = 0;
        let mut added = 0;
        for (key, body) in edits {
            let mut end = start;
            while let Some(row) = rows.next_if(|row| row.0 < &key[..]) {
                end += row_bytes(row);
            }
            self.kept.push(start..end);
            start = end + rows.next_if(|row| row.0 == &key[..]).map_or(0, row_bytes);
            added += body.as_ref().map_or(0, |body| row_bytes((key, body)));
        }

        self.kept.push(start..old.len());
        added + self.kept.iter().map(Range::len).sum::<usize>()
    }

    /// Passes the resulting rows to `append`. The other arguments must be those of the last plan.
    fn write(&self, old: &[u8], edits: &[Change], mut append: impl FnMut(&[u8])) {
        append(&old[self.kept[0].clone()]);
        for ((key, body), kept) in edits.iter().zip(&self.kept[1..]) {
            if let Some(body) = body {
                encode_row(key, body, &mut append);
            }
            append(&old[kept.clone()]);
        }
    }
}
