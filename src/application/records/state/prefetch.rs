//! Loads the rows that a transaction is about to check into the processor's cache.
//!
//! If the keys are scattered, as hidden names always are, each lookup would otherwise wait for
//! memory at several levels of the tree. Prefetching never affects a result.

use consortium_lanes::Region;

use super::draft::Draft;
use crate::Change;

/// The number of changes whose rows are looked up together.
const GROUP_CHANGES: usize = 32;
/// A smaller group has too few cache misses to overlap.
const GROUP_CHANGES_MIN: usize = 4;

/// The pages of the current group of changes.
#[derive(Default)]
pub(crate) struct Prefetcher {
    pages: Vec<Region>,
}

impl Prefetcher {
    /// Prepares for the changes that follow `changes[index]`. Call it for each index in order.
    pub(crate) fn advance(&mut self, draft: &Draft, changes: &[Change], index: usize) {
        if index.is_multiple_of(GROUP_CHANGES) {
            self.pages.clear();
            let group = &changes[index..changes.len().min(index + GROUP_CHANGES)];
            if group.len() >= GROUP_CHANGES_MIN && is_scattered(draft, group) {
                self.pages = draft.prefetch(group.iter().map(|(key, _)| &key[..]));
            }
        }
        if let Some(page) = self.pages.get(index % GROUP_CHANGES + 1) {
            page.prefetch();
        }
    }
}

/// Judges by two neighbours in the middle. Ascending keys share a page, and need no prefetching.
fn is_scattered(draft: &Draft, group: &[Change]) -> bool {
    let neighbours = &group[group.len() / 2..][..2];
    let pages = draft.prefetch(neighbours.iter().map(|(key, _)| &key[..]));
    pages[0] != pages[1]
}
