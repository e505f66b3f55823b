//! Applies ledger events to the database. Each database commit contains the changes of many events,
//! together with the new position in the event stream.
//!
//! This module assembles each member's source transactions from their parts, and gathers small
//! transactions so that they are written together. `owner` writes them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use consortium_api::Event;
use consortium_health::{Reading, Task};
use consortium_records::Operation;
use consortium_tables::{Change, Flaw, Part, Place, Stamp, is_table_name, space_of};
use tokio::time::Instant;
use tokio_postgres::Client;

use super::audience::Search;
use super::buffer::Buffer;
use super::confirmations::Confirmations;
use super::fault::{FILL_AGAIN, Trouble};
use super::front::Front;
use super::history::Restore;
use super::owner::{Owner, Transaction};
use super::restored::{self, Version};
use super::retry::Retry;
use super::rows::BATCH_BYTES_MAX;
use super::search_path::SearchPath;
use super::sql::{Signals, Sql};
use super::state::{self, Received, SourceState, Stored, Waiting};
use super::strays::{self, Tables};
use super::table::{Condition, Definition, Table};
use super::watch::Applied;
use super::{GATHER_MOST, Plan, alter, backlog, migrate, namespace};
use crate::connect::{Access, Session, alone, qualified, session};
use crate::halt::plain;
use crate::statements::Statements;
use crate::{Applying, Halt};

/// Commits can be asynchronous, because the position is saved with the rows. If a crash loses a
/// commit, its events are simply applied again.
///
/// The lock timeout keeps a long query on one copy from stalling all others. It is above the
/// default `deadlock_timeout`, because autovacuum gives up its lock only after that time.
const SETTINGS: &str =
    "SET consortium.applies = on; SET synchronous_commit = off; SET lock_timeout = '1200ms'";
/// A constraint that the operator has added to a copy must fail in its owner's savepoint, and not
/// in the commit that all members share.
const BEGIN: &str = "BEGIN; SET CONSTRAINTS ALL IMMEDIATE";

/// The database session that writes the copies.
pub(super) struct Writer<'a> {
    pub(super) plan: &'a Plan<'a>,
    applied: &'a RefCell<Applied>,
    pub(super) confirmations: &'a Confirmations,
    client: Session,
    search_path: SearchPath,
    /// The sequence number of the next event to apply.
    pub(super) next: u64,
    /// The schema `ledger`, if there is one. It has its own positions in the event stream.
    pub(super) sql: Option<Sql<'a>>,
    /// Whether `sql` has changes that have not been committed.
    has_sql_changed: bool,
    /// The stored position as we last read or wrote it.
    version: Version,
    pub(super) saved_at: Instant,
    /// A moment just after the start of the open database transaction, if there is one.
    begun_at: Option<Instant>,
    pub(super) sources: BTreeMap<String, SourceState>,
    pub(super) search: Search,
    /// When the members were last asked whether the owner of a paused audience has left.
    pub(super) departures_checked_at: Option<Instant>,
    /// The members whose state has changed since the last commit.
    changed: BTreeSet<String>,
    /// The small transactions that have not been written yet, by owner.
    gathered: BTreeMap<String, Transaction>,
    gathered_bytes: usize,
    /// The newest rows of incomplete transactions, by owner. They are moved to the database only at
    /// a commit or if there are many, so that most transactions complete without that detour.
    incomplete: BTreeMap<String, Vec<Change>>,
    incomplete_bytes: usize,
}

