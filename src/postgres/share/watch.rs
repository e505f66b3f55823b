//! Measures how much WAL the slot retains, and drops the slot if that exceeds the limit.
//!
//! The watcher has its own session and runs concurrently with sharing, because the WAL grows
//! precisely when sharing is blocked on the ledger.

use std::cell::Cell;

use tokio::time::sleep;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::super::lag::{LOOK_EVERY, Lag, age};
use super::Plan;
use super::outbox::Backlog;
use super::source::{COMPARE_AGAIN, Source};

/// Selects the number of WAL bytes that are unconfirmed, and the number that the slot retains.
const BEHIND: &str = "SELECT coalesce(pg_current_wal_lsn() - confirmed_flush_lsn, 0)::int8, \
        coalesce(pg_current_wal_lsn() - restart_lsn, 0)::int8 \
    FROM pg_replication_slots WHERE slot_name = $1";

/// Reports the lag periodically. Returns the number of retained bytes once it exceeds the limit.
pub(super) async fn watch(plan: &Plan<'_>, backlog: &Cell<Backlog>) -> u64 {
    loop {
        // Ignore errors, because the sharing task already reports an unavailable database.
        if let Ok(kept) = measure(plan, backlog).await {
            return kept;
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn measure(plan: &Plan<'_>, backlog: &Cell<Backlog>) -> Result<u64, Halt> {
    let source = open(plan).await?;
    loop {
        let named = [(&source.slot as _, Type::TEXT)];
        let row = source.client.query_typed_opt(BEHIND, &named).await?;
        let bytes = |place: usize| row.as_ref().map_or(0, |row| row.get::<_, i64>(place));
        let [bytes, kept] = [0, 1].map(|place| bytes(place).try_into().unwrap_or(0));
        let Backlog { rows, since } = backlog.get();
        let seconds = since.map_or(0.0, age);
        plan.report.lag(Lag {
            rows,
            bytes,
            seconds,
        });
        if kept > plan.kept_bytes_max && !plan.is_again.get() {
            return Ok(kept);
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Drops the slot, which retains `kept` bytes, and returns the error to report.
pub(super) async fn give_up(plan: &Plan<'_>, kept: u64) -> Halt {
    let dropped = async { open(plan).await?.drop_slot().await };
    let what = format!("the replication slot retained {} MiB of WAL", kept >> 20);
    match dropped.await {
        Ok(_) => Halt::stop(
            format!("{what}, which exceeds --keep-mib, so it was dropped"),
            COMPARE_AGAIN,
        ),
        Err(_) => Halt::stop(what, "drop the slot: consortium share URL --end"),
    }
}

async fn open(plan: &Plan<'_>) -> Result<Source, Halt> {
    Source::open(&plan.address, plan.ledger.rules.chain(), &plan.owner).await
}
