//! Applies ledger events to the database. Each database commit contains the changes of many events,
//! together with the new position in the event stream.
//!
//! A large source transaction arrives in several parts. The parts are buffered in the database
//! until the last one arrives, so a member that stops halfway does not block the other members.
//!
//! A schema change can make `apply` stop with an error. All earlier events are therefore committed
//! before a schema change is attempted.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use consortium_api::DetailedEvent;
use consortium_tables::{Change, Part, Stamp};
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::super::connect::{alone, qualified, session};
use super::super::halt::plain;
use super::batch::{self, Batch};
use super::state::{self, Kept, Source, Waiting};
use super::strays::{self, Tables};
use super::watch::Applied;
use super::{FILL_AGAIN, Plan, copies, stop_at};

/// Commits can be asynchronous, because the position is saved with the rows. If a crash loses a
/// commit, its events are simply applied again.
const SETTINGS: &str = "SET consortium.applies = on; SET synchronous_commit = off";
/// The number of bytes of rows that are gathered before they are written.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Progress is shown for transactions with at least this many rows.
const SHOWN_ROWS: u64 = 50_000;

/// The database session that writes the copies.
pub(super) struct Writer<'a> {
    plan: &'a Plan<'a>,
    applied: &'a RefCell<Applied>,
    client: Client,
    /// The sequence number of the next event to apply.
    pub(super) next: u64,
    /// The value of `next` at the last database commit.
    saved: Option<u64>,
    pub(super) saved_at: Instant,
    is_begun: bool,
    sources: BTreeMap<String, Source>,
    changed: BTreeSet<String>,
    batch: Batch,
}

impl<'a> Writer<'a> {
    /// Connects and loads the stored state. Also returns whether the copies must first be reloaded
    /// from a certified state.
    pub(super) async fn open(
        plan: &'a Plan<'a>,
        applied: &'a RefCell<Applied>,
    ) -> Result<(Self, bool), Halt> {
        let client = session(&plan.address).await?;
        alone(&client, "apply").await?;
        client.batch_execute(SETTINGS).await?;
        if !state::is_set_up(&client).await? {
            state::set_up(&client).await?;
        }
        let kept = state::load(&client).await?;
        let is_fill_due = plan.is_again.get() || is_fill_due(plan, kept.as_ref())?;
        // If the stored position belongs to another ledger, ignore it and start at event 0.
        let chain = plan.ledger.rules.chain().to_string();
        let here = kept.as_ref().filter(|kept| kept.chain == chain);
        let next = here.map_or(0, |kept| kept.next);
        let (saved, sources) = kept.map(|kept| (kept.next, kept.sources)).unzip();
        let sources = sources.unwrap_or_default();
        applied.borrow_mut().note(&sources);
        let writer = Self {
            plan,
            applied,
            client,
            next,
            saved,
            saved_at: Instant::now(),
            is_begun: false,
            sources,
            changed: BTreeSet::new(),
            batch: Batch::new(plan.has_history),
        };
        Ok((writer, is_fill_due))
    }

    /// Returns whether the current position has been committed.
    pub(super) fn is_saved(&self) -> bool {
        self.saved == Some(self.next)
    }

    /// Applies `event`, and returns whether it changed a shared table. The caller advances `next`.
    pub(super) async fn take(&mut self, event: &DetailedEvent) -> Result<bool, Halt> {
        let parts = Part::of_event(event, |owner| !self.plan.excepted.contains(owner));
        let parts = parts.map_err(|why| stop_at(&why.owner, &why, FILL_AGAIN))?;
        if parts.is_empty() {
            return Ok(false);
        }
        let may_stop = |(owner, part): (&String, &Part)| {
            let waiting = self.sources.get(owner).and_then(|it| it.waiting.as_ref());
            let has_schemas = waiting.is_some_and(|waiting| !waiting.schemas.is_empty());
            !self.stays_open(owner, part) && (has_schemas || !part.schemas.is_empty())
        };
        if parts.iter().any(may_stop) {
            self.commit().await?;
        }
        let stamp = Stamp::of(event);
        self.applied.borrow_mut().works_on(stamp.time_us);
        for (owner, part) in parts {
            if self.stays_open(&owner, &part) {
                self.put_aside(&owner, part).await?
            } else {
                self.finish(&owner, part, &stamp).await?
            }
        }
        Ok(true)
    }

