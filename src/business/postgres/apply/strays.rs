//! Lists the copies that the database has, in order to find those without a table on the ledger.
//!
//! Such a copy is left behind if the ledger is restored to a point before its table was shared.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::{Client, Error};

use super::copy::rows_table;
use super::state::SourceState;
use crate::statements::Statements;

/// Lists the copies in the schema `$1`. They are recognized by the protective trigger that `apply`
/// puts on each of them.
const COPIES: &str = "
    SELECT relname::text FROM pg_trigger
    JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE tgname = 'consortium_copy' AND nspname = $1";

/// The names of tables, by owner.
pub(super) type Tables = BTreeMap<String, BTreeSet<String>>;

/// Returns the names of the copies in a member's database schema. A copy that was moved to another
/// schema is not returned.
pub(super) async fn copies(
    client: &Client,
    source: &SourceState,
) -> Result<BTreeSet<String>, Error> {
    let rows = client.rows(COPIES, &[&source.namespace]).await?;

    // A long name has been shortened, and a table that the operator has renamed has no suffix.
    let known = source.tables.keys().map(|name| (rows_table(name), name));
    let known = BTreeMap::from_iter(known);
    let name_of = |table: &str| match known.get(table) {
        Some(name) => name.to_string(),
        None => table.strip_suffix("/rows").unwrap_or(table).to_owned(),
    };
    Ok(rows.iter().map(|row| name_of(row.get(0))).collect())
}
