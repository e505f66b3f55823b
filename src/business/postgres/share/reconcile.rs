//! Brings the member's tables on the ledger in line with a poll of the source's catalog.
//!
//! The stream says nothing about a schema change until a row changes, and nothing at all about new
//! or dropped tables. Each poll therefore adds, alters and ends tables, and starts the comparisons
//! that are due. A table that cannot be shared is reported, and does not affect the others.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use consortium_tables::{REASON_BYTES_MAX, Schema, TABLES_EVER_MAX, TABLES_MAX};
use tokio::time::Instant;

use super::super::halt::plain;
use super::super::{Halt, Sharing};
use super::allowlist;
use super::changes::Relation;
use super::comparisons::Purpose;
use super::entry::{Entry, assign_names, live};
use super::follow::Follower;
use super::table::Table;

/// The shortest interval between comparisons for updates that the stream does not carry.
const UPDATES_EVERY: Duration = Duration::from_secs(5);

/// The result of the last poll.
#[derive(Default)]
pub(super) struct Overview {
    /// Whether this connection has handled a poll.
    is_known: bool,
    /// The live tables on the ledger that the poll did not have. A table ends only if the next poll
    /// lacks it too, because a migration may drop a table just before it creates the replacement.
    absent: BTreeSet<String>,
    /// The selected tables that the stream does not include yet.
    unpublished: Vec<String>,
    problems: Vec<String>,
    /// The list of shared tables that was last reported.
    announced: Option<String>,
    /// When a comparison for [`Purpose::Updates`] was last started.
    updates_compared_at: Option<Instant>,
}

