//! Converts the pages that are hashed whole into pages that are hashed by rows, a few at a time.
//!
//! Each inner node knows whether its subtree still has a page to convert, so the conversion needs
//! no cursor. It always continues at the first such page, even after a restart or after a pin has
//! been removed. Pins are skipped, because their digests must not change.
//!
//! Invariants:
//! - Once the root is hashed by rows, it stays so, and every page that an edit rewrites is too.
//!   Enforced by `convert_root`. Tested by
//!   `a_tree_converts_while_it_is_edited_pinned_and_reloaded`.

use consortium_application::Change;

use super::cache::Cache;
use super::node::Node;
use super::page::Hashing;
use super::stored_page::STORED_BYTES_MAX;
use super::{Tree, edit};

impl Tree {
    /// Returns how the root is hashed, which is also how edits hash the pages that they write.
    pub(crate) fn hashing(&self) -> Hashing {
        self.root.hashing()
    }

    /// Returns whether all pages outside of pins are hashed by rows.
    pub(crate) fn is_converted(&self) -> bool {
        !self.root.needs_conversion()
    }

    /// Returns the size of the rows from the first page that [`Tree::convert`] would rewrite.
    pub(crate) fn bytes_to_convert(&self) -> u64 {
        let mut bytes = 0;
        let mut siblings = std::slice::from_ref(&self.root);
        while let Some(index) = siblings.iter().position(Node::needs_conversion) {
            bytes += siblings[index + 1..].iter().map(Node::bytes).sum::<u64>();
            bytes += siblings[index]
                .as_leaf()
                .map_or(0, |leaf| leaf.bytes.into());
            siblings = siblings[index].below();
        }
        bytes
    }

    /// Converts the next `pages_max` leaves and the pages above them. An oversized leaf counts once
    /// for each 4 KiB. Appends the changed page boundaries to `fences`, like [`Tree::apply`].
    pub(crate) fn convert(
        &mut self,
        pages_max: usize,
        cache: &mut Cache,
        fences: &mut Vec<Change>,
    ) {
        assert!(pages_max > 0, "a conversion must make progress");
        if !self.is_converted() {
            self.convert_step(pages_max, cache, fences);
            self.convert_root(cache, fences);
        }
    }

    /// Converts the root again if the tree has shrunk to a subtree that is still hashed whole.
    pub(super) fn convert_root(&mut self, cache: &Cache, fences: &mut Vec<Change>) {
        while self.hashing() == Hashing::Whole {
            self.convert_step(1, cache, fences);
        }
    }

    fn convert_step(&mut self, mut pages_left: usize, cache: &Cache, fences: &mut Vec<Change>) {
        let last = last_to_convert(&self.root, &[], &mut pages_left);
        self.root = edit::convert(&self.root, last, cache, fences);
    }
}

/// Counts the pages to convert in the subtree `node`, whose lower bound is `low`, until
/// `pages_left` is 0. Returns the lower bound of the last one.
fn last_to_convert<'a>(node: &'a Node, low: &'a [u8], pages_left: &mut usize) -> &'a [u8] {
    let Node::Inner(inner) = node else {
        let pages = 1 + node.bytes() as usize / STORED_BYTES_MAX;
        *pages_left = pages_left.saturating_sub(pages);
        return low;
    };

    let mut last = None;
    for (low, child) in inner.children() {
        if *pages_left > 0 && child.needs_conversion() {
            last = Some(last_to_convert(child, low, pages_left));
        }
    }

    // A page whose children are all pins counts like a leaf.
    last.unwrap_or_else(|| {
        *pages_left -= 1;
        low
    })
}
