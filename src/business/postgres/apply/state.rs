//! Loads and saves the state of `apply`, which is stored in the schema `consortium`.
//!
//! The state is saved in the same database transaction as the rows, so the two always agree. Each
//! table has its own row, so a commit costs no more if a member has many large definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use consortium_tables::{Position, TABLES_EVER_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio_postgres::Client;

use super::audience::Subscription;
use super::fault::Fault;
use super::history::{Restore, TIME};
use super::restored::Version;
use super::retry::Retry;
use super::table::{Definition, Table};
use super::{Plan, migrate};
use crate::Halt;
use crate::halt::plain;
use crate::statements::{Statements, Values};

/// The stored position and options of `apply`.
pub(super) struct Stored {
    pub(super) chain: String,
    /// The sequence number of the first event that has not been applied.
    pub(super) next: u64,
    pub(super) has_history: bool,
    pub(super) excepted: BTreeSet<String>,
    pub(super) sources: BTreeMap<String, SourceState>,
}

/// How much of one member's database has been applied.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SourceState {
    /// The replication position of the last applied transaction. It says how far into the member's
    /// source database we have got.
    pub(super) position: Position,
    /// The height of the ledger block that contains the last applied transaction.
    pub(super) height: u64,
    /// The ledger's time of the member's last write.
    heard_at_us: Option<u64>,
    /// The last complete transaction, if it has not been applied yet.
    pub(super) received: Option<Received>,
    /// The member's transaction whose last part has not arrived yet.
    pub(super) waiting: Option<Waiting>,
    /// Whether all of the member's changes go to the backlog until the next attempt to apply it.
    pub(super) is_deferred: bool,
    /// Why the last attempt to apply the backlog failed.
    pub(super) fault: Option<Fault>,
    /// Why the member's position on the ledger is invalid.
    pub(super) position_flaw: Option<String>,
    /// Whether a schema was discarded because the member has too many tables.
    pub(super) has_too_many_tables: bool,
    /// Whether the operator has named the member's database schema.
    pub(super) is_namespace_chosen: bool,
    /// Present if this source is an audience rather than a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subscription: Option<Subscription>,
    /// The database schema that `apply` has created for the member.
    #[serde(skip)]
    pub(super) namespace: Option<String>,
    #[serde(skip)]
    pub(super) tables: BTreeMap<String, Table>,
    /// The tables whose state has changed or been removed since the last commit.
    #[serde(skip)]
    pub(super) unsaved: BTreeSet<String>,
    #[serde(skip)]
    pub(super) retry: Retry,
}

/// The end of a source transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Received {
    pub(super) position: Position,
    pub(super) height: u64,
}

/// An incomplete transaction, whose parts are buffered in `consortium.parts`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    pub(super) parts: i64,
    pub(super) rows: u64,
    /// Whether the buffered parts are a full reload from a certified state, which replaces all
    /// existing rows.
    pub(super) is_fill: bool,
    /// Whether the first parts were buffered without the pieces of their large rows.
    #[serde(default = "migrate::lacks_pieces")]
    pub(super) lacks_pieces: bool,
}

impl SourceState {
    /// Records that the member wrote to its tables or its position at this time.
    pub(super) fn hear(&mut self, time_us: u64) {
        self.heard_at_us = self.heard_at_us.max(Some(time_us));
    }

    /// Returns whether the member's last write is later than `time_us`.
    pub(super) fn has_written_after(&self, time_us: u64) -> bool {
        self.heard_at_us > Some(time_us)
    }

    /// Returns the end of the last complete transaction.
    pub(super) fn newest(&self) -> Received {
        self.received.clone().unwrap_or_else(|| Received {
            position: self.position.clone(),
            height: self.height,
        })
    }

    /// Returns why the tables are paused, if they are.
    pub(super) fn pause(&self) -> Option<&Fault> {
        let unreadable = self
            .subscription
            .as_ref()
            .and_then(|subscription| subscription.pause.as_ref());
        unreadable.or(self.fault.as_ref())
    }

