//! Makes the table of a space equal to a certified state, by writing only the differences.
//!
//! That state can be ahead of the event stream. The table then ignores the events in between, but
//! the history still records them. Of the listing, the history takes only the disappearance of
//! keys, because `backfill` adds the versions.

use std::collections::BTreeSet;
use std::mem;

use bytes::Bytes;
use consortium_client::Page;
use consortium_client::confidential::{Names, is_private};
use consortium_records::{Entry, Keep, Rules};
use futures_util::TryFutureExt;
use futures_util::future::try_join;
use tokio_postgres::Client;

use super::displaced::Written;
use super::listing::{Listing, Sweep, not_served};
use super::row::{FORGOTTEN, Row, RowMaker, key_text, live_version};
use super::state::{Condition, Space};
use super::table::{Erased, HISTORY, Table};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::fault::Trouble;
use crate::apply::skipped;
use crate::compare::State;
use crate::halt::plain;
use crate::statements::Statements;

/// The number of skipped prefixes that `ledger.spaces` names. An owner can close very many.
const CLOSED_NAMES_MAX: usize = 16;

/// What the reload of one table needs to know about the others.
#[derive(Clone, Copy)]
pub(super) struct Reload<'a> {
    pub(super) plan: &'a Plan<'a>,
    pub(super) client: &'a Client,
    /// The height that the listed state must have reached.
    pub(super) floor: u64,
}

/// A reload in progress.
struct Merge<'a> {
    reload: Reload<'a>,
    table: Table<'a>,
    sweep: Sweep,
    was_empty: bool,
    /// The height and time of the listed state.
    height: u64,
    time_us: u64,
    written: Written,
}

impl Reload<'_> {
    pub(super) async fn run(self, name: &str, space: &mut Space) -> Result<(), Trouble> {
        let before = space.clone();
        let table = Table {
            client: self.client,
            name,
            space: &before,
        };
        let was_empty = table.is_empty().await?;
        let recent = self.describe(space, was_empty).await?;
        if space.has_private_fields {
            space.marks = Some(table.add_marks().await?);
        }

        let table = Table { space, ..table };
        if before.is_forgettable && !(space.is_forgettable && space.is_followed()) {
            // Removing a forgettable space erases all of its values.
            let space = &before;
            let table = Table { space, ..table };
            table.erase(Erased::All, FORGOTTEN).await?;
            table.erase_history(Erased::All, FORGOTTEN).await?;
        }

        if was_empty && !space.is_followed() {
            table.review_front().await?;
            space.from = recent.sequence;
            space.height = recent.height.0;
            space.is_stale = false;
            space.left_out = None;
            return Ok(());
        }

        let mut listing = Listing::start(&self.plan.ledger, &space.prefix, &recent, None).await?;
        let merge = Merge {
            reload: self,
            table,
            sweep: Sweep::default(),
            was_empty,
            height: listing.height,
            time_us: listing.time_us,
            written: Written::default(),
        };
        let left_out = merge.run(&mut listing).await?;
        table.review_front().await?;

        // A table that has followed a prefix until its closing keeps those rows.
        let mut closings = listing.closed.iter().zip(&listing.closed_at_us);
        let missed = closings.find(|(_, time_us)| **time_us >= space.whole_until_us);
        let closed_problem = missed.map(|(prefix, _)| not_served(prefix));
        if let Some(why) = &closed_problem {
            let warning = format!("ledger.{} lacks records, because {why}", plain(name));
            self.plan.report.warning(&warning);
        }
        space.left_out = left_out;
        space.closed_problem = closed_problem;

        let closed = listing.closed.iter().take(CLOSED_NAMES_MAX);
        space.closed = closed.map(|prefix| key_text(prefix)).collect();
        space.from = listing.sequence;
        space.height = listing.height;
        space.is_stale = false;
        if space.is_followed() {
            space.first.get_or_insert(listing.sequence);
        }
        Ok(())
    }

    /// Reads what kind of space has the prefix, if any. Returns the page that shows it.
    async fn describe(self, space: &mut Space, is_empty: bool) -> Result<Page, Halt> {
        let prefix = Bytes::from(space.prefix.clone());
        let state = State::Since(self.floor);
        let page = self.plan.first_space(&space.prefix, state).await?;
        let found = page
            .answer
            .spaces
            .iter()
            .find(|other| other.prefix == prefix);

        space.condition = match found {
            _ if space.condition == Condition::Removed => Condition::Removed,
            Some(_) => Condition::Loading,
            None if space.first.is_some() => Condition::Removed,
            None => Condition::Missing,
        };
        let found = match found {
            Some(found) if space.is_followed() => found,
            _ => return Ok(page),
        };

        space.deletions_kept_for_us = deletions_kept_for_us(&found.rules);
        space.has_private_fields |= found.rules.has_private_fields();

        let mut names = None;
        if is_private(&prefix) {
            let state = State::Since(page.height.0);
            let found = self.plan.confidential_space(prefix, state).await?;
            names = found.map(|found| found.names);
        }

        let is_hidden = names == Some(Names::Hidden);
        let kind = (found.rules.is_forgettable, names.is_some(), is_hidden);
        // A rulebook can correct the kind of a space that has never had an entry.
        if space.first.is_none() || is_empty {
            (space.is_forgettable, space.is_confidential, space.is_hidden) = kind;
        } else if kind != (space.is_forgettable, space.is_confidential, space.is_hidden) {
            // A space with entries never changes its kind, so another one has taken the prefix.
            space.condition = Condition::Removed;
        }
        Ok(page)
    }
}

