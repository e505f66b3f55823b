//! Finds the nodes that a sorted batch of edits reaches, one level at a time.
//!
//! Knowing each level's nodes in advance lets the editor prefetch a node's memory a few steps
//! before it rewrites that node.

use std::ops::Range;

use super::super::Change;
use super::node::Node;

/// How many steps ahead a node is prefetched. Its contents are prefetched half as far ahead.
const STEPS_AHEAD: usize = 4;

/// A node with the edits that belong to it.
#[derive(Clone)]
pub(super) struct Visit<'a> {
    pub(super) node: &'a Node,
    /// The node's position in its parent.
    pub(super) index: usize,
    pub(super) edits: Range<usize>,
}

/// The visits of each level in key order, and how many of them have been made.
pub(super) struct Route<'a>(Vec<(Vec<Visit<'a>>, usize)>);

impl<'a> Route<'a> {
    pub(super) fn new(root: &'a Node, edits: &[Change]) -> Self {
        let mut visits = vec![Visit {
            node: root,
            index: 0,
            edits: 0..edits.len(),
        }];
        let mut levels = Vec::new();
        for _ in 0..root.level() {
            let below = next_level(&visits, edits);
            levels.push((std::mem::replace(&mut visits, below), 0));
        }
        levels.push((visits, 0));
        levels.reverse();
        Self(levels)
    }

    /// Returns the next visit of `level`, if its edits start before the index `end`.
    pub(super) fn next(&mut self, level: u8, end: usize) -> Option<Visit<'a>> {
        let (visits, made) = &mut self.0[usize::from(level)];
        let visit = visits.get(*made).filter(|it| it.edits.start < end)?;
        if let Some(later) = visits.get(*made + STEPS_AHEAD) {
            later.node.prefetch();
        }
        if let Some(soon) = visits.get(*made + STEPS_AHEAD / 2) {
            soon.node.prefetch_contents();
        }
        *made += 1;
        Some(visit.clone())
    }
}

fn next_level<'a>(visits: &[Visit<'a>], edits: &[Change]) -> Vec<Visit<'a>> {
    let mut below = Vec::with_capacity(edits.len().min(4 * visits.len()));
    for (step, visit) in visits.iter().enumerate() {
        // These steps are short, so they prefetch further ahead.
        if let Some(later) = visits.get(step + 2 * STEPS_AHEAD) {
            later.node.prefetch();
        }
        if let Some(Node::Inner(soon)) = visits.get(step + STEPS_AHEAD).map(|it| it.node) {
            soon.bounds.prefetch();
        }
        assert!(!visit.node.is_pinned(), "pinned rows must not change");
        let Node::Inner(inner) = visit.node else {
            unreachable!("all leaves must be on the lowest level")
        };
        let Range { mut start, end } = visit.edits;
        while start < end {
            let (index, others) = (
                inner.bounds.child_of(&edits[start].0),
                &edits[start + 1..end],
            );
            let mut count = others.len();
            if count > 0 && index + 1 < inner.below.len() {
                let high = inner.bounds.get(index + 1);
                count = others.partition_point(|(key, _)| &key[..] < high);
            }
            below.push(Visit {
                node: &inner.below[index],
                index,
                edits: start..start + 1 + count,
            });
            start += 1 + count;
        }
    }
    below
}
