//! Reads verified keys and listings from a chosen state of the ledger, so that they can be compared
//! with a database.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use consortium_application::records::{LIMIT_MAX, Moment, Query, Range};
use consortium_client::{Members, Page, Rules};
use consortium_tables::LargeRow;
use tokio::time::{Instant, sleep};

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
