//! The feed of changes, for pages that stay current and for programs that keep a copy.
//!
//! A cursor is the sequence number of the next transaction, with the start of the ledger's id.
//! Recent changes come from memory, so that a request costs the members only one read. Older ones
//! are read from the members again, so a cursor outlives a restart of the desk.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{Changes, FeedItem, FeedKind};
use crate::desk::Desk;
use crate::mirror::copy::Item;
use crate::mirror::steps::Steps;
use crate::problem::{Code, Problem};
use crate::spaces::short_key;

const WAIT_MAX: Duration = Duration::from_secs(30);
/// A response ends with the transaction that reaches this size.
const BATCH_BYTES: usize = 1 << 20;
/// How long one request reads old changes from the members.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);
/// How long one request goes on while none of the older changes is for its caller.
const SEARCH_TIME: Duration = Duration::from_secs(20);

impl Desk {
    pub(crate) fn cursor(&self, sequence: u64) -> String {
        format!("{sequence}-{}", hex::encode(&self.chain.as_bytes()[..4]))
    }

    pub(crate) async fn changes(
        &self,
        caller: &Caller,
        after: Option<&str>,
        only: Option<&str>,
        wait: Duration,
    ) -> Result<Changes, Problem> {
        let current = self.current().await?;
        if let Some(name) = only {
            caller.view(Right::Read, &self.mirror.rulebook(), name)?;
        }
        let mut next = match after {
            Some(cursor) => self.sequence_in(cursor)?,
            None => {
                return Ok(self.batch(Vec::new(), self.mirror.last_known().next_sequence, false));
            }
        };

        let deadline = Instant::now() + wait.min(WAIT_MAX);
        let search_deadline = Instant::now() + SEARCH_TIME;
        let mut progress = self.mirror.subscribe();
        loop {
            let until = self.feed_end(caller, only, next);
            let items = match self.recent(&mut next, until) {
                Some(items) => items,
                None => Box::pin(self.catch_up(&mut next, until)).await?,
            };
            let shown = items
                .iter()
                .filter_map(|item| self.show(item, caller, only));
            let shown = Vec::from_iter(shown);

            let is_behind = next < self.feed_end(caller, only, next);

            // A caller takes an empty response to mean that it has caught up.
            let has_more = next < current.sequence();
            let end = if has_more { search_deadline } else { deadline };
            if !shown.is_empty() || Instant::now() >= end {
                return Ok(self.batch(shown, next, has_more));
            }
            if !is_behind {
                timeout_at(end, progress.changed()).await.ok();
            }
        }
    }

    /// Returns the first transaction from `next` on that the caller cannot be told of yet. A caller
    /// lists a space when it learns of a reload, so that must have finished.
    fn feed_end(&self, caller: &Caller, only: Option<&str>, next: u64) -> u64 {
        let copy = self.mirror.last_known();
        let mut end = copy.next_sequence;
        for name in copy.rulebook.spaces().iter().map(|space| &space.name) {
            let cursor = copy.cursor_for(name, next);
            if cursor < end
                && only.is_none_or(|only| only == name)
                && caller.view(Right::Read, &copy.rulebook, name).is_ok()
            {
                end = cursor;
            }
        }
        end
    }

    /// The copy must be current, because the cursor can come from the company's other desk.
    fn sequence_in(&self, cursor: &str) -> Result<u64, Problem> {
        let foreign = || {
            Code::Invalid.because(
                "the cursor is not one of this ledger, so list the records again to get one",
            )
        };
        let digits = cursor.split('-').next().unwrap_or_default();
        let sequence = digits.parse().map_err(|_| foreign())?;
        if self.cursor(sequence) != cursor || sequence > self.mirror.last_known().next_sequence {
            return Err(foreign());
        }
        Ok(sequence)
    }

    /// Returns remembered changes from the transaction `next` up to `until`, and advances `next`.
    fn recent(&self, next: &mut u64, until: u64) -> Option<Vec<Item>> {
        if *next >= until {
            return Some(Vec::new());
        }

        let copy = self.mirror.last_known();
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut last = *next;
        for (sequence, item) in copy
            .since(*next)?
            .take_while(|(sequence, _)| *sequence < until)
        {
            if bytes > BATCH_BYTES && *sequence != last {
                *next = *sequence;
                return Some(items);
            }
            last = *sequence;
            bytes += item.bytes();
            items.push(item.clone());
        }

        *next = until;
        Some(items)
    }

    /// Like [`Desk::recent`], but reads the changes from the members.
    async fn catch_up(&self, next: &mut u64, until: u64) -> Result<Vec<Item>, Problem> {
        let rulebook = self.mirror.rulebook();
        let deadline = Instant::now() + CATCH_UP_TIME;
        let start = *next;
        let mut steps = Steps::from(&self.entries, start)?;

        let mut items = Vec::new();
        let mut bytes = 0;
        while bytes <= BATCH_BYTES
            && *next < until
            && self.mirror.last_known().since(*next).is_none()
            && let Ok(step) = timeout_at(deadline, steps.next(&rulebook)).await
        {
            let mut step = step?;
            if step.may_change_rulebook {
                step.announce_rulebook(&rulebook);
            }
            bytes += step.items.iter().map(Item::bytes).sum::<usize>();
            items.extend(step.items);
            *next = steps.next_sequence();
        }

        if *next == start {
            return Err(Code::Unavailable.because("the members have not sent the older changes"));
        }
        Ok(items)
    }

    fn show(&self, item: &Item, caller: &Caller, only: Option<&str>) -> Option<FeedItem> {
        let mut shown = FeedItem {
            kind: FeedKind::Agreement,
            space: None,
            erased_key: None,
            record: None,
        };
        let (name, key) = match item {
            Item::Agreement => return only.is_none().then_some(shown),
            Item::Reload { space } => (space, None),
            Item::Erasure { space, key } => (space, Some(key)),
            Item::Record { space, row } => (space, Some(&row.key)),
        };

        let rulebook = self.mirror.rulebook();
        let view = caller.view(Right::Read, &rulebook, name).ok()?;
        let has_moved = key.is_some_and(|key| !key.starts_with(&view.space().prefix));
        if has_moved || only.is_some_and(|only| only != name) {
            return None;
        }

        shown.space = Some(name.clone());
        if let Item::Record { row, .. } = item {
            shown.kind = FeedKind::Record;
            shown.record = Some(self.show_row(view.of(row)));
        } else {
            shown.kind = FeedKind::Reload;
            shown.erased_key = key.map(|key| short_key(view.space(), key));
        }
        Some(shown)
    }

    fn batch(&self, changes: Vec<FeedItem>, next: u64, has_more: bool) -> Changes {
        Changes {
            changes,
            has_more,
            cursor: self.cursor(next),
        }
    }
}
