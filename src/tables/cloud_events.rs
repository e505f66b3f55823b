//! Converts the row changes of a ledger event into CloudEvents 1.0.
//!
//! The CloudEvent's `data` field has the format of a Debezium change event. A ledger event contains
//! only the new row, so the old row (`before`) is read from the key's history and verified with a
//! proof. The fields `source` and `id` identify a change uniquely, whichever member served the
//! event.

use std::collections::BTreeMap;
use std::time::Duration;

use consortium_api::DetailedEvent;
use consortium_application::records::Query;
use consortium_client::{AskError, Members, Rules};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::part::{Change, Part, Stamp};
use super::place::Place;

/// The maximum number of concurrent queries for previous versions.
const UNDER_WAY_MAX: usize = 16;
/// An event can arrive before its block is certified, so the query is retried at this interval for
/// up to `CERTIFIED_WITHIN`.
const AGAIN: Duration = Duration::from_millis(10);
const CERTIFIED_WITHIN: Duration = Duration::from_secs(30);

/// Returns a CloudEvent for each row that `event` changes (see [`Part::of_event`]). Only rows whose
/// key starts with `prefix` are included. The field `before` is null if the row's previous version
/// is no longer retained.
///
/// # Errors
///
/// Fails if [`Members::query`] fails, or if the event's block is not certified in time.
pub async fn row_events(
    (event, parts): (&DetailedEvent, &BTreeMap<String, Part>),
    prefix: &[u8],
    (members, rules): (&Members, &Rules),
) -> Result<Vec<Value>, AskError> {
    let changes = parts.iter().flat_map(|(owner, part)| {
        let changes = part.changes.iter().enumerate();
        changes.map(move |(index, change)| (owner, part, index, change))
    });
    let changes = changes.filter_map(|(owner, part, index, change)| {
        let key = Place::Row(&change.table, &change.key).key(owner);
        key.as_bytes().starts_with(prefix).then_some(async move {
            let before = before((key, change), event, (members, rules)).await?;
            let mut written = envelope(event, (owner, part, change), before);
            written["id"] = format!("{}.{owner}.{index}", event.event.sequence).into();
            written["source"] = format!("urn:consortium:{}", rules.chain()).into();
            Ok(written)
        })
    });
    stream::iter(changes)
        .buffered(UNDER_WAY_MAX)
        .try_collect()
        .await
}

async fn before(
    (key, change): (String, &Change),
    event: &DetailedEvent,
    (members, rules): (&Members, &Rules),
) -> Result<Value, AskError> {
    if !change.existed {
        return Ok(Value::Null);
    }
    let (key, from, limit) = (key.into(), change.version.checked_sub(1), 1);
    let (query, start) = (Query::History { key, from, limit }, Instant::now());
    while start.elapsed() < CERTIFIED_WITHIN {
        let page = members.query(query.clone(), rules).await?;
        if page.height >= event.event.height {
            let version = page.answer.entries.first();
            let value = version.and_then(|it| it.version.as_ref()?.value.as_deref());
            return Ok(object(value));
        }
        sleep(AGAIN).await;
    }
    Err(AskError::Silent)
}

/// Parses a row as a JSON object. Returns null if it is missing or invalid.
fn object(row: Option<&[u8]>) -> Value {
    let read = |row| serde_json::from_slice(row).ok().map(Value::Object);
    row.and_then(read).unwrap_or_default()
}

fn envelope(
    event: &DetailedEvent,
    (owner, part, change): (&str, &Part, &Change),
    before: Value,
) -> Value {
    let (stamp, sequence) = (Stamp::of(event), event.event.sequence);
    let op = match (change.existed, &change.row) {
        (false, _) => "c",
        (true, Some(_)) => "u",
        (true, None) => "d",
    };
    let is_last = !part.position.as_ref().is_some_and(|it| it.is_open());
    json!({
        "specversion": "1.0",
        "type": "consortium.row.changed",
        "time": event.time,
        "subject": format!("{owner}.{}", change.table),
        "sequence": format!("{sequence:020}"),
        "signer": stamp.signer,
        "datacontenttype": "application/json",
        "data": {
            "op": op,
            "before": before,
            "after": object(change.row.as_deref().map(str::as_bytes)),
            "ts_ms": stamp.time_us / 1000,
            "source": {
                "schema": owner,
                "table": change.table,
                "key": super::split_key(&change.key),
                "version": change.version,
                "height": stamp.height,
                "last_part": is_last,
            },
        },
    })
}
