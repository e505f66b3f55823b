//! Applies the complete transactions of one member, or defers them if that fails.
//!
//! Each attempt runs in a savepoint. If it fails, the member's changes go to the backlog instead,
//! and the other members' tables are unaffected. Later attempts apply the whole backlog at once,
//! under the newest definitions, so they succeed as soon as the member has corrected its data or
//! the operator has removed an obstacle. The member counts as *paused* once such an attempt fails.
//!
//! A single table is *held* in the backlog in the same way while it is migrated. That normally ends
//! with the transaction, but after a change of type it lasts until the member has shared the new
//! values. Readers therefore never see a value that the member's table did not have.
//!
//! Invariants:
//! - A copy, overlaid with its backlog, equals the ledger after the last complete transaction.
//!   Tested by `a_copy_keeps_its_old_values_until_all_have_been_converted`.
//! - A table that is not held has no backlog, unless all of the member's changes are deferred.
//!   Tested by `a_bad_row_pauses_only_its_owner_until_it_is_corrected`.

use std::collections::BTreeSet;
use std::mem;

use consortium_tables::{Change, LargeRow, Place, Schema, Stamp, TABLES_EVER_MAX};
use tokio::time::Instant;
use tokio_postgres::Client;

use super::alter::{self, Found, Migration};
use super::backlog::{self, Backlog};
use super::buffer::{Buffer, decode_all};
use super::copy::TableCopy;
use super::fault::{ASK_OWNER, Fault, Trouble, isolate};
use super::inspection::{Inspection, inspect};
use super::prepared::{Preparation, Prepared, Schemas};
use super::rows::{self, BATCH_BYTES_MAX, NetChange, Rows};
use super::state::{SourceState, Waiting};
use super::table::{Table, without_schema};
use super::{Plan, fields, history, namespace};
use crate::Halt;
use crate::compare::State;
use crate::statements::Statements;

/// Progress is shown for transactions with at least this many rows.
const SHOWN_ROWS: u64 = 50_000;
/// The size of the buffered parts that are prepared together. Decoded, they are about one batch.
const PREPARED_BYTES: usize = BATCH_BYTES_MAX / 2;

/// One or more complete source transactions.
pub(super) struct Transaction {
    /// The parts that are buffered in the database.
    pub(super) buffered: Waiting,
    /// The changes that follow those parts.
    pub(super) changes: Vec<Change>,
    /// The stamp of every change that has none of its own.
    pub(super) at: Stamp,
}

/// One member's tables in an open database transaction.
pub(super) struct Owner<'a> {
    plan: &'a Plan<'a>,
    client: &'a Client,
    name: &'a str,
    source: &'a mut SourceState,
    /// What the operator is told if the attempt succeeds.
    notes: Vec<String>,
}

impl<'a> Owner<'a> {
    pub(super) fn new(
        plan: &'a Plan<'a>,
        client: &'a Client,
        name: &'a str,
        source: &'a mut SourceState,
    ) -> Self {
        Self {
            plan,
            client,
            name,
            source,
            notes: Vec::new(),
        }
    }

    /// Writes `transaction` to the copies if possible, and otherwise to the backlog.
    pub(super) async fn settle(mut self, transaction: &Transaction) -> Result<(), Halt> {
        let must_rest = self.source.retry.is_resting(Instant::now());
        if self.source.is_deferred || must_rest || self.attempt(Some(transaction)).await?.is_some()
        {
            self.source.is_deferred = true;
            self.source.retry.on_changes();
            self.write(transaction).await.map_err(Trouble::into_halt)?;
        }

        if transaction.buffered.is_fill && self.plan.has_history {
            self.record_disappeared(&transaction.at).await?;
        }
        Ok(())
    }

    /// Tries to apply the backlog of a member whose changes are deferred.
    pub(super) async fn retry(mut self) -> Result<(), Halt> {
        let start = Instant::now();
        self.source.is_deferred = false;
        self.source.fault = self.attempt(None).await?;

        if let Some(fault) = self.source.fault.take() {
            let ask = "SELECT current_setting('server_version_num')::int4 / 10000";
            let ours: i32 = self.client.value(ask, &[]).await?;
            let owners = self.source.newest().position.postgres;
            self.source.fault = Some(fault.with_versions(owners, ours.unsigned_abs()));
            self.source.is_deferred = true;
            let took = start.elapsed();
            self.source.retry.on_failure(Instant::now(), took);
        }
        Ok(())
    }