    /// Returns whether the tables lack a complete transaction that the position has passed.
    fn is_behind(&self) -> bool {
        let subscription = self.subscription.as_ref();
        self.is_deferred
            || self.waiting.as_ref().is_some_and(|waiting| waiting.is_fill)
            || subscription.is_some_and(|subscription| subscription.is_stale)
    }

    /// Returns whether this is an audience that cannot be read, and whose member has left.
    pub(super) fn is_abandoned(&self) -> bool {
        self.subscription
            .as_ref()
            .is_some_and(|subscription| subscription.is_abandoned)
    }

    /// Marks the copies as no longer shared, on behalf of an owner that cannot do so itself.
    pub(super) fn end_tables(&mut self, reason: &str) {
        let is_shared = |table: &Table| {
            table
                .applied
                .as_ref()
                .is_some_and(|schema| schema.ended.is_none())
        };
        for name in self.names(is_shared) {
            if let Some(schema) = &mut self.table_mut(&name).applied {
                schema.ended = Some(reason.into());
            }
        }
    }

    /// Returns the state of a table in order to change it.
    pub(super) fn table_mut(&mut self, name: &str) -> &mut Table {
        self.unsaved.insert(name.into());
        self.tables.entry(name.into()).or_default()
    }

    pub(super) fn remove_table(&mut self, name: &str) {
        self.unsaved.insert(name.into());
        self.tables.remove(name);
    }

    /// Returns the names of the tables that satisfy `is_wanted`.
    pub(super) fn names(&self, is_wanted: impl Fn(&Table) -> bool) -> Vec<String> {
        let wanted = self.tables.iter().filter(|(_, table)| is_wanted(table));
        wanted.map(|(name, _)| name.clone()).collect()
    }

    /// Adds a definition to the incomplete transaction.
    pub(super) fn buffer(&mut self, name: &str, definition: Definition) {
        if self.tables.len() < TABLES_EVER_MAX || self.tables.contains_key(name) {
            self.table_mut(name).buffered = Some(definition);
        } else {
            self.has_too_many_tables = true;
        }
    }

    /// Forgets all progress, because the ledger has no data of this member.
    pub(super) fn reset(&mut self) {
        *self = Self {
            namespace: self.namespace.take(),
            is_namespace_chosen: self.is_namespace_chosen,
            unsaved: mem::take(&mut self.unsaved),
            ..Self::default()
        };
    }

    /// Saves everything that has changed.
    pub(super) async fn save(&mut self, client: &Client, owner: &str) -> Result<(), Halt> {
        let save = "INSERT INTO consortium.sources
                (owner, state, schema_name, height, paused, heard_at, is_behind)
            VALUES ($1, $2, $3, $4, $5, to_timestamp($6), $7) ON CONFLICT (owner)
            DO UPDATE SET (state, schema_name, height, paused, heard_at, is_behind)
                = ($2, $3, $4, $5, to_timestamp($6), $7)";
        let heard_at = self.heard_at_us.map(|time_us| time_us as f64 / 1e6);
        let state = serde_json::to_string(self).expect("a source must serialise to JSON");
        let paused = self.pause().map(Fault::to_string);
        let is_behind = self.is_behind();
        let values: Values<'_> = &[
            &owner,
            &state,
            &self.namespace,
            &self.height,
            &paused,
            &heard_at,
            &is_behind,
        ];
        client.run(save, values).await?;

        for name in mem::take(&mut self.unsaved) {
            save_table(client, owner, &name, self.tables.get(&name)).await?;
        }
        Ok(())
    }
}

async fn save_table(
    client: &Client,
    owner: &str,
    name: &str,
    table: Option<&Table>,
) -> Result<u64, tokio_postgres::Error> {
    let Some(table) = table else {
        let delete = "DELETE FROM consortium.copies WHERE owner = $1 AND name = $2";
        return client.run(delete, &[&owner, &name]).await;
    };

    let mut fields = Map::new();
    if let Some(schema) = &table.applied {
        let columns = schema.columns.iter();
        fields.extend(columns.map(|column| (column.name.clone(), schema.field(column).into())));
    }
    let fields = Value::Object(fields).to_string();
    let state: &str = table.condition().into();
    let detail = table
        .newest()
        .and_then(|schema| schema.ended.as_deref())
        .map(plain);
    let definitions = serde_json::to_string(table).expect("a table must serialise to JSON");

    let save = "INSERT INTO consortium.copies VALUES ($1, $2, $3, $4, $5::jsonb, $6)
        ON CONFLICT (owner, name)
        DO UPDATE SET (state, detail, fields, definitions) = ($3, $4, $5::jsonb, $6)";
    let values: Values<'_> = &[&owner, &name, &state, &detail, &fields, &definitions];
    client.run(save, values).await
}

