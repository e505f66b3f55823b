//! Maintains the schema `ledger`, through which applications read and write the ledger in SQL. See
//! `docs/use/sql.md`.
//!
//! `copies` keeps spaces and agreements as tables, and `outbox` sends and settles requests. Both
//! get their events from the writer of the shared tables, and commit together with it. Each has its
//! own position, because a reload of some tables must not make the others skip events. Work that
//! waits for members runs beside the writer, in sessions of its own.

mod action;
mod agreements;
mod backfill;
mod check;
mod check_agreements;
mod checks;
mod columns;
mod copies;
mod displaced;
mod fetch;
mod figures;
mod history;
mod json;
mod listing;
mod names;
mod orphans;
mod outbox;
mod private;
mod reload;
mod rights;
mod row;
mod rulebook;
mod schedule;
mod state;
mod table;
mod terms;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use consortium_api::{Event, SignerEntry};
use consortium_client::confidential::ConfidentialError;
use consortium_client::{AskError, ClientError, Page};
use consortium_health::{Reading, Task};
use consortium_records::{Query, Range, TABLES};
use tokio::sync::Notify;
use tokio_postgres::Client;

pub(super) use self::check::check;
pub(super) use self::columns::COLUMNS_TRIGGER;
use self::copies::Copies;
use self::outbox::Outbox;
pub(super) use self::row::IN_BREACH;
pub(super) use self::state::Saved;
pub use self::state::table_for;
pub(super) use self::table::Table;
use super::{Plan, migrate, recent};
use crate::Halt;
use crate::halt::plain;
use crate::statements::Statements;

/// The tasks that share the session of `upkeep`, and therefore its errors.
pub(super) const UPKEEP_TASKS: [Task; 5] = [
    Task::Check,
    Task::CheckErasures,
    Task::Settle,
    Task::Fetch,
    Task::Clean,
];

/// The options for the schema `ledger`.
#[derive(Clone, Debug, Default)]
pub struct SqlOptions {
    /// The prefixes of the spaces to copy, by the names of their tables (`--spaces`).
    pub spaces: BTreeMap<String, String>,
    /// Whether to copy the rulebook's spaces, and to add typed columns even to the tables that
    /// `spaces` has created (`--rulebook`).
    pub has_rulebook: bool,
    /// Whether to copy forgettable values (`--forgettable`).
    pub has_forgettable: bool,
    /// Whether to send the requests in the outbox (`--outbox`).
    pub has_outbox: bool,
    /// The prefixes that the outbox may write besides those of the spaces (`--writes-under`).
    pub writes_under: Vec<String>,
    /// The keystore in which the outbox remembers confidential spaces.
    pub keystore: PathBuf,
    /// The arguments with which another command selects the same ledger and key.
    pub ledger_arguments: Vec<String>,
    /// How long a settled request is kept (`--keep-requests`).
    pub requests_kept_for: Duration,
    /// The member in `--dir`, whose agreements are copied unless the key belongs to another one.
    pub member: Option<String>,
}

impl SqlOptions {
    /// Returns whether the options ask for the schema `ledger`.
    pub fn needs_schema(&self) -> bool {
        self.has_outbox || self.has_rulebook || !self.spaces.is_empty()
    }

    /// Returns whether the rulebook's spaces are copied. An outbox for which the operator has named
    /// prefixes does not imply that, because the partners could then widen what it may write.
    fn follows_rulebook(&self) -> bool {
        self.has_rulebook || self.has_outbox && !self.names_prefixes()
    }

    fn names_prefixes(&self) -> bool {
        !self.spaces.is_empty() || !self.writes_under.is_empty()
    }
}

/// The signals between the writer and its background tasks.
#[derive(Default)]
pub(super) struct Signals {
    /// Wakes the sender if it waits for requests to be settled.
    sender: Notify,
    erasures: Notify,
    fetcher: Notify,
}

/// The state of the schema `ledger`, with the changes that have not been written yet.
pub(super) struct Sql<'a> {
    plan: &'a Plan<'a>,
    signals: &'a Signals,
    copies: Copies<'a>,
    outbox: Option<Outbox>,
    /// The tables that the open database transaction changes.
    changed: BTreeSet<String>,
}

impl<'a> Sql<'a> {
    /// Creates or loads the schema in the open transaction. Returns `None` if it does not exist and
    /// is not wanted.
    pub(super) async fn open(
        plan: &'a Plan<'a>,
        signals: &'a Signals,
        client: &Client,
    ) -> Result<Option<Self>, Halt> {
        let saved = state::load(client).await?;
        if saved.is_none() && !plan.sql.needs_schema() {
            return Ok(None);
        }

        let now = present(plan, 0).await?;
        let signer = own_signer(plan).await;
        let member = signer.map(|signer| signer.member);
        let member = member.or_else(|| plan.sql.member.clone());

        rights::require_ownership(client).await?;
        let mut copies = Copies::open(plan, client, saved, &now, member.clone()).await?;
        if migrate::agreements(client).await? {
            copies.saved.are_agreements_stale = true;
            copies.saved.save(client).await?;
        }
        let outbox = Outbox::open(plan, client, &now, member, &copies.saved).await?;
        // `upkeep` reports the problems that remain.
        rights::review(client, plan.report, outbox.is_some()).await?;
        if outbox.is_some() && !plan.sql.has_outbox {
            plan.report.warning(
                "the requests in ledger.outbox are not sent, because apply runs without --outbox. \
                 Restart it with that option to send them",
            );
        }

        Ok(Some(Self {
            plan,
            signals,
            copies,
            outbox,
            changed: BTreeSet::new(),
        }))
    }

