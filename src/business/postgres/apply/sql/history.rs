//! The statements that write one space's part of `ledger.history`, and its gaps.
//!
//! Heights start again after a restore, so a block is identified by its time and its height
//! together. A deletion without `signers` was inferred by a reload that no longer found the key.

use consortium_client::entries::Breach;
use tokio_postgres::Client;

use super::private::{MARKS, erasable_fields};
use super::row::{Row, key_text};
use super::table::{COLUMNS, HISTORY, ROWS, Table, query};
use crate::Halt;
use crate::apply::fault::Trouble;
use crate::apply::history::{Restore, TIME};
use crate::apply::skipped;
use crate::statements::{Statements, Values};

/// Why versions are missing. The column `reason` of `ledger.history_gaps` has further values.
#[derive(Clone, Copy)]
pub(super) enum Reason {
    /// The ledger has dropped earlier versions of the key.
    NotRetained,
    /// The ledger may have dropped deleted keys under the prefix, which leaves no trace.
    Expired,
    /// No member serves the closed prefix.
    Closed,
    /// An object of the application rejects a version even without its value.
    Rejected,
}

/// Versions of a key or a prefix that the history may lack.
pub(super) struct Gap<'a> {
    pub(super) reason: Reason,
    pub(super) stored_key: &'a [u8],
    /// No later version is missing.
    pub(super) until_us: u64,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Self::NotRetained => "not_retained",
            Self::Expired => "expired",
            Self::Closed => "closed",
            Self::Rejected => "rejected",
        }
    }
}

/// Marks the versions that the ledger has lost in `restore`.
pub(super) async fn mark_lost(client: &Client, restore: Restore) -> Result<(), Halt> {
    let is_lost = restore.is_lost();
    let mark = format!("UPDATE ledger.history SET is_lost = true WHERE {is_lost}");
    client.batch_execute(&mark).await?;

    let unmarked = format!("{is_lost} AND NOT is_lost");
    let checked = skipped::require_none(client, HISTORY, &unmarked, &[]).await;
    checked.map_err(Trouble::into_stop)
}