impl<'a> Writer<'a> {
    /// Connects and loads the stored state. Also returns whether the copies must first be reloaded
    /// from a certified state.
    pub(super) async fn open(
        plan: &'a Plan<'a>,
        applied: &'a RefCell<Applied>,
        signals: &'a Signals,
        confirmations: &'a Confirmations,
    ) -> Result<(Self, bool), Halt> {
        let client = session(&plan.address, Access::Write).await?;
        require_utf8(&client).await?;
        alone(&client, "apply").await?;
        client.batch_execute(SETTINGS).await?;
        let mut search_path = SearchPath::default();
        search_path.review(&client).await?;

        client.batch_execute(BEGIN).await?;
        restored::require_access(&client).await?;
        state::set_up(&client).await?;
        restored::require_position(&client).await?;
        restored::advance_sequences(&client).await?;
        let version = Version::read(&client).await?;
        let stored = state::load(&client).await?;
        let is_fill_due = plan.is_again.get() || is_fill_due(plan, stored.as_ref())?;

        // If the stored position belongs to another ledger, ignore it and start at event 0.
        let chain = plan.chain();
        let here = stored.as_ref().filter(|stored| stored.chain == chain);
        let next = here.map_or(0, |stored| stored.next);
        let sources = stored.map(|stored| stored.sources);

        let mut writer = Self {
            plan,
            applied,
            confirmations,
            client,
            search_path,
            next,
            sql: None,
            has_sql_changed: false,
            version,
            saved_at: Instant::now(),
            begun_at: None,
            sources: sources.unwrap_or_default(),
            search: Search::default(),
            departures_checked_at: None,
            changed: BTreeSet::new(),
            gathered: BTreeMap::new(),
            gathered_bytes: 0,
            incomplete: BTreeMap::new(),
            incomplete_bytes: 0,
        };

        writer.review().await?;
        writer.sql = Box::pin(Sql::open(plan, signals, &writer.client)).await?;
        writer.client.batch_execute("COMMIT").await?;
        writer.report();
        Ok((writer, is_fill_due))
    }

    /// Takes account of new options, and of copies that were dropped while `apply` was not running.
    async fn review(&mut self) -> Result<(), Halt> {
        let plan = self.plan;
        let client = &self.client;
        for (owner, source) in &mut self.sources {
            let reviewed = namespace::review(client, plan, owner, source).await;
            reviewed.map_err(Trouble::into_stop)?;

            let copies = strays::copies(client, source).await?;
            for (name, table) in &mut source.tables {
                if table.applied.is_none() || table.is_absent {
                    continue;
                }

                let mut is_intact = copies.contains(name);
                if is_intact {
                    let front = Front {
                        client,
                        owner: Some(owner),
                        namespace: source.namespace.as_deref().unwrap_or_default(),
                        name,
                    };
                    migrate::add_front(front, plan.report).await?;
                    is_intact = front.shape().await?.is_complete;
                }

                let is_unwanted = plan.drops_removed && table.condition() == Condition::Ended;
                if is_unwanted || !is_intact {
                    table.is_held = true;
                    source.is_deferred = true;
                    source.unsaved.insert(name.clone());
                }
            }

            note_ended(plan, owner, source, source.tables.keys());
            source.save(client, owner).await?;
        }
        Ok(())
    }

    /// Records that the events before `next` have been processed.
    pub(super) fn advance_to(&mut self, next: u64) {
        self.next = self.next.max(next);
    }

    /// Returns the sequence number at which the event stream must continue.
    pub(super) fn first_needed(&self) -> u64 {
        self.next.min(self.sql.as_ref().map_or(u64::MAX, Sql::next))
    }

    /// Returns whether to commit before the next event is applied.
    pub(super) fn is_urgent(&self) -> bool {
        self.sql.as_ref().is_some_and(Sql::is_urgent)
            || self.confirmations.is_reached(self.first_needed())
    }

    /// Fails once somebody else has replaced the stored position.
    pub(super) async fn watch_position(&self) -> Result<!, Halt> {
        self.version.watch(&self.client).await
    }

    /// Returns the time until a commit should try to apply a member's backlog, or to reload an
    /// audience or a space.
    pub(super) fn until_retry(&self) -> Option<Duration> {
        let waits = self
            .deferred()
            .map(|(_, source)| source.retry.wait(Instant::now()));
        let spaces = self.sql.as_ref().and_then(Sql::until_due);
        waits.chain(self.until_audiences()).chain(spaces).min()
    }

    fn deferred(&self) -> impl Iterator<Item = (&String, &SourceState)> {
        self.followed().filter(|(_, source)| source.is_deferred)
    }

    pub(super) fn followed(&self) -> impl Iterator<Item = (&String, &SourceState)> {
        let sources = self.sources.iter();
        sources.filter(|(owner, _)| !self.plan.is_excepted(owner))
    }

