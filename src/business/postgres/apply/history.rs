//! Records every version of every row in `consortium.history`, if `--history` is given.
//!
//! Versions are recorded as they arrive, also while their owner's tables are paused, so a pause
//! leaves no gap.

use consortium_tables::{Change, Stamp};
use tokio_postgres::{Client, Error};

use super::Plan;
use crate::statements::{Statements, Values};

/// An SQL prefix that converts a number of microseconds since the Unix epoch into a timestamp. The
/// number is appended to it.
pub(super) const TIME: &str = "timestamptz 'epoch' + interval '1 microsecond' *";

/// The last block that a successor ledger has inherited. Its own blocks have later times, but their
/// heights start again.
#[derive(Clone, Copy)]
pub(super) struct Restore {
    pub(super) time_us: u64,
    pub(super) height: u64,
}

impl Restore {
    /// Returns `None` unless the ledger is a successor.
    pub(super) fn of(plan: &Plan<'_>) -> Option<Self> {
        let genesis = plan.ledger.rules.genesis()?;
        Some(Self {
            time_us: genesis.founded_us,
            height: genesis.successor_of.as_ref()?.height.0,
        })
    }

    /// Returns the SQL condition that a version from the earlier ledger has not been inherited.
    pub(super) fn is_lost(self) -> String {
        format!(
            "(time, height) > ({TIME} {}, {})",
            self.time_us, self.height
        )
    }
}

/// If the copies are moving to a successor, sets aside the versions that it has not inherited.
pub(super) async fn set_aside_lost(client: &Client, plan: &Plan<'_>) -> Result<u64, Error> {
    let Some(restore) = Restore::of(plan) else {
        return Ok(0);
    };

    let is_lost = restore.is_lost();
    let statement = format!(
        "WITH lost AS (DELETE FROM consortium.history
            WHERE {is_lost} AND (SELECT chain FROM consortium.position) <> $1 RETURNING *)
        INSERT INTO consortium.lost_history
        SELECT owner, name, key, version, height, time, signer, value FROM lost"
    );
    let chain = plan.chain();
    client.run(&statement, &[&chain]).await
}

/// Inserts `changes`, whose rows must have been sanitized. Those without a stamp of their own
/// receive `at`. Duplicates are ignored, because reloading the copies can repeat a version.
pub(super) async fn record(
    client: &Client,
    owner: &str,
    changes: &[Change],
    at: &Stamp,
) -> Result<u64, Error> {
    let is_storable = |change: &&Change| change.version > 0 && !change.key.contains('\0');
    let changes = changes.iter().filter(is_storable);
    let stamps = changes
        .clone()
        .map(|change| change.stamp.as_ref().unwrap_or(at));

    let tables: Vec<_> = changes.clone().map(|change| &change.table).collect();
    let keys: Vec<_> = changes.clone().map(|change| &change.key).collect();
    let rows: Vec<_> = changes.clone().map(|change| &change.row).collect();
    let versions: Vec<_> = changes.map(|change| change.version.cast_signed()).collect();
    let heights: Vec<_> = stamps
        .clone()
        .map(|stamp| stamp.height.cast_signed())
        .collect();
    let times: Vec<_> = stamps
        .clone()
        .map(|stamp| stamp.time_us.cast_signed())
        .collect();
    let signers: Vec<_> = stamps.map(|stamp| &stamp.signer).collect();

    let insert = format!(
        "INSERT INTO consortium.history
        SELECT $1, name, key, version, height, {TIME} us, signer, value::jsonb
        FROM unnest($2, $3, $4, $5, $6, $7, $8) u(name, key, version, height, us, signer, value)
        ON CONFLICT DO NOTHING"
    );
    let values: Values<'_> = &[
        &owner, &tables, &keys, &versions, &heights, &times, &signers, &rows,
    ];
    client.run(&insert, values).await
}

/// After a table has been reloaded from a certified state, records a deletion for each row that has
/// disappeared. The query `present` selects the remaining keys in UTF-8, and can use `$1` and `$2`
/// for `owner` and `table`. The signer of such a deletion is unknown.
pub(super) async fn record_disappeared(
    client: &Client,
    owner: &str,
    table: &str,
    present: &str,
    at: &Stamp,
) -> Result<u64, Error> {
    let insert = format!(
        "INSERT INTO consortium.history
        SELECT $1, $2, key, version + 1, $3, {TIME} $4 FROM (
            SELECT DISTINCT ON (key) key, version, value IS NOT NULL AS is_there
            FROM consortium.history WHERE owner = $1 AND name = $2
            ORDER BY key DESC, version DESC) newest
        WHERE is_there AND NOT EXISTS (
            SELECT FROM ({present}) present(key)
            WHERE present.key = convert_to(newest.key, 'UTF8'))"
    );

    client
        .run(&insert, &[&owner, &table, &at.height, &at.time_us])
        .await
}

/// Records that versions are missing from the history of the tables of `owner`. The gap reaches
/// from the last stored version to the ledger state `at`.
pub(super) async fn record_gap(
    client: &Client,
    plan: &Plan<'_>,
    owner: &str,
    at: &Stamp,
) -> Result<u64, Error> {
    let restored_us = Restore::of(plan).map_or(0, |restore| restore.time_us);
    let last_height = format!("max(height) FILTER (WHERE time > {TIME} {restored_us})");
    let insert = format!(
        "INSERT INTO consortium.gaps
        SELECT $3, int8range(least(coalesce({last_height}, 0), $1), $1),
            tstzrange(least(coalesce(max(time), '-infinity'), {TIME} $2), {TIME} $2)
        FROM consortium.history WHERE owner = $3 ON CONFLICT DO NOTHING"
    );

    client
        .run(&insert, &[&at.height, &at.time_us, &owner])
        .await
}
