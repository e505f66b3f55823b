//! Reads a space from one certified state, and finds the rows of a table that it lacks.
//!
//! Only one page is in memory. Pages come in the order of the stored keys, so each covers a range,
//! and a row in that range that is not on the page is not on the ledger.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_client::{AskError, Page, closing_query, dropped_at};
use consortium_records::{Closing, Entry, LIMIT_MAX, Moment, Query, Range};
use tokio::time::{Instant, sleep};

use super::row::{Row, as_text, key_text};
use super::table::Table;
use crate::apply::fault::Trouble;
use crate::compare::State;
use crate::halt::plain;
use crate::statements::{Statements, Values};
use crate::{Halt, LedgerReader};

/// For how long, and at what interval, the first page is requested again if its state is too old.
const RECENT_WITHIN: Duration = Duration::from_secs(10);
const AGAIN: Duration = Duration::from_millis(20);

/// The pages of one listing. It skips the closed prefixes that no member serves.
pub(super) struct Listing<'a> {
    ledger: &'a LedgerReader,
    /// The page that [`Listing::take`] returns next.
    page: Option<Page>,
    /// The state that is listed.
    pub(super) sequence: u64,
    pub(super) height: u64,
    pub(super) time_us: u64,
    /// The prefixes that have been skipped so far.
    pub(super) closed: Vec<Bytes>,
    /// For each of them, the time after which nothing has been written there.
    pub(super) closed_at_us: Vec<u64>,
}

/// The entries of a page, and the page without them.
pub(super) struct Taken {
    pub(super) entries: Vec<Entry>,
    pub(super) rest: Page,
}

impl<'a> Listing<'a> {
    /// Lists `prefix` in a state that is not older than `recent`, as of the height `at` if given.
    pub(super) async fn start(
        ledger: &'a LedgerReader,
        prefix: &str,
        recent: &Page,
        at: Option<u64>,
    ) -> Result<Self, Halt> {
        let mut listing = Self {
            ledger,
            page: None,
            sequence: recent.sequence,
            height: recent.height.0,
            time_us: recent.time_us,
            closed: Vec::new(),
            closed_at_us: Vec::new(),
        };

        let mut range = Range::of(prefix.to_owned());
        range.limit = LIMIT_MAX;
        let start = Instant::now();

        loop {
            let query = Query::List(range.clone(), at.map(Moment::Height));
            let page = match ledger.members.query(query.clone(), &ledger.rules).await {
                Ok(page) => page,
                Err(error) => match listing.skip(&query, error).await?.end() {
                    Some(end) if end.starts_with(&range.prefix) => {
                        range.from = end;
                        continue;
                    }
                    Some(_) | None => return Ok(listing),
                },
            };

            if page.height >= recent.height {
                listing.sequence = page.sequence;
                listing.height = page.height.0;
                listing.time_us = page.time_us;
            } else if !listing.is_frozen(&query, &range.prefix).await {
                if start.elapsed() > RECENT_WITHIN {
                    let why = format!("no member can list a space at block {}", recent.height);
                    return Err(Halt::Passing(why));
                }
                sleep(AGAIN).await;
                continue;
            }

            // An older state could lack the grants that open this listing.
            ledger.entries.include(page.height);
            listing.page = Some(page);
            return Ok(listing);
        }
    }

    /// Returns the current page, or `None` after the last one. Call [`Listing::advance`] next.
    pub(super) fn take(&mut self) -> Option<Taken> {
        let mut rest = self.page.take()?;
        let entries = mem::take(&mut rest.answer.entries);
        Some(Taken { entries, rest })
    }

    /// Fetches the page that follows `before`.
    pub(super) async fn advance(&mut self, mut before: Page) -> Result<(), Halt> {
        let LedgerReader { members, rules, .. } = self.ledger;
        while let Some(query) = before.query.after(&before.answer) {
            match members.next_page(&before, rules).await {
                Ok(page) => {
                    self.page = page;
                    break;
                }
                Err(error) => {
                    let closing = self.skip(&query, error).await?;
                    before = before.skipping(&closing).expect("the query is a list");
                }
            }
        }
        Ok(())
    }

