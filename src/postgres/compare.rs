//! Compares a database table with its certified rows on the ledger.
//!
//! This is a merge join. Both sides are read incrementally in the byte order of their keys, so
//! memory use does not depend on the size of the table. `share::copy` uses it to share the
//! differences, and `apply::check` to report them.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use consortium_application::records::{LIMIT_MAX, Moment, Query, Range};
use consortium_client::{Members, Page, Rules};
use consortium_tables::{LargeRow, Row, Schema};
use futures_util::TryStreamExt;
use tokio::time::{Instant, sleep};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::connect::quoted;
use super::halt::Halt;

/// The interval at which a query is retried, for up to `CERTIFIED_WITHIN`. Retrying helps because a
/// member reports a block slightly before it can prove the state after that block.
const AGAIN: Duration = Duration::from_millis(10);
const CERTIFIED_WITHIN: Duration = Duration::from_secs(10);

/// The members to query, and the rules for verifying their responses.
#[derive(Clone)]
pub struct Ledger {
    /// The members to read from.
    pub members: Members,
    /// The rules that responses are verified against.
    pub rules: Rules,
}

/// Selects the state of the ledger to read.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// Any state at or above this height.
    Since(u64),
    /// The state after the block at this height.
    At(u64),
}

/// The entries under a key prefix, which are fetched one page at a time.
pub(super) struct Listing {
    ledger: Ledger,
    state: State,
    prefix_bytes: usize,
    next: Option<Query>,
    /// The fetched keys, without the prefix, and their values.
    entries: VecDeque<(String, Bytes)>,
}

/// A key, its row in the database, and its value on the ledger.
pub(super) type Pair<'a> = (&'a str, Option<Row<'a>>, Option<Bytes>);

impl State {
    fn moment(self) -> Option<Moment> {
        match self {
            Self::Since(_) => None,
            Self::At(height) => Some(Moment::Height(height)),
        }
    }
}

impl Ledger {
    /// Runs `query`, retrying until the response is from a state that is recent enough.
    pub(super) async fn page(&self, query: &Query, state: State) -> Result<Page, Halt> {
        let (State::Since(height) | State::At(height), start) = (state, Instant::now());
        while start.elapsed() < CERTIFIED_WITHIN {
            let page = self.members.query(query.clone(), &self.rules).await?;
            if page.height.0 >= height {
                return Ok(page);
            }
            sleep(AGAIN).await;
        }
        Err(Halt::passing(format!(
            "no member can provide a proof for block {height} yet"
        )))
    }

    pub(super) async fn get(&self, key: String, state: State) -> Result<Option<Bytes>, Halt> {
        let query = Query::Get(key.into(), state.moment());
        let entry = self.page(&query, state).await?.answer.entries.pop();
        Ok(entry.and_then(|entry| entry.version?.value))
    }

    /// Returns a stored row of `owner` as ordinary JSON, fetching its pieces if it is a large row.
    /// If the pieces are missing or invalid, returns the head, which `Row::read` rejects.
    pub(super) async fn whole(&self, owner: &str, stored: Bytes) -> Result<Bytes, Halt> {
        let Some(head) = LargeRow::of(&stored) else {
            return Ok(stored);
        };
        let joined = head.fetch(owner, &self.members, &self.rules).await?;
        Ok(joined.map_or(stored, Bytes::from))
    }

    pub(super) fn list(&self, prefix: String, state: State) -> Listing {
        let prefix_bytes = prefix.len();
        Listing {
            ledger: self.clone(),
            next: Some(Query::List(Range::of(prefix), state.moment()).limited(LIMIT_MAX)),
            entries: VecDeque::new(),
            prefix_bytes,
            state,
        }
    }
}

impl Listing {
    /// Returns the next entry if its key satisfies `is_due`.
    pub(super) async fn next_if(
        &mut self,
        is_due: impl FnOnce(&str) -> bool,
    ) -> Result<Option<(String, Bytes)>, Halt> {
        while let (None, Some(query)) = (self.entries.front(), &self.next) {
            let answer = self.ledger.page(query, self.state).await?.answer;
            self.next = query.after(&answer);
            for entry in answer.entries {
                let key = String::from_utf8_lossy(&entry.key[self.prefix_bytes..]).into();
                let value = entry.version.and_then(|version| version.value);
                let gone = || {
                    Halt::passing("cannot compare rows: the ledger no longer retains that state")
                };
                self.entries.push_back((key, value.ok_or_else(gone)?));
            }
        }
        Ok(self.entries.pop_front_if(|(key, _)| is_due(key)))
    }

    pub(super) async fn next(&mut self) -> Result<Option<(String, Bytes)>, Halt> {
        self.next_if(|_| true).await
    }
}

/// Calls `each` for every key that is in the database table or in `held`, which lists the ledger's
/// rows. `from` is a table name with an optional `WHERE` clause.
pub(super) async fn compare(
    (client, from, schema): (&Client, &str, &Schema),
    mut held: Listing,
    mut each: impl AsyncFnMut(Pair<'_>) -> Result<(), Halt>,
) -> Result<(), Halt> {
    let (places, mut last) = (schema.key_places(), None);
    let mut rows = pin!(client.simple_query_raw(&select(from, schema)).await?);
    while let Some(message) = rows.try_next().await? {
        let SimpleQueryMessage::Row(values) = message else {
            continue;
        };
        let row = Row::new(schema, (0..values.len()).map(|place| values.get(place)));
        let key = row.key(&places).filter(|key| Some(key) > last.as_ref());
        let key = key.ok_or_else(|| {
            let next = "give the table a primary key whose values are also distinct as text";
            Halt::stop(
                format!("{from} has a row with a null key, or two rows with the same key"),
                next,
            )
        })?;
        while let Some((other, value)) = held.next_if(|other| other < &key[..]).await? {
            each((&other, None, Some(value))).await?;
        }
        let same = held.next_if(|other| other == key).await?;
        each((&key, Some(row), same.map(|(_, value)| value))).await?;
        last = Some(key);
    }
    while let Some((other, value)) = held.next().await? {
        each((&other, None, Some(value))).await?;
    }
    Ok(())
}

/// Returns a query for the rows in the order of their ledger keys.
fn select(from: &str, schema: &Schema) -> String {
    let columns: Vec<String> = schema.columns.iter().map(|it| quoted(&it.name)).collect();
    let (columns, key) = (columns.join(", "), key_text(schema));
    format!("SELECT {columns} FROM {from} ORDER BY convert_to({key}, 'UTF8')")
}

/// Returns an SQL expression for a row's ledger key. It uses `format` because that produces the
/// same text that a client receives, which a cast to `text` does not always do.
pub(super) fn key_text(schema: &Schema) -> String {
    let text = |name: &String| {
        let name = quoted(name);
        format!("replace(replace(format('%s', {name}) COLLATE \"C\", '%', '%25'), '/', '%2F')")
    };
    let key: Vec<String> = schema.key.iter().map(text).collect();
    key.join(" || '/' || ")
}
