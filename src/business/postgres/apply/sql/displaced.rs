//! Lets rows exchange values under a unique index of the application.
//!
//! PostgreSQL checks such an index after each row, so it sees a duplicate in a mixture of old and
//! new rows that the ledger never had. The rows of a batch with a conflict are therefore
//! *displaced*: their old values leave the table, and their new ones wait in
//! `consortium.displaced`. Once all other rows have been written or deleted, the table has only
//! values of the new state, and any conflict that remains is a real one.

use std::borrow::Cow;

use bytes::Bytes;

use super::row::Row;
use super::table::{ROWS, Table, query};
use crate::apply::alter::is_referenced;
use crate::apply::fault::Trouble;
use crate::apply::rows::BATCH_BYTES_MAX;
use crate::statements::Statements;

/// The maximum number of rows that are taken back at once.
const TAKEN_ROWS_MAX: usize = 1000;
const COLUMNS: &str =
    "key, stored_key, raw, problem, reference, hidden_fields, breach, signers, height, time";

/// What writing some batches of rows has left to do or to report.
#[derive(Default)]
pub(super) struct Written {
    pub(super) has_displaced: bool,
    /// Which row the table lacks, and why. Only the first is named.
    pub(super) left_out: Option<String>,
}

impl Table<'_> {
    pub(super) async fn displace(self, rows: &[&Row]) -> Result<(), Trouble> {
        let keep = format!(
            "INSERT INTO consortium.displaced (number, {COLUMNS})
            SELECT (SELECT coalesce(max(number), 0) FROM consortium.displaced) + place, {COLUMNS}
            FROM {ROWS}"
        );
        query(self.client, &keep, rows).await?;

        // The rows stay if possible, because the application may refer to them.
        let table = self.qualified();
        let clear = format!(
            "UPDATE {table} t SET value = NULL, raw = NULL FROM {ROWS} WHERE t.key = u.key"
        );
        let is_cleared = self.attempt(None, &clear, rows).await?.is_none();
        if !is_cleared && !is_referenced(self.client, &table).await? {
            self.delete(rows, &[]).await?;
        }
        Ok(())
    }

    /// Writes the displaced rows, after all others. Returns [`Written::left_out`].
    pub(super) async fn finish(self, mut written: Written) -> Result<Option<String>, Trouble> {
        let mut after: i64 = 0;
        while written.has_displaced {
            // `octet_length` does not read a long value, so only the returned values are loaded.
            let take = format!(
                "WITH first AS (
                    SELECT number, coalesce(octet_length(raw), 0) AS bytes FROM consortium.displaced
                    WHERE number > {after} ORDER BY number LIMIT {TAKEN_ROWS_MAX}
                ), summed AS (
                    SELECT number, sum(bytes) OVER (ORDER BY number) - bytes AS before FROM first
                ), taken AS (
                    DELETE FROM consortium.displaced WHERE number = ANY (ARRAY(
                        SELECT number FROM summed WHERE before < {BATCH_BYTES_MAX})) RETURNING *)
                SELECT number, key, stored_key, raw, problem, reference, hidden_fields::text,
                    breach, array_to_string(signers, ',') AS signers, height,
                    extract(epoch FROM date_trunc('second', time))::bigint * 1000000
                        + extract(microseconds FROM time)::bigint % 1000000 AS time_us
                FROM taken ORDER BY number"
            );
            let taken = self.client.rows(&take, &[]).await?;
            let Some(last) = taken.last() else {
                break;
            };
            after = last.get("number");

            let rows = Vec::from_iter(taken.iter().map(read_row));
            self.put(&self.upsert(), &Vec::from_iter(&rows), &mut written)
                .await?;
        }
        Ok(written.left_out)
    }
}

fn read_row(taken: &tokio_postgres::Row) -> Row {
    let key: String = taken.get("key");
    let stored_key: Option<Vec<u8>> = taken.get("stored_key");
    Row {
        has_stored_key: stored_key.is_some(),
        stored_key: stored_key.unwrap_or_else(|| key.clone().into()).into(),
        key,
        raw: taken.get::<_, Option<Vec<u8>>>("raw").map(Bytes::from),
        problem: taken.get::<_, Option<String>>("problem").map(Cow::from),
        reference: taken.get("reference"),
        hidden_fields: taken.get("hidden_fields"),
        breach: taken.get("breach"),
        signers: taken.get("signers"),
        height: taken.get::<_, i64>("height").cast_unsigned(),
        time_us: taken.get::<_, i64>("time_us").cast_unsigned(),
        is_deleted: false,
    }
}
