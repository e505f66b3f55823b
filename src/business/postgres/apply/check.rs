//! The `apply --check` command, which compares the copies with the certified state of the ledger.
//!
//! It reads one database snapshot and writes nothing, so `apply` can keep running. The list of
//! tables, their columns and their rows all come from verified proofs. If a copy is migrated after
//! the snapshot was taken, the check starts again (see `snapshot`).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use consortium_records::{Query, Range, TABLES};
use consortium_tables::{Place, Position, Row, Schema, is_table_name};
use futures_util::TryStreamExt;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::copy::TableCopy;
use super::fault::FILL_AGAIN;
use super::snapshot::{self, Lock, Snapshot};
use super::state::{self, SourceState, Stored};
use super::table::Condition;
use super::watch::{audience_positions, positions};
use super::{Plan, audience, migrate, recent, sql, strays};
use crate::Halt;
use crate::compare::State;
use crate::connect::{Access, quoted, session};
use crate::halt::plain;

/// The maximum number of differing rows that are listed for each table. The rest are only counted.
const NAMED_MAX: usize = 10;
/// The interval between attempts to get a comparable database snapshot, for up to `ALIGNED_WITHIN`.
/// An attempt fails if `apply` last committed in the middle of a ledger block, because no
/// certificate covers such a state.
const AGAIN: Duration = Duration::from_millis(30);
const ALIGNED_WITHIN: Duration = Duration::from_secs(10);
/// The number of snapshots that a check tries. In the last one, it reports the tables that were
/// altered and compares the rest, so that one member's migrations cannot prevent a check.
const SNAPSHOTS_MAX: usize = 5;

/// Reported instead of a row's key if the ledger does not have the table at all.
pub(super) const WHOLE_TABLE: &str = "(whole table)";
pub(super) const NOT_ON_LEDGER: &str = "not on the ledger";
pub(super) const MISSING: &str = "missing";
pub(super) const CHANGED: &str = "changed";

/// The result of checking one table.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Checked {
    /// The name of the table.
    pub table: String,
    /// Whether the copy follows the owner's table. A copy that is `converting` is not compared.
    pub state: Condition,
    /// Why the owner's tables are paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<String>,
    /// Why the table is incomplete, or was only partly compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The height of the state with which the table was compared.
    pub height: u64,
    /// The number of row changes that the table's owner shared after `height`. They have not been
    /// applied to this database yet. For a table in the schema `ledger`, it is the number of events
    /// after the saved position of `apply`, whether or not they concern that table.
    pub behind: u64,
    /// The number of rows that were compared.
    pub rows: u64,
    /// The number of rows that differ.
    pub differences_count: u64,
    /// The first differing keys, each with `missing`, `changed` or `not on the ledger`.
    pub differences: BTreeMap<String, &'static str>,
}

/// Compares every replicated table with the ledger. It uses the history and exclusion options that
/// `apply` stored in the database, and ignores those in `plan`.
pub async fn check(mut plan: Plan<'_>) -> Result<Vec<Checked>, Halt> {
    let client = session(&plan.address, Access::Read).await?;
    // Even a query fails if PostgreSQL cannot read the function of an index.
    super::search_path::widen(&client).await?;

    let mut snapshots_count = 0;
    loop {
        let state = aligned(&mut plan, &client).await?;
        snapshots_count += 1;

        let snapshot = Snapshot::new(&client, snapshots_count == SNAPSHOTS_MAX);
        let all = check_snapshot(&plan, &snapshot, state).await?;
        if !snapshot.is_abandoned() {
            return Ok(all);
        }

        client.batch_execute("ROLLBACK").await?;
        plan.report
            .note("a copy was altered during the check, so the check starts again");
    }
}

async fn check_snapshot(
    plan: &Plan<'_>,
    snapshot: &Snapshot<'_>,
    state: Aligned,
) -> Result<Vec<Checked>, Halt> {
    let Aligned {
        stored,
        height,
        unaligned,
    } = state;

    let mut shared = BTreeMap::from_iter(positions(plan, height).await?);
    let (mut audiences, _) = audience::search(plan, height, |_| false).await?;
    audiences.extend(stored.sources.keys().cloned());
    shared.extend(audience_positions(plan, &audiences, height).await);

    let is_copied = |owner: &String| {
        let source = stored.sources.get(owner);
        source.is_some_and(|source| {
            source.height > 0
                || source.pause().is_some()
                || source.waiting.is_some()
                || source.is_abandoned()
        })
    };
    if let Some(owner) = shared.keys().find(|owner| !is_copied(owner)) {
        return Err(Halt::stop(
            format!("the tables of {owner} have not been copied to this database yet"),
            "run consortium apply until it has caught up, then check again",
        ));
    }

    let rows = shared.values().map(|position| position.totals.held);
    plan.report
        .begin("check", rows.fold(0, u64::saturating_add));
    let mut checker = Checker {
        plan,
        snapshot,
        unaligned,
        rows_done: 0,
    };
    let mut all = Vec::new();
    for (owner, source) in &stored.sources {
        if !plan.is_excepted(owner) {
            all.extend(checker.member(owner, source, shared.get(owner)).await?);
        }
    }

    plan.report.end();
    all.extend(sql::check(plan, snapshot).await?);
    Ok(all)
}

