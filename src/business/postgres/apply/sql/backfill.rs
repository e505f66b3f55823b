//! Adds the versions that no event has delivered to the history, as far as the ledger retains them.
//!
//! Events are missed if the history or a space is added later, if they have been pruned, and in a
//! restore. A vote also writes without them. After the reload that follows, a *backfill* asks which
//! keys have changed since then, including deleted ones, and reads their versions. It works in
//! short steps between the commits of events, and saves its position with each of them.
//!
//! Invariants:
//! - A backfill records no version that an event has yet to deliver. Enforced by `has_passed`.
//! - A step ends only between two blocks of a key. Enforced by `read_key`.

use std::time::Duration;

use bytes::Bytes;
use consortium_client::Page;
use consortium_records::{
    Closing, Difference, Entry, LIMIT_MAX, Moment, Next, Query, Range, Version,
};
use tokio::time::Instant;

use super::history::{Gap, Reason};
use super::listing::{closing_of, dropped};
use super::row::{Row, RowMaker};
use super::state::Backfill;
use super::table::Table;
use crate::apply::Plan;
use crate::apply::fault::Trouble;
use crate::apply::history::Restore;
use crate::apply::rows::BATCH_BYTES_MAX;

/// For how long a step keeps reading. Events and requests wait in the meantime.
const STEP_MOST: Duration = Duration::from_millis(200);
/// The number of keys that a step lists. It discards those for which it has no time.
const KEYS_MAX: u16 = 500;
/// The number of versions with private fields at which a step is full. They are opened together
/// after the reading, so [`STEP_MOST`] does not limit that work.
const RECORDS_MAX: usize = 500;

/// One step of a backfill.
pub(super) struct Step<'a> {
    plan: &'a Plan<'a>,
    table: Table<'a>,
    position: Backfill,
    started_at: Instant,
    /// The versions to record, oldest first for each key.
    entries: Vec<Entry>,
    bytes: usize,
    shortened: Vec<Shortened>,
}

/// The result of a step.
pub(super) struct Progress {
    /// The position of the next step, or `None` if the backfill is complete.
    pub(super) next: Option<Backfill>,
    pub(super) has_recorded: bool,
}

/// A key whose earliest versions the ledger has dropped. Events may have delivered them before.
struct Shortened {
    stored_key: Bytes,
    /// The key has had this many versions up to the time `until_us`.
    versions_count: u64,
    until_us: u64,
}

enum Response {
    Page(Box<Page>),
    Closed(Box<Closing>),
    /// The response is from a state that lacks some of the versions.
    Outdated,
}

