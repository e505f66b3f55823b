//! Settles the requests that have erased private fields.
//!
//! The event of such an erasure does not show whether other companies must erase further versions,
//! so the request stays pending until the record has been read.

use std::time::Duration;

use consortium_client::committee::Height;
use consortium_client::entries::Entries;
use consortium_health::{Reading, Task};
use futures_util::future::join_all;
use tokio::time::timeout;
use tokio_postgres::{Client, Row};

use super::entries;
use super::request::{Unsent, erased_record};
use crate::Halt;
use crate::apply::Plan;
use crate::apply::sql::Signals;
use crate::halt::plain;
use crate::statements::Statements;

/// The pause before a failed check is repeated, and between queries if nothing wakes the task.
const PAUSE: Duration = Duration::from_secs(5);

pub(in crate::apply::sql) async fn check_erasures(
    plan: &Plan<'_>,
    signals: &Signals,
    client: &Client,
) -> Result<!, Halt> {
    let entries = &entries(plan, plan.ledger.keyring()?);
    let ask = "SELECT sequence, executed, height FROM consortium.requests
        WHERE executed IS NOT NULL ORDER BY number LIMIT 64";
    // The message of a proposal is its agreement's id, which must stay.
    let settle = "WITH done AS (UPDATE consortium.requests SET state = 'executed', code = $2,
            message = coalesce(message, $3), settled_at = now(), executed = NULL, value = NULL,
            arguments = NULL, seed = NULL, key = consortium.kept_key(key) WHERE sequence = $1)
        SELECT pg_notify('ledger', 'outbox')";

    loop {
        let rows = client.rows(ask, &[]).await?;
        if rows.is_empty() {
            plan.report.record(Task::CheckErasures, Reading::Drained);
        }

        let results = join_all(rows.iter().map(|row| caveat_of(entries, row))).await;

        let mut has_settled = false;
        for (row, result) in rows.iter().zip(results) {
            let caveat = match result {
                Ok(caveat) => caveat,
                Err(halt) => {
                    let why = halt.into_text();
                    plan.report.note(&why);
                    plan.report
                        .record(Task::CheckErasures, Reading::Failed(why));
                    continue;
                }
            };

            let sequence = row.get::<_, i64>(0);
            let code = caveat.as_ref().map(|_| "partial");
            client.run(settle, &[&sequence, &code, &caveat]).await?;
            has_settled = true;
        }

        if has_settled {
            plan.report.record(Task::CheckErasures, Reading::Settled);
            signals.sender.notify_one();
        } else {
            let _woken = timeout(PAUSE, signals.erasures.notified()).await;
        }
    }
}

/// Returns what the executed request in `row` has left undone. Fails if that is not known yet.
async fn caveat_of(entries: &Entries, row: &Row) -> Result<Option<String>, Halt> {
    let Some(key) = erased_record(row.get("executed")) else {
        let caveat = "release 0.6.0 stopped before it had uploaded a forgettable value of this \
                      request. Read the record, and write the value again if it is missing";
        return Ok(Some(caveat.into()));
    };

    entries.include(Height(row.get::<_, i64>("height").cast_unsigned()));
    let parts = Box::pin(entries.parts_to_forget(&key)).await;
    let who = match parts.map_err(Unsent::from) {
        Ok(parts) => {
            let parts = parts.unwrap_or_default();
            let companies = &parts.pending_companies | &parts.unchecked_companies;
            if companies.is_empty() {
                return Ok(None);
            }
            Vec::from_iter(companies).join(", ")
        }
        Err(Unsent::Refused(_) | Unsent::Blocked(_)) => "other companies".to_owned(),
        Err(Unsent::Failed(halt)) => return Err(halt),
    };

    Ok(Some(plain(&format!(
        "some versions may still have private fields that only {who} can erase, so ask them to \
         forget the record too"
    ))))
}