    /// Applies `transaction`, or the backlog if there is none. If that fails because of this
    /// member's tables, undoes all changes and returns the reason.
    async fn attempt(&mut self, transaction: Option<&Transaction>) -> Result<Option<Fault>, Halt> {
        let start = Instant::now();
        let held = match transaction {
            Some(_) => Vec::new(),
            None => backlog::tables(self.client, self.name).await?,
        };

        // The state of these tables is restored if the savepoint is rolled back.
        let mut before = Vec::new();
        for (name, table) in &self.source.tables {
            if table.is_due() || held.contains(name) {
                before.push((name.clone(), table.clone()));
            }
        }
        let namespace = self.source.namespace.clone();

        let applied = isolate(self.client, self.apply(transaction, &held)).await;
        self.plan.report.end();
        self.source.retry.on_attempt(start, Instant::now());
        if let Err(fault) = applied? {
            self.source.tables.extend(before);
            self.source.namespace = namespace;
            return Ok(Some(fault));
        }

        for (name, table) in before {
            if self.source.tables[&name] != table {
                self.source.unsaved.insert(name);
            }
        }

        if let Some(received) = self.source.received.take() {
            self.source.position = received.position;
            self.source.height = received.height;
        }

        for note in &self.notes {
            self.plan.note(note);
        }
        Ok(None)
    }

    async fn apply(
        &mut self,
        transaction: Option<&Transaction>,
        held: &[String],
    ) -> Result<(), Trouble> {
        if let Some(why) = &self.source.position_flaw {
            let what = format!("the position on the ledger is invalid: {why}");
            return Err(Trouble::fault(what, "that member must write a valid one"));
        }
        if self.source.has_too_many_tables {
            return Err(Trouble::fault(
                format!("that member has more than {TABLES_EVER_MAX} tables"),
                format!("{ASK_OWNER}, and then you must add --again"),
            ));
        }

        for name in held {
            match self.source.tables.get_mut(name) {
                Some(table) => table.is_held = true,
                None => return Err(self.about(name, without_schema())),
            }
        }

        let due = self.source.names(Table::is_due);
        for name in &due {
            let prepared = self.prepare(name).await;
            prepared.map_err(|trouble| self.about(name, trouble))?;
        }

        if let Some(transaction) = transaction {
            self.write(transaction).await?;
        }

        for name in &due {
            let released = self.release(name).await;
            released.map_err(|trouble| self.about(name, trouble))?;
        }
        Ok(())
    }

    /// Makes a table ready for the transaction's rows, or holds it until they are in the backlog.
    async fn prepare(&mut self, name: &str) -> Result<(), Trouble> {
        let table = self.table(name);
        let schema = table.target()?;
        if table.is_held || table.awaits_conversion(&schema) {
            table.is_held = true;
        } else if table.applied.is_none() || table.is_replaced {
            self.migrate(name, schema).await?;
        } else if table.needs_migration(&schema) {
            table.is_held = true;
        } else {
            table.applied = Some(schema);
            table.pending = None;
        }
        Ok(())
    }

    /// Migrates a held table and writes its backlog, unless its values are still being converted.
    async fn release(&mut self, name: &str) -> Result<(), Trouble> {
        let table = self.table(name);
        if !table.is_held {
            return Ok(());
        }

        let schema = table.target()?;
        table.is_converting = table.awaits_conversion(&schema);
        if table.is_converting {
            return Ok(());
        }

        table.is_held = false;
        self.migrate(name, schema).await?;

        self.client.batch_execute("SAVEPOINT backlog").await?;
        match self.write_backlog(name, false).await {
            // A unique index is checked after each row, so it rejects rows that exchange their
            // values. If all old rows are deleted first, only a real duplicate conflicts.
            Err(Trouble::Fault(fault)) if fault.is_conflict => {
                self.client.batch_execute("ROLLBACK TO backlog").await?;
                let schema = self.table(name).target()?;
                let storage = self.copy(name, &schema).storage();
                if alter::is_referenced(self.client, &storage).await? {
                    let next = "drop the index that is named, or make it a DEFERRABLE constraint";
                    return Err(Trouble::Fault(fault).or_next(next));
                }
                self.write_backlog(name, true).await?;
            }
            written => written?,
        }
        self.client.batch_execute("RELEASE backlog").await?;

        self.backlog(name).clear().await?;
        Ok(())
    }

