//! Decides which snapshots and blocks a member must retain.
//!
//! A new member downloads the snapshot that the newest certified header refers to. The header of a
//! checkpoint block still refers to the previous checkpoint, so a snapshot becomes usable only when
//! a later block is certified. On an idle ledger, that may take indefinitely long.
//!
//! Invariants:
//! - The snapshot that a new member would download is retained, with every newer certified one.
//!   Tested by `what_newcomers_need_stays_until_a_certified_block_names_the_checkpoint`. Asserted
//!   in `apply`.
//! - A certified snapshot that a new member is downloading (a *leased* snapshot) is retained.
//!   Tested by `a_snapshot_that_a_newcomer_fetches_stays_with_the_log_above_it_as_long_as_it_does`.
//! - All blocks above the oldest retained certified snapshot are retained. Asserted in `apply`.

use std::collections::BTreeSet;

use consortium_blocks::Header;
use consortium_committee::Height;
use consortium_machine::mutants::{self, Mutant};

use super::Catalog;

/// The maximum number of uncertified snapshots that are retained.
const UNCERTIFIED_MAX: usize = 2;

/// The retention settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of checkpoints to retain and serve, which is at least 1.
    pub checkpoints: usize,
    /// The number of blocks to retain below the oldest retained checkpoint, or `None` to retain all
    /// blocks.
    pub blocks: Option<u64>,
}

/// What a member must retain at one moment. Everything else may be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retained {
    /// The heights of the snapshots to retain.
    pub snapshots: BTreeSet<Height>,
    /// The height of the snapshot that a new member would download, if we have a usable one.
    pub offered: Option<Height>,
    /// The height up to which blocks may be pruned, or `None` if all blocks are needed.
    pub floor: Option<Height>,
}

impl Retention {
    /// Returns the snapshots and blocks to retain. `certified` is our newest certified header, and
    /// `leased` is the height of the oldest snapshot that a new member is downloading.
    pub fn apply(
        self,
        catalog: &Catalog,
        certified: Option<&Header>,
        leased: Option<Height>,
    ) -> Retained {
        let named = certified.map_or(Height(0), |header| header.checkpoint.height);
        let is_usable = |block| block <= named || mutants::is(Mutant::EarlySnapshotDeletion);

        let mut offered = None;
        let mut retained = Vec::new();
        for stored in catalog.certified() {
            let height = stored.taken.height;
            let is_leased = leased.is_some_and(|leased| height >= leased);
            if offered.is_none() || retained.len() < self.checkpoints || is_leased {
                retained.push(height);
            }
            if let Some(proof) = &stored.proof
                && is_usable(proof.height())
            {
                offered.get_or_insert(height);
            }
        }

        if let Some(offered) = &offered {
            assert!(
                retained.contains(offered),
                "the offered snapshot must be retained"
            );
        }

        // Until some snapshot is usable, new members need all blocks.
        let floor = match (retained.last(), self.blocks) {
            (Some(oldest), Some(blocks)) if offered.is_some() => Some(oldest.minus(blocks)),
            _ => None,
        };
        if let Some(floor) = floor {
            assert!(
                retained.iter().all(|height| *height >= floor),
                "no block above a retained certified snapshot may be pruned"
            );
        }

        let newest = retained.first().copied().unwrap_or_default();
        let uncertified = catalog.all().rev().map(|stored| stored.taken.height);
        let uncertified = uncertified.take_while(|height| *height > newest);
        retained.extend(uncertified.take(UNCERTIFIED_MAX));

        Retained {
            snapshots: retained.into_iter().collect(),
            offered,
            floor: floor.filter(|floor| *floor > Height(0)),
        }
    }
}

impl Catalog {
    /// Returns whether so many snapshots have failed to get certified that the old ones should be
    /// deleted now, instead of at the next checkpoint.
    pub fn has_too_many_uncertified(&self) -> bool {
        self.all().filter(|stored| stored.proof.is_none()).count() > UNCERTIFIED_MAX
    }
}
