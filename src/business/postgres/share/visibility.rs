//! Finds out whether the commit of a streamed transaction is complete.
//!
//! The server streams a transaction as soon as its commit record is on the local disk. The commit
//! may then still be waiting for a synchronous standby, and a failover would discard it. Queries
//! see the transaction only after that wait, so we share it only once a snapshot includes it. One
//! snapshot serves all transactions before it, so a backlog costs few queries.
//!
//! A transaction also becomes visible if its wait is cancelled, or if the server restarts. If the
//! role can see the standbys' positions, we therefore never go beyond those either.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_postgres::types::PgLsn;

use super::super::connect::application;
use super::super::lag::LOOK_EVERY;
use super::super::{Halt, Report};
use super::source::SourceSession;
use crate::statements::Statements;

pub(super) const WAITING: &str = "a commit in the database is waiting for a synchronous standby";
/// The longest pause between two checks of whether a commit is complete.
pub(super) const COMMIT_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The transactions that had finished at one moment. As in the stream, their IDs have 32 bits and
/// wrap around, so a snapshot must not be kept for long.
pub(super) struct Snapshot {
    next_xid: u32,
    running: Vec<u32>,
    /// The WAL below this position is on enough standbys. It is `u64::MAX` if none is awaited.
    pub(super) replicated_lsn: u64,
}

impl Snapshot {
    pub(super) async fn take(source: &SourceSession) -> Result<Self, Halt> {
        let ask = "SELECT pg_snapshot_xmax(s)::text::int8, \
            ARRAY(SELECT pg_snapshot_xip(s)::text::int8), \
            current_setting('synchronous_standby_names') FROM pg_current_snapshot() s";
        let row = source.client.row(ask, &[]).await?;

        let running = row.get::<_, Vec<i64>>(1).into_iter();
        Ok(Self {
            next_xid: row.get::<_, i64>(0) as u32,
            running: running.map(|xid| xid as u32).collect(),
            replicated_lsn: replicated_lsn(source, row.get(2)).await?,
        })
    }

    pub(super) fn includes(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.next_xid).cast_signed() < 0 && !self.running.contains(&xid)
    }
}

/// Returns the number of standbys that a value of `synchronous_standby_names` waits for.
fn standbys_needed(setting: &str) -> usize {
    let count = setting.split_once('(').and_then(|(head, _)| {
        head.trim_matches(|letter: char| letter.is_alphabetic() || letter.is_whitespace())
            .parse()
            .ok()
    });
    count.unwrap_or((!setting.is_empty()).into())
}

async fn replicated_lsn(source: &SourceSession, setting: &str) -> Result<u64, Halt> {
    let needed = standbys_needed(setting);
    if needed == 0 || !source.watches_standbys {
        return Ok(u64::MAX);
    }

    let ask = "SELECT flush_lsn FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum') \
        AND application_name <> $1 AND flush_lsn IS NOT NULL ORDER BY 1 DESC";
    let ours = application(&source.client.address);
    let rows = source.client.rows(ask, &[&ours]).await?;
    Ok(rows
        .get(needed - 1)
        .map_or(0, |row| row.get::<_, PgLsn>(0).into()))
}

/// Waits until the synchronous standbys have the WAL below `lsn`.
pub(super) async fn await_standbys(
    source: &SourceSession,
    lsn: u64,
    report: &dyn Report,
) -> Result<(), Halt> {
    let start = Instant::now();
    while Snapshot::take(source).await?.replicated_lsn < lsn {
        if start.elapsed() > LOOK_EVERY {
            report.waits(WAITING);
        }
        sleep(COMMIT_PAUSE_MAX).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Snapshot, standbys_needed};

    #[test]
    fn a_list_without_a_number_needs_one_standby() {
        let settings = [
            "",
            "a, b",
            "\"2 (a)\"",
            "2(a, b)",
            "any 3 (*)",
            "FIRST 1 (a)",
        ];
        assert_eq!(settings.map(standbys_needed), [0, 1, 1, 2, 3, 1]);
    }

    #[test]
    fn a_snapshot_includes_the_finished_transactions_across_a_wraparound() {
        let snapshot = Snapshot {
            next_xid: 6,
            replicated_lsn: 0,
            running: vec![u32::MAX, 4],
        };
        let included = [u32::MAX - 1, u32::MAX, 4, 5, 6, 7].map(|xid| snapshot.includes(xid));
        assert_eq!(included, [true, false, false, true, false, false]);
    }
}
