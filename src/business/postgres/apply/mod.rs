//! The `apply` command, which maintains copies of other members' tables in a local database.
//!
//! All of its state is in that database. At startup and after every transient error, it reads its
//! position from there and follows the ledger's events. Readers of the copies see only whole
//! transactions, in ledger order. `writer` assembles the transactions, and `owner` applies them, or
//! pauses a member whose changes cannot be applied. `alter` alters the copies, `fill` reloads
//! them from a certified state, `removed` empties them after a vote, and `check` verifies them.
//! `audience` decrypts the tables that are shared for our key only, and presents each audience to
//! the rest as if it were another member.
//! `sql` maintains the tables of spaces and the outbox from the same events, and `migrate` brings
//! the stored objects and state up to date. Applications read each copy through its `front`, which
//! refuses a query unless `confirmations` has shown that the copy is current.

mod abandoned;
mod alter;
mod audience;
mod backlog;
mod buffer;
mod canonical;
mod check;
mod confirmations;
mod copy;
mod fault;
mod fields;
mod fill;
mod front;
mod history;
mod inspection;
mod migrate;
mod namespace;
mod owner;
mod prepared;
mod reads;
mod recent;
mod removed;
mod restored;
mod retry;
mod rows;
mod search_path;
mod skipped;
mod snapshot;
mod sql;
mod state;
mod strays;
mod table;
mod views;
mod watch;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consortium_api::{Chosen, EventFilter, ProblemCode};
use consortium_client::{AskError, Tail};
use consortium_health::{Reading, Task};
use consortium_machine::business_mutants::Bug;
use consortium_tables::split_owner;
use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, timeout};

pub use self::check::{Checked, check};
use self::confirmations::Confirmations;
use self::sql::Signals;
pub use self::sql::{SqlOptions, table_for};
pub use self::table::Condition;
use self::watch::Applied;
use self::writer::Writer;
use super::compare::LedgerReader;
use super::halt::{persist, plain};
use super::{Address, Halt, Report};

/// Several ledger events are applied in one database transaction. It is committed when no new event
/// arrives for this long, or after `GATHER_MOST` at the latest.
const PAUSE: Duration = Duration::from_millis(1);
const GATHER_MOST: Duration = Duration::from_millis(200);
/// How often `apply` saves its position while neither a table changes nor a confirmation arrives.
/// That also shows that it can still write.
const IDLE_EVERY: Duration = Duration::from_secs(5);

/// The options of `apply`.
pub struct Plan<'a> {
    /// The destination database.
    pub address: Address,
    /// The members to read from, and the rules for verifying their responses.
    pub ledger: LedgerReader,
    /// The members and audiences whose tables are excluded (`--except`).
    pub excepted: BTreeSet<String>,
    /// The database schemas that the operator has chosen, by member (`--schema`).
    pub schemas: BTreeMap<String, String>,
    /// Whether to discard the columns and tables that their owners remove (`--drop-removed`).
    pub drops_removed: bool,
    /// Whether to keep the earlier versions of rows (`--history`).
    pub has_history: bool,
    /// Whether to start by reloading the copies (`--again`).
    pub is_again: Cell<bool>,
    /// The spaces to copy, and the outbox.
    pub sql: SqlOptions,
    /// Receives progress and warnings.
    pub report: &'a dyn Report,
}

impl Plan<'_> {
    /// Prints a note, which may contain names that other members have chosen.
    fn note(&self, text: &str) {
        self.report.note(&plain(text));
    }

    /// Returns whether `--except` names `owner`, or the member of the audience `owner`.
    fn is_excepted(&self, owner: &str) -> bool {
        let member = split_owner(owner).map(|(member, _)| member);
        self.excepted.contains(owner) || member.is_some_and(|member| self.excepted.contains(member))
    }
}

/// Applies changes until an error needs the operator, and returns that error.
pub fn run<'a>(plan: &'a Plan<'a>) -> LocalBoxFuture<'a, Halt> {
    // Boxing compiles the loop in this crate, which is optimised more than the command line.
    Box::pin(async move {
        let applied = RefCell::default();
        tokio::select! {
            halt = persist(plan.report, async || round(plan, &applied).await) => halt,
            never = watch::watch(plan, &applied) => match never {},
            never = audience::announce(plan) => match never {},
        }
    })
}

