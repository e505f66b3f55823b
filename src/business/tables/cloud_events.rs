//! Converts the row changes of a ledger event into CloudEvents 1.0.
//!
//! The CloudEvent's `data` field has the format of a Debezium change event. A ledger event contains
//! only the new row, so the old row (`before`) is read from the key's history and verified with a
//! proof. The fields `source` and `id` identify a change uniquely, whichever member served the
//! event.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Event;
use consortium_client::{AskError, Members, Page, TrustRoot};
use consortium_committee::Height;
use consortium_records::{Moment, Query, Version};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::event_order::EventOrder;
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
    changes: (&Event, &BTreeMap<String, Part>),
    prefix: &[u8],
    ledger: (&Members, &TrustRoot),
) -> Result<Vec<Value>, AskError> {
    let (event, parts) = changes;
    let (members, rules) = ledger;
    let read = |query| async move {
        let page = page_since(event.height, query, members, rules).await?;
        let entry = page.answer.entries.into_iter().next();
        Ok(entry.and_then(|entry| entry.version))
    };

    let mut events = Vec::new();
    let mut ranks_used = 0;
    for (owner, part) in parts {
        let mut rows = RowEvents::new(event, owner, part, prefix, rules, ranks_used);
        while let Some(row) = rows.next(&read).await? {
            events.push(row.event);
        }
        ranks_used += part.changes.len() as u64;
    }
    Ok(events)
}

/// Returns the first page of `query` from a state that includes the block at `height`.
pub async fn page_since(
    height: Height,
    query: Query,
    members: &Members,
    rules: &TrustRoot,
) -> Result<Page, AskError> {
    let start = Instant::now();
    while start.elapsed() < CERTIFIED_WITHIN {
        let page = members.query(query.clone(), rules).await?;
        if page.height >= height {
            return Ok(page);
        }
        sleep(AGAIN).await;
    }
    Err(AskError::Silent)
}

/// The event for one changed row.
#[derive(Debug)]
pub struct RowEvent {
    /// The CloudEvent, which has the values of all columns as text.
    pub event: Value,
    /// The names of the columns whose type is `json` or `jsonb`.
    pub json_columns: Vec<String>,
}

/// Converts the rows of one part one at a time, because each can have many megabytes.
pub struct RowEvents<'a> {
    event: &'a Event,
    owner: &'a str,
    part: &'a Part,
    rules: &'a TrustRoot,
    ranks_used: u64,
    /// The indexes of the changes that are still to be converted.
    indexes: VecDeque<usize>,
    /// The previous versions of the first of those changes.
    previous: VecDeque<Option<Bytes>>,
    schemas: BTreeMap<&'a str, Option<Schema>>,
}

impl<'a> RowEvents<'a> {
    /// Selects the rows of `part` whose keys start with `prefix`. The earlier parts of the
    /// transaction have taken the [ranks](EventOrder::rank) up to `ranks_used`, and this one takes
    /// one for each of its changes.
    pub fn new(
        event: &'a Event,
        owner: &'a str,
        part: &'a Part,
        prefix: &[u8],
        rules: &'a TrustRoot,
        ranks_used: u64,
    ) -> Self {
        let is_wanted = |index: &usize| key_of(owner, &part.changes[*index]).starts_with(prefix);
        Self {
            event,
            owner,
            part,
            rules,
            ranks_used,
            indexes: (0..part.changes.len()).filter(is_wanted).collect(),
            previous: VecDeque::new(),
            schemas: BTreeMap::new(),
        }
    }