    async fn write_backlog(&mut self, name: &str, splits_updates: bool) -> Result<(), Trouble> {
        let mut reader = self.backlog(name).read(splits_updates);
        while let Some(rows) = reader.next().await? {
            self.write_rows(name, &rows, None).await?;
        }
        Ok(())
    }

    /// Gives the copy the definition `schema`. If the copy cannot keep its rows, they are loaded
    /// from the ledger into the backlog.
    async fn migrate(&mut self, name: &str, schema: Schema) -> Result<(), Trouble> {
        let mut table = self.source.tables[name].clone();

        let found = match &self.source.namespace {
            Some(namespace) => alter::find(self.client, namespace, name).await?,
            None => Found::Nothing,
        };
        let is_known = table.applied.is_some();
        let has_copy = is_known && !table.is_absent && found == Found::Copy;

        // The copy of a table that is no longer shared is not created again once it is gone.
        let is_unwanted = self.plan.drops_removed || is_known && !has_copy;
        table.is_absent = schema.ended.is_some() && is_unwanted;
        if table.is_absent && has_copy {
            let namespace = self.copy(name, &schema).namespace;
            table.is_absent = alter::drop_copy(self.client, namespace, name).await?;
        }

        let needs_rows = if table.is_absent {
            false
        } else if has_copy {
            self.alter(name, &mut table, &schema).await?
        } else if found == Found::Nothing {
            namespace::ensure(self.client, self.plan, self.name, self.source).await?;
            alter::create(self.copy(name, &schema)).await?;
            is_known
        } else if found == Found::Copy {
            // Its columns may belong to any later definition, so it cannot be migrated.
            let what = "a copy of that name exists, but is newer than the restored state of apply";
            return Err(Trouble::fault(
                what,
                "drop the table that has its rows with CASCADE, and apply creates it again",
            ));
        } else {
            let what = "a relation of that name exists and was not created by apply";
            return Err(Trouble::fault(what, "rename or drop it"));
        };

        if needs_rows && !table.is_replaced {
            table.hidden_fields.clear();
            self.reload(name).await?;
        }

        table.applied = Some(schema);
        table.pending = None;
        table.is_replaced = false;
        *self.table(name) = table;
        Ok(())
    }

    /// Alters an existing copy, and returns whether all rows have to be loaded again.
    async fn alter(
        &mut self,
        name: &str,
        table: &mut Table,
        new: &Schema,
    ) -> Result<bool, Trouble> {
        let old = table.applied.take().ok_or_else(without_schema)?;
        let migration = Migration {
            old: self.copy(name, &old),
            new: self.copy(name, new),
            height: self.source.newest().height,
            saves_dropped_values: !self.plan.drops_removed,
        };

        // `share` deletes all rows before it changes a key, and never reuses a field, but the
        // ledger can have events of a writer that did neither.
        let needs_rows = table.is_replaced
            || migration
                .added()
                .any(|column| table.may_hide(new.field(column)))
            || migration.changes_key() && migration.has_current_rows().await?;

        let empties = needs_rows || migration.changes_key();
        let notes = migration.run(empties).await?;

        if empties && !needs_rows {
            self.backlog(name).on_emptied_copy().await?;
        }
        if empties {
            table.hidden_fields.clear();
        } else {
            table.hide(migration.dropped().map(|column| old.field(column).into()));
        }

        let owner = self.name;
        let notes = notes.iter().map(|note| format!("{owner}.{name}: {note}"));
        self.notes.extend(notes);
        Ok(needs_rows)
    }

    /// Replaces the backlog of a table by all its rows after the last complete transaction.
    async fn reload(&self, table: &str) -> Result<(), Trouble> {
        let owner = self.name;
        let ledger = &self.plan.ledger;
        let unavailable = |why: &str| {
            Trouble::fault(
                format!("its rows cannot be reloaded from the ledger yet: {why}"),
                "wait for that member's next transaction, or add --again",
            )
        };
        let of_ledger = |halt: Halt| unavailable(&halt.into_text());

        let newest = self.source.newest();
        let state = State::At(newest.height);
        let position = self.plan.position(owner, state).await.map_err(of_ledger)?;
        if position.unwrap_or_default() != newest.position {
            return Err(unavailable("the block contains further changes"));
        }

        let backlog = self.backlog(table);
        backlog.clear().await?;

        let mut listing = ledger.list(Place::Row(table, "").key(owner), state);
        let mut rows = Rows::new();
        let mut bytes = 0;
        let mut fetched = BTreeSet::new();
        while let Some((key, stored)) = listing.next().await.map_err(of_ledger)? {
            let whole = match LargeRow::of(&stored) {
                Some(head) => self.fetch(&head, &mut fetched).await.map_err(of_ledger)?,
                None => rows::sanitize(&stored),
            };

            bytes += key.len() + whole.len();
            let change = NetChange {
                existed: false,
                row: Some(whole),
            };
            rows.insert(key, change);
            if bytes > BATCH_BYTES_MAX {
                backlog.add(&mem::take(&mut rows)).await?;
                bytes = 0;
            }
        }
        Ok(backlog.add(&rows).await?)
    }

