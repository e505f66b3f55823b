//! Uploads the forgettable values of the requests that have executed, and then settles them.
//!
//! Members accept such a value only after its transaction. The request keeps its content and its
//! seed until then, so any process can finish the upload after a crash.
//!
//! An erasure of private fields is settled here too, because its event does not show whether other
//! companies must erase further versions.

use std::time::Duration;

use bytes::Bytes;
use consortium_client::committee::Height;
use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_client::entries::{Entries, StoredForm};
use consortium_health::{Reading, Task};
use consortium_records::{AgreementState, Operation, Query};
use futures_util::future::join_all;
use tokio::time::timeout;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::request::{COLUMNS, Request, Unsent, created_key, erased_record, transaction_of};
use super::{complete_keys, entries};
use crate::apply::Plan;
use crate::apply::sql::Signals;
use crate::compare::State;
use crate::halt::plain;
use crate::{Halt, LedgerReader};

/// The pause before a failed upload is repeated, and between checks if nothing wakes the task.
const PAUSE: Duration = Duration::from_secs(5);

/// What an executed request has left undone.
struct Caveat {
    code: &'static str,
    message: String,
}

pub(in crate::apply::sql) async fn upload(
    plan: &Plan<'_>,
    signals: &Signals,
    client: &Client,
) -> Result<!, Halt> {
    let ledger = &plan.ledger;
    let keyring = plan.ledger.keyring()?;
    let entries = &entries(plan, keyring);

    // An upload needs the content of its request, but the check of an erasure does not.
    let ask = format!(
        "SELECT {COLUMNS}, executed, height FROM consortium.requests r
        WHERE executed IS NOT NULL AND (id IS NOT NULL OR code = 'erasing')
        ORDER BY number LIMIT 64"
    );
    // The message of a proposal is its agreement's id, which a failed upload must not replace.
    let settle = "WITH done AS (UPDATE consortium.requests SET state = 'executed', code = $2,
            message = coalesce(message, $3), settled_at = now(), executed = NULL, value = NULL,
            arguments = NULL, seed = NULL, key = consortium.kept_key(key) WHERE sequence = $1)
        SELECT pg_notify('ledger', 'outbox')";

    loop {
        let rows = client.query_typed(&ask, &[]).await?;
        if rows.is_empty() {
            plan.report.record(Task::Upload, Reading::Drained);
        }

        let finishing = rows.iter().map(|row| finish(ledger, keyring, entries, row));
        let results = join_all(finishing).await;

        let mut has_settled = false;
        for (row, result) in rows.iter().zip(results) {
            let caveat = match result {
                Ok(caveat) => caveat,
                Err(halt) => {
                    let why = halt.into_text();
                    plan.report.note(&why);
                    plan.report.record(Task::Upload, Reading::Failed(why));
                    continue;
                }
            };

            let sequence = row.get::<_, i64>(0);
            let created = created_key(row.get("executed")).map(|key| (sequence, key));
            complete_keys(client, Vec::from_iter(created)).await?;

            let code = caveat.as_ref().map(|caveat| caveat.code);
            let message = caveat.map(|caveat| caveat.message);
            let values = [
                (&sequence as _, Type::INT8),
                (&code as _, Type::TEXT),
                (&message as _, Type::TEXT),
            ];
            client.execute_typed(settle, &values).await?;
            has_settled = true;
        }

        if has_settled {
            plan.report.record(Task::Upload, Reading::Settled);
            signals.sender.notify_one();
        } else {
            let _woken = timeout(PAUSE, signals.uploader.notified()).await;
        }
    }
}

/// Does what the executed request in `row` still needs. Fails if that should be tried again.
async fn finish(
    ledger: &LedgerReader,
    keyring: &Keyring,
    entries: &Entries,
    row: &Row,
) -> Result<Option<Caveat>, Halt> {
    let executed: &[u8] = row.get("executed");
    let height = Height(row.get::<_, i64>("height").cast_unsigned());
    if let Some(key) = erased_record(executed) {
        entries.include(height);
        return check_erasure(entries, &key).await;
    }

    let request = Request::of(row);
    let uploaded = upload_one(ledger, keyring, entries, &request, executed, height);
    let is_delivered = match Box::pin(uploaded).await {
        Ok(()) => Ok(true),
        // A request that is repeated after a failover has a new seed, from which the values cannot
        // be computed again. Its first attempt has usually uploaded them.
        Err(Unsent::Refused(_) | Unsent::Blocked(_)) => {
            Box::pin(secure_values(keyring, executed, height)).await
        }
        Err(Unsent::Failed(halt)) => return Err(halt),
    };

    match is_delivered {
        Ok(true) => Ok(None),
        Ok(false) | Err(Unsent::Refused(_) | Unsent::Blocked(_)) => Ok(Some(Caveat {
            code: "undelivered",
            message: "the ledger may lack a forgettable value, which could not be uploaded. Check \
                      the record, and write the value again if it is missing"
                .into(),
        })),
        Err(Unsent::Failed(halt)) => Err(halt),
    }
}

/// Finds out whether the record `key` has versions that our company could not erase.
async fn check_erasure(entries: &Entries, key: &Bytes) -> Result<Option<Caveat>, Halt> {
    let parts = Box::pin(entries.parts_to_forget(key)).await;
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

    Ok(Some(Caveat {
        code: "partial",
        message: plain(&format!(
            "some versions may still have private fields that only {who} can erase, so ask them \
             to forget the record too"
        )),
    }))
}

/// Returns whether the members have all forgettable values of `executed` that they still need.
async fn secure_values(keyring: &Keyring, executed: &[u8], height: Height) -> Result<bool, Unsent> {
    let client = keyring.client();
    let is_proposed = Operation::has_agreement_tag(executed);

    for (key, value) in transaction_of(executed).changes {
        if let Some(value) = value
            && StoredForm::of(&key, &value) == StoredForm::Digest
        {
            let secured = client.secure_value(&key, &value, height, is_proposed);
            if !secured.await.map_err(ConfidentialError::Client)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

async fn upload_one(
    ledger: &LedgerReader,
    keyring: &Keyring,
    entries: &Entries,
    request: &Request,
    executed: &[u8],
    height: Height,
) -> Result<(), Unsent> {
    // Members reject the values of a proposal that is no longer open.
    let message = request.message.as_deref();
    if let Some(id) = message.and_then(|text| text.parse().ok()) {
        let page = ledger
            .page(&Query::Agreement(id), State::Since(height.0))
            .await;
        let page = page.map_err(Unsent::Failed)?;
        let mut found = page.answer.agreements.iter();
        if !found.any(|agreement| agreement.state_at(page.time_us) == AgreementState::Open) {
            return Ok(());
        }
    }

    let operation = request.operation(keyring, 0).await?;
    let write = request.queued(operation, keyring, entries);
    Ok(write.upload(executed, height).await?)
}