/// Compares the copies in one database snapshot with the ledger.
struct Checker<'a> {
    plan: &'a Plan<'a>,
    snapshot: &'a Snapshot<'a>,
    unaligned: BTreeSet<String>,
    rows_done: u64,
}

impl Checker<'_> {
    /// Checks the tables of `owner`, whose position on the ledger is `now`.
    async fn member(
        &mut self,
        owner: &str,
        source: &SourceState,
        now: Option<&Position>,
    ) -> Result<Vec<Checked>, Halt> {
        if source.is_abandoned() {
            return Ok(vec![Checked {
                table: format!("{owner}.*"),
                state: Condition::Ended,
                height: source.height,
                ..Checked::default()
            }]);
        }

        // A member can leave a transaction open forever. We must still check the other members.
        let is_incomplete =
            self.unaligned.contains(owner) || source.height == 0 && source.waiting.is_some();
        let incomplete = || plain(&format!("the last changes of {owner} are incomplete"));
        let is_unreadable = source.subscription.is_some() && now.is_none() && source.height > 0;
        let unreadable = || {
            plain(&format!(
                "this key cannot read the tables of {owner} at present"
            ))
        };
        let paused = source.pause().map(ToString::to_string);
        let paused = paused.or_else(|| is_unreadable.then(unreadable));
        let paused = paused.or_else(|| is_incomplete.then(incomplete));

        let shared_rows = now.map_or(0, |now| now.totals.rows);
        let result = |name: &str, condition| Checked {
            table: format!("{owner}.{name}"),
            state: paused.as_ref().map_or(condition, |_| Condition::Paused),
            paused: paused.clone(),
            height: source.height,
            behind: shared_rows.saturating_sub(source.position.totals.rows),
            ..Checked::default()
        };

        // A member can be paused in the middle of a block, and no certificate covers that state.
        if paused.is_some()
            && (source.height == 0
                || is_unreadable
                || !is_at_end_of_block(self.plan, owner, source).await?)
        {
            return Ok(vec![result("*", Condition::Paused)]);
        }

        let mut copies = strays::copies(self.snapshot.client, source).await?;
        let mut all = Vec::new();
        // Without a position, our height may lie beyond the end of the ledger (see `recent`).
        let state = match now {
            Some(_) => State::At(source.height),
            None => State::Since(0),
        };
        let mut schemas = self.plan.ledger.list(Place::Schema("").key(owner), state);
        while source.height > 0
            && let Some((name, json)) = schemas.next().await?
        {
            if !is_table_name(&name) {
                continue;
            }

            let has_copy = copies.remove(&name);
            let table = source.tables.get(&name);
            let mut checked = result(
                &name,
                table.map(|table| table.condition()).unwrap_or_default(),
            );
            // A held table has the rows of an earlier block.
            let is_held = table.is_some_and(|table| table.is_held || table.is_replaced);

            match (Schema::read(&json), &source.namespace) {
                _ if is_held => {}
                (Ok(schema), Some(namespace)) if has_copy => {
                    let copy = TableCopy {
                        client: self.snapshot.client,
                        owner,
                        namespace,
                        table: &name,
                        schema: &schema,
                    };
                    self.compare(copy, state, &mut checked).await?;
                    self.snapshot.unlock().await?;
                }
                (Ok(schema), _) if schema.ended.is_some() => continue,
                _ if paused.is_some() => {}
                _ => checked.differs(WHOLE_TABLE, MISSING),
            }
            all.push(checked);
        }

        for name in copies {
            let mut checked = result(&name, Condition::Ended);
            checked.differs(WHOLE_TABLE, NOT_ON_LEDGER);
            all.push(checked);
        }

        if all.is_empty() && paused.is_some() {
            all.push(result("*", Condition::Paused));
        }
        Ok(all)
    }

    /// Compares the rows with a merge join. Both sides are read incrementally in the byte order of
    /// their keys, so memory use does not depend on the size of a table that is not encrypted.
    async fn compare(
        &mut self,
        copy: TableCopy<'_>,
        state: State,
        checked: &mut Checked,
    ) -> Result<(), Halt> {
        if self.snapshot.is_abandoned() {
            return Ok(());
        }

        let ledger = &self.plan.ledger;
        let schema = copy.schema;
        let listing = ledger.list(Place::Row(copy.table, "").key(copy.owner), state);
        let mut listing = listing.sorted().await?;

        if !checked.lock(self.snapshot, &copy.storage()).await? {
            return Ok(());
        }

        let columns: Vec<String> = schema
            .columns
            .iter()
            .map(|column| quoted(&column.name))
            .collect();
        let columns = columns.join(", ");
        let key = copy.key_text();
        let table = copy.storage();
        let select =
            format!("SELECT {key}, {columns} FROM {table} ORDER BY convert_to({key}, 'UTF8')");
        let mut rows = pin!(self.snapshot.client.simple_query_raw(&select).await?);
        while let Some(message) = rows.try_next().await? {
            let SimpleQueryMessage::Row(values) = message else {
                continue;
            };

            let key = values.get(0).unwrap_or_default();
            while let Some((other, _)) = listing.next_if(|other| other < key).await? {
                checked.rows += 1;
                checked.differs(&other, MISSING);
            }

            let Some((_, stored)) = listing.next_if(|other| other == key).await? else {
                checked.differs(key, NOT_ON_LEDGER);
                continue;
            };

            let stored = ledger.whole(copy.owner, stored).await?;
            let row = Row::new(schema, (1..values.len()).map(|place| values.get(place)));
            if row.to_json() != stored
                && Row::read(schema, &stored).is_none_or(|other| other.values != row.values)
            {
                checked.differs(key, CHANGED);
            }
            checked.rows += 1;
            self.plan.report.advance(self.rows_done + checked.rows);
        }

        while let Some((other, _)) = listing.next().await? {
            checked.rows += 1;
            checked.differs(&other, MISSING);
        }
        self.rows_done += checked.rows;
        Ok(())
    }
}