    /// Reads a large row from the ledger and sanitizes it. `fetched` has the rows that were read
    /// before, so that many small heads cannot each make us store the same large row.
    async fn fetch(&self, head: &LargeRow, fetched: &mut BTreeSet<u64>) -> Result<String, Halt> {
        if !fetched.insert(head.id) {
            return Ok(rows::invalid("its pieces belong to another row"));
        }
        Ok(match self.plan.ledger.fetch(self.name, head).await? {
            Some(row) => rows::sanitize(row.as_bytes()),
            None => rows::invalid("its pieces are missing or invalid"),
        })
    }

    /// Writes the rows of `transaction` in batches.
    async fn write(&mut self, transaction: &Transaction) -> Result<(), Trouble> {
        let report = self.plan.report;
        let buffer = Buffer {
            client: self.client,
            owner: self.name,
        };
        let buffered = &transaction.buffered;
        if buffered.rows >= SHOWN_ROWS {
            report.begin("write", buffered.rows);
        }

        let mut parts = Vec::new();
        let mut bytes = 0;
        let mut done = 0;
        let mut fetched = BTreeSet::new();
        let mut schemas = None;
        let mut next = None;
        for number in 1..=buffered.parts {
            let part = buffer.part(number).await?;
            bytes += part.bytes().len();
            parts.push(part);
            if bytes < PREPARED_BYTES {
                continue;
            }

            bytes = 0;
            let schemas = schemas.get_or_insert_with(|| self.schemas()).clone();
            let started = Preparation::start(mem::take(&mut parts), schemas, self.plan.has_history);
            if let Some(earlier) = next.replace(started) {
                done += self
                    .write_prepared(earlier, transaction, &mut fetched)
                    .await?;
                report.advance(done);
            }
        }

        if let Some(last) = next {
            done += self.write_prepared(last, transaction, &mut fetched).await?;
            report.advance(done);
        }

        let mut rest = decode_all(&parts)?;
        rest.extend_from_slice(&transaction.changes);
        self.write_changes(rest, transaction, &mut fetched).await?;
        report.end();
        Ok(())
    }

    /// Returns the definitions of the copies that take rows. They do not change during a write.
    fn schemas(&self) -> Schemas {
        let takes_rows =
            |table: &Table| !self.source.is_deferred && !table.is_held && !table.is_absent;
        let tables = self
            .source
            .tables
            .iter()
            .filter(|(_, table)| takes_rows(table));
        let applied =
            tables.filter_map(|(name, table)| Some((name.clone(), table.applied.clone()?)));
        Schemas::new(applied.collect())
    }

    /// Writes some buffered changes of `transaction`, and returns their number.
    async fn write_prepared(
        &mut self,
        preparation: Preparation,
        transaction: &Transaction,
        fetched: &mut BTreeSet<u64>,
    ) -> Result<u64, Trouble> {
        match preparation.finish().await? {
            Prepared::Changes(changes) => {
                let changes_count = changes.len() as u64;
                self.write_changes(changes, transaction, fetched).await?;
                Ok(changes_count)
            }
            Prepared::Merged {
                tables,
                changes_count,
                bytes,
            } => {
                self.source.retry.on_new_rows(bytes);
                for (name, rows, inspection) in tables {
                    let written = self.write_rows(&name, &rows, inspection).await;
                    written.map_err(|trouble| self.about(&name, trouble))?;
                }
                Ok(changes_count)
            }
        }
    }

