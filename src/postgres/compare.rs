//! A table of a database beside its rows on the ledger, key by key.
//!
//! In: a table, certified pages. Out: each key with the row on either side.
//! Holds: both sides are read in the order of the keys' bytes, a page at a time, so memory does not
//! grow with the table. Elsewhere: who mends a difference (`share::copy`), or tells it
//! (`apply::check`).

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use tokio::time::{Instant, sleep};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::connect::quoted;
use super::halt::Halt;
use crate::application::records::{LIMIT_MAX, Moment, Query, Range};
use crate::client::{Members, Page, Rules};
use crate::tables::{Row, Schema};

/// A member proves a state a moment after it told of it: so often, and so long, it is asked again.
const AGAIN: Duration = Duration::from_millis(10);
const CERTIFIED_WITHIN: Duration = Duration::from_secs(10);

/// The members, and what their pages are checked against.
#[derive(Clone)]
pub(crate) struct Ledger {
    pub(crate) members: Members,
    pub(crate) rules: Rules,
}

/// Which state of the ledger is read.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// Any from this height on.
    Since(u64),
    /// The one after this block.
    At(u64),
}

/// The entries of a prefix, read as they are needed.
pub(super) struct Listing {
    ledger: Ledger,
    state: State,
    prefix_bytes: usize,
    next: Option<Query>,
    /// Keys without the prefix, and values.
    entries: VecDeque<(String, Bytes)>,
}

/// One key of a table: the row in the database, and what the ledger holds.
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
    /// The answer of a state that is new enough.
    pub(super) async fn page(&self, query: &Query, state: State) -> Result<Page, Halt> {
        let (State::Since(height) | State::At(height), start) = (state, Instant::now());
        while start.elapsed() < CERTIFIED_WITHIN {
            let page = self.members.query(query.clone(), &self.rules).await?;
            if page.height.0 >= height {
                return Ok(page);
            }
            sleep(AGAIN).await;
        }
        Err(Halt::passing(format!("no member proves block {height}")))
    }

    pub(super) async fn get(&self, key: String, state: State) -> Result<Option<Bytes>, Halt> {
        let query = Query::Get(key.into(), state.moment());
        let entry = self.page(&query, state).await?.answer.entries.pop();
        Ok(entry.and_then(|entry| entry.version?.value))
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
    /// The next entry, if its key `is_due`.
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
                let gone = || Halt::passing("the ledger keeps that state no longer");
                self.entries.push_back((key, value.ok_or_else(gone)?));
            }
        }
        Ok(self.entries.pop_front_if(|(key, _)| is_due(key)))
    }

    pub(super) async fn next(&mut self) -> Result<Option<(String, Bytes)>, Halt> {
        self.next_if(|_| true).await
    }
}

/// Gives `each` every key of `held` and of the rows that `from` selects: a table, maybe with WHERE.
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
            let next = "give the table a primary key whose values differ as text too";
            Halt::stop(format!("two rows of {from} have one key, or none"), next)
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

/// The rows in the order of their keys on the ledger.
fn select(from: &str, schema: &Schema) -> String {
    let columns: Vec<String> = schema.columns.iter().map(|it| quoted(&it.name)).collect();
    let (columns, key) = (columns.join(", "), key_text(schema));
    format!("SELECT {columns} FROM {from} ORDER BY convert_to({key}, 'UTF8')")
}

/// A row's key on the ledger, in SQL. `format` writes a value as a client gets it; a cast to text
/// does not.
pub(super) fn key_text(schema: &Schema) -> String {
    let text = |name: &String| {
        let name = quoted(name);
        format!("replace(replace(format('%s', {name}) COLLATE \"C\", '%', '%25'), '/', '%2F')")
    };
    let key: Vec<String> = schema.key.iter().map(text).collect();
    key.join(" || '/' || ")
}
