//! Loads and saves the state of `apply`, which is stored in the schema `consortium` (`setup.sql`).
//!
//! The state is saved in the same database transaction as the rows, so the two always agree.

use std::collections::{BTreeMap, BTreeSet};

use consortium_tables::{Position, Schema, TABLES_MAX};
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::{Plan, stop_at};

/// The stored position and options of `apply`.
pub(super) struct Kept {
    pub(super) chain: String,
    /// The sequence number of the first event that has not been applied.
    pub(super) next: u64,
    pub(super) has_history: bool,
    pub(super) excepted: BTreeSet<String>,
    pub(super) sources: BTreeMap<String, Source>,
}

/// How much of one member's database has been applied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Source {
    /// The replication position of the last applied transaction. It says how far into the member's
    /// source database we have got.
    pub(super) position: Position,
    /// The height of the ledger block that contains the last applied transaction.
    pub(super) height: u64,
    /// The schemas of the member's tables that have a copy.
    pub(super) schemas: BTreeMap<String, Schema>,
    /// The member's transaction whose last part has not arrived yet.
    pub(super) waiting: Option<Waiting>,
}

/// An incomplete transaction, whose parts are buffered in `consortium.parts`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    pub(super) parts: i64,
    pub(super) rows: u64,
    /// The latest schema that the transaction has set for each table.
    pub(super) schemas: BTreeMap<String, Schema>,
    /// Whether the buffered parts are a full reload from a certified state, which replaces all
    /// existing rows.
    pub(super) is_fill: bool,
}

impl Source {
    /// Adds `schemas` to the incomplete transaction, starting one if necessary, and returns that
    /// transaction. Fails if the owner would have too many tables.
    pub(super) fn wait_with(
        &mut self,
        owner: &str,
        schemas: BTreeMap<String, Schema>,
    ) -> Result<&mut Waiting, Halt> {
        let waiting = self.waiting.get_or_insert_default();
        waiting.schemas.extend(schemas);
        let new = waiting
            .schemas
            .keys()
            .filter(|it| !self.schemas.contains_key(*it));
        if self.schemas.len() + new.count() > TABLES_MAX {
            let what = format!("{owner} shares more than {TABLES_MAX} tables");
            return Err(stop_at(
                owner,
                what,
                "consortium share never exceeds this limit, so contact that member's operator",
            ));
        }
        Ok(waiting)
    }
}

/// Returns whether `apply` has created its tables in this database.
pub(super) async fn is_set_up(client: &Client) -> Result<bool, Halt> {
    let ask = "SELECT to_regclass('consortium.position') IS NOT NULL";
    Ok(client.query_typed_one(ask, &[]).await?.get(0))
}

pub(super) async fn set_up(client: &Client) -> Result<(), Halt> {
    Ok(client.batch_execute(include_str!("setup.sql")).await?)
}

/// Loads the state, or returns `None` if nothing has been committed yet.
pub(super) async fn load(client: &Client) -> Result<Option<Kept>, Halt> {
    let ask = "SELECT chain, next, has_history, excepted FROM consortium.position";
    let Some(position) = client.query_typed_opt(ask, &[]).await? else {
        return Ok(None);
    };
    let mut sources = BTreeMap::new();
    let ask = "SELECT owner, state FROM consortium.sources";
    for row in client.query_typed(ask, &[]).await? {
        let read = serde_json::from_str(row.get(1)).map_err(|why| {
            let next = "drop the schema 'consortium' and the copied tables, then run apply again";
            Halt::stop(format!("consortium.sources cannot be read: {why}"), next)
        });
        sources.insert(row.get(0), read?);
    }
    Ok(Some(Kept {
        chain: position.get(0),
        next: position.get::<_, i64>(1).cast_unsigned(),
        has_history: position.get(2),
        excepted: position.get::<_, Vec<String>>(3).into_iter().collect(),
        sources,
    }))
}

/// Saves the position in the event stream, and the replication state of the members in `changed`.
pub(super) async fn save<'a>(
    client: &Client,
    (plan, next): (&Plan<'_>, u64),
    changed: impl Iterator<Item = (&'a String, &'a Source)>,
) -> Result<(), Halt> {
    let save = "
        WITH sources AS (
            INSERT INTO consortium.sources SELECT * FROM unnest($5, $6)
            ON CONFLICT (owner) DO UPDATE SET state = excluded.state)
        INSERT INTO consortium.position VALUES (true, $1, $2, $3, $4)
        ON CONFLICT (is_one) DO UPDATE SET (chain, next, has_history, excepted) = ($1, $2, $3, $4)";
    let json =
        |source| serde_json::to_string(source).expect("replication state must serialise to JSON");
    let (owners, states): (Vec<_>, Vec<_>) = changed.map(|(owner, it)| (owner, json(it))).unzip();
    let (chain, excepted) = (plan.ledger.rules.chain().to_string(), &plan.excepted);
    let (next, excepted): (_, Vec<&String>) = (next.cast_signed(), excepted.iter().collect());
    let values = [
        (&chain as _, Type::TEXT),
        (&next as _, Type::INT8),
        (&plan.has_history as _, Type::BOOL),
        (&excepted as _, Type::TEXT_ARRAY),
        (&owners as _, Type::TEXT_ARRAY),
        (&states as _, Type::TEXT_ARRAY),
    ];
    client.execute_typed(save, &values).await?;
    Ok(())
}
