//! Applies a sorted batch of edits to the ordered tree, splitting and merging pages as needed.
//!
//! The page boundaries determine the root digest, so all members must compute the same ones, and
//! the rules for splitting and merging must not change. `edit_leaves` has those for
//! splitting leaves.
//!
//! The tree is rewritten one level at a time, starting with the leaves. A node's children therefore
//! have their hashes when it is built, and each of them is fetched from memory only once. Nodes
//! are merged only by their parent, so workers can rewrite separate subtrees independently.
//!
//! Invariants:
//! - Untouched subtrees are shared with the old tree, unless they are merged with a neighbour.
//!   Tested by `reopening_reads_no_values_and_saving_writes_only_what_has_changed`.
//! - An inner page has at most [`CHILDREN_MAX`] children, and an inner root has at least two.
//!   Enforced by `rewrite_root`. Asserted in `cut`.

use consortium_application::Change;
use smallvec::SmallVec;

use super::bounds::Bounds;
use super::cache::Cache;
use super::edit_leaves::rewrite_leaves;
use super::mark::Mark;
use super::node::{Inner, Node};
use super::page::Hashing;
use super::route::{Position, Visit, edit_count, next_level, next_to_convert};
use super::stored_page::STORED_BYTES_MAX;
use super::unhashed::NewParents;
use super::{fence, first_fence};
use crate::merkle::workers;

/// The maximum size of the rows of a leaf that is not oversized. Together with the tag, they fill a
/// stored page.
pub(crate) const LEAF_BYTES_MAX: usize = STORED_BYTES_MAX - 1;
/// The maximum number of children of an inner page.
pub(super) const CHILDREN_MAX: usize = 16;
/// Two neighbouring leaves are merged if together they have at most this many bytes, which is half
/// a page. A fuller page would soon be split again.
const LEAF_BYTES_JOINED: usize = 2048;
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

    let part_edits = match workers::count(edits.len()) {
        1 => edits.len(),
        count => edits.len().div_ceil(count * PARTS_PER_WORKER),
    };
    let batch = Batch {
        edits,
        last_converted: None,
        hashing: root.hashing(),
        cache,
        part_edits,
    };
    batch.rewrite_root(root, fences)
}

/// Like [`apply`], but rewrites the pages that need a conversion and start at or before `last`.
pub(super) fn convert(root: &Node, last: &[u8], cache: &Cache, fences: &mut Vec<Change>) -> Node {
    let batch = Batch {
        edits: &[],
        last_converted: Some(last),
        hashing: Hashing::ByRows,
        cache,
        part_edits: 0,
    };
    batch.rewrite_root(root, fences)
}

/// The edits that are being applied, which all workers share.
pub(super) struct Batch<'a> {
    pub(super) edits: &'a [Change],
    /// The lower bound of the last page to rewrite, if this is a conversion, which has no edits.
    last_converted: Option<&'a [u8]>,
    /// How the rewritten pages are hashed.
    pub(super) hashing: Hashing,
    pub(super) cache: &'a Cache,
    /// Subtrees with at most this many edits are rewritten on one thread.
    part_edits: usize,
}