/// The state of `apply` in one database snapshot, and the ledger's height when that snapshot was
/// taken.
struct Aligned {
    stored: Stored,
    height: u64,
    /// The members whose copies did not reach the end of a block in time.
    unaligned: BTreeSet<String>,
}

/// Starts a database snapshot in which every member's replicated tables are exactly at the end of a
/// ledger block. Only such a snapshot can be compared with a certified state.
async fn aligned(plan: &mut Plan<'_>, client: &Client) -> Result<Aligned, Halt> {
    let start = Instant::now();
    while state::is_set_up(client).await? {
        migrate::require_done(client).await?;
        client.batch_execute(snapshot::BEGIN).await?;
        if let Some(stored) = state::load(client).await? {
            if stored.chain != plan.chain() {
                return Err(Halt::stop(
                    "the copies in this database belong to another ledger",
                    "check that --dir refers to the right ledger",
                ));
            }

            plan.excepted.clone_from(&stored.excepted);
            let spaces = Query::Spaces(Range::of(TABLES));
            let page = recent::page(plan, &spaces, stored.next, true).await?;
            let height = page.height.0;

            let unaligned = unaligned(plan, &stored, State::Since(height)).await?;
            if unaligned.is_empty() || start.elapsed() >= ALIGNED_WITHIN {
                return Ok(Aligned {
                    stored,
                    height,
                    unaligned,
                });
            }
        } else if start.elapsed() >= ALIGNED_WITHIN {
            break;
        }

        client.batch_execute("ROLLBACK").await?;
        sleep(AGAIN).await;
    }

    let what = "this database has no copies of shared tables";
    let next = format!("let consortium apply catch up; if that does not help, {FILL_AGAIN}");
    Err(Halt::stop(what, next))
}

/// Returns the members that are not paused, and whose tables are not at the end of a block.
async fn unaligned(
    plan: &Plan<'_>,
    stored: &Stored,
    current: State,
) -> Result<BTreeSet<String>, Halt> {
    let mut owners = BTreeSet::new();
    for (owner, source) in &stored.sources {
        if source.height == 0 || source.pause().is_some() || plan.is_excepted(owner) {
            continue;
        }

        // If the ledger has no data from this owner, there is no replication position to compare
        // with ours. `--check` later reports each local copy of that owner's tables as "not on the
        // ledger".
        let now = match plan.ledger.get(Place::Position.key(owner), current).await {
            Ok(now) => now,
            // An audience that cannot be read is reported later.
            Err(_) if source.subscription.is_some() => None,
            Err(halt) => return Err(halt),
        };

        if now.is_some() && !is_at_end_of_block(plan, owner, source).await? {
            owners.insert(owner.clone());
        }
    }
    Ok(owners)
}

async fn is_at_end_of_block(
    plan: &Plan<'_>,
    owner: &str,
    source: &SourceState,
) -> Result<bool, Halt> {
    let position = plan.position(owner, State::At(source.height)).await?;
    Ok(position.as_ref() == Some(&source.position))
}

impl Checked {
    /// Locks `table` and returns whether it can be read. If it cannot, records the reason.
    pub(super) async fn lock(
        &mut self,
        snapshot: &Snapshot<'_>,
        table: &str,
    ) -> Result<bool, Halt> {
        let lock = snapshot.lock(table).await?;
        match lock {
            Lock::Held => {}
            Lock::Missing => self.differs(WHOLE_TABLE, MISSING),
            Lock::Outdated => {
                let why = format!("{} was altered during the check, so try again", self.table);
                self.paused = Some(plain(&why));
                self.state = Condition::Paused;
            }
        }
        Ok(lock == Lock::Held)
    }

    pub(super) fn differs(&mut self, key: &str, how: &'static str) {
        self.differences_count += 1;
        if self.differences.len() < NAMED_MAX {
            self.differences.insert(key.into(), how);
        }
    }
}