impl Table<'_> {
    /// Returns the condition that the version `h` belongs to the key of the row `u`.
    fn is_same_key(self) -> String {
        let space = self.literal();
        let identity = self.identity();
        format!("h.space = {space} AND h.{identity} = u.{identity}")
    }

    /// Adds `rows` to the history, in their order.
    pub(super) async fn record(self, rows: &[&Row]) -> Result<(), Trouble> {
        let space = self.literal();
        let mut columns = COLUMNS.to_owned();
        let mut sources = COLUMNS.to_owned();
        if self.space.has_private_fields {
            columns += &format!(", {MARKS}");
            sources += ", hidden_fields, split_part(breach, E'\\n', 1)";
        }
        let insert = format!(
            "INSERT INTO ledger.history (number, space, is_deleted, {columns})
            SELECT (SELECT consortium.reserve_history(cardinality($1))) + place,
                {space}, is_deleted, {sources} FROM {ROWS} ORDER BY place"
        );
        for rejected in self.insert(HISTORY, &insert, rows).await? {
            let gap = Gap {
                reason: Reason::Rejected,
                stored_key: &rejected.row.stored_key,
                until_us: rejected.row.time_us,
            };
            self.add_gap(gap).await?;
        }

        let deletions = Vec::from_iter(rows.iter().copied().filter(|row| row.is_deleted));
        if self.space.is_hidden && !deletions.is_empty() {
            // A deletion does not carry its hidden name.
            let is_same_key = self.is_same_key();
            let name = format!(
                "UPDATE ledger.history h SET key = coalesce((SELECT key FROM ledger.history e
                    WHERE e.space = h.space AND e.stored_key = h.stored_key AND NOT e.is_deleted
                    ORDER BY e.time DESC, e.height DESC LIMIT 1), h.key)
                FROM {ROWS}
                WHERE {is_same_key} AND (h.height, h.time) = (u.height, u.time) AND h.is_deleted"
            );
            query(self.client, &name, &deletions).await?;
        }
        Ok(())
    }

    /// Records those of `rows` that the history lacks or could not read, and returns whether there
    /// were any. With a version, `rows` must have all others of its key in its block.
    ///
    /// Events carry no version numbers, so the versions of a key in one block are compared by their
    /// count, and are replaced together.
    pub(super) async fn complete_history(self, rows: &[&Row]) -> Result<bool, Trouble> {
        if rows.is_empty() {
            return Ok(false);
        }

        let identity = self.identity();
        let is_same_key = self.is_same_key();
        let is_same_block = format!(
            "{is_same_key} AND (h.height, h.time) = (u.height, u.time) AND h.signers IS NOT NULL"
        );
        // A grant or another key opens further private fields, and so does `--forgettable`.
        let unopened = if self.space.has_private_fields {
            "sum((SELECT count(*) FROM jsonb_each_text(hidden_fields) f(name, reason)
                WHERE reference IS NULL OR reason NOT IN ('withheld', 'forgotten')))"
        } else {
            "0"
        };
        // That must not cost the lasting fields that the members no longer have.
        let lost = if self.space.has_private_fields {
            format!(
                "sum((SELECT count(*) FROM jsonb_each_text(hidden_fields) f(name, reason)
                    WHERE reason = 'unavailable' AND name <> ALL ({})))",
                erasable_fields("reference")
            )
        } else {
            "0".into()
        };
        // A grant can also reveal that a version which had a value is in breach.
        let breaches = if self.space.has_private_fields {
            let prefix = Breach::NOT_CHECKED;
            format!("count(*) FILTER (WHERE NOT starts_with(breach, '{prefix}'))")
        } else {
            "0".into()
        };
        let counts = format!(
            "count(*) AS versions, {unopened} AS unopened, {lost} AS lost, {breaches} AS breaches,
            count(*) FILTER (WHERE raw IS NOT NULL OR reference IS NOT NULL) AS readable"
        );
        let lacking = format!(
            "SELECT unnest(places) FROM (
                SELECT {identity}, height, time, array_agg(place) AS places, {counts}
                FROM {ROWS} GROUP BY 1, 2, 3) u,
            LATERAL (SELECT {counts} FROM ledger.history h WHERE {is_same_block}) recorded
            WHERE recorded.versions < u.versions OR recorded.readable < u.readable
                OR recorded.breaches < u.breaches
                OR recorded.readable = u.readable AND recorded.unopened > u.unopened
                    AND recorded.lost >= u.lost
            ORDER BY 1"
        );
        let places = query(self.client, &lacking, rows).await?;
        let at_place = |place: &tokio_postgres::Row| rows[place.get::<_, i64>(0) as usize - 1];
        let lacking = Vec::from_iter(places.iter().map(at_place));

        if !lacking.is_empty() {
            self.delete_versions(&is_same_block, &lacking).await?;
            self.record(&lacking).await?;
            self.want(&lacking).await?;
        }

        // The real deletion takes the place of one that a reload has inferred.
        let deletions = Vec::from_iter(rows.iter().copied().filter(|row| row.is_deleted));
        if !deletions.is_empty() {
            let is_inferred = format!(
                "{is_same_key} AND h.signers IS NULL AND h.time >= u.time AND NOT EXISTS (
                    SELECT FROM ledger.history e
                    WHERE e.space = h.space AND e.{identity} = h.{identity} AND NOT e.is_deleted
                        AND NOT e.is_lost AND e.time > u.time AND e.time <= h.time)"
            );
            self.delete_versions(&is_inferred, &deletions).await?;
        }
        Ok(!lacking.is_empty())
    }

    /// Deletes each version `h` that meets `condition` for a row `u` of `rows`.
    async fn delete_versions(self, condition: &str, rows: &[&Row]) -> Result<(), Trouble> {
        let delete = format!("DELETE FROM ledger.history h USING {ROWS} WHERE {condition}");
        query(self.client, &delete, rows).await?;

        let triggers = skipped::triggers_of(HISTORY);
        let remaining = format!(
            "SELECT FROM ledger.history h, {ROWS}
            WHERE ({triggers}) IS NOT NULL AND {condition} LIMIT 1"
        );
        if !query(self.client, &remaining, rows).await?.is_empty() {
            skipped::blame_triggers(self.client, HISTORY).await?;
        }
        Ok(())
    }

    /// Returns how many versions the history has of `stored_key` up to the time `until_us`.
    pub(super) async fn count_versions(
        self,
        stored_key: &[u8],
        until_us: u64,
    ) -> Result<u64, Trouble> {
        let is_same_key = self.is_same_key();
        let count = format!(
            "SELECT count(*) FROM ledger.history h, (SELECT $1 AS key, $2 AS stored_key) u
            WHERE {is_same_key} AND time <= {TIME} $3 AND signers IS NOT NULL AND NOT is_lost"
        );

        let key = key_text(stored_key);
        let found = self
            .client
            .row(&count, &[&key, &stored_key, &until_us])
            .await?;
        Ok(found.get::<_, i64>(0).cast_unsigned())
    }

    pub(super) async fn add_gap(self, gap: Gap<'_>) -> Result<(), Trouble> {
        let insert = format!(
            "INSERT INTO consortium.history_gaps AS old VALUES ($1, $2, $3, $4, {TIME} $5)
            ON CONFLICT (space, stored_key, reason)
            DO UPDATE SET until = greatest(old.until, excluded.until)"
        );

        let reason = gap.reason.name();
        let key = key_text(gap.stored_key);
        let values: Values<'_> = &[&self.name, &gap.stored_key, &reason, &key, &gap.until_us];
        self.client.run(&insert, values).await?;
        Ok(())
    }

    /// Removes the gaps that reading all versions again can close, or else finds again.
    pub(super) async fn reopen_gaps(self) -> Result<(), Trouble> {
        let delete = format!(
            "DELETE FROM consortium.history_gaps WHERE space = {} AND reason IN ('{}', '{}')",
            self.literal(),
            Reason::Closed.name(),
            Reason::Rejected.name()
        );
        Ok(self.client.batch_execute(&delete).await?)
    }

    pub(super) async fn clear_history(self) -> Result<(), Trouble> {
        let space = self.literal();
        let condition = format!("space = {space}");
        self.delete_where(HISTORY, &condition, &[]).await?;
        let clear = format!("DELETE FROM consortium.history_gaps WHERE {condition}");
        Ok(self.client.batch_execute(&clear).await?)
    }
}
