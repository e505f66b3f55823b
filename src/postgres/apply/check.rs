//! The `apply --check` command, which compares the copies with the certified state of the ledger.
//!
//! It reads one database snapshot and writes nothing, so `apply` can keep running. The list of
//! tables, their columns and their rows all come from verified proofs.

use std::collections::BTreeMap;
use std::time::Duration;

use consortium_application::records::{Query, Range, TABLES};
use consortium_tables::{Place, Position, Row, Schema};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use super::super::Halt;
use super::super::compare::{Pair, State, compare};
use super::super::connect::{qualified, session};
use super::state::{self, Kept, Source};
use super::strays::{self, Tables};
use super::watch::positions;
use super::{FILL_AGAIN, Plan, recent, stop_at};

/// The maximum number of differing rows that are listed for each table. The rest are only counted.
const NAMED_MAX: usize = 10;
/// The interval between attempts to get a comparable database snapshot, for up to `ALIGNED_WITHIN`.
/// An attempt fails if `apply` last committed in the middle of a ledger block, because no
/// certificate covers such a state.
const AGAIN: Duration = Duration::from_millis(30);
const ALIGNED_WITHIN: Duration = Duration::from_secs(10);

/// Reported instead of a row's key if the ledger does not have the table at all.
const WHOLE_TABLE: &str = "(whole table)";
const NOT_ON_LEDGER: &str = "not on the ledger";

/// The result of checking one table.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Checked {
    /// The name of the table.
    pub table: String,
    /// The height of the state with which the table was compared.
    pub height: u64,
    /// The number of row changes that the table's owner shared after `height`. They have not been
    /// applied to this database yet.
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
    let client = session(&plan.address).await?;
    let Aligned { kept, height } = aligned(&plan, &client).await?;
    plan.excepted = kept.excepted;
    let shared = positions(&plan, height).await?;
    let rows = shared.iter().map(|(_, position)| position.totals.held);
    plan.report
        .begin("check", rows.fold(0, u64::saturating_add));
    let (mut all, mut done, mut tables) = (Vec::new(), 0, Tables::new());
    for (owner, now) in &shared {
        let Some(source) = kept.sources.get(owner).filter(|it| it.height > 0) else {
            let what = format!("the tables of {owner} have not been copied to this database yet");
            return Err(Halt::stop(
                what,
                "run consortium apply until it has caught up, then check again",
            ));
        };
        let at = State::At(source.height);
        let mut schemas = plan.ledger.list(Place::Schema("").key(owner), at);
        while let Some((table, json)) = schemas.next().await? {
            let schema = Schema::read(&json).map_err(|why| stop_at(owner, why, FILL_AGAIN))?;
            let mut checked = Checked {
                table: format!("{owner}.{table}"),
                height: source.height,
                behind: now.totals.rows.saturating_sub(source.position.totals.rows),
                ..Checked::default()
            };
            let held = plan.ledger.list(Place::Row(&table, "").key(owner), at);
            let ours = (&client, &qualified(owner, &table)[..], &schema);
            let compared = compare(ours, held, async |pair| {
                checked.add(&schema, pair);
                plan.report.advance(done + checked.rows);
                Ok(())
            });
            compared.await?;
            done += checked.rows;
            all.push(checked);
            tables.entry(owner.clone()).or_default().insert(table);
        }
    }
    for (owner, strays) in strays::find(&client, &kept.sources, &plan.excepted, &tables).await? {
        all.extend(strays.iter().map(|table| Checked {
            table: format!("{owner}.{table}"),
            height: kept.sources[&owner].height,
            differences_count: 1,
            differences: [(WHOLE_TABLE.into(), NOT_ON_LEDGER)].into(),
            ..Checked::default()
        }));
    }
    plan.report.end();
    Ok(all)
}

/// The state of `apply` in one database snapshot, and the ledger's height when that snapshot was
/// taken.
struct Aligned {
    kept: Kept,
    height: u64,
}

/// Starts a database snapshot in which every member's replicated tables are exactly at the end of a
/// ledger block. Only such a snapshot can be compared with a certified state.
async fn aligned(plan: &Plan<'_>, client: &Client) -> Result<Aligned, Halt> {
    let (start, is_set_up) = (Instant::now(), state::is_set_up(client).await?);
    while is_set_up && start.elapsed() < ALIGNED_WITHIN {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
        client.batch_execute(begin).await?;
        if let Some(kept) = state::load(client).await? {
            if kept.chain != plan.ledger.rules.chain().to_string() {
                return Err(Halt::stop(
                    "the copies in this database belong to another ledger",
                    "check that --dir refers to the right ledger",
                ));
            }
            let spaces = Query::Spaces(Range::of(TABLES));
            let height = recent::page(plan, &spaces, kept.next, true).await?.height.0;
            if are_certified(plan, &kept, State::Since(height)).await? {
                return Ok(Aligned { kept, height });
            }
        }
        client.batch_execute("ROLLBACK").await?;
        sleep(AGAIN).await;
    }
    let what = "this database has no copies of shared tables, or apply is partway through a block";
    let next = format!("let consortium apply catch up; if that does not help, {FILL_AGAIN}");
    Err(Halt::stop(what, next))
}

async fn are_certified(plan: &Plan<'_>, kept: &Kept, current: State) -> Result<bool, Halt> {
    let sources = kept.sources.iter();
    let sources = sources.filter(|(owner, it)| it.height > 0 && !kept.excepted.contains(*owner));
    for (
        owner,
        Source {
            position, height, ..
        },
    ) in sources
    {
        // If the ledger has no data from this owner, there is no replication position to compare
        // with ours. `--check` later reports each local copy of that owner's tables as "not on the
        // ledger".
        let now = plan.ledger.get(Place::Position.key(owner), current);
        if now.await?.is_none() {
            continue;
        }
        let held = plan
            .ledger
            .get(Place::Position.key(owner), State::At(*height));
        let held = held
            .await?
            .and_then(|it| serde_json::from_slice::<Position>(&it).ok());
        if held.as_ref() != Some(position) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Checked {
    fn add(&mut self, schema: &Schema, (key, row, held): Pair<'_>) {
        self.rows += u64::from(held.is_some());
        let is_same = |row: &Row<'_>, held: &[u8]| {
            row.to_json() == held
                || Row::read(schema, held).is_some_and(|it| it.values == row.values)
        };
        let how = match (row, held) {
            (Some(row), Some(held)) if is_same(&row, &held) => return,
            (Some(_), Some(_)) => "changed",
            (Some(_), None) => NOT_ON_LEDGER,
            (None, _) => "missing",
        };
        self.differences_count += 1;
        if self.differences.len() < NAMED_MAX {
            self.differences.insert(key.into(), how);
        }
    }
}