impl Batch<'_> {
    fn rewrite_root(&self, old: &Node, fences: &mut Vec<Change>) -> Node {
        let visit = Visit {
            node: old,
            position: Position::default(),
            edits: 0..self.edits.len(),
        };
        let mut parents = NewParents::default();
        let mut rewritten = self.rewrite(&[visit], fences, &mut parents);
        let mut editor = ParentEditor::new(self, fences, &mut parents);
        editor.note_hashing(&[], old.hashing(), &rewritten[0].node);

        // If the root was split, the tree grows until one node covers all parts again.
        while rewritten.len() > 1 {
            let children = rewritten.iter().map(|new| new.placed(&[]));
            editor.cut(Position::default(), &Vec::from_iter(children));
            rewritten = editor.finish_level();

            // A missing fence stands for a page that is hashed whole.
            editor.note_hashing(&[], Hashing::Whole, &rewritten[0].node);
        }

        // If the root is left with a single child, the tree shrinks.
        let mut root = rewritten.remove(0).node;
        while let [only] = root.below() {
            fences.extend(first_fence(&root).map(|(key, _)| (key, None)));
            root = only.clone();
        }
        root
    }

    /// Rewrites the subtrees of `visits`, which are on one level, and returns the nodes that
    /// replace them. `parents` only lends its buffers.
    fn rewrite(
        &self,
        visits: &[Visit<'_>],
        fences: &mut Vec<Change>,
        parents: &mut NewParents,
    ) -> Vec<Rewritten> {
        if visits.is_empty() {
            return Vec::new();
        }
        if visits.len() > 1 && edit_count(visits) > self.part_edits {
            return self.rewrite_halves(visits, fences, parents);
        }
        if visits[0].node.level() == 0 {
            return rewrite_leaves(self, visits, fences);
        }

        let below = match self.last_converted {
            Some(last) => next_to_convert(visits, last),
            None => next_level(visits, self.edits),
        };
        let children = self.rewrite(&below, fences, parents);
        ParentEditor::new(self, fences, parents).rewrite_level(visits, children)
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
pub(super) struct Origin {
    /// The position of the node that it replaces.
    position: Position,
    /// Its lower bound if it was split off, or `None` if it has the bound of the replaced node.
    low: Option<Box<[u8]>>,
}

impl Origin {
    /// Returns the origin of the first node that replaces the one at `position`.
    pub(super) fn replacing(position: Position) -> Self {
        Self {
            position,
            low: None,
        }
    }

    /// Returns the origin of a later node, and records its boundary `low`.
    pub(super) fn split_off(
        position: Position,
        level: u8,
        low: &[u8],
        hashing: Hashing,
        fences: &mut Vec<Change>,
    ) -> Self {
        let mark = Mark {
            hashing,
            is_pinned: false,
        };
        fences.push((fence(level, low), Some(mark.to_bytes())));

        let low = Some(Box::from(low));
        Self { position, low }
    }
}

/// A new node that has no parent yet.
pub(super) struct Rewritten {
    origin: Origin,
    node: Node,
}

impl Rewritten {
    pub(super) fn all(origins: Vec<Origin>, nodes: Vec<Node>) -> Vec<Self> {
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

/// Rewrites an inner level.
struct ParentEditor<'a> {
    hashing: Hashing,
    cache: &'a Cache,
    fences: &'a mut Vec<Change>,
    /// The new nodes of the current level, and the origin of each.
    parents: &'a mut NewParents,
    origins: Vec<Origin>,
}

impl<'e> ParentEditor<'e> {
    fn new(batch: &Batch<'e>, fences: &'e mut Vec<Change>, parents: &'e mut NewParents) -> Self {
        Self {
            hashing: batch.hashing,
            cache: batch.cache,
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

        let mut rest = &children[..];
        for (step, visit) in visits.iter().enumerate() {
            if let Some(later) = visits.get(step + STEPS_AHEAD) {
                later.node.prefetch();
            }
            if let Some(visit) = visits.get(step + STEPS_AHEAD / 2)
                && let Node::Inner(soon) = visit.node
            {
                soon.prefetch_bounds();
                soon.below().iter().for_each(Node::prefetch_summary);
            }

            let Node::Inner(inner) = visit.node else {
                unreachable!("a parent must be an inner node")
            };
            let changed;
            let own = rest
                .iter()
                .take_while(|child| child.origin.position.parent == step);
            (changed, rest) = rest.split_at(own.count());
            self.rewrite(visit.position, inner, changed);
        }

        self.finish_level()
    }

    fn finish_level(&mut self) -> Vec<Rewritten> {
        Rewritten::all(std::mem::take(&mut self.origins), self.parents.take())
    }

    /// Adds the nodes that replace `inner`, some of whose children have `changed`.
    fn rewrite(&mut self, position: Position, inner: &Inner, changed: &[Rewritten]) {
        if inner.has_whole_pages && self.hashing == Hashing::ByRows {
            for new in changed.iter().filter(|new| new.origin.low.is_none()) {
                let index = new.origin.position.index;
                let before = inner.below()[index].hashing();
                self.note_hashing(inner.bounds().get(index), before, &new.node);
            }
        }

        // Usually no child is split or joined, so that the new node can share the old bounds.
        if inner.hashing == self.hashing
            && inner.below().len() <= CHILDREN_MAX
            && changed.iter().all(|new| new.origin.low.is_none())
        {
            let mut children = SmallVec::<&Node, CHILDREN_MAX>::from_iter(inner.below());
            for new in changed {
                children[new.origin.position.index] = &new.node;
            }
            if !children.windows(2).any(|two| fit_one([two[0], two[1]])) {
                let below = children.into_iter().cloned().collect();
                self.origins.push(Origin::replacing(position));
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

    /// Updates the fence at `low` if `node` is hashed differently than the page `before` it was.
    fn note_hashing(&mut self, low: &[u8], before: Hashing, node: &Node) {
        if node.hashing() == before {
            return;
        }

        let has_fence = !low.is_empty() || first_fence(node).is_some();
        let key = fence(node.level(), low);
        self.fences.push((key, has_fence.then(|| node.mark())));
    }

    /// Appends `right` to `children`, or merges it into the last one if both are small or empty.
    fn push_or_join<'a>(&mut self, children: &mut Children<'a>, right: Placed<'a>) {
        match children.last_mut() {
            Some(left) if fit_one([&left.node, &right.node]) => {
                let key = fence(right.node.level(), right.low);
                self.fences.push((key, None));
                let before = left.node.hashing();
                left.node = joined([&left.node, &right.node], self.cache);
                self.note_hashing(left.low, before, &left.node);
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
            let bounds = Bounds::new(children.iter().map(|child| child.low), self.hashing);
            let below = children.iter().map(|child| child.node.clone());
            let parent = Inner::unhashed(bounds, below.collect());
            let origin = if index == 0 {
                Origin::replacing(position)
            } else {
                let low = children[0].low;
                Origin::split_off(position, parent.level, low, self.hashing, self.fences)
            };
            self.origins.push(origin);
            self.parents.add(parent);
        }
    }
}

/// The children of a rewritten node, which can be too many for one page.
type Children<'a> = SmallVec<Placed<'a>, { 2 * CHILDREN_MAX }>;

fn fit_one(both: [&Node; 2]) -> bool {
    match both {
        [Node::Inner(left), Node::Inner(right)] => {
            let width = usize::from(left.width) + usize::from(right.width);
            width <= CHILDREN_JOINED && !left.is_pinned && !right.is_pinned
        }
        [Node::Leaf(left), Node::Leaf(right)] => {
            let bytes = left.layout().content_bytes() + right.layout().content_bytes();
            let is_small = bytes <= LEAF_BYTES_JOINED && left.hashing == right.hashing;
            is_small || left.bytes == 0 || right.bytes == 0
        }
        _ => false,
    }
}

fn joined(both: [&Node; 2], cache: &Cache) -> Node {
    let [Node::Leaf(left), Node::Leaf(right)] = both else {
        let hashing = both[0].hashing().max(both[1].hashing());
        return Node::parent_of(&both.map(Node::children).concat(), hashing);
    };

    // A leaf that is joined with an empty one keeps its page, which then need not be read.
    if left.bytes == 0 || right.bytes == 0 {
        return both[usize::from(left.bytes == 0)].clone();
    }

    let one = left.stored_page();
    let other = right.stored_page();
    cache.retire(left);
    cache.retire(right);
    let runs = [left.layout().rows_in(&one), right.layout().rows_in(&other)];
    Node::Leaf(cache.leaf_of(&runs))
}
