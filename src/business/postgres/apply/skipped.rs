//! Notices that a trigger of the application has skipped a row.
//!
//! If a `BEFORE` trigger returns null, PostgreSQL leaves the row as it is and reports no error. The
//! copy would then differ from the ledger in silence, so we turn that into a fault.

use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;

use super::fault::Trouble;
use super::sql::COLUMNS_TRIGGER;
use crate::statements::{Statements, Values};

/// Returns a query for the names of the application's triggers that run before each row of `table`,
/// or null.
pub(super) fn triggers_of(table: &str) -> String {
    format!(
        "SELECT string_agg(quote_ident(tgname), ' or ' ORDER BY tgname) FROM pg_trigger
        WHERE tgrelid = {}::regclass AND tgtype & 3 = 3 AND tgenabled <> 'D'
            AND tgname <> '{COLUMNS_TRIGGER}'",
        escape_literal(table)
    )
}

/// Fails if `table` has a trigger that can explain why a statement has missed a row.
pub(super) async fn blame_triggers(client: &Client, table: &str) -> Result<(), Trouble> {
    let found = client.row(&triggers_of(table), &[]).await?;
    let Some(names) = found.get::<_, Option<&str>>(0) else {
        return Ok(());
    };

    Err(Trouble::fault(
        format!("the trigger {names} on {table} has skipped a row"),
        "drop that trigger, or make it return the row instead of null",
    ))
}

/// Fails if a trigger has left a row that meets `condition`, which the last statement should have
/// changed or deleted. The table is not read unless it has such a trigger.
pub(super) async fn require_none(
    client: &Client,
    table: &str,
    condition: &str,
    values: Values<'_>,
) -> Result<(), Trouble> {
    let triggers = triggers_of(table);
    let ask =
        format!("SELECT FROM {table} WHERE ({triggers}) IS NOT NULL AND ({condition}) LIMIT 1");
    if client.finds(&ask, values).await? {
        blame_triggers(client, table).await?;
    }
    Ok(())
}
