//! Converts the state of a ledger that has moved to format 7, without a pause.
//!
//! Each block first rewrites a bounded number of the ordered tree's old pages, so that they are
//! hashed by rows. The map proves single values meanwhile, and is dropped when no page is left to
//! convert. A new ledger has only an empty page, so it loses its map before its first operation.
//!
//! Pinned pages are skipped, because books have their digests. If their closing is cancelled, they
//! are converted in the same way, but the map does not return.
//!
//! Invariants:
//! - The progress follows from the tree alone, so it survives however the state is saved or copied.
//!   Tested by `a_converting_state_keeps_every_version_through_closings_and_restarts`.
//! - The constants determine the state after each block, so they must not change. Tested by
//!   `each_block_converts_a_bounded_number_of_pages`.

use consortium_blocks::{Feature, LedgerRules};

use crate::merkle::tree::LEAF_BYTES_MAX;
use crate::state::draft::Draft;
use crate::state::trees::State;

/// The most leaves that one block converts. They have up to 2 MiB, which delays a block by about as
/// much as 500 puts do.
const BLOCK_PAGES_MAX: u64 = 512;
/// A smaller state is converted in at least about this many blocks, so that tests and simulations
/// pass through the same stages as a large ledger.
const BLOCKS_MIN: u64 = 16;

/// Does one block's part of the conversion, before its operations.
pub(crate) fn advance(draft: &mut Draft) {
    if !draft.has(Feature::RowDigests) {
        return;
    }

    if is_running(draft) {
        let full_pages = draft.state.tree.bytes() / LEAF_BYTES_MAX as u64;
        let pages_max = (full_pages / BLOCKS_MIN).clamp(1, BLOCK_PAGES_MAX);
        draft.convert_pages(pages_max as usize);
    }
    if !is_running(draft) && draft.state.map.is_some() {
        draft.drop_map();
    }
}

/// Returns whether the next block will convert pages.
pub(crate) fn is_running(draft: &Draft) -> bool {
    draft.has(Feature::RowDigests) && !draft.state.tree.is_converted()
}

/// Returns whether the conversion of `state` needs further blocks under `rules`. An empty state
/// needs none, because any block converts it.
pub(crate) fn needs_blocks(state: &State, rules: LedgerRules) -> bool {
    let is_done = state.tree.is_converted() && state.map.is_none();
    rules.has(Feature::RowDigests) && !is_done && state.tree.bytes() > 0
}

/// Returns how much of `state` has been converted, or `None` if it needs no further blocks.
pub(crate) fn percent(state: &State, rules: LedgerRules) -> Option<u64> {
    if !needs_blocks(state, rules) {
        return None;
    }

    let bytes = state.tree.bytes();
    Some(100 * (bytes - state.tree.bytes_to_convert()) / bytes)
}