    /// Applies `event`, and returns whether it changed a table. The caller advances `next`.
    pub(super) async fn take(&mut self, event: &Event) -> Result<bool, Halt> {
        if let Some(sql) = &mut self.sql {
            self.has_sql_changed |= sql.take(event).await?;
        }

        let is_shared = event.sequence >= self.next && self.take_shared(event).await?;
        Ok(is_shared || self.has_sql_changed)
    }

    async fn take_shared(&mut self, event: &Event) -> Result<bool, Halt> {
        let mut parts = BTreeMap::new();
        match Part::operation_of(event) {
            Some(Operation::Transact(transaction)) => {
                let is_wanted = |owner: &str| !self.plan.excepted.contains(owner);
                parts = Part::of_transaction(&transaction, &event.result.value, is_wanted);
                parts.extend(self.open_parts(event, &transaction).await?);
            }
            Some(Operation::CreateSpaceWith(new)) => self.on_creation(&new.prefix, event).await?,
            Some(Operation::CreateSpace(prefix, _) | Operation::ClaimSpace(prefix, _)) => {
                self.on_creation(&prefix, event).await?;
            }
            Some(Operation::ChangeReaders(prefix, _)) => self.on_readers(&prefix, event),
            Some(_) | None => {}
        }

        if parts.is_empty() {
            return Ok(false);
        }

        let stamp = Stamp::of(event);
        self.applied.borrow_mut().works_on(stamp.time_us);

        for (owner, part) in parts {
            self.source(&owner).hear(stamp.time_us);
            let was_open =
                self.source(&owner).waiting.is_some() || self.incomplete.contains_key(&owner);
            if part
                .position
                .as_ref()
                .map_or(was_open, |position| position.is_open())
            {
                self.put_aside(&owner, part).await?;
            } else {
                self.finish(&owner, part, &stamp).await?;
            }
        }
        Ok(true)
    }

    /// Handles the creation of the space `prefix`, which shows that any earlier one was removed.
    async fn on_creation(&mut self, prefix: &[u8], event: &Event) -> Result<(), Halt> {
        let is_owner = |(owner, _): &(&String, _)| space_of(owner).as_bytes() == prefix;
        let owner = self.followed().find(is_owner);
        if let Some(owner) = owner.map(|(owner, _)| owner.clone()) {
            self.empty_copies(&owner, &Stamp::of(event)).await?;
        }
        self.on_new_space(prefix, event).await
    }

    /// Discards any buffered parts of the unfinished transaction of `owner`.
    pub(super) async fn discard_incomplete(&mut self, owner: &str) -> Result<(), Halt> {
        let client = self.begun().await?;
        Buffer { client, owner }.clear().await?;
        self.take_incomplete(owner);

        let source = self.source(owner);
        for name in source.names(|table| table.buffered.is_some()) {
            source.table_mut(&name).buffered = None;
        }
        // Tables that never had a copy must not count towards the limit.
        for name in source.names(|table| table.applied.is_none()) {
            source.remove_table(&name);
        }

        source.position_flaw = None;
        source.has_too_many_tables = false;
        source.waiting = None;
        Ok(())
    }

    /// Starts reloading the tables of `owner`. The parts that follow contain all of its rows.
    pub(super) async fn begin_fill(&mut self, owner: &str) -> Result<(), Halt> {
        self.discard_incomplete(owner).await?;

        let waiting = self.source(owner).waiting.insert(Waiting::default());
        waiting.is_fill = true;
        Ok(())
    }

    /// Drops the local copies of tables that the newly loaded ledger state does not contain, and
    /// deletes their metadata. `shared` lists the tables in that state.
    pub(super) async fn drop_strays(&mut self, shared: &Tables) -> Result<(), Halt> {
        self.begun().await?;
        let plan = self.plan;
        let client = &self.client;
        for (owner, source) in &mut self.sources {
            if plan.excepted.contains(owner) || source.subscription.is_some() {
                continue;
            }

            let is_shared =
                |name: &String| shared.get(owner).is_some_and(|names| names.contains(name));
            let namespace = source.namespace.clone().unwrap_or_default();
            for table in strays::copies(client, source).await? {
                // If our metadata does not list this table's name, drop the table only with
                // `--again`. An operator may have renamed it in order to keep it.
                if is_shared(&table) || !plan.is_again.get() && !source.tables.contains_key(&table)
                {
                    continue;
                }

                let name = qualified(&namespace, &table);
                let note = if alter::drop_copy(client, &namespace, &table).await? {
                    format!("drops {name}, because the ledger has no such table")
                } else {
                    format!("{name} is not on the ledger, but stays because another object uses it")
                };
                plan.note(&note);
            }

            for name in source.names(|_| true) {
                if !is_shared(&name) {
                    source.remove_table(&name);
                }
            }

            if !shared.contains_key(owner) {
                Buffer { client, owner }.clear().await?;
                backlog::clear_all(client, owner).await?;
                source.reset();
            }
            self.changed.insert(owner.clone());
        }
        Ok(())
    }

