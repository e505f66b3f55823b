//! Brings the objects and the state that `apply` has stored in a database up to date.
//!
//! A new database gets the basic objects from a `setup.sql`, and then takes the same steps as a
//! restored dump of any age. Each step is recognised by an object that it creates, and not by a
//! version number, because an operator can restore the schemas from different dumps. Only the last
//! step that concerns a view defines it.

mod fronts;

use std::collections::BTreeMap;

use consortium_tables::{Change, Schema};
use serde::Deserialize;
use tokio_postgres::Client;

pub(super) use self::fronts::{add_front, space_tables};
use super::super::Halt;
use super::state::{SourceState, has_table};
use super::table::Definition;
use crate::statements::Statements;

/// The scripts that create or replace the functions of the outbox.
pub(super) const OUTBOX_FUNCTIONS: [&str; 2] = [
    include_str!("../sql/outbox/rights.sql"),
    include_str!("../sql/outbox/functions.sql"),
];

/// An object whose existence shows that a step has been taken.
#[derive(Clone, Copy)]
enum Mark {
    /// A table or an index in the schema `consortium`.
    Table(&'static str),
    /// A table in that schema, and one of its columns.
    Column(&'static str, &'static str),
    /// A function's qualified name, which must not be overloaded.
    Function(&'static str),
    /// A condition in SQL.
    Condition(&'static str),
}

/// The definitions in a source's state, if it was stored without `consortium.copies`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct InlineDefinitions {
    schemas: BTreeMap<String, Schema>,
    waiting: Option<Box<Self>>,
}

impl Mark {
    async fn exists(self, client: &Client) -> Result<bool, Halt> {
        let count = match self {
            Self::Table(name) => return has_table(client, name).await,
            Self::Column(table, column) => {
                let ask = "SELECT FROM pg_attribute
                    WHERE attrelid = ('consortium.' || $1)::regclass AND attname = $2";
                client.run(ask, &[&table, &column]).await?
            }
            Self::Function(name) => {
                let ask = "SELECT WHERE to_regproc($1) IS NOT NULL";
                client.run(ask, &[&name]).await?
            }
            Self::Condition(condition) => {
                let ask = format!("SELECT WHERE {condition}");
                client.run(&ask, &[]).await?
            }
        };
        Ok(count > 0)
    }
}

/// Runs each script whose mark is missing, and returns whether there was one.
async fn run(client: &Client, steps: &[(Mark, &str)]) -> Result<bool, Halt> {
    let mut has_run = false;
    for (mark, script) in steps {
        if !mark.exists(client).await? {
            client.batch_execute(script).await?;
            has_run = true;
        }
    }
    Ok(has_run)
}

/// The mark of the newest step for shared tables.
const HAS_CURRENT: Mark = Mark::Condition(
    "pg_get_viewdef(to_regclass('consortium.tables')) LIKE '%is_confirmed%'
        AND to_regproc('consortium.require_value_last') IS NOT NULL",
);

/// Fails if the objects are from an earlier release, which a check cannot change.
pub(super) async fn require_done(client: &Client) -> Result<(), Halt> {
    if HAS_CURRENT.exists(client).await? {
        return Ok(());
    }
    Err(Halt::stop(
        "an earlier release has written the copies in this database",
        "run apply without --check first, which upgrades them",
    ))
}

/// Completes the objects for shared tables.
pub(super) async fn shared_tables(client: &Client) -> Result<(), Halt> {
    let steps = [
        (Mark::Table("copies"), include_str!("copies.sql")),
        (
            Mark::Column("sources", "heard_at"),
            "ALTER TABLE consortium.sources ADD heard_at timestamptz",
        ),
        (Mark::Table("lost_history"), include_str!("restores.sql")),
        (
            Mark::Function("consortium.restore_guards"),
            include_str!("../guards.sql"),
        ),
        (HAS_CURRENT, include_str!("../current.sql")),
    ];
    run(client, &steps).await.map(drop)
}

/// Completes the objects for the tables of spaces.
pub(super) async fn spaces(client: &Client) -> Result<(), Halt> {
    let has_behind = "pg_get_viewdef(to_regclass('ledger.spaces')) LIKE '%is_confirmed%'";
    let steps = [
        (Mark::Table("history_gaps"), include_str!("history.sql")),
        (Mark::Table("history_counter"), include_str!("numbers.sql")),
        (
            Mark::Function("consortium.fill_columns"),
            include_str!("../sql/columns.sql"),
        ),
        (
            Mark::Column("displaced", "breach"),
            "ALTER TABLE consortium.displaced ADD hidden_fields jsonb, ADD breach text",
        ),
        (
            Mark::Condition(has_behind),
            include_str!("current-spaces.sql"),
        ),
    ];
    run(client, &steps).await.map(drop)
}

/// Completes the objects for agreements, and returns whether their rows must be reloaded.
pub(super) async fn agreements(client: &Client) -> Result<bool, Halt> {
    let with_new_rows = [
        (
            Mark::Column("agreements", "title"),
            "ALTER TABLE consortium.agreements ADD title text",
        ),
        (
            Mark::Table("agreement_changes"),
            include_str!("agreement-changes.sql"),
        ),
    ];
    let needs_reload = run(client, &with_new_rows).await?;

    let refuse = "(SELECT count(*) = 2
        FROM unnest('{ledger.agreements, ledger.agreement_changes}'::text[]) name
        WHERE pg_get_viewdef(to_regclass(name)) LIKE '%require_current%')";
    let script = include_str!("current-agreements.sql");
    run(client, &[(Mark::Condition(refuse), script)]).await?;
    Ok(needs_reload)
}

/// Completes the objects of the outbox.
pub(super) async fn outbox(client: &Client) -> Result<(), Halt> {
    let has_functions = "to_regprocedure('ledger.set(text, text, jsonb, jsonb)') IS NOT NULL
        AND pg_get_functiondef(to_regproc('consortium.check_withheld')) LIKE '%rows_table%'";
    let has_view = "pg_get_viewdef(to_regclass('ledger.outbox')) LIKE '%executed IS NOT NULL%'";
    let steps = [
        (
            Mark::Table("known_writers"),
            include_str!("outbox-prefixes.sql"),
        ),
        (Mark::Condition(has_functions), &OUTBOX_FUNCTIONS.concat()),
        (
            Mark::Table("requests_in_order"),
            include_str!("outbox-order.sql"),
        ),
        (Mark::Condition(has_view), include_str!("outbox-view.sql")),
    ];
    run(client, &steps).await.map(drop)
}

/// Reads the stored state of `owner`, and moves any definitions in it to its tables.
pub(super) fn source(
    owner: &str,
    json: &str,
    namespace: Option<String>,
) -> Result<SourceState, serde_json::Error> {
    let mut source: SourceState = serde_json::from_str(json)?;
    source.namespace = namespace;

    let inline: InlineDefinitions = serde_json::from_str(json)?;
    for (name, schema) in inline.schemas {
        source.table_mut(&name).applied = Some(schema);
        source.namespace = Some(owner.into());
    }
    for (name, schema) in inline.waiting.unwrap_or_default().schemas {
        source.table_mut(&name).buffered = Some(Definition::valid(schema));
    }
    Ok(source)
}

/// Returns the value of `Waiting::lacks_pieces` for a state that was stored without that field.
pub(super) fn lacks_pieces() -> bool {
    true
}

/// Reads a buffered part that was stored as a JSON array of changes.
pub(super) fn json_part(bytes: &[u8]) -> Option<Vec<Change>> {
    serde_json::from_slice(bytes).ok()
}