impl Follower<'_> {
    /// Opens a transaction on the ledger if the selection has other rows or columns of a table than
    /// the ledger has. It lasts until the tables have been compared, so that no copy is a mixture
    /// of both. This must be called before any row is judged by a new selection.
    pub(super) async fn on_new_selection(&mut self) -> Result<(), Halt> {
        let selection = self.selection.clone();
        let names = assign_names(&selection.tables, &self.entries);
        for (name, table) in names.iter().zip(&selection.tables) {
            let is_affected = |entry: &&Entry| {
                table.flaw.is_none()
                    && !self.blocked.contains_key(name)
                    && !entry.is_selected_like(table)
            };
            if let Some(mut entry) = self.entries.get(name).filter(is_affected).cloned() {
                self.outbox.position.copying = true;
                self.comparisons.cancel(name);
                entry.mark_selection(table);
                entry.schema.copied = None;
                self.store(name, entry).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn reconcile(&mut self) -> Result<(), Halt> {
        let selection = self.selection.clone();
        let names = assign_names(&selection.tables, &self.entries);
        let tables = || names.iter().zip(&selection.tables);

        let was_unpublished = mem::take(&mut self.overview.unpublished);

        self.end_absent_tables(&names).await?;
        self.comparisons.cancel_stalled();
        for (name, _) in self.blocked.extract_if(.., |name, _| !names.contains(name)) {
            self.comparisons.cancel(&name);
        }

        let mut problems = allowlist::problems(self.plan, selection.holds());
        let mut due = Vec::new();
        for (name, table) in tables().filter(|(_, table)| !table.is_held()) {
            let target = table.target();
            if let Some(flaw) = &table.flaw {
                let next = flaw.next.replace("\n   ", "");
                problems.push(format!("{target} is not shared: {}; {next}", flaw.what));
            } else if let Some(blocked) = self.blocked.get(name) {
                let advice = blocked.obstacle.advice();
                problems.push(format!("{target} is not shared: {advice}"));
                if blocked.probe_at <= Instant::now() && !self.comparisons.is_running(name) {
                    due.push((name, table, Purpose::Probe));
                }
            } else if !self.has_room_for(name) {
                problems.push(format!(
                    "{target} is not shared: a member can share {TABLES_MAX} tables at a time, and \
                     {TABLES_EVER_MAX} in total"
                ));
            } else if table.membership.is_none() {
                if was_unpublished.contains(name) {
                    problems.push(format!("{target} is waiting to be published"));
                }
                self.overview.unpublished.push(name.clone());
                self.suspend(name, table).await?;
            } else if !self
                .outbox
                .has_room_for(&self.preview(name, table).stored())
            {
                self.end_table(name, "it has too many columns".into())
                    .await?;
                problems.push(format!(
                    "{target} is not shared: its columns do not fit into one operation on the \
                     ledger; use --publication with a column list"
                ));
            } else {
                let purpose = self.update(name, table).await?;
                due.extend(purpose.map(|purpose| (name, table, purpose)));
                problems.extend(self.unshared_children(table));
                for advice in table.advice(self.source.version) {
                    self.plan.report.note(&plain(&advice));
                }
            }
        }

        let missing = selection.missing.iter().chain(&selection.missing_schemas);
        problems.extend(missing.map(|name| format!("{name} is not shared: it does not exist")));
        self.overview.problems = problems;
        self.overview.is_known = true;

        let is_due = |wanted| due.iter().any(|(.., purpose)| *purpose == wanted);
        if is_due(Purpose::Updates) {
            self.overview.updates_compared_at = Some(Instant::now());
        }
        if let Some(name) = self.next_background_table(!is_due(Purpose::Required)) {
            // A table with a flaw stays live for one more poll, but may have lost its restriction.
            let found = tables().find(|(other, table)| **other == name && table.flaw.is_none());
            due.extend(found.map(|(name, table)| (name, table, Purpose::Background)));
        }

        self.relations.values_mut().for_each(Relation::retry);
        self.start_comparisons(&due).await?;
        self.conclude().await
    }

    /// Ends the live tables whose source is gone, no longer selected or no longer fit for sharing.
    async fn end_absent_tables(&mut self, names: &[String]) -> Result<(), Halt> {
        let selection = self.selection.clone();
        let was_absent = mem::take(&mut self.overview.absent);
        for name in self.live_names() {
            let oid = self.entries[&name].origin.oid;
            let place = names.iter().position(|other| *other == name);
            let renamed = selection.table(oid);
            let reason = match (place.map(|place| &selection.tables[place].flaw), renamed) {
                (Some(None), _) => continue,
                (None, Some(table)) => format!("it was renamed to {}", table.target()),
                _ if !was_absent.contains(&name) => {
                    self.overview.absent.insert(name);
                    continue;
                }
                // The details can name a partition, and with it another partner.
                (Some(Some(_)), _) if self.plan.is_for_audience() => {
                    "its source table or its selection has a problem that its owner must fix".into()
                }
                (Some(Some(flaw)), _) => flaw.what.clone(),
                (None, None) if oid != 0 && self.source.definition(oid).await?.is_none() => {
                    "it was dropped".into()
                }
                (None, None) => "it is no longer selected for sharing".into(),
            };

            self.end_table(&name, reason).await?;
        }
        Ok(())
    }

    /// Marks a table as no longer shared, unless it already is. Its rows stay on the ledger.
    pub(super) async fn end_table(&mut self, name: &str, mut reason: String) -> Result<(), Halt> {
        self.comparisons.cancel(name);
        let Some(mut entry) = self
            .entries
            .get(name)
            .filter(|entry| entry.is_live())
            .cloned()
        else {
            return Ok(());
        };

        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let note = format!("{name} is no longer shared, because {reason}");
        self.plan.report.note(&plain(&note));

        entry.schema.copied = None;
        entry.schema.ended = Some(reason);
        // A change of the selection may be unfinished, so the table must return in one transaction.
        if let Some(selection) = &mut entry.origin.selection {
            selection.clear();
        }
        self.store(name, entry).await
    }

    /// Returns the entry `name`, or a new one, with `table` as its source.
    fn bound(&self, name: &str, table: &Table) -> Entry {
        let identity = &self.source.identity;
        let new = || Entry::new(Schema::new(Vec::new(), Vec::new()), identity);
        let mut entry = self.entries.get(name).cloned().unwrap_or_else(new);
        entry.bind(table, identity);
        entry.origin.publication = self.plan.choice.publication().map(str::to_owned);
        entry
    }

    /// Returns the entry that `table` would get if it were shared now.
    pub(super) fn preview(&self, name: &str, table: &Table) -> Entry {
        let mut entry = self.bound(name, table);
        entry.alter(
            &table.columns,
            table.key_numbers(),
            self.outbox.position.step,
        );
        entry.mark(table, true);
        entry
    }

    fn has_room_for(&self, name: &str) -> bool {
        let has_room = || live(&self.entries).count() < TABLES_MAX;
        match self.entries.get(name) {
            Some(entry) => entry.is_live() || has_room(),
            None => self.entries.len() < TABLES_EVER_MAX && has_room(),
        }
    }

    /// Marks a table as out of date while the stream does not include it.
    async fn suspend(&mut self, name: &str, table: &Table) -> Result<(), Halt> {
        self.comparisons.cancel(name);
        let Some(mut entry) = self.entries.get(name).cloned() else {
            return Ok(());
        };

        entry.schema.copied = None;
        if entry.origin.oid != table.definition.oid {
            entry.origin.oid = 0;
        }
        self.store(name, entry).await
    }

    /// Updates the ledger's entry for `table`, and returns the comparison that it needs.
    async fn update(&mut self, name: &str, table: &Table) -> Result<Option<Purpose>, Halt> {
        let old = self.entries.get(name).cloned();
        let mut entry = self.bound(name, table);
        let keeps_keys =
            entry.key_numbers() == table.key_numbers() && entry.keeps_keys(&table.columns);
        if old.is_some() && !keeps_keys && !self.comparisons.is_cleared(name) {
            // Rows with different kinds of key cannot be in one table, so the old ones go first.
            entry.schema.copied = None;
            self.store(name, entry).await?;
            return Ok((!self.comparisons.is_clearing(name)).then_some(Purpose::Clear));
        }

        let serial = self.outbox.position.step;
        let must_compare = entry.alter(&table.columns, table.key_numbers(), serial)
            | entry.mark(table, self.overview.is_known);
        let is_altered = old.is_none_or(|old| {
            old.schema.columns != entry.schema.columns || old.origin.numbers != entry.origin.numbers
        });

        if must_compare || is_altered || self.comparisons.is_clearing(name) {
            self.comparisons.cancel(name);
            self.relations
                .entry(entry.origin.oid)
                .and_modify(Relation::forget);
        }
        if must_compare {
            entry.schema.copied = None;
        }

        // A running comparison is not restarted for further updates, or it might never finish.
        let mut purpose = Purpose::Required;
        let is_current = entry.schema.copied.is_some();
        let last = self.overview.updates_compared_at;
        let has_rested = last.is_none_or(|at| at.elapsed() > UPDATES_EVERY);
        let may_start = !is_current || has_rested && !self.outbox.position.copying;
        if may_start && !self.comparisons.is_required(name) && entry.mark_unsent_rows(table) {
            entry.schema.copied = None;
            if is_current {
                purpose = Purpose::Updates;
            }
        }

        let is_due = entry.schema.copied.is_none() && !self.comparisons.is_required(name);
        self.store(name, entry).await?;
        Ok(is_due.then_some(purpose))
    }

    /// `SELECT` on a table also returns the rows of the tables that inherit from it, but those are
    /// separate tables for the stream, and may have the same keys or further columns.
    fn unshared_children(&self, table: &Table) -> Option<String> {
        let children = table.definition.children.iter();
        let children = children.filter(|child| self.selection.table(child.oid).is_none());
        let names: Vec<&str> = children.map(|child| &child.name[..]).collect();

        (!names.is_empty()).then(|| {
            format!(
                "{} is shared without the rows of the tables that inherit from it. To share those \
                 as separate tables, select them too: {}",
                table.target(),
                names.join(", ")
            )
        })
    }

    /// Reports the state of the tables, and ends the initial copy if all of them are complete.
    pub(super) async fn conclude(&mut self) -> Result<(), Halt> {
        let report = self.plan.report;
        let comparing = live(&self.entries)
            .filter(|(_, entry)| entry.schema.copied.is_none())
            .count();
        let problems = self.overview.problems.iter().cloned();
        let problems = problems.chain(self.comparisons.problems());
        let problems: Vec<String> = problems.map(|problem| plain(&problem)).collect();
        for problem in &problems {
            report.note(problem);
        }

        report.sharing(Sharing {
            problems,
            comparing_tables: comparing as u64,
            repaired_rows: self.exchange.repaired_rows.get(),
        });

        if comparing > 0 || !self.overview.unpublished.is_empty() {
            return Ok(());
        }

        let names = Some(plain(&self.live_names().join(", ")));

        self.end_initial_copy().await?;
        self.comparisons.end_progress(report);
        if self.overview.announced != names {
            self.flush().await?;
            self.outbox.drain().await?;
            self.exchange.is_widening.set(false);
            let list = match names.as_deref() {
                Some("") | None => "no tables",
                Some(list) => list,
            };
            report.note(&format!("{} shares: {list}", self.plan.owner));
            self.overview.announced = names;
        }
        Ok(())
    }

    /// Ends the transaction that the initial copy forms on the ledger, if it is still open.
    pub(super) async fn end_initial_copy(&mut self) -> Result<(), Halt> {
        self.exchange.is_slot_disposable.set(false);
        self.outbox.position.copying = false;
        self.flush().await
    }
}