    fn stays_open(&self, owner: &str, part: &Part) -> bool {
        let waits = || {
            self.sources
                .get(owner)
                .is_some_and(|it| it.waiting.is_some())
        };
        part.position.as_ref().map_or_else(waits, |it| it.is_open())
    }

    /// Starts reloading the tables of `owner`, and discards any buffered parts of its unfinished
    /// transaction. The parts that follow contain all of its rows.
    pub(super) async fn begin_fill(&mut self, owner: &str) -> Result<(), Halt> {
        self.forget_parts(owner).await?;
        self.source(owner).waiting = Some(Waiting {
            is_fill: true,
            ..Waiting::default()
        });
        Ok(())
    }

    /// Drops the local copies of tables that the newly loaded ledger state does not contain, and
    /// deletes their metadata. `shared` lists the tables in that state.
    pub(super) async fn drop_strays(&mut self, shared: &Tables) -> Result<(), Halt> {
        self.flush().await?;
        let plan = self.plan;
        let strays = strays::find(&self.client, &self.sources, &plan.excepted, shared).await?;
        for (owner, tables) in &strays {
            for table in tables {
                // If our metadata does not list this table's name, drop the table only with
                // `--again`. An operator may have renamed it in order to keep it.
                if plan.is_again.get() || self.sources[owner].schemas.contains_key(table) {
                    let name = qualified(owner, table);
                    let statement = format!("DROP TABLE {name}");
                    let dropped = self.client.batch_execute(&statement).await;
                    dropped.map_err(|error| batch::at_fault(owner, table, error))?;
                    let note = format!("drops {name}, because the ledger has no such table");
                    plan.report.note(&plain(&note));
                }
            }
        }
        let mut owners: Vec<String> = self.sources.keys().cloned().collect();
        owners.retain(|owner| !plan.excepted.contains(owner));
        for owner in &owners {
            if let Some(tables) = shared.get(owner) {
                let known = &mut self.source(owner).schemas;
                known.retain(|table, _| tables.contains(table));
            } else {
                self.forget_parts(owner).await?;
                *self.source(owner) = Source::default();
            }
        }
        Ok(())
    }

    /// Buffers one part of a source transaction that was split over several ledger operations,
    /// until the last part arrives.
    pub(super) async fn put_aside(&mut self, owner: &str, part: Part) -> Result<(), Halt> {
        let waiting = self.source(owner).wait_with(owner, part.schemas)?;
        if part.changes.is_empty() {
            return Ok(());
        }
        waiting.rows += part.changes.len() as u64;
        waiting.parts += 1;
        let number = waiting.parts;
        let changes =
            serde_json::to_vec(&part.changes).expect("row changes must serialise to JSON");
        let values = [
            (&owner as _, Type::TEXT),
            (&number as _, Type::INT8),
            (&changes as _, Type::BYTEA),
        ];
        let keep = "INSERT INTO consortium.parts VALUES ($1, $2, $3)";
        self.begun().await?.execute_typed(keep, &values).await?;
        Ok(())
    }

    /// Applies the transaction of `owner` that consists of the buffered parts and `last`.
    pub(super) async fn finish(&mut self, owner: &str, last: Part, at: &Stamp) -> Result<(), Halt> {
        let source = self.source(owner);
        source.wait_with(owner, last.schemas)?;
        let mut waiting = source.waiting.take().unwrap_or_default();
        if let Some(position) = last.position {
            (source.position, source.height) = (position, at.height);
        }

        for (table, schema) in mem::take(&mut waiting.schemas) {
            self.flush().await?;
            let known = &mut self.sources.entry(owner.into()).or_default().schemas;
            let copy = (owner, &table[..]);
            copies::adopt(&self.client, copy, (known, &schema), waiting.is_fill).await?;
            known.insert(table, schema);
        }
        if waiting.parts > 0 {
            self.replay(owner, &waiting, at).await?;
        }
        self.add(owner, last.changes, at).await?;
        if waiting.is_fill && self.plan.has_history {
            self.flush().await?;
            batch::bury(&self.client, (owner, &self.sources[owner]), at).await?;
        }
        Ok(())
    }

