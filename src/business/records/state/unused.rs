//! Remembers which spaces have never lost a key, so that an empty space can be told from one whose
//! entries have expired or been removed. From format 5, the owner of the former can correct it.

use bytes::Bytes;
use consortium_blocks::Feature;

use super::draft::Draft;
use super::ranges::bound;
use crate::encoding::rows::{INTACT, end_of, row_under};

impl Draft {
    /// Takes note of a new space.
    pub(super) fn mark_intact(&mut self, prefix: &[u8]) {
        if self.has(Feature::Rulebooks) {
            self.set(row_under(INTACT, prefix), Some(Bytes::new()));
        }
    }

    /// Takes note that a space has lost a key, or has been removed.
    pub(super) fn end_intact(&mut self, prefix: &[u8]) {
        if !self.has(Feature::Rulebooks) {
            return;
        }

        let row = row_under(INTACT, prefix);
        if self.row(&row).is_some() {
            self.set(row, None);
        }
    }

    /// Returns whether the space at `prefix` may have had a key that has no row now.
    pub(crate) fn may_have_lost_keys(&self, prefix: &[u8]) -> bool {
        if self.row(&row_under(INTACT, prefix)).is_some() {
            return false;
        }

        // The space is older than format 5 or has lost a key. Each lost key lies in a range.
        let first = self.ranges(bound(prefix), &end_of(&[]), 1).pop();
        first.is_some_and(|range| range.low < end_of(prefix))
    }
}