    /// Notes the closing because of which `query` has failed with `error`, or else fails.
    async fn skip(&mut self, query: &Query, error: AskError) -> Result<Closing, Halt> {
        let closing = closing_of(self.ledger, query, &error).await;
        let closing = closing.ok_or(error)?;

        self.closed.push(closing.prefix.clone());
        self.closed_at_us.push(closing.closed_by.time_us);
        Ok(closing)
    }

    /// Returns whether all of `prefix` is closed, so that any state has its current entries.
    async fn is_frozen(&self, query: &Query, prefix: &[u8]) -> bool {
        let closing = dropped(self.ledger, query).await;
        closing.is_some_and(|closing| prefix.starts_with(&closing.prefix))
    }
}

/// Says that the closed `prefix` cannot be read, and how to change that.
pub(super) fn not_served(prefix: &[u8]) -> String {
    format!(
        "none of the members that were asked serves the books of the closed prefix {}. To load \
         its records, run `consortium archive` at one of them, then restart apply with --again",
        plain(&key_text(prefix))
    )
}

/// Returns the closing because of which `query` has failed with `error`, if that is the cause.
pub(super) async fn closing_of(
    ledger: &LedgerReader,
    query: &Query,
    error: &AskError,
) -> Option<Closing> {
    if !error.has_code(ProblemCode::Closed) {
        return None;
    }
    dropped(ledger, query).await
}

/// Returns the closing in which `query` starts, if the members have begun to drop it.
pub(super) async fn dropped(ledger: &LedgerReader, query: &Query) -> Option<Closing> {
    let asked = closing_query(query)?;
    let closings = ledger.page(&asked, State::Since(0)).await.ok()?;
    dropped_at(query, &closings).cloned()
}

/// A point in a table, which has one index for plain keys and one for stored keys.
#[derive(Clone, Default)]
struct Bound {
    key: Option<String>,
    stored_key: Option<Vec<u8>>,
}

/// The range of a table that corresponds to the current page of a listing.
#[derive(Default)]
pub(super) struct Sweep {
    /// The range begins after `start` and includes `end`. A missing key leaves it open.
    start: Bound,
    end: Bound,
    is_last: bool,
}

impl Sweep {
    /// Moves the range to the page with `entries`.
    pub(super) fn advance(&mut self, entries: &[Entry]) {
        self.start = self.end.clone();
        if let Some(key) = entries.iter().rev().find_map(|entry| as_text(&entry.key)) {
            self.end.key = Some(key.into());
        }
        if let Some(entry) = entries.last() {
            self.end.stored_key = Some(entry.key.to_vec());
        }
    }

    /// Moves the range to everything after the last page.
    pub(super) fn finish(&mut self) {
        self.start = mem::take(&mut self.end);
        self.is_last = true;
    }

    /// Runs the statement that `statement` makes from a condition. That condition selects the rows
    /// in the range that are neither among `listed` nor under a `closed` prefix.
    pub(super) async fn strays(
        &self,
        table: Table<'_>,
        listed: &[&Row],
        closed: &[Bytes],
        statement: impl FnOnce(&str) -> String,
    ) -> Result<Vec<tokio_postgres::Row>, Trouble> {
        let is_last = self.is_last;
        let condition = format!(
            "(stored_key IS NULL AND ($1 IS NULL OR key > $1) AND ({is_last} OR key <= $2)
                    AND key NOT IN (SELECT unnest($3))
                OR stored_key > coalesce($4, '') AND ({is_last} OR stored_key <= $5)
                    AND stored_key NOT IN (SELECT unnest($6)))
            AND NOT EXISTS (SELECT FROM unnest($7) prefix
                WHERE position(prefix IN coalesce(stored_key, convert_to(key, 'UTF8'))) = 1)"
        );

        let (indirect, direct): (Vec<&Row>, Vec<&Row>) =
            listed.iter().partition(|row| row.has_stored_key);
        let keys = Vec::from_iter(direct.iter().map(|row| &row.key));
        let stored_keys = Vec::from_iter(indirect.iter().map(|row| &row.stored_key[..]));
        let closed = Vec::from_iter(closed.iter().map(|prefix| &prefix[..]));

        let statement = statement(&condition);
        let values: Values<'_> = &[
            &self.start.key,
            &self.end.key,
            &keys,
            &self.start.stored_key,
            &self.end.stored_key,
            &stored_keys,
            &closed,
        ];
        Ok(table.client.rows(&statement, values).await?)
    }
}
