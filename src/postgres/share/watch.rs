//! Measures what the slot keeps of the database's log, and gives the slot up beyond its bound.
//!
//! Source: `pg_replication_slots`. In: a session of its own. Out: lag. Holds: it goes on while
//! sharing waits for the ledger, which is when the log grows. Elsewhere: confirming (`follow`).

use std::cell::Cell;

use tokio::time::sleep;
use tokio_postgres::types::Type;

use super::super::Halt;
use super::super::lag::{LOOK_EVERY, Lag, age};
use super::Plan;
use super::outbox::Backlog;
use super::source::{COMPARE_AGAIN, Source};

/// Bytes of the log that are not confirmed, and that are kept.
const BEHIND: &str = "SELECT coalesce(pg_current_wal_lsn() - confirmed_flush_lsn, 0)::int8, \
        coalesce(pg_current_wal_lsn() - restart_lsn, 0)::int8 \
    FROM pg_replication_slots WHERE slot_name = $1";

/// Tells the lag again and again; ends with the bytes that are kept, once they are too many.
pub(super) async fn watch(plan: &Plan<'_>, backlog: &Cell<Backlog>) -> u64 {
    loop {
        // Why a database does not answer is said by who shares.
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

/// Removes the slot, which keeps so many bytes.
pub(super) async fn give_up(plan: &Plan<'_>, kept: u64) -> Halt {
    let dropped = async { open(plan).await?.drop_slot().await };
    let what = format!("the slot kept {} MiB of the database's log", kept >> 20);
    match dropped.await {
        Ok(_) => Halt::stop(
            format!("{what}, more than --keep-mib, and was removed"),
            COMPARE_AGAIN,
        ),
        Err(_) => Halt::stop(what, "remove it: consortium share URL --end"),
    }
}

async fn open(plan: &Plan<'_>) -> Result<Source, Halt> {
    Source::open(&plan.address, plan.ledger.rules.chain(), &plan.owner).await
}