    /// Buffers one part of a source transaction that was split over several ledger operations,
    /// until the last part arrives.
    pub(super) async fn put_aside(&mut self, owner: &str, mut part: Part) -> Result<(), Halt> {
        if !has_only_rows(&part) {
            self.source(owner).waiting.get_or_insert_default();
        }
        self.buffer_all_but_rows(owner, &mut part).await?;

        self.incomplete_bytes += part.changes.iter().map(Change::bytes).sum::<usize>();
        let rows = self.incomplete.entry(owner.into()).or_default();
        rows.append(&mut part.changes);
        if self.incomplete_bytes > BATCH_BYTES_MAX {
            self.buffer_incomplete().await?;
        }
        Ok(())
    }

    /// Moves the rows of all incomplete transactions from memory to the database.
    async fn buffer_incomplete(&mut self) -> Result<(), Halt> {
        self.incomplete_bytes = 0;
        for (owner, changes) in &mem::take(&mut self.incomplete) {
            let waiting = self.source(owner).waiting.get_or_insert_default();
            if !changes.is_empty() {
                waiting.rows += changes.len() as u64;
                waiting.parts += 1;
                let number = waiting.parts;
                let client = self.begun().await?;
                Buffer { client, owner }.add_part(number, changes).await?;
            }
        }
        Ok(())
    }

    /// Removes the rows of the incomplete transaction of `owner` that are still in memory.
    fn take_incomplete(&mut self, owner: &str) -> Vec<Change> {
        let changes = self.incomplete.remove(owner).unwrap_or_default();
        self.incomplete_bytes -= changes.iter().map(Change::bytes).sum::<usize>();
        changes
    }

    async fn buffer_all_but_rows(&mut self, owner: &str, part: &mut Part) -> Result<(), Halt> {
        let report = self.plan.report;
        let source = self.source(owner);
        if part.position.is_some() {
            source.position_flaw = None;
        }

        for (name, schema) in mem::take(&mut part.schemas) {
            source.buffer(&name, Definition::valid(schema));
        }
        for Flaw { error, value } in mem::take(&mut part.flaws) {
            let name = error.key.strip_prefix(&space_of(owner));
            match name.and_then(Place::within) {
                Some(Place::Schema(name) | Place::Row(name, _)) if !is_table_name(name) => {
                    let note = format!("ignores a table of {owner}, because its name is invalid");
                    report.note(&plain(&note));
                }
                Some(Place::Schema(name)) => {
                    let text =
                        value.map(|bytes| String::from_utf8(bytes.into()).unwrap_or_default());
                    source.buffer(
                        name,
                        text.map_or(Definition::Deleted, Definition::Unreadable),
                    );
                }
                Some(Place::Position) => source.position_flaw = Some(plain(&error.why)),
                // An invalid row is also among the part's changes.
                Some(Place::Row(..)) | None => {}
            }
        }

        for piece in &part.pieces {
            let client = self.begun().await?;
            Buffer { client, owner }.add_piece(piece).await?;
        }
        Ok(())
    }

