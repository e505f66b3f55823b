//! Converts the row changes of a ledger event into CloudEvents 1.0.
//!
//! The CloudEvent's `data` field has the format of a Debezium change event. A ledger event contains
//! only the new row, so the old row (`before`) is read from the key's history and verified with a
//! proof. The fields `source` and `id` identify a change uniquely, whichever member served the
//! event.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::DetailedEvent;
use consortium_application::records::{Moment, Query};
use consortium_client::{AskError, Members, Rules};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::large::LargeRow;
use super::part::{Change, Part, Stamp};
use super::place::Place;
use super::row::Row;
use super::schema::Schema;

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
    changes: (&DetailedEvent, &BTreeMap<String, Part>),
    prefix: &[u8],
    ledger: (&Members, &Rules),
) -> Result<Vec<Value>, AskError> {
    let (event, parts) = changes;
    let (members, rules) = ledger;
    let mut events = Vec::new();
    for (owner, part) in parts {
        let reader = Reader {
            members,
            rules,
            event,
            owner,
        };
        let is_wanted = |it: &Change| reader.key_of(it).as_bytes().starts_with(prefix);
        let wanted = || (part.changes.iter().enumerate()).filter(|(_, it)| is_wanted(it));
        let mut schemas = BTreeMap::new();
        for (_, Change { table, .. }) in wanted() {
            if !schemas.contains_key(table) {
                let schema = match part.schemas.get(table) {
                    Some(schema) => Some(schema.clone()),
                    None => reader.schema(table).await?,
                };
                schemas.insert(table, schema);
            }
        }
        let (reader, schemas) = (&reader, &schemas);
        let converted = wanted().map(|(index, change)| async move {
            let schema = schemas[&change.table].as_ref();
            let before = reader.before(change).await?;
            let after = change.row.as_deref().map(str::as_bytes);
            let mut written = envelope(event, owner, part, change);
            written["data"]["before"] = reader.object(schema, before.as_deref()).await?;
            written["data"]["after"] = reader.object(schema, after).await?;
            written["id"] = format!("{}.{owner}.{index}", event.event.sequence).into();
            written["source"] = format!("urn:consortium:{}", rules.chain()).into();
            Ok::<_, AskError>(written)
        });
        let converted = stream::iter(converted).buffered(UNDER_WAY_MAX);
        events.extend(converted.try_collect::<Vec<_>>().await?);
    }
    Ok(events)
}

/// Reads what an event does not contain about the tables of one member.
struct Reader<'a> {
    members: &'a Members,
    rules: &'a Rules,
    event: &'a DetailedEvent,
    owner: &'a str,
}

impl Reader<'_> {
    fn key_of(&self, change: &Change) -> String {
        Place::Row(&change.table, &change.key).key(self.owner)
    }

    /// Returns the first value that `query` finds in a state that includes the event.
    async fn value(&self, query: Query) -> Result<Option<Bytes>, AskError> {
        let start = Instant::now();
        while start.elapsed() < CERTIFIED_WITHIN {
            let page = self.members.query(query.clone(), self.rules).await?;
            if page.height >= self.event.event.height {
                let entry = page.answer.entries.into_iter().next();
                return Ok(entry.and_then(|it| it.version?.value));
            }
            sleep(AGAIN).await;
        }
        Err(AskError::Silent)
    }

    /// Returns the table's schema at the end of the event's block, if it is still retained.
    async fn schema(&self, table: &str) -> Result<Option<Schema>, AskError> {
        let key = Place::Schema(table).key(self.owner).into();
        let moment = Moment::Height(self.event.event.height.0);
        let json = self.value(Query::Get(key, Some(moment))).await?;
        Ok(json.and_then(|json| Schema::read(&json).ok()))
    }

    async fn before(&self, change: &Change) -> Result<Option<Bytes>, AskError> {
        if !change.existed {
            return Ok(None);
        }
        let query = Query::History {
            key: self.key_of(change).into(),
            from: change.version.checked_sub(1),
            limit: 1,
        };
        self.value(query).await
    }

    /// Converts a stored row to a JSON object. Returns null if it is missing or invalid.
    async fn object(&self, schema: Option<&Schema>, row: Option<&[u8]>) -> Result<Value, AskError> {
        let joined;
        let mut row = row.unwrap_or_default();
        if let Some(head) = LargeRow::of(row) {
            // The pieces can be read only from a state that includes the event.
            let position = Place::Position.key(self.owner).into();
            self.value(Query::Get(position, None)).await?;
            joined = head.fetch(self.owner, self.members, self.rules).await?;
            row = joined.as_deref().unwrap_or_default().as_bytes();
        }
        let named = schema.and_then(|schema| Some(Row::read(schema, row)?.by_name()));
        let json = named.as_deref().map_or(row, str::as_bytes);
        Ok(serde_json::from_slice(json).map_or(Value::Null, Value::Object))
    }
}

fn envelope(event: &DetailedEvent, owner: &str, part: &Part, change: &Change) -> Value {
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
            "before": null,
            "after": null,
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