impl<'a> Step<'a> {
    pub(super) fn new(plan: &'a Plan<'a>, table: Table<'a>, position: Backfill) -> Self {
        Self {
            plan,
            table,
            position,
            started_at: Instant::now(),
            entries: Vec::new(),
            bytes: 0,
            shortened: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) -> Result<Progress, Trouble> {
        let is_complete = self.read().await?;

        let table = self.table;
        let maker = RowMaker::new(self.plan, table.space);
        let rows = maker.rows(self.entries).await?;
        let has_recorded = table.complete_history(&Vec::from_iter(&rows)).await?;
        for key in &self.shortened {
            if table.count_versions(&key.stored_key, key.until_us).await? < key.versions_count {
                let gap = Gap {
                    reason: Reason::NotRetained,
                    stored_key: &key.stored_key,
                    until_us: key.until_us,
                };
                table.add_gap(gap).await?;
            }
        }

        self.position.fault = None;
        Ok(Progress {
            next: (!is_complete).then_some(self.position),
            has_recorded,
        })
    }

    /// Reads the versions of the next keys, and returns whether they were the last.
    async fn read(&mut self) -> Result<bool, Trouble> {
        let mut range = Range::of(self.table.space.prefix.clone());
        range.from = self.position.key.clone().into();
        range.limit = KEYS_MAX;
        let query = Query::Diff(range, Moment::Time(self.position.after_us), None);

        let page = match self.ask(&query).await? {
            Response::Page(page) => *page,
            Response::Closed(closing) => return Ok(!self.move_to(closing.end())),
            Response::Outdated => return Ok(false),
        };
        if self.position.key.is_empty() {
            self.begin(page.time_us).await?;
        }

        // The time of the listing does not count, so that every step makes progress.
        self.started_at = Instant::now();
        for (index, difference) in page.answer.differences.into_iter().enumerate() {
            if self.position.key != difference.key {
                self.move_to(Some(difference.key.clone()));
            }
            if index > 0 && self.is_full() || !self.read_key(difference).await? {
                return Ok(false);
            }
        }

        let next = match page.answer.next {
            Some(Next::Key(key)) => Some(key),
            Some(Next::Version(_)) | None => None,
        };
        Ok(!self.move_to(next))
    }

    /// Continues at `key`, and returns whether it is inside the space.
    fn move_to(&mut self, key: Option<Bytes>) -> bool {
        let Some(key) = key else {
            return false;
        };

        self.position.key = key.to_vec();
        self.position.version = None;
        key.starts_with(self.table.space.prefix.as_bytes())
    }

    /// Notes a gap if deleted keys can have disappeared between the missed events and `now_us`.
    async fn begin(&self, now_us: u64) -> Result<(), Trouble> {
        let space = self.table.space;
        let Some(kept_for_us) = space.deletions_kept_for_us else {
            return Ok(());
        };

        let genesis = self.plan.ledger.rules.genesis();
        let first = genesis.filter(|genesis| genesis.successor_of.is_none());
        let founded_us = first.map_or(0, |genesis| genesis.founded_us);
        let until_us = now_us.saturating_sub(kept_for_us);
        if until_us > self.position.after_us.max(founded_us) {
            let gap = Gap {
                reason: Reason::Expired,
                stored_key: space.prefix.as_bytes(),
                until_us,
            };
            self.table.add_gap(gap).await?;
        }
        Ok(())
    }

    /// Reads the missed versions of one key, newest first, and returns whether it has read all.
    async fn read_key(&mut self, difference: Difference) -> Result<bool, Trouble> {
        let Difference {
            key, before, after, ..
        } = difference;
        let Some(newest) = after.as_ref().and_then(|entry| entry.version.clone()) else {
            return Ok(true);
        };
        let known = before.as_ref().and_then(|entry| entry.version.as_ref());
        let lowest = known.map_or(1, |version| version.number + 1);

        // Most keys have only the version that the listing shows, and need no further request.
        let mut entries = Vec::new();
        let mut from = Some(self.position.version.unwrap_or(newest.number));
        if newest.number == lowest {
            entries.extend(after);
            from = None;
        }

        let first_index = self.entries.len();
        let mut oldest = newest.number;
        let mut block = None;
        let mut shortened = Shortened {
            stored_key: key.clone(),
            versions_count: newest.number,
            until_us: newest.time_us,
        };
        loop {
            for entry in entries {
                let Some(version) = entry.version.as_ref() else {
                    continue;
                };

                let its_block = Some((version.time_us, version.height));
                if block.is_some() && block != its_block && self.is_full() {
                    self.position.version = Some(version.number);
                    self.entries[first_index..].reverse();
                    return Ok(false);
                }

                oldest = version.number;
                shortened.until_us = version.time_us;
                if self.has_passed(version) {
                    if block != its_block {
                        shortened.versions_count = version.number;
                    }
                    let value_bytes = version.value.as_ref().map_or(0, Bytes::len);
                    self.bytes += size_of::<Row>() + 2 * key.len() + value_bytes;
                    self.entries.push(entry);
                } else {
                    shortened.versions_count = version.number.saturating_sub(1);
                }
                block = its_block;
            }

            let Some(number) = from.filter(|number| *number >= lowest) else {
                break;
            };
            let query = Query::History {
                key: key.clone(),
                from: Some(number),
                limit: (number - lowest + 1).min(LIMIT_MAX.into()) as u16,
            };
            let answer = match self.ask(&query).await? {
                Response::Page(page) => page.answer,
                Response::Closed(closing) => {
                    self.entries.truncate(first_index);
                    self.move_to(closing.end());
                    return Ok(false);
                }
                // The next step reads these versions again.
                Response::Outdated => {
                    self.entries.truncate(first_index);
                    return Ok(false);
                }
            };
            entries = answer.entries;
            from = match answer.next {
                Some(Next::Version(number)) => Some(number),
                Some(Next::Key(_)) | None => None,
            };
        }

        self.entries[first_index..].reverse();
        // Without an earlier entry, the key is new, even if its numbers begin above 1.
        if before.is_some() && oldest > lowest {
            self.shortened.push(shortened);
        }
        Ok(true)
    }

    /// Returns whether the last reload, which the event stream has passed, included `version`.
    fn has_passed(&self, version: &Version) -> bool {
        let restore = Restore::of(self.plan);
        let is_inherited = restore.is_some_and(|restore| version.time_us <= restore.time_us);
        is_inherited || version.height <= self.table.space.height
    }

    fn is_full(&self) -> bool {
        let has_private_fields = self.table.space.has_private_fields;
        has_private_fields && self.entries.len() >= RECORDS_MAX
            || self.bytes > BATCH_BYTES_MAX
            || self.started_at.elapsed() > STEP_MOST
    }

    /// Runs `query`. If no member serves its closed prefix, notes that as a gap.
    async fn ask(&self, query: &Query) -> Result<Response, Trouble> {
        let ledger = &self.plan.ledger;
        let error = match ledger.members.query(query.clone(), &ledger.rules).await {
            Ok(page) => {
                // Any state has all versions of a closed key.
                let is_outdated = page.height.0 < self.table.space.height;
                if is_outdated && dropped(ledger, query).await.is_none() {
                    return Ok(Response::Outdated);
                }

                ledger.entries.include(page.height);
                return Ok(Response::Page(Box::new(page)));
            }
            Err(error) => error,
        };

        if let Some(closing) = closing_of(ledger, query, &error).await {
            let gap = Gap {
                reason: Reason::Closed,
                stored_key: &closing.prefix,
                until_us: closing.closed_by.time_us,
            };
            if gap.until_us > self.position.after_us {
                self.table.add_gap(gap).await?;
            }
            return Ok(Response::Closed(Box::new(closing)));
        }

        // The tables and the outbox do not need this response, so they continue.
        Err(Trouble::fault(
            format!("the members do not serve earlier versions: {error}"),
            "check them with `consortium status --check`",
        ))
    }
}
