//! Lists the copies that the database has, in order to find those without a table on the ledger.
//!
//! Such a copy is left behind if the ledger is restored to a point before its table was shared.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::state::SourceState;

/// Lists the copies in the schema `$1`. They are recognized by the protective trigger that `apply`
/// puts on each of them. A name with `/` belongs to the child table of a copy without a key.
const COPIES: &str = "
    SELECT relname::text FROM pg_trigger
    JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE tgname = 'consortium_copy' AND nspname = $1 AND relname NOT LIKE '%/%'";

/// The names of tables, by owner.
pub(super) type Tables = BTreeMap<String, BTreeSet<String>>;

/// Returns the names of the copies in a member's database schema. A copy that was moved to another
/// schema is not returned.
pub(super) async fn copies(
    client: &Client,
    source: &SourceState,
) -> Result<BTreeSet<String>, Error> {
    let namespace = [(&source.namespace as _, Type::TEXT)];
    let rows = client.query_typed(COPIES, &namespace).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}