    /// Returns the sequence number of the first event that is still needed.
    pub(super) fn next(&self) -> u64 {
        let outbox = self.outbox.as_ref().map(Outbox::next);
        self.copies.saved.next.min(outbox.unwrap_or(u64::MAX))
    }

    /// Takes the next event, and returns whether it should be committed soon.
    pub(super) async fn take(&mut self, event: &Event) -> Result<bool, Halt> {
        let settles = self
            .outbox
            .as_mut()
            .is_some_and(|outbox| outbox.take(event));
        self.plan.ledger.include(event.height);
        Ok(self.copies.take(event).await? || settles)
    }

    /// Returns whether to commit before the next event is taken.
    pub(super) fn is_urgent(&self) -> bool {
        self.copies.is_urgent() || self.outbox.as_ref().is_some_and(Outbox::is_full)
    }

    /// Returns the time until a commit has work to do even without an event.
    pub(super) fn until_due(&self) -> Option<Duration> {
        self.copies.until_due()
    }

    /// Moves the parts that need the pruned event `sequence` to the present.
    pub(super) async fn skip(&mut self, sequence: u64) -> Result<(), Halt> {
        let now = present(self.plan, sequence + 1).await?;
        if self.copies.saved.next <= sequence {
            self.copies.skip_to(&now);
        }
        if let Some(outbox) = self
            .outbox
            .as_mut()
            .filter(|outbox| outbox.next() <= sequence)
        {
            outbox.skip_to(&now);
        }
        Ok(())
    }

    /// Writes all changes and both positions in the open transaction.
    pub(super) async fn write(&mut self, client: &Client) -> Result<(), Halt> {
        let writable = self.copies.saved.writable();
        self.changed = self.copies.write(client).await?;
        if self.plan.sql.has_outbox && self.copies.saved.writable() != writable {
            outbox::set_prefixes(self.plan, client, &self.copies.saved, false).await?;
        }

        if let Some(outbox) = &mut self.outbox
            && outbox.write(client).await?
        {
            self.changed.insert("outbox".into());
        }

        if !self.changed.is_empty() {
            let notify = "SELECT pg_notify('ledger', name) FROM unnest($1) name";
            let names = Vec::from_iter(&self.changed);
            client.run(notify, &[&names]).await?;
        }
        Ok(())
    }

    /// Wakes the tasks for which the commit may have made work.
    pub(super) fn on_commit(&mut self) {
        self.signals.sender.notify_one();
        if self.outbox.as_mut().is_some_and(Outbox::take_erasures) {
            self.signals.erasures.notify_one();
        }
        if self.plan.sql.has_forgettable && !self.changed.is_empty() {
            self.signals.fetcher.notify_one();
        }
    }
}

/// Says which tasks of [`work`] must show progress, even if they never get a session.
pub(super) fn expect_tasks(plan: &Plan<'_>, sql: Option<&Sql<'_>>) {
    let has_schema = sql.is_some();
    for (task, is_expected) in [
        (Task::Check, has_schema),
        (Task::Clean, has_schema),
        (Task::Fetch, has_schema && plan.sql.has_forgettable),
        (Task::Send, plan.sql.has_outbox),
        (Task::CheckErasures, plan.sql.has_outbox),
        (Task::Settle, sql.is_some_and(|sql| sql.outbox.is_some())),
    ] {
        let reading = if is_expected {
            Reading::Expected
        } else {
            Reading::Ended
        };
        plan.report.record(task, reading);
    }
}

/// Runs the tasks that work beside the writer. Their errors never stop the copies.
pub(super) async fn work(plan: &Plan<'_>, signals: &Signals) -> ! {
    tokio::select! {
        never = outbox::send(plan, signals), if plan.sql.has_outbox => never,
        never = upkeep::run(plan, signals) => never,
    }
}

/// Returns a page of the newest state, which includes all events below `next`.
async fn present(plan: &Plan<'_>, next: u64) -> Result<Page, Halt> {
    let any = Query::Spaces(Range::of(TABLES)).limited(1);
    recent::page(plan, &any, next, false).await
}

/// Returns the names of our key according to most members, if it has any.
async fn own_signer(plan: &Plan<'_>) -> Option<SignerEntry> {
    let key = plan.reader()?;
    let members = &plan.ledger.members;
    let lists = members.ask_most(|api, limit| async move { api.signers(limit).await });
    let lists = lists.await;

    let entries = Vec::from_iter(
        lists
            .iter()
            .flatten()
            .filter_map(|list| list.entry_of(&key)),
    );
    let votes = |entry: &&&SignerEntry| {
        entries
            .iter()
            .filter(|other| other.name == entry.name)
            .count()
    };
    entries
        .iter()
        .max_by_key(votes)
        .map(|entry| (*entry).clone())
}

/// Returns why a read was refused. A writer can make the members refuse a read for ever,
/// for example by closing the key, and that must not stop the copies.
fn problem_of_read(error: AskError) -> Result<String, Halt> {
    if let AskError::Problem(problem) = error {
        return problem_of(ClientError::Refused { problem }.into());
    }
    Err(error.into())
}

/// Returns why one value or request cannot be handled, or fails if `error` is not about it.
fn problem_of(error: ConfidentialError) -> Result<String, Halt> {
    let ConfidentialError::Client(error) = error else {
        return Ok(plain(&error.to_string()));
    };

    if let ClientError::Refused { problem } = &error
        && !problem.passes()
        && !error.is_access_denied()
    {
        return Ok(plain(&problem.message));
    }
    if matches!(error, ClientError::TooLong { .. } | ClientError::Conflict) {
        return Ok(error.to_string());
    }
    Err(error.into())
}
