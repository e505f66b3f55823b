//! Fetches the forgettable values in `consortium.wanted`, and erases those that the members no
//! longer have.
//!
//! A value is not part of its event, and the copy must not wait for a download that may fail. The
//! row is written first, with a reference, and this task fills in the value. The same holds for the
//! erasable fields of a record, as `private` describes.
//!
//! Invariants:
//! - A value is stored only in rows that still have its reference. Erasing a row removes the
//!   reference, so a download that was under way cannot undo a `forget`. Enforced by `store`.

use std::time::Duration;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_client::confidential::Fetched;
use consortium_client::entries::Breach;
use consortium_crypto::PublicKey;
use consortium_health::{Reading, Task};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;
use tokio_postgres::Client;

use super::private::{Afterwards, Marks, Opened, Reference, Whole};
use super::row::{Content, FORGOTTEN, IN_BREACH, RowMaker};
use super::state::{self, Condition};
use super::table::{Erased, HISTORY, Table, rejection};
use super::{Signals, json};
use crate::Halt;
use crate::apply::fault::Trouble;
use crate::apply::{Plan, search_path, skipped};
use crate::statements::{Statements, Values};

/// The number of values that are downloaded at once.
const DOWNLOADS_MAX: usize = 16;
/// The longest time for which the task sleeps if nothing wakes it.
const IDLE: Duration = Duration::from_secs(5);
/// After this many attempts, which take three seconds, an unknown value is not just late.
const ATTEMPTS_UNTIL_GONE: i32 = 6;
const GONE: &str = "the members no longer have the forgettable value";

pub(super) async fn run(plan: &Plan<'_>, signals: &Signals, client: &Client) -> Result<!, Halt> {
    let due = "SELECT number, space, stored_key, reference, attempts FROM consortium.wanted
        WHERE due_at <= now() ORDER BY due_at LIMIT 256";
    let wait = "SELECT extract(epoch FROM min(due_at) - now())::float8 FROM consortium.wanted";

    loop {
        let wanted = client.rows(due, &[]).await?;
        if wanted.is_empty() {
            plan.report.record(Task::Fetch, Reading::Drained);
            let seconds: Option<f64> = client.value(wait, &[]).await?;
            let wait =
                seconds.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
            let _woken = timeout(wait.unwrap_or(IDLE).min(IDLE), signals.fetcher.notified()).await;
            continue;
        }

        let tables = &state::load(client).await?.unwrap_or_default().tables;
        let fetch = |wanted: tokio_postgres::Row| async move {
            let number: i64 = wanted.get(0);
            let name: &str = wanted.get(1);
            let space = tables.get(name);
            let fetched = match space.filter(|space| space.condition != Condition::Excluded) {
                Some(space) => {
                    let table = Table {
                        client,
                        name,
                        space,
                    };
                    fetch(plan, table, wanted.get(2), wanted.get(3), wanted.get(4)).await
                }
                None => Ok(true),
            };

            let mut fault = None;
            let statement = match fetched {
                Ok(true) => "DELETE FROM consortium.wanted WHERE number = $1",
                Ok(false) => {
                    "UPDATE consortium.wanted SET attempts = attempts + 1, fault = $2,
                        due_at = now() + interval '50 ms' * 2 ^ least(attempts, 16)
                    WHERE number = $1"
                }
                // `ledger.spaces` shows the fault, and the values of other tables are still stored.
                Err(Trouble::Fault(found)) => {
                    fault = Some(found.without_detail().to_string());
                    "UPDATE consortium.wanted SET fault = $2, due_at = now() + interval '10 s'
                    WHERE number = $1"
                }
                Err(Trouble::Halt(halt)) => return Err(halt),
            };
            client.run(statement, &[&number, &fault]).await?;
            plan.report.record(Task::Fetch, Reading::Settled);
            Ok::<(), Halt>(())
        };

        search_path::widen(client).await?;
        let all = stream::iter(wanted).map(fetch);
        all.buffer_unordered(DOWNLOADS_MAX)
            .try_collect::<()>()
            .await?;
        search_path::narrow(client).await?;
    }
}