    async fn replay(&mut self, owner: &str, waiting: &Waiting, at: &Stamp) -> Result<(), Halt> {
        let (report, mut done) = (self.plan.report, 0);
        if waiting.rows >= SHOWN_ROWS {
            report.begin("write", waiting.rows);
        }
        for number in 1..=waiting.parts {
            let take = "DELETE FROM consortium.parts WHERE owner = $1 AND number = $2 \
                        RETURNING changes";
            let values = [(&owner as _, Type::TEXT), (&number as _, Type::INT8)];
            let part = self.begun().await?.query_typed_opt(take, &values).await?;
            let changes = part.and_then(|part| serde_json::from_slice(part.get(0)).ok());
            let lost = || Halt::stop("a part is missing from consortium.parts", FILL_AGAIN);
            let changes: Vec<Change> = changes.ok_or_else(lost)?;
            done += changes.len() as u64;
            self.add(owner, changes, at).await?;
            report.advance(done);
        }
        report.end();
        Ok(())
    }

    async fn add(&mut self, owner: &str, changes: Vec<Change>, at: &Stamp) -> Result<(), Halt> {
        self.batch.add(owner, changes, at);
        if self.batch.bytes() > BATCH_BYTES_MAX {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Commits all applied events together with the position.
    pub(super) async fn commit(&mut self) -> Result<(), Halt> {
        self.flush().await?;
        let changed = mem::take(&mut self.changed);
        let changed = self.sources.iter().filter(|(it, _)| changed.contains(*it));
        state::save(&self.client, (self.plan, self.next), changed).await?;
        self.client.batch_execute("COMMIT").await?;
        (self.is_begun, self.saved, self.saved_at) = (false, Some(self.next), Instant::now());
        self.applied.borrow_mut().note(&self.sources);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Halt> {
        self.begun().await?;
        let batch = mem::replace(&mut self.batch, Batch::new(self.plan.has_history));
        batch.write(&self.client, &self.sources).await
    }

    async fn forget_parts(&mut self, owner: &str) -> Result<(), Halt> {
        let forget = "DELETE FROM consortium.parts WHERE owner = $1";
        let client = self.begun().await?;
        client
            .execute_typed(forget, &[(&owner, Type::TEXT)])
            .await?;
        Ok(())
    }

    /// Returns the client, after starting a database transaction if none is open.
    pub(super) async fn begun(&mut self) -> Result<&Client, Halt> {
        if !mem::replace(&mut self.is_begun, true) {
            self.client.batch_execute("BEGIN").await?;
        }
        Ok(&self.client)
    }

    fn source(&mut self, owner: &str) -> &mut Source {
        self.changed.insert(owner.into());
        self.sources.entry(owner.into()).or_default()
    }
}

/// Returns whether the replicated tables must be reloaded from a certified state, because following
/// events is not enough to satisfy the options in `plan`. Fails if those options are incompatible
/// with the stored state.
fn is_fill_due(plan: &Plan<'_>, kept: Option<&Kept>) -> Result<bool, Halt> {
    let rules = &plan.ledger.rules;
    let Some(kept) = kept else {
        // A complete history has to be built by replaying all events. That is impossible if this
        // ledger started from another ledger's state, because no event describes the inherited
        // rows.
        let is_successor = rules.genesis().is_some_and(|it| it.successor_of.is_some());
        return Ok(!plan.has_history || is_successor);
    };
    if kept.chain != rules.chain().to_string() {
        let next =
            format!("check --dir. If this ledger is the successor of the other one, {FILL_AGAIN}");
        return Err(Halt::stop(
            "the copies in this database belong to another ledger",
            next,
        ));
    }
    if kept.has_history && !plan.has_history {
        let next = "add --history to keep recording history, or --again to stop recording it";
        return Err(Halt::stop(
            "this database records history, but --history was not given",
            next,
        ));
    }
    Ok(plan.has_history != kept.has_history || !kept.excepted.is_subset(&plan.excepted))
}
