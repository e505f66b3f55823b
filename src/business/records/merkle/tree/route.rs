//! Finds the nodes that a sorted batch of edits reaches, one level at a time.
//!
//! Knowing each level's nodes in advance lets the editor prefetch a node's memory a few steps
//! before it rewrites that node, and tell the store about all pages before it reads the first.

use std::ops::Range;

use consortium_application::Change;
use consortium_lanes::Region;

use super::edit::CHILDREN_MAX;
use super::node::Node;

/// How many steps ahead a node is prefetched. Its contents are prefetched half as far ahead.
const STEPS_AHEAD: usize = 8;

/// The position of a node in the tree that is being edited.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    /// The index of its parent among the visits of the level above.
    pub(super) parent: usize,
    /// Its index among that parent's children.
    pub(super) index: usize,
}

/// A node with the edits that belong to it.
pub(super) struct Visit<'a> {
    pub(super) node: &'a Node,
    pub(super) position: Position,
    pub(super) edits: Range<usize>,
}

/// Returns the number of edits that belong to `visits`, which must be consecutive.
pub(super) fn edit_count(visits: &[Visit<'_>]) -> usize {
    match (visits.first(), visits.last()) {
        (Some(first), Some(last)) => last.edits.end - first.edits.start,
        _ => 0,
    }
}

/// Announces the visited leaves that are only on disk, so that their reads overlap. Returns the
/// memory of each leaf's page.
pub(super) fn announce(leaves: &[Visit<'_>]) -> Vec<Region> {
    let region = |(step, visit): (usize, &Visit<'_>)| {
        if let Some(later) = leaves.get(step + STEPS_AHEAD) {
            later.node.prefetch();
        }

        let leaf = visit.node.as_leaf()?;
        let region = leaf.page_region();
        if region.is_none() {
            leaf.announce();
        }
        region
    };

    let regions = leaves.iter().enumerate().map(region);
    regions.map(Option::unwrap_or_default).collect()
}

/// Returns the visits to those children of `visits` that need a conversion and start at or before
/// the key `last`, in key order.
pub(super) fn next_to_convert<'a>(visits: &[Visit<'a>], last: &[u8]) -> Vec<Visit<'a>> {
    let mut below = Vec::new();
    for (parent, visit) in visits.iter().enumerate() {
        let Node::Inner(inner) = visit.node else {
            unreachable!("all leaves must be on the lowest level")
        };

        for (index, (low, node)) in inner.children().enumerate() {
            if low <= last && node.needs_conversion() {
                below.push(Visit {
                    node,
                    position: Position { parent, index },
                    edits: 0..0,
                });
            }
        }
    }
    below
}

/// Returns the visits to the children of `visits` that `edits` reach, in key order.
pub(super) fn next_level<'a>(visits: &[Visit<'a>], edits: &[Change]) -> Vec<Visit<'a>> {
    let mut below = Vec::with_capacity(edit_count(visits).min(CHILDREN_MAX * visits.len()));
    for (step, visit) in visits.iter().enumerate() {
        if let Some(later) = visits.get(step + STEPS_AHEAD) {
            later.node.prefetch();
        }
        if let Some(visit) = visits.get(step + STEPS_AHEAD / 2)
            && let Node::Inner(soon) = visit.node
        {
            soon.prefetch_bounds();
        }

        assert!(!visit.node.is_pinned(), "pinned rows must not change");
        let Node::Inner(inner) = visit.node else {
            unreachable!("all leaves must be on the lowest level")
        };

        let Range { mut start, end } = visit.edits;
        while start < end {
            let index = inner.bounds().child_of(&edits[start].0);
            let others = &edits[start + 1..end];
            let mut count = others.len();
            if count > 0 && index + 1 < inner.below().len() {
                let high = inner.bounds().get(index + 1);
                count = others.partition_point(|(key, _)| &key[..] < high);
            }

            below.push(Visit {
                node: &inner.below()[index],
                position: Position {
                    parent: step,
                    index,
                },
                edits: start..start + 1 + count,
            });
            start += 1 + count;
        }
    }

    below
}
