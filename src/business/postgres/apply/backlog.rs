//! Stores the changes that cannot be written to a copy yet, in `consortium.backlog`.
//!
//! The backlog has only the newest value of each row. An invalid row therefore disappears from it
//! when its owner corrects or deletes that row, and the backlog never has more entries than the
//! copy and the ledger have rows. No content of a row can make a write to the backlog fail.

use consortium_tables::TABLES_EVER_MAX;
use tokio_postgres::{Client, Error};

use super::rows::{BATCH_BYTES_MAX, NetChange, Rows};
use crate::statements::{Statements, Values};

/// The maximum number of rows that are taken at once.
const TAKEN_ROWS_MAX: usize = 5000;

/// The backlog of one table.
#[derive(Clone, Copy)]
pub(super) struct Backlog<'a> {
    pub(super) client: &'a Client,
    pub(super) owner: &'a str,
    pub(super) table: &'a str,
}

/// Reads a backlog in batches. All deletions come first, because a new row can have a key that is
/// equal in the database to a deleted one.
pub(super) struct Reader<'a> {
    backlog: Backlog<'a>,
    reads_deletions: bool,
    /// Whether an update is read as a deletion and an insertion.
    splits_updates: bool,
    /// The lowest key that has not been read yet.
    from: Vec<u8>,
}

/// Returns the tables of `owner` that have a backlog. If there are more than a member may have,
/// returns only enough of them to show that.
pub(super) async fn tables(client: &Client, owner: &str) -> Result<Vec<String>, Error> {
    let select = format!(
        "SELECT DISTINCT name FROM consortium.backlog WHERE owner = $1 LIMIT {TABLES_EVER_MAX} + 1"
    );
    client.column(&select, &[&owner]).await
}

/// Deletes the backlogs of all tables of `owner`.
pub(super) async fn clear_all(client: &Client, owner: &str) -> Result<u64, Error> {
    let delete = "DELETE FROM consortium.backlog WHERE owner = $1";
    client.run(delete, &[&owner]).await
}

impl<'a> Backlog<'a> {
    pub(super) async fn add(&self, rows: &Rows) -> Result<(), Error> {
        let keys: Vec<&[u8]> = rows.keys().map(String::as_bytes).collect();
        let existed: Vec<bool> = rows.values().map(|change| change.existed).collect();
        let values: Vec<Option<&str>> = rows.values().map(|change| change.row.as_deref()).collect();
        let parameters: Values<'_> = &[&self.owner, &self.table, &keys, &existed, &values];

        let add = "INSERT INTO consortium.backlog SELECT $1, $2, * FROM unnest($3, $4, $5)
            ON CONFLICT (owner, name, key) DO UPDATE SET value = excluded.value";
        self.client.run(add, parameters).await?;

        if values.contains(&None) {
            let cancel = "DELETE FROM consortium.backlog WHERE owner = $1 AND name = $2 \
                          AND key = ANY ($3) AND NOT existed AND value IS NULL";
            self.client.run(cancel, &parameters[..3]).await?;
        }
        Ok(())
    }

    pub(super) async fn clear(&self) -> Result<u64, Error> {
        let delete = "DELETE FROM consortium.backlog WHERE owner = $1 AND name = $2";
        self.client.run(delete, &[&self.owner, &self.table]).await
    }

    /// Adjusts the entries after all rows of the copy have been deleted.
    pub(super) async fn on_emptied_copy(&self) -> Result<u64, Error> {
        let adjust = "WITH done AS (
                DELETE FROM consortium.backlog WHERE owner = $1 AND name = $2 AND value IS NULL)
            UPDATE consortium.backlog SET existed = false
            WHERE owner = $1 AND name = $2 AND existed AND value IS NOT NULL";
        self.client.run(adjust, &[&self.owner, &self.table]).await
    }

    pub(super) fn read(self, splits_updates: bool) -> Reader<'a> {
        Reader {
            backlog: self,
            reads_deletions: true,
            splits_updates,
            from: Vec::new(),
        }
    }
}

impl Reader<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<Rows>, Error> {
        let mut rows = self.batch().await?;
        if rows.is_empty() && self.reads_deletions {
            self.reads_deletions = false;
            self.from.clear();
            rows = self.batch().await?;
        }

        Ok(Some(rows).filter(|rows| !rows.is_empty()))
    }

    async fn batch(&mut self) -> Result<Rows, Error> {
        // `octet_length` does not read a long value, so only the returned values are loaded.
        let select = format!(
            "SELECT key, existed AND ($4 OR NOT $5), CASE WHEN NOT $4 THEN value END FROM (
                SELECT *, sum(bytes) OVER (ORDER BY key) - bytes AS bytes_before FROM (
                    SELECT key, existed, value, coalesce(octet_length(value), 0) AS bytes
                    FROM consortium.backlog
                    WHERE owner = $1 AND name = $2 AND key >= $3
                        AND ((value IS NULL) = $4 OR $4 AND $5 AND existed)
                    ORDER BY key LIMIT {TAKEN_ROWS_MAX}) first) summed
            WHERE bytes_before < {BATCH_BYTES_MAX}"
        );

        // The statistics of this table are rarely current. Without this setting, the planner may
        // sort the whole backlog again for each batch.
        let client = self.backlog.client;
        client.batch_execute("SET LOCAL enable_sort = off").await?;
        let values: Values<'_> = &[
            &self.backlog.owner,
            &self.backlog.table,
            &self.from,
            &self.reads_deletions,
            &self.splits_updates,
        ];
        let found = client.rows(&select, values).await?;
        client.batch_execute("RESET enable_sort").await?;

        let entry = |row: &tokio_postgres::Row| {
            let key = String::from_utf8_lossy(row.get(0)).into_owned();
            let existed = row.get(1);
            let row = row.get(2);
            (key, NetChange { existed, row })
        };
        let rows: Rows = found.iter().map(entry).collect();

        if let Some((last, _)) = rows.last_key_value() {
            self.from = [last.as_bytes(), &[0]].concat();
        }
        Ok(rows)
    }
}