async fn round(plan: &Plan<'_>, applied: &RefCell<Applied>) -> Result<!, Halt> {
    if Bug::ReconnectIsProgress.is_planted() {
        for task in [Task::Copy, Task::Send]
            .into_iter()
            .chain(sql::UPKEEP_TASKS)
        {
            plan.report.record(task, Reading::Settled);
        }
    }

    let signals = Signals::default();
    let confirmations = Confirmations::default();
    let (mut writer, is_fill_due) = Writer::open(plan, applied, &signals, &confirmations).await?;
    let has_sql = writer.sql.is_some();
    plan.report.opened();
    sql::expect_tasks(plan, writer.sql.as_ref());

    tokio::select! {
        result = keep_up(plan, &mut writer, is_fill_due) => result,
        never = confirmations.collect(plan, applied) => match never {},
        never = sql::work(plan, &signals), if has_sql => match never {},
    }
}

async fn keep_up(
    plan: &Plan<'_>,
    writer: &mut Writer<'_>,
    mut is_fill_due: bool,
) -> Result<!, Halt> {
    loop {
        if is_fill_due {
            fill::fill(plan, writer).await?;
            plan.is_again.set(false);
        } else {
            // This confirms the position, and loads the tables of new spaces, without which their
            // events cannot be read.
            writer.commit().await?;
        }

        let place = plain(plan.address.database());
        plan.report
            .note(&format!("applies the shared tables to {place}"));

        // Request all events, without a filter. In a filtered stream, we could not detect that a
        // member had withheld an event.
        let mut all = EventFilter::default();
        all.has_hex_operations = true;
        let ledger = &plan.ledger;
        let from = writer.first_needed();
        let events = ledger
            .members
            .events_for(plan.reader(), from, &ledger.rules);
        let mut events = events.only(all);

        let Err(error) = follow(&mut events, writer).await?;
        if !error.has_code(ProblemCode::Pruned) {
            return Err(error.into());
        }

        is_fill_due = writer.next <= events.position();
        if let Some(sql) = &mut writer.sql {
            sql.skip(events.position()).await?;
        }
    }
}

/// Applies events until the event stream fails, and then commits the events received so far. The
/// stream's error is returned as `Ok(Err(_))`.
async fn follow(events: &mut Tail, writer: &mut Writer<'_>) -> Result<Result<!, AskError>, Halt> {
    let mut first = None;
    let mut read_ahead = None;
    loop {
        let until_save = if first.is_some() { PAUSE } else { IDLE_EVERY };
        let patience = writer.until_retry().unwrap_or(until_save).min(until_save);
        let next_step = async {
            match read_ahead.take() {
                Some(step) => Some(step),
                None => timeout(patience, events.step()).await.ok(),
            }
        };
        let step = tokio::select! {
            biased;
            step = next_step => step,
            () = writer.confirmations.arrival() => None,
            watched = writer.watch_position() => match watched? {},
        };

        let is_due = match step {
            Some(Ok(step)) => {
                if let Chosen::Event(event) = &step
                    && writer.take(event).await?
                {
                    first.get_or_insert_with(Instant::now);
                }
                writer.advance_to(step.last() + 1);
                let waited = first.map(|first| first.elapsed() > GATHER_MOST);
                waited.unwrap_or(writer.saved_at.elapsed() > IDLE_EVERY) || writer.is_urgent()
            }
            Some(Err(error)) => return writer.commit().await.map(|()| Err(error)),
            None => true,
        };

        if is_due {
            read_ahead = commit_and_read(events, writer).await?;
            first = None;
        }
    }
}

/// Commits, and returns the next step of `events` if it has arrived in the meantime. Events are
/// fetched and verified in batches, so this prepares a whole batch while the database is writing.
async fn commit_and_read(
    events: &mut Tail,
    writer: &mut Writer<'_>,
) -> Result<Option<Result<Chosen, AskError>>, Halt> {
    let mut commit = Box::pin(writer.commit());
    tokio::select! {
        biased;
        committed = &mut commit => committed.map(|()| None),
        step = events.step() => commit.await.map(|()| Some(step)),
    }
}