/// Stores or erases one value. Returns `false` if it should be tried again later.
async fn fetch(
    plan: &Plan<'_>,
    table: Table<'_>,
    stored_key: &[u8],
    reference: &str,
    attempts: i32,
) -> Result<bool, Trouble> {
    if let Some(record) = Reference::parse(reference) {
        let fetched = fetch_fields(plan, table, stored_key, reference, &record, attempts);
        return Box::pin(fetched).await;
    }

    let (stand_in, signer) = reference.split_once(' ').unwrap_or_default();
    let Ok(signer) = signer.parse::<PublicKey>() else {
        return Ok(true);
    };

    let is_late = attempts >= ATTEMPTS_UNTIL_GONE;
    let why = match Fetched::ask(&plan.ledger.members, stored_key, stand_in.as_bytes()).await {
        Ok(Fetched::Envelope(value)) => {
            let maker = RowMaker::new(plan, table.space);
            let key = Bytes::copy_from_slice(stored_key);
            let content = maker.content(&key, signer, value).await?;
            store(table, stored_key, reference, &content).await?;
            None
        }
        Ok(Fetched::Forgotten) => Some(FORGOTTEN),
        Ok(Fetched::Absent) if is_late => Some(GONE),
        Err(error) if error.has_code(ProblemCode::Closed) && is_late => Some(GONE),
        Ok(_) | Err(_) => return Ok(false),
    };

    if let Some(why) = why {
        let erased = Erased::Value(stored_key, reference);
        table.erase(erased, why).await?;
        table.erase_history(erased, why).await?;
    }

    notify(table).await?;
    Ok(true)
}

/// Fetches the erasable fields of the `record` that `reference` describes.
async fn fetch_fields(
    plan: &Plan<'_>,
    table: Table<'_>,
    stored_key: &[u8],
    reference: &str,
    record: &Reference,
    attempts: i32,
) -> Result<bool, Trouble> {
    let key = Bytes::copy_from_slice(stored_key);
    match record.open(&plan.ledger.revealing, &key, None).await {
        Ok(Ok(whole)) => {
            store_fields(table, stored_key, reference, record, &whole).await?;
            Ok(true)
        }
        // If the members no longer serve the parts, we could not notice that one has been erased.
        Ok(Err(_)) if attempts >= ATTEMPTS_UNTIL_GONE => {
            let keys = Some(&[stored_key][..]);
            table.withhold(keys, Afterwards::StayOut).await?;
            table.withhold_history(keys, Afterwards::StayOut).await?;
            notify(table).await?;
            Ok(true)
        }
        Ok(Err(_)) | Err(_) => Ok(false),
    }
}

async fn notify(table: Table<'_>) -> Result<(), Trouble> {
    let notify = format!("SELECT pg_notify('ledger', {})", table.literal());
    Ok(table.client.batch_execute(&notify).await?)
}