/// Returns whether the schema `consortium` has the table `name`. Unlike `to_regclass`, the query
/// does not find a table that was created after the snapshot of a check.
pub(super) async fn has_table(client: &Client, name: &str) -> Result<bool, Halt> {
    let ask = "SELECT EXISTS (SELECT FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace \
        WHERE nspname = 'consortium' AND relname = $1)";
    Ok(client.value(ask, &[&name]).await?)
}

/// Returns whether `apply` has created its tables in this database.
pub(super) async fn is_set_up(client: &Client) -> Result<bool, Halt> {
    has_table(client, "position").await
}

/// Creates the objects of `apply` that this database does not have yet.
pub(super) async fn set_up(client: &Client) -> Result<(), Halt> {
    if !is_set_up(client).await? {
        client.batch_execute(include_str!("setup.sql")).await?;
    }
    migrate::shared_tables(client).await?;

    let restore = "SELECT consortium.restore_guards()";
    Ok(client.batch_execute(restore).await?)
}

/// Loads the state, or returns `None` if nothing has been committed yet.
pub(super) async fn load(client: &Client) -> Result<Option<Stored>, Halt> {
    let ask = "SELECT chain, next, has_history, excepted FROM consortium.position";
    let Some(position) = client.optional_row(ask, &[]).await? else {
        return Ok(None);
    };

    let unreadable = |why: serde_json::Error| {
        let next = "if a newer release has written it, use that release. Otherwise, drop the \
                    schema 'consortium' and the copied tables, then run apply again";
        Halt::stop(format!("the state of apply cannot be read: {why}"), next)
    };

    let ask = "SELECT owner, state, schema_name FROM consortium.sources";
    let mut sources = BTreeMap::<String, SourceState>::new();
    for row in client.rows(ask, &[]).await? {
        let source = migrate::source(row.get(0), row.get(1), row.get(2));
        sources.insert(row.get(0), source.map_err(unreadable)?);
    }

    let ask = "SELECT owner, name, definitions FROM consortium.copies";
    for row in client.rows(ask, &[]).await? {
        let table = serde_json::from_str(row.get(2)).map_err(unreadable)?;
        let source = sources.entry(row.get(0)).or_default();
        source.tables.insert(row.get(1), table);
    }

    Ok(Some(Stored {
        chain: position.get(0),
        next: position.get::<_, i64>(1).cast_unsigned(),
        has_history: position.get(2),
        excepted: position.get::<_, Vec<String>>(3).into_iter().collect(),
        sources,
    }))
}

/// Saves the options, and `next` as the position in the event stream. `confirmed_s` is the time of
/// a new confirmation, relative to the start of the transaction.
pub(super) async fn save_position(
    client: &Client,
    plan: &Plan<'_>,
    next: u64,
    confirmed_s: Option<f64>,
) -> Result<Version, Halt> {
    let save = format!(
        "INSERT INTO consortium.position AS old
        VALUES (true, $1, $2, $3, $4, {TIME} $5, now() + interval '1 s' * $6)
        ON CONFLICT (is_one) DO UPDATE SET (chain, next, has_history, excepted, restored_at)
                = ($1, $2, $3, $4, excluded.restored_at),
            confirmed_at = coalesce(excluded.confirmed_at, old.confirmed_at)
        RETURNING xmin::text"
    );
    let restored_us = Restore::of(plan).map(|restore| restore.time_us.cast_signed());
    let chain = plan.chain();
    let excepted: Vec<&String> = plan.excepted.iter().collect();
    let values: Values<'_> = &[
        &chain,
        &next,
        &plan.has_history,
        &excepted,
        &restored_us,
        &confirmed_s,
    ];
    Ok(Version(client.value(&save, values).await?))
}
