//! Lets `apply --check` read the copies as they were in one snapshot, while `apply` migrates them.
//!
//! A snapshot fixes only the rows. PostgreSQL resolves the names of tables and columns in the
//! newest catalog, and a table that was rewritten or truncated after the snapshot looks empty.
//! Before it reads a table, the check therefore locks it, and compares its current definition with
//! the rows that the catalog has in the snapshot. If they differ, the check needs a new snapshot.
//!
//! The check locks one table at a time, and holds no lock while it waits for the next. It therefore
//! cannot be part of a deadlock, and it delays only a migration of the table that it is reading.

use std::cell::Cell;

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use crate::statements::Statements;

/// Rolling back to the savepoint releases all locks, but keeps the snapshot.
pub(super) const BEGIN: &str =
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SAVEPOINT unlocked";
const UNLOCK: &str = "ROLLBACK TO unlocked";

/// Lists the columns that the table `$1` has in the snapshot, including the system columns, so that
/// there is a row if the table exists. The last value says whether the name still refers to the
/// same table and file, which the two functions look up in the newest catalog. The type of a
/// domain is null, because a prepared statement reports only its base type.
const COLUMNS: &str = "
    SELECT attnum, attname::text,
        (SELECT t.oid FROM pg_type t WHERE t.oid = atttypid AND typtype <> 'd'),
        (to_regclass($1)::oid, pg_relation_filenode(c.oid))
            IS NOT DISTINCT FROM (c.oid, nullif(relfilenode, 0))
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_attribute ON attrelid = c.oid AND NOT attisdropped
    WHERE nspname = (parse_ident($1))[1] AND relname = (parse_ident($1))[2]";

/// The result of locking a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lock {
    /// The table can be read until it is unlocked.
    Held,
    /// The snapshot has no such table.
    Missing,
    /// The table cannot be read in this snapshot.
    Outdated,
}

/// A session in which [`BEGIN`] has started a transaction.
pub(super) struct Snapshot<'a> {
    pub(super) client: &'a Client,
    /// Whether the check continues with the other tables after one was altered.
    is_final: bool,
    has_altered_table: Cell<bool>,
}

impl<'a> Snapshot<'a> {
    pub(super) fn new(client: &'a Client, is_final: bool) -> Self {
        Self {
            client,
            is_final,
            has_altered_table: Cell::new(false),
        }
    }

    /// Returns whether the check must start again with a new snapshot.
    pub(super) fn is_abandoned(&self) -> bool {
        self.has_altered_table.get() && !self.is_final
    }

    /// Releases the table that was locked last, so that `apply` can migrate it.
    pub(super) async fn unlock(&self) -> Result<(), Error> {
        self.client.batch_execute(UNLOCK).await
    }

    /// Unlocks the previous table, and locks `table`, which is a quoted and qualified name.
    pub(super) async fn lock(&self, table: &str) -> Result<Lock, Error> {
        self.unlock().await?;
        if self.is_abandoned() {
            return Ok(Lock::Outdated);
        }

        // Preparing a query takes the lock, and describes the columns that the table has now.
        let query = format!("TABLE ONLY {table}");
        let statement = match self.client.prepare(&query).await {
            Ok(statement) => Some(statement),
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => {
                self.unlock().await?;
                None
            }
            Err(error) => return Err(error),
        };

        let in_snapshot = self.client.rows(COLUMNS, &[&table]).await?;
        let Some(first) = in_snapshot.first() else {
            return Ok(Lock::Missing);
        };

        let is_same_file: bool = first.get(3);
        if let Some(statement) = statement
            && is_same_file
            && in_snapshot.iter().all(|old| is_kept(old, &statement))
        {
            return Ok(Lock::Held);
        }

        self.has_altered_table.set(true);
        Ok(Lock::Outdated)
    }
}

/// Returns whether the column `old`, a row of [`COLUMNS`], still has its name and type.
fn is_kept(old: &tokio_postgres::Row, current: &tokio_postgres::Statement) -> bool {
    let number: i16 = old.get(0);
    let is_system_column = number < 0;
    let old_type: Option<u32> = old.get(2);

    is_system_column
        || current.columns().iter().any(|column| {
            column.column_id() == Some(number)
                && column.name() == old.get::<_, &str>(1)
                && old_type.is_none_or(|oid| oid == column.type_().oid())
        })
}