async fn store_fields(
    table: Table<'_>,
    stored_key: &[u8],
    reference: &str,
    record: &Reference,
    whole: &Whole,
) -> Result<(), Trouble> {
    let Some(marks) = &table.space.marks else {
        return Ok(());
    };

    let in_history = format!("space = {}", table.literal());
    let mut has_changed = false;
    for (target, scope, marks) in [
        (HISTORY, &in_history[..], &Marks::of_history()),
        (&table.qualified(), "true", marks),
    ] {
        let mut opened = whole.columns();
        if record.lacks_lasting_field(whole)
            && let Some(stored) =
                read_stored(table, target, scope, marks, stored_key, reference).await?
            && let Some(merged) = record.merge(&stored, &opened)
        {
            opened = merged;
        }
        if target == HISTORY
            && let Some(breach) = &mut opened.breach
        {
            breach.truncate(breach.find('\n').unwrap_or(breach.len()));
        }

        let columns = format!("raw, {}, {}", marks.hidden_fields(), marks.breach());
        // A row that already has these fields was checked with them. It keeps that result if
        // another record has been closed or erased since.
        let breach = format!(
            "CASE WHEN starts_with($3, '{}') AND {} = $2::jsonb THEN {} ELSE $3 END",
            Breach::NOT_CHECKED,
            marks.hidden_fields(),
            marks.breach()
        );
        let raw = format!("CASE WHEN {breach} IS NULL THEN $1 END");
        let condition = format!(
            "{scope} AND stored_key = $5 AND reference = $6
                AND ({columns}) IS DISTINCT FROM ({raw}, $2::jsonb, {breach})"
        );
        let update = format!(
            "UPDATE {target} SET ({columns}) = ({raw}, $2::jsonb, {breach}),
                problem = CASE WHEN {breach} IS NULL THEN $4 ELSE '{IN_BREACH}' END,
                value = CASE WHEN $4 IS NULL THEN convert_from({raw}, 'UTF8')::jsonb END
            WHERE {condition}"
        );

        let mut problem = json::check(&opened.raw).err().map(str::to_owned);
        // The second attempt leaves out a value that the operator's index or constraint rejects.
        for is_last in [false, true] {
            let values: Values<'_> = &[
                &opened.raw,
                &opened.hidden_fields,
                &opened.breach,
                &problem,
                &stored_key,
                &reference,
            ];
            match table.client.run(&update, values).await {
                Ok(count) => {
                    has_changed |= count > 0;
                    skipped::require_none(table.client, target, &condition, values).await?;
                    break;
                }
                Err(error) if is_last => return Err(error.into()),
                Err(error) => problem = Some(rejection(error)?.why),
            }
        }
    }

    if has_changed {
        notify(table).await?;
    }
    Ok(())
}

/// Returns what the rows of `target` that have `reference` know of their record.
async fn read_stored(
    table: Table<'_>,
    target: &str,
    scope: &str,
    marks: &Marks,
    stored_key: &[u8],
    reference: &str,
) -> Result<Option<Opened>, Trouble> {
    let ask = format!(
        "SELECT raw, coalesce({}::text, '{{}}'), {} FROM {target}
        WHERE {scope} AND stored_key = $1 AND reference = $2 AND raw IS NOT NULL LIMIT 1",
        marks.hidden_fields(),
        marks.breach()
    );
    let found = table
        .client
        .optional_row(&ask, &[&stored_key, &reference])
        .await?;
    Ok(found.map(|row| Opened {
        raw: row.get(0),
        hidden_fields: row.get(1),
        breach: row.get(2),
    }))
}

async fn store(
    table: Table<'_>,
    stored_key: &[u8],
    reference: &str,
    content: &Content,
) -> Result<(), Trouble> {
    let in_history = format!("space = {}", table.literal());
    for (target, scope) in [
        ("ledger.history", &in_history[..]),
        (&table.qualified(), "true"),
    ] {
        let condition = format!("{scope} AND stored_key = $4 AND reference = $5 AND raw IS NULL");
        let unchanged = format!("{condition} AND ($2 IS NOT NULL OR problem IS DISTINCT FROM $3)");
        let update = format!(
            "UPDATE {target} SET key = coalesce($1, key), raw = $2, problem = $3,
                value = CASE WHEN $3 IS NULL THEN convert_from($2, 'UTF8')::jsonb END
            WHERE {condition}"
        );

        let mut problem = content.problem.as_deref().map(str::to_owned);
        // The second attempt leaves out a value that the operator's index or constraint rejects.
        for is_last in [false, true] {
            let raw = content.raw.as_deref();
            let values: Values<'_> = &[&content.key, &raw, &problem, &stored_key, &reference];
            match table.client.run(&update, values).await {
                Ok(_) => {
                    skipped::require_none(table.client, target, &unchanged, values).await?;
                    break;
                }
                Err(error) if is_last => return Err(error.into()),
                Err(error) => problem = Some(rejection(error)?.why),
            }
        }
    }
    Ok(())
}