    /// Returns the next CloudEvent. After an error, the next call tries the same row again.
    ///
    /// `read` returns the first version that a query finds in a state that includes the event. For
    /// an audience, it must decrypt that version.
    pub async fn next<F: Future<Output = Result<Option<Version>, AskError>>>(
        &mut self,
        read: &impl Fn(Query) -> F,
    ) -> Result<Option<RowEvent>, AskError> {
        let Some(&index) = self.indexes.front() else {
            return Ok(None);
        };

        let owner = self.owner;
        let part = self.part;
        if self.previous.is_empty() {
            let mut queries = Vec::new();
            for index in self.indexes.iter().take(UNDER_WAY_MAX) {
                queries.push(previous(owner, &part.changes[*index], read));
            }
            self.previous = try_join_all(queries).await?.into();
        }

        let change = &part.changes[index];
        let table = change.table.as_str();
        if !part.schemas.contains_key(table) && !self.schemas.contains_key(table) {
            let key = Place::Schema(table).key(owner).into();
            let moment = Moment::Height(self.event.height.0);
            let version = read(Query::Get(key, Some(moment))).await?;
            let schema = version.and_then(|version| Schema::read(&version.value?).ok());
            self.schemas.insert(table, schema);
        }

        let schema = part
            .schemas
            .get(table)
            .or_else(|| self.schemas[table].as_ref());
        let before = self.previous[0].as_deref();
        let after = change.row.as_deref();
        let mut written = envelope(self.event, owner, part, change);
        written["data"]["before"] = object(owner, schema, before, read).await?;
        written["data"]["after"] = object(owner, schema, after.map(str::as_bytes), read).await?;
        written["id"] = format!("{}.{owner}.{index}", self.event.sequence).into();
        written["source"] = format!("urn:consortium:{}", self.rules.chain()).into();

        let order = EventOrder {
            time_us: Stamp::of(self.event).time_us,
            transaction: self.event.sequence,
            rank: self.ranks_used + index as u64 + 1,
        };
        written["sequence"] = format!("{:020}", order.transaction).into();
        written["order"] = order.attribute(self.rules).into();

        let columns = schema.iter().flat_map(|schema| &schema.columns);
        let json_columns = columns.filter(|column| matches!(&column.kind[..], "json" | "jsonb"));
        let row = RowEvent {
            event: written,
            json_columns: json_columns.map(|column| column.name.clone()).collect(),
        };

        self.indexes.pop_front();
        self.previous.pop_front();
        Ok(Some(row))
    }
}

fn key_of(owner: &str, change: &Change) -> Bytes {
    Place::Row(&change.table, &change.key).key(owner).into()
}

/// Returns the stored row that `change` has replaced, if there was one and it is still retained.
async fn previous<F: Future<Output = Result<Option<Version>, AskError>>>(
    owner: &str,
    change: &Change,
    read: &impl Fn(Query) -> F,
) -> Result<Option<Bytes>, AskError> {
    if !change.existed {
        return Ok(None);
    }

    let query = Query::History {
        key: key_of(owner, change),
        from: change.version.checked_sub(1),
        limit: 1,
    };
    Ok(read(query).await?.and_then(|version| version.value))
}

/// Converts a stored row to a JSON object. Returns null if it is missing or invalid.
async fn object<F: Future<Output = Result<Option<Version>, AskError>>>(
    owner: &str,
    schema: Option<&Schema>,
    row: Option<&[u8]>,
    read: &impl Fn(Query) -> F,
) -> Result<Value, AskError> {
    let joined;
    let mut row = row.unwrap_or_default();
    if let Some(head) = LargeRow::of(row) {
        let limit = 1;
        let piece = |key, from| read(Query::History { key, from, limit });
        joined = head.fetch(owner, piece).await?;
        row = joined.as_deref().unwrap_or_default().as_bytes();
    }

    if let Some(row) = schema.and_then(|schema| Row::read(schema, row)) {
        return Ok(row.with_nulls());
    }
    Ok(serde_json::from_slice(row).map_or(Value::Null, Value::Object))
}

fn envelope(event: &Event, owner: &str, part: &Part, change: &Change) -> Value {
    let stamp = Stamp::of(event);
    let op = match (change.existed, &change.row) {
        (false, _) => "c",
        (true, Some(_)) => "u",
        (true, None) => "d",
    };
    let is_last = !part
        .position
        .as_ref()
        .is_some_and(|position| position.is_open());

    json!({
        "specversion": "1.0",
        "type": "consortium.row.changed",
        "time": event.time,
        "subject": format!("{owner}.{}", change.table),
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
                "sequence": event.sequence,
                "height": stamp.height,
                "last_part": is_last,
            },
        },
    })
}
