//! Finds local replicated tables that have no counterpart on the ledger.
//!
//! Earlier releases of `apply` did not verify events, so a dishonest member could make them create
//! such a table. One is also left behind if the ledger is restored to a point before the table was
//! shared.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::Client;

use super::super::Halt;
use super::state::Source;

/// Lists the replicated tables. They are recognized by the protective trigger that `apply` puts on
/// each of them.
const COPIES: &str = "
    SELECT nspname::text, relname::text FROM pg_trigger
    JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE tgname = 'consortium_copy' AND nspname <> 'consortium' ORDER BY 1, 2";

/// The names of tables, by owner.
pub(super) type Tables = BTreeMap<String, BTreeSet<String>>;

/// Returns the local copies of tables that are not among the `shared` tables. It searches only the
/// database schemas of the members in `sources`, and skips the members in `excepted`. A copy that
/// was moved to another schema is therefore not returned.
pub(super) async fn find(
    client: &Client,
    sources: &BTreeMap<String, Source>,
    excepted: &BTreeSet<String>,
    shared: &Tables,
) -> Result<Tables, Halt> {
    let mut strays = Tables::new();
    for row in client.query_typed(COPIES, &[]).await? {
        let (owner, table): (String, String) = (row.get(0), row.get(1));
        let is_shared = shared.get(&owner).is_some_and(|it| it.contains(&table));
        if sources.contains_key(&owner) && !excepted.contains(&owner) && !is_shared {
            strays.entry(owner).or_default().insert(table);
        }
    }
    Ok(strays)
}