    async fn write_changes(
        &mut self,
        changes: Vec<Change>,
        transaction: &Transaction,
        fetched: &mut BTreeSet<u64>,
    ) -> Result<(), Trouble> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for mut change in changes {
            if let Some(stored) = change.row.as_ref().filter(|row| !fields::is_ordinary(row)) {
                change.row = Some(
                    self.whole_row(stored, &transaction.buffered, fetched)
                        .await?,
                );
            }

            bytes += change.bytes();
            self.source.retry.on_new_rows(change.bytes());
            batch.push(change);

            if bytes > BATCH_BYTES_MAX {
                self.write_batch(mem::take(&mut batch), &transaction.at)
                    .await?;
                bytes = 0;
            }
        }
        self.write_batch(batch, &transaction.at).await
    }

    /// Returns the sanitized row, after joining its pieces if `stored` is the head of a large row.
    async fn whole_row(
        &self,
        stored: &str,
        buffered: &Waiting,
        fetched: &mut BTreeSet<u64>,
    ) -> Result<String, Trouble> {
        let Some(head) = LargeRow::of(stored.as_bytes()) else {
            return Ok(rows::sanitize(stored.as_bytes()));
        };

        let client = self.client;
        let owner = self.name;
        let pieces = Buffer { client, owner }.take_pieces(&head).await?;
        Ok(match head.join(&pieces) {
            Ok(row) => rows::sanitize(row.as_bytes()),
            Err(_) if buffered.lacks_pieces => {
                let whole = async {
                    let state = State::Since(self.source.newest().height);
                    let position = Place::Position.key(owner);
                    self.plan.ledger.get(position, state).await?;
                    self.fetch(&head, fetched).await
                };
                whole.await?
            }
            Err(why) => rows::invalid(why),
        })
    }

    async fn write_batch(&mut self, changes: Vec<Change>, at: &Stamp) -> Result<(), Trouble> {
        if self.plan.has_history && !changes.is_empty() {
            history::record(self.client, self.name, &changes, at).await?;
        }
        for (name, rows) in rows::merge(changes) {
            let written = self.write_rows(&name, &rows, None).await;
            written.map_err(|trouble| self.about(&name, trouble))?;
        }
        Ok(())
    }

    /// Writes `rows` to a table's copy or backlog. `inspection` is their inspection, if it was
    /// made in advance.
    async fn write_rows(
        &mut self,
        name: &str,
        rows: &Rows,
        inspection: Option<Inspection>,
    ) -> Result<(), Trouble> {
        let table = self.source.tables.get(name);
        if self.source.is_deferred || table.is_some_and(|table| table.is_held) {
            return Ok(self.backlog(name).add(rows).await?);
        }
        if table.is_some_and(|table| table.is_absent) {
            return Ok(());
        }

        let schema = table.and_then(|table| table.applied.as_ref());
        let copy = self.copy(name, schema.ok_or_else(without_schema)?);
        let inspection = match inspection {
            Some(inspection) => inspection,
            None => inspect(copy.schema, rows)?,
        };
        let unknown_fields = copy.write(rows, inspection).await?;

        if self.table(name).hide(unknown_fields) {
            self.source.unsaved.insert(name.into());
        }
        Ok(())
    }

    /// After a fill, records the deletion of the rows that only the history still has.
    async fn record_disappeared(&self, at: &Stamp) -> Result<(), Halt> {
        for (name, table) in &self.source.tables {
            let present = match &table.applied {
                _ if table.is_replaced => "SELECT key FROM consortium.backlog \
                    WHERE owner = $1 AND name = $2 AND value IS NOT NULL"
                    .into(),
                Some(schema) if !table.is_absent => {
                    let copy = self.copy(name, schema);
                    let key = copy.key_text();
                    let storage = copy.storage();
                    format!("SELECT convert_to({key}, 'UTF8') FROM {storage}")
                }
                Some(_) | None => continue,
            };

            history::record_disappeared(self.client, self.name, name, &present, at).await?;
        }
        Ok(())
    }

    fn backlog<'b>(&self, table: &'b str) -> Backlog<'b>
    where
        'a: 'b,
    {
        Backlog {
            client: self.client,
            owner: self.name,
            table,
        }
    }

    fn copy<'b>(&'b self, table: &'b str, schema: &'b Schema) -> TableCopy<'b> {
        let namespace = self.source.namespace.as_deref();
        TableCopy {
            client: self.client,
            owner: self.name,
            namespace: namespace.unwrap_or_default(),
            table,
            schema,
        }
    }

    fn table(&mut self, name: &str) -> &mut Table {
        let table = self.source.tables.get_mut(name);
        table.expect("a table must not be removed during an attempt")
    }

    fn about(&self, table: &str, trouble: Trouble) -> Trouble {
        trouble.within(&format!("{}.{table}", self.name))
    }
}
