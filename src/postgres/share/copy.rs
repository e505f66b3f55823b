//! Makes tables on the ledger what they are in a snapshot: the first copy, and every later one.
//!
//! Source: PostgreSQL's 'Exported Snapshots' and the caveats of its MVCC. In: the tables.
//! Out: their differences, as one transaction. Holds: the snapshot stands at an exact place of the
//! stream, so no change is missed or made twice; a copy that was cut off goes on with what differs.
//! Elsewhere: finding the differences (`compare`), the stream (`follow`).

use std::time::SystemTime;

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
use crate::tables::{Place, Schema};

/// Copies those of `tables` that the ledger does not have under their present definition.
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
    // Rows that were written anew since are not in the snapshot; from the lock on nobody can.
    if source.tables().await? != tables {
        return Err(Halt::passing("a table was altered while its copy began"));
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

/// A session that sees the database as it is now, and that place of the log. The first one comes
/// with the slot; a later one with a slot that goes at once.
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
        .note("a copy begins once the database's open transactions have ended");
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
    let unfinished = Schema {
        copied: None,
        ..schema.clone()
    };
    outbox.set_schema(name, unfinished).await?;
    let held = outbox.list(Place::Row(name, "")).await?;
    let ours = (snapshot, &table.from()[..], schema);
    let compared = compare(ours, held, async |(key, row, held)| {
        *done += u64::from(row.is_some());
        plan.report.advance(*done);
        let row = row.map(|row| outbox.fitted(name, key, row)).transpose()?;
        match row == held {
            true => Ok(()),
            false => outbox.set_row((name, key), held.is_some(), row).await,
        }
    });
    compared.await?;
    outbox.set_schema(name, schema.clone()).await
}