    /// Applies the transaction of `owner` that consists of the buffered parts and `last`.
    pub(super) async fn finish(
        &mut self,
        owner: &str,
        mut last: Part,
        at: &Stamp,
    ) -> Result<(), Halt> {
        let mut changes = self.take_incomplete(owner);
        changes.append(&mut last.changes);

        let source = self.source(owner);
        let has_only_rows =
            source.waiting.is_none() && source.position_flaw.is_none() && has_only_rows(&last);
        if !has_only_rows {
            self.begun().await?;
            if let Some(earlier) = self.gathered.remove(owner) {
                self.owner(owner).settle(&earlier).await?;
            }
            self.buffer_all_but_rows(owner, &mut last).await?;
        }

        let source = self.source(owner);
        source.received = Some(Received {
            position: last.position.unwrap_or_else(|| source.newest().position),
            height: at.height,
        });
        if has_only_rows {
            return self.gather(owner, changes, at).await;
        }

        let transaction = Transaction {
            buffered: source.waiting.take().unwrap_or_default(),
            changes,
            at: at.clone(),
        };
        let is_fill = transaction.buffered.is_fill;
        complete_definitions(source, is_fill);
        if is_fill {
            source.is_deferred = false;
            source.fault = None;
            source.retry = Retry::default();
            backlog::clear_all(&self.client, owner).await?;
        }

        self.owner(owner).settle(&transaction).await?;
        let client = &self.client;
        Buffer { client, owner }.clear().await?;
        Ok(())
    }

