//! Polls the source database for its table definitions and for the WAL that the slot retains.
//!
//! The watcher has its own session and never waits for the ledger, because it protects the owner's
//! database precisely when sharing is blocked. It drops the slot if that retains too much WAL, and
//! stops publishing the updates of a table that has lost its key.

use std::rc::Rc;

use consortium_health::{Reading, Task};
use tokio::time::{Instant, timeout};
use tokio_postgres::types::PgLsn;

use super::super::Halt;
use super::super::lag::{LOOK_EVERY, Lag};
use super::check::is_running;
use super::outbox::Backlog;
use super::selection::{Earlier, Selection};
use super::source::{COMPARE_AGAIN, SourceSession};
use super::standbys::Standbys;
use super::{Exchange, Plan, arrivals};
use crate::statements::Statements;

/// Selects the end of the WAL, the slot's confirmed position and the number of bytes that it
/// retains. The last value is how much more WAL the server would retain.
const SLOT: &str = "SELECT pg_current_wal_lsn(), confirmed_flush_lsn, \
        coalesce(pg_current_wal_lsn() - restart_lsn, 0)::int8, safe_wal_size \
    FROM pg_replication_slots WHERE slot_name = $1";

/// The chosen tables at one moment, as a message to `follow`.
pub(super) struct Poll {
    pub(super) selection: Rc<Selection>,
    /// The definitions reflect every transaction that had become visible by this time.
    pub(super) started_at: Instant,
    /// A WAL position after every schema change that the definitions reflect.
    pub(super) watermark: u64,
    /// Whether `share --check` is waiting to see our position on the ledger.
    pub(super) is_checked: bool,
}

/// Polls until the slot retains too much WAL, and returns the number of retained bytes.
pub(super) async fn watch(
    plan: &Plan<'_>,
    source: &SourceSession,
    exchange: &Exchange,
) -> Result<u64, Halt> {
    let mut previous: Option<Rc<Poll>> = None;
    let mut last: Option<Rc<Selection>> = None;
    let mut standbys = Standbys::default();
    let allowlist = &exchange.allowlist;

    loop {
        let slot = source.client.optional_row(SLOT, &[&source.slot]).await?;
        let kept = slot.as_ref().map_or(0, |slot| slot.get::<_, i64>(2));
        let kept: u64 = kept.try_into().unwrap_or(0);
        let spare = slot.as_ref().and_then(|slot| slot.get::<_, Option<i64>>(3));
        let limit = spare.map_or(u64::MAX, |spare| kept.saturating_add_signed(spare));
        let standby_problem = standbys.poll(source).await?;
        report_slot(plan, kept, limit.min(plan.kept_bytes_max), standby_problem);
        report_lag(plan, exchange, slot.as_ref());
        if kept > plan.kept_bytes_max && !plan.is_again.get() {
            return Ok(kept);
        }

        let started_at = Instant::now();
        let is_started = exchange.is_started.get();

        // The start has stored the bindings that the operator confirmed.
        if is_started && previous.is_none() {
            last = None;
        }
        let earlier = last.as_deref().map_or(Earlier::Stored, Earlier::Selection);
        let newest_oid = arrivals::newest_oid(source).await?;
        let mut selection = Selection::read(source, &plan.choice, earlier, allowlist).await?;
        if plan.choice.publication().is_none() && selection.publish(source, is_started).await? {
            let earlier = Earlier::Selection(&selection);
            selection = Selection::read(source, &plan.choice, earlier, allowlist).await?;
        }
        exchange.arrivals.on_poll(&selection, newest_oid);
        let selection = Rc::new(selection);
        last = Some(selection.clone());

        if is_started {
            let (selection, watermark) = match previous {
                Some(poll) if poll.selection == selection => {
                    (poll.selection.clone(), poll.watermark)
                }
                Some(_) | None => (selection, source.watermark().await?),
            };
            previous = Some(Rc::new(Poll {
                selection,
                started_at,
                watermark,
                is_checked: is_running(source).await?,
            }));
            exchange.polls.send_replace(previous.clone());
        }

        let _is_due = timeout(LOOK_EVERY, exchange.poll_now.notified()).await;
    }
}

fn report_slot(plan: &Plan<'_>, kept: u64, limit: u64, standby_problem: Option<String>) {
    if let Some(problem) = &standby_problem {
        plan.report.warning(problem);
    }

    let problem = if kept > limit / 2 {
        Some("its replication slot has reached half of the limit on retained WAL".into())
    } else {
        standby_problem
    };
    plan.report.slot(kept, limit, problem);
}

fn report_lag(plan: &Plan<'_>, exchange: &Exchange, slot: Option<&tokio_postgres::Row>) {
    let lsn = |place: usize| {
        let lsn = slot.and_then(|slot| slot.get::<_, Option<PgLsn>>(place));
        lsn.map(u64::from)
    };
    // Without a slot, the lag is unknown.
    let Some(end) = lsn(0) else {
        return;
    };
    let Some(confirmed) = lsn(1) else {
        return;
    };

    let shared = confirmed.max(exchange.shared_lsn.get());
    let Backlog { rows, since, .. } = exchange.backlog.get();
    let age = since.and_then(|since| since.elapsed().ok());
    plan.report.record(Task::Copy, Reading::Source(end));
    plan.report.record(Task::Copy, Reading::Oldest(age));

    let bytes = end.saturating_sub(shared);
    let seconds = if bytes > 0 || age.is_some() {
        plan.report.health().assess().lag.as_secs_f64()
    } else {
        0.0
    };
    plan.report.lag(Lag {
        rows,
        bytes,
        seconds,
    });
}

/// Drops the slot, which retains `kept` bytes, and returns the error to report.
pub(super) async fn give_up(source: &SourceSession, kept: u64) -> Halt {
    let what = format!("the replication slot retained {} MiB of WAL", kept >> 20);
    match source.drop_slot().await {
        Ok(_) => Halt::stop(
            format!("{what}, which exceeds --keep-mib, so it was dropped"),
            COMPARE_AGAIN,
        ),
        Err(_) => Halt::stop(what, "drop the slot: consortium share URL --end"),
    }
}
