//! Empties the copies of an owner whose space has been removed from the ledger.
//!
//! A vote removes a space over several blocks, and produces no event for its keys. Each
//! confirmation therefore lists the owners that have no space, and the writer empties their copies
//! in the commit that stores it. If the owner has created the space again before that, the event of
//! that creation shows the removal. The copies themselves stay, with the operator's views and
//! indexes, and count as no longer shared.
//!
//! Invariants:
//! - No confirmation from after a removal is stored while a current copy has the removed rows.
//!   Tested by `a_vote_that_removes_the_rows_of_a_table_empties_its_copy`.

use std::collections::BTreeSet;

use consortium_records::{Query, Range, TABLES};
use consortium_tables::{Part, Stamp, space_of, split_owner};

use super::Plan;
use super::reads::stamp_of;
use super::table::{Condition, Definition, Table};
use super::writer::Writer;
use crate::Halt;
use crate::compare::State;

/// The owners that had no space in a current state, or in one shortly after it.
pub(super) struct Removed {
    owners: Vec<String>,
    /// The block of the first state that was read.
    at: Stamp,
    /// The number of events in the last state that was read.
    pub(super) events_count: u64,
}

impl Removed {
    /// Finds out which of `owners` have no space.
    pub(super) async fn among(plan: &Plan<'_>, owners: Vec<String>) -> Result<Self, Halt> {
        let ledger = &plan.ledger;
        let mut query = Query::Spaces(Range::of(TABLES));
        let mut page = ledger.page(&query, State::Since(0)).await?;
        let state = State::Since(page.height.0);
        let mut removed = Self {
            owners: Vec::new(),
            at: stamp_of(&page),
            events_count: 0,
        };

        let mut prefixes = BTreeSet::new();
        loop {
            removed.events_count = removed.events_count.max(page.sequence);
            prefixes.extend(page.answer.spaces.iter().map(|space| space.prefix.clone()));
            let Some(next) = query.after(&page.answer) else {
                break;
            };
            query = next;
            page = ledger.page(&query, state).await?;
        }

        for owner in owners.into_iter().filter(|owner| !plan.is_excepted(owner)) {
            let prefix = space_of(&owner);
            if split_owner(&owner).is_some() {
                // An audience that cannot be read must not make all other copies look old.
                let Ok(page) = plan.first_space(&prefix, state).await else {
                    continue;
                };
                removed.events_count = removed.events_count.max(page.sequence);
                prefixes.extend(page.answer.spaces.into_iter().map(|space| space.prefix));
            }

            if !prefixes.contains(prefix.as_bytes()) {
                removed.owners.push(owner);
            }
        }
        Ok(removed)
    }
}

impl Writer<'_> {
    /// Empties the copies of the `removed` owners, unless they have written since.
    pub(super) async fn empty_removed(&mut self, removed: &Removed) -> Result<(), Halt> {
        for owner in &removed.owners {
            self.empty_copies(owner, &removed.at).await?;
        }
        Ok(())
    }

    /// Empties the copies of `owner`, who had no space in the block `at`.
    pub(super) async fn empty_copies(&mut self, owner: &str, at: &Stamp) -> Result<(), Halt> {
        let Some(source) = self.sources.get(owner) else {
            return Ok(());
        };
        let is_shared =
            |table: &Table| table.newest().is_some() && table.condition() != Condition::Ended;
        if source.has_written_after(at.time_us) || !source.tables.values().any(is_shared) {
            return Ok(());
        }

        self.begin_replacement(owner).await?;
        self.finish(owner, Part::default(), at).await
    }

    /// Starts a reload of `owner` in which each table that gets no new definition is deleted.
    pub(super) async fn begin_replacement(&mut self, owner: &str) -> Result<(), Halt> {
        self.begin_fill(owner).await?;

        let source = self.source(owner);
        for name in source.names(|_| true) {
            source.buffer(&name, Definition::Deleted);
        }
        Ok(())
    }
}