/// Returns for how long the ledger retains a deleted key under `rules`, if that time is limited.
fn deletions_kept_for_us(rules: &Rules) -> Option<u64> {
    let seconds = match rules.keep {
        _ if rules.is_forgettable => return None,
        Keep {
            seconds: 0,
            versions: 1,
        } => Keep::OUTSIDE.seconds,
        Keep { seconds: 0, .. } => return None,
        Keep { seconds, .. } => seconds,
    };
    Some(u64::from(seconds) * 1_000_000)
}

impl Merge<'_> {
    /// Returns [`Written::left_out`].
    async fn run(mut self, listing: &mut Listing<'_>) -> Result<Option<String>, Trouble> {
        let report = self.reload.plan.report;
        let mut done = 0;
        while let Some(page) = listing.take() {
            done += page.entries.len() as u64;
            let closed = listing.closed.clone();
            let next = listing.advance(page.rest).map_err(Trouble::Halt);
            try_join(self.page(page.entries, &closed), next).await?;
            report.advance(done);
        }

        self.sweep.finish();
        self.delete_strays(&[], &listing.closed).await?;
        let left_out = self.table.finish(mem::take(&mut self.written)).await?;
        self.want_all(&listing.closed).await?;
        Ok(left_out)
    }

    async fn page(&mut self, mut entries: Vec<Entry>, closed: &[Bytes]) -> Result<(), Trouble> {
        let plan = self.reload.plan;
        let table = self.table;
        let maker = RowMaker::new(plan, table.space);

        self.sweep.advance(&entries);
        entries.retain(|entry| live_version(entry).is_some());
        let mut forgotten = Vec::new();
        for entry in &entries {
            if live_version(entry).is_some_and(|version| version.is_forgotten) {
                forgotten.push(entry.key.clone());
            }
        }
        let rows = maker.rows(entries).await?;

        if !forgotten.is_empty() {
            let keys = Vec::from_iter(forgotten.iter().map(|key| &key[..]));
            table.erase_history(Erased::Keys(&keys), FORGOTTEN).await?;
        }

        let mut rows = Vec::from_iter(&rows);
        if self.was_empty {
            table.write(&rows, true, &mut self.written).await?;
        } else if table.space.is_followed() {
            let differing = table.compare(&rows, true).await?;
            let differing = Vec::from_iter(differing.iter().map(|row| rows[row.index]));
            let kept = table.keep_lasting_fields(&differing).await?;
            let differing = Vec::from_iter(&kept);
            table.write(&differing, false, &mut self.written).await?;
        } else {
            let differing = table.compare(&rows, false).await?;
            let differing = BTreeSet::from_iter(differing.iter().map(|row| row.index));
            let same = (0..rows.len()).filter(|index| !differing.contains(index));
            rows = same.map(|index| rows[index]).collect();
        }

        self.delete_strays(&rows, closed).await
    }

    /// Deletes the rows of the current range that the ledger no longer has.
    async fn delete_strays(&self, listed: &[&Row], closed: &[Bytes]) -> Result<(), Trouble> {
        if self.was_empty {
            return Ok(());
        }

        let table = self.table.qualified();
        let space = self.table.literal();
        let height = self.height;
        let time_us = self.time_us;
        let has_history = self.reload.plan.has_history;
        let identity = self.table.identity();
        let triggers = skipped::triggers_of(&table);
        // A row that somebody has added to the table by hand was never on the ledger.
        let statement = |strays: &str| {
            format!(
                "WITH gone AS (DELETE FROM {table} WHERE {strays} RETURNING key, stored_key),
                inferred AS (SELECT * FROM gone
                    WHERE {has_history} AND (SELECT NOT is_deleted FROM ledger.history h
                        WHERE h.space = {space} AND h.{identity} = gone.{identity} AND NOT is_lost
                        ORDER BY time DESC, height DESC, number DESC LIMIT 1)),
                recorded AS (
                    INSERT INTO ledger.history (space, is_deleted, key, stored_key, height, time)
                    SELECT {space}, true, key, stored_key, {height},
                        timestamptz 'epoch' + interval '1 microsecond' * {time_us}
                    FROM inferred RETURNING true)
                SELECT (SELECT count(*) FROM gone) < (SELECT count(*) FROM {table}
                        WHERE ({triggers}) IS NOT NULL AND {strays}),
                    (SELECT count(*) FROM recorded) < (SELECT count(*) FROM inferred)"
            )
        };

        let deleted = self.sweep.strays(self.table, listed, closed, statement);
        for has_skipped in deleted.await? {
            for (index, target) in [&table[..], HISTORY].into_iter().enumerate() {
                if has_skipped.get(index) {
                    skipped::blame_triggers(self.table.client, target).await?;
                }
            }
        }
        Ok(())
    }

    /// Queues the forgettable values that are missing, and those whose erasure the listing would
    /// not show: earlier versions, and the entries under `closed` prefixes. It shows no erasure of
    /// a private field at all.
    async fn want_all(&self, closed: &[Bytes]) -> Result<(), Trouble> {
        let has_private_fields = self.table.space.has_private_fields;
        if !self.table.space.is_forgettable && !has_private_fields {
            return Ok(());
        }

        let table = self.table.qualified();
        let space = self.table.literal();
        let statement = format!(
            "WITH old AS (DELETE FROM consortium.wanted WHERE space = {space})
            INSERT INTO consortium.wanted (space, stored_key, reference)
            SELECT {space}, stored_key, reference FROM {table} WHERE reference IS NOT NULL
                AND ({has_private_fields} OR raw IS NULL OR EXISTS (
                    SELECT FROM unnest($1) prefix WHERE position(prefix IN stored_key) = 1))
            UNION SELECT space, stored_key, reference FROM ledger.history h
            WHERE space = {space} AND reference IS NOT NULL AND (raw IS NULL OR NOT EXISTS (
                SELECT FROM {table} t
                WHERE t.stored_key = h.stored_key AND t.reference = h.reference))"
        );

        let closed = Vec::from_iter(closed.iter().map(|prefix| &prefix[..]));
        self.table.client.run(&statement, &[&closed]).await?;
        Ok(())
    }
}