    async fn gather(&mut self, owner: &str, rows: Vec<Change>, at: &Stamp) -> Result<(), Halt> {
        let gathered = self.gathered.entry(owner.into());
        let gathered = gathered.or_insert_with(|| Transaction {
            buffered: Waiting::default(),
            changes: Vec::new(),
            at: at.clone(),
        });
        for mut change in rows {
            if self.plan.has_history {
                change.stamp = Some(at.clone());
            }
            self.gathered_bytes += change.bytes();
            gathered.changes.push(change);
        }

        if self.gathered_bytes > BATCH_BYTES_MAX {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Halt> {
        self.begun().await?;
        self.gathered_bytes = 0;
        for (owner, transaction) in mem::take(&mut self.gathered) {
            // This happens once for each commit, so the member cannot make it more frequent.
            let source = self.source(&owner);
            if !source.is_deferred {
                source.retry.allow(GATHER_MOST);
            }
            self.owner(&owner).settle(&transaction).await?;
        }
        Ok(())
    }

    /// Tries the backlogs that are due, and commits all applied events together with the position.
    pub(super) async fn commit(&mut self) -> Result<(), Halt> {
        self.flush().await?;
        let confirmation = self.confirmations.take(self.first_needed());
        if let Some(confirmation) = &confirmation {
            self.empty_removed(&confirmation.removed).await?;
        }
        self.tend_audiences().await?;
        self.buffer_incomplete().await?;

        let now = Instant::now();
        let due = self
            .deferred()
            .filter(|(_, source)| source.retry.wait(now).is_zero());
        for owner in Vec::from_iter(due.map(|(owner, _)| owner.clone())) {
            self.owner(&owner).retry().await?;
        }

        for owner in mem::take(&mut self.changed) {
            let source = self.sources.entry(owner.clone()).or_default();
            note_ended(self.plan, &owner, source, source.unsaved.iter());
            source.save(&self.client, &owner).await?;
        }
        if let Some(sql) = &mut self.sql {
            sql.write(&self.client).await?;
        }
        let confirmed_s = confirmation.map(|found| self.seconds_since_begin(found.asked_at));
        self.version =
            state::save_position(&self.client, self.plan, self.next, confirmed_s).await?;
        self.client.batch_execute("COMMIT").await?;

        if let Some(sql) = &mut self.sql {
            sql.on_commit();
        }
        self.begun_at = None;
        self.has_sql_changed = false;
        self.saved_at = Instant::now();
        self.report();

        let confirmed = Reading::Confirmed(self.first_needed().into());
        self.plan.report.record(Task::Copy, confirmed);
        Ok(())
    }

    /// Returns `asked_at` in seconds after the start of the database transaction, so that the
    /// server needs only its own clock. A delay makes the result too early, never late.
    fn seconds_since_begin(&self, asked_at: Instant) -> f64 {
        let begun_at = self.begun_at.expect("a transaction must be open");
        let after = asked_at.saturating_duration_since(begun_at);
        let before = begun_at.saturating_duration_since(asked_at);
        after.as_secs_f64() - before.as_secs_f64()
    }

    fn report(&mut self) {
        self.applied.borrow_mut().note(&self.sources);

        let mut applying = Applying::default();
        for (owner, source) in self.followed() {
            if let Some(fault) = source.pause() {
                applying.paused.insert(plain(owner), fault.to_string());
            }
            for table in source.tables.values().filter(|table| !table.is_absent) {
                match table.condition() {
                    Condition::Ended => applying.ended_tables += 1,
                    Condition::Comparing | Condition::Converting => applying.comparing_tables += 1,
                    Condition::Current | Condition::Paused | Condition::Incomplete => {}
                }
            }
        }

        self.plan.report.applying(applying);
    }

    /// Returns the client, after starting a database transaction if none is open.
    pub(super) async fn begun(&mut self) -> Result<&Client, Halt> {
        if self.begun_at.is_none() {
            self.search_path.review(&self.client).await?;
            self.client.batch_execute(BEGIN).await?;
            self.begun_at = Some(Instant::now());
            self.version.require(&self.client).await?;
        }
        Ok(&self.client)
    }

    pub(super) fn source(&mut self, owner: &str) -> &mut SourceState {
        self.changed.insert(owner.into());
        self.sources.entry(owner.into()).or_default()
    }

    fn owner<'b>(&'b mut self, name: &'b str) -> Owner<'b> {
        self.changed.insert(name.into());
        let source = self.sources.entry(name.into()).or_default();
        Owner::new(self.plan, &self.client, name, source)
    }
}

fn has_only_rows(part: &Part) -> bool {
    part.schemas.is_empty() && part.pieces.is_empty() && part.flaws.is_empty()
}

/// Makes the buffered definitions pending, because their transaction is complete. A fill contains
/// all tables and all their rows, so it replaces everything that was pending.
fn complete_definitions(source: &mut SourceState, is_fill: bool) {
    for name in source.names(|table| is_fill || table.buffered.is_some()) {
        let table = source.table_mut(&name);
        let is_stray = table.buffered.is_none();
        if is_fill {
            table.pending = None;
            table.is_held = false;
            table.is_replaced = true;
        }

        table.complete();
        // `drop_strays` removes a table that the fill does not contain. Until then, it is ignored.
        if is_stray {
            *table = Table::default();
        } else if table.pending.is_none() {
            source.remove_table(&name);
        }
    }
}

/// Tells the operator which of the tables `names` are no longer shared but still have a copy.
fn note_ended<'a>(
    plan: &Plan<'_>,
    owner: &str,
    source: &SourceState,
    names: impl Iterator<Item = &'a String>,
) {
    for name in names {
        let table = source.tables.get(name).filter(|table| !table.is_absent);
        if let Some(reason) = table.and_then(|table| table.newest()?.ended.as_ref()) {
            plan.note(&format!(
                "{owner}.{name} is no longer shared ({reason}). Its copy keeps the last rows"
            ));
        }
    }
}

/// In another encoding, some characters cannot be stored, or lengths are counted in bytes.
async fn require_utf8(client: &Client) -> Result<(), Halt> {
    let ask = "SELECT current_setting('server_encoding')";
    let encoding: String = client.value(ask, &[]).await?;
    if encoding == "UTF8" {
        return Ok(());
    }
    Err(Halt::stop(
        format!("this database has the encoding {encoding}, but shared tables need UTF8"),
        "use another database, for example: createdb --encoding UTF8 --locale C --template \
         template0 NAME",
    ))
}

/// Returns whether the replicated tables must be reloaded from a certified state, because following
/// events is not enough to satisfy the options in `plan`. Fails if those options are incompatible
/// with the stored state.
fn is_fill_due(plan: &Plan<'_>, stored: Option<&Stored>) -> Result<bool, Halt> {
    let Some(stored) = stored else {
        // A complete history has to be built by replaying all events. That is impossible if this
        // ledger started from another ledger's state, because no event describes the inherited
        // rows.
        return Ok(!plan.has_history || Restore::of(plan).is_some());
    };

    if stored.chain != plan.chain() {
        let next =
            format!("check --dir. If this ledger is the successor of the other one, {FILL_AGAIN}");
        return Err(Halt::stop(
            "the copies in this database belong to another ledger",
            next,
        ));
    }

    if stored.has_history && !plan.has_history {
        let next = "add --history to keep recording history, or --again to stop recording it";
        return Err(Halt::stop(
            "this database records history, but --history was not given",
            next,
        ));
    }

    Ok(plan.has_history != stored.has_history || !stored.excepted.is_subset(&plan.excepted))
}
