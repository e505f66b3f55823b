//! Brings tables on the ledger up to date with a database snapshot.
//!
//! This is used for the initial copy, and again whenever the replication stream cannot describe a
//! change. The snapshot is exported with a replication slot, so it corresponds to an exact position
//! in the stream. We follow the stream up to that position, and then share the differences between
//! the snapshot and the ledger as one transaction. No change is therefore missed or shared twice,
//! and an interrupted copy resumes with the rows that still differ.

use std::time::SystemTime;

use consortium_tables::Place;
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;

use super::super::Halt;
use super::super::catalog::Table;
use super::super::compare::compare;
use super::super::connect::session;
use super::super::replication::Replication;
use super::Plan;
use super::follow::follow;
use super::outbox::Outbox;
use super::source::Source;

/// Copies to the ledger each of `tables` that is new, or whose definition has changed since it was
/// last copied.
pub(super) async fn catch_up(
    plan: &Plan<'_>,
    source: &Source,
    tables: &[Table],
    outbox: &mut Outbox<'_>,
) -> Result<(), Halt> {
    let is_first = outbox.position.lsn == 0;

    let due: Vec<&Table> = tables
        .iter()
        .filter(|it| is_first || !outbox.has(it))
        .collect();
    if due.is_empty() && !outbox.position.copying {
        return Ok(());
    }
    let (snapshot, lsn) = snapshot(plan, source, &due, is_first).await?;
    // Make sure that no table was rewritten after the snapshot was taken, because it would appear
    // empty in the snapshot. Checking once is enough, because we now hold locks that prevent
    // further rewrites.
    if source.tables().await? != tables {
        return Err(Halt::passing(
            "a table was altered while the copy was starting",
        ));
    }
    if !is_first {
        follow(plan, source, tables, outbox, Some(lsn)).await?;
    }
    let mut rows = 0;
    for table in &due {
        let count = format!("SELECT count(*) FROM {}", table.from());
        rows += snapshot
            .query_typed_one(&count, &[])
            .await?
            .get::<_, i64>(0);
    }
    plan.report.begin("copy", rows.unsigned_abs());
    (outbox.position.copying, outbox.committed) = (true, SystemTime::now());
    let mut done = 0;
    for table in due {
        copy(plan, (&snapshot, table), outbox, &mut done).await?;
    }
    outbox.position.copying = false;
    outbox.finish(lsn.max(outbox.position.lsn)).await?;
    outbox.drain().await?;
    plan.report.end();
    Ok(())
}

/// Returns a session in a new snapshot with `tables` locked, and the snapshot's WAL position. The
/// first copy creates the permanent slot, and later copies use a temporary one.
async fn snapshot(
    plan: &Plan<'_>,
    source: &Source,
    tables: &[&Table],
    is_first: bool,
) -> Result<(Client, u64), Halt> {
    let client = session(&plan.address).await?;
    let mut slot = source.slot.clone();
    if is_first {
        source.drop_slot().await?;
    } else {
        let own = client
            .query_typed_one("SELECT pg_backend_pid()", &[])
            .await?;
        slot += &format!("_{}", own.get::<_, i32>(0));
    }
    let mut maker = Replication::open(&plan.address).await?;
    plan.report
        .note("the copy will start when the database's open transactions have finished");
    let made = maker.make_slot(&slot, !is_first).await?;
    let mut begin = format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {};",
        escape_literal(&made.name)
    );
    for Table { target, .. } in tables {
        begin += &format!("LOCK TABLE {target} IN ACCESS SHARE MODE;");
    }
    client.batch_execute(&begin).await?;
    Ok((client, made.lsn))
}

async fn copy(
    plan: &Plan<'_>,
    (snapshot, table): (&Client, &Table),
    outbox: &mut Outbox<'_>,
    done: &mut u64,
) -> Result<(), Halt> {
    let Table { name, schema, .. } = table;
    let mut unfinished = schema.clone();
    unfinished.copied = None;
    outbox.set_schema(name, unfinished).await?;
    let held = outbox.list(Place::Row(name, "")).await?;
    let ours = (snapshot, &table.from()[..], schema);
    let compared = compare(ours, held, async |(key, row, held)| {
        *done += u64::from(row.is_some());
        plan.report.advance(*done);
        let row = row.map(|row| outbox.fitted(name, key, row)).transpose()?;
        if row == held {
            Ok(())
        } else {
            outbox.set_row((name, key), held.is_some(), row).await
        }
    });
    compared.await?;
    outbox.set_schema(name, schema.clone()).await
}
