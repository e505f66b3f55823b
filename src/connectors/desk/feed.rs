//! The feed of changes, for pages that stay current and for programs that keep a copy.
//!
//! A cursor is the sequence number of the next transaction, with the start of the ledger's id.
//! Recent changes come from memory, so that waiting callers cost the members nothing. Older ones
//! are read from the members again, so a cursor outlives a restart of the desk.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::access::caller::{Caller, Right};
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
    ) -> Result<Value, Problem> {
        if let Some(name) = only {
            caller.space(Right::Read, &self.mirror.book(), name)?;
        }
        let mut next = match after {
            Some(cursor) => self.sequence_in(cursor)?,
            None => return Ok(self.batch(Vec::new(), self.mirror.read().next_sequence, false)),
        };

        let deadline = Instant::now() + wait.min(WAIT_MAX);
        let search_deadline = Instant::now() + SEARCH_TIME;
        let latest = self.mirror.read().next_sequence;
        let mut progress = self.mirror.subscribe();
        loop {
            let items = match self.recent(&mut next) {
                Some(items) => items,
                None => Box::pin(self.catch_up(&mut next)).await?,
            };
            let shown = items
                .iter()
                .filter_map(|item| self.show(item, caller, only));
            let shown = Vec::from_iter(shown);

            let is_behind = next < self.mirror.read().next_sequence;

            // A caller takes an empty response to mean that it has caught up.
            let has_more = next < latest;
            let end = if has_more { search_deadline } else { deadline };
            if !shown.is_empty() || Instant::now() >= end {
                return Ok(self.batch(shown, next, has_more));
            }
            if !is_behind {
                timeout_at(deadline, progress.changed()).await.ok();
            }
        }
    }

    fn sequence_in(&self, cursor: &str) -> Result<u64, Problem> {
        let latest = self.mirror.read().next_sequence;
        let digits = cursor.split('-').next().unwrap_or_default();
        match digits.parse() {
            Ok(sequence) if self.cursor(sequence) == cursor && sequence <= latest => Ok(sequence),
            Ok(_) | Err(_) => Err(Code::Invalid.because(
                "the cursor is not one of this ledger, so list the records again to get one",
            )),
        }
    }

    /// Returns remembered changes from the transaction `next`, and advances that.
    fn recent(&self, next: &mut u64) -> Option<Vec<Item>> {
        let copy = self.mirror.read();
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut last = *next;
        for (sequence, item) in copy.since(*next)? {
            if bytes > BATCH_BYTES && *sequence != last {
                *next = *sequence;
                return Some(items);
            }
            last = *sequence;
            bytes += item.bytes();
            items.push(item.clone());
        }

        *next = copy.next_sequence.max(*next);
        Some(items)
    }

    /// Like [`Desk::recent`], but reads the changes from the members.
    async fn catch_up(&self, next: &mut u64) -> Result<Vec<Item>, Problem> {
        let book = self.mirror.book();
        let deadline = Instant::now() + CATCH_UP_TIME;
        let start = *next;
        let mut steps = Steps::from(&self.entries, start)?;

        let mut items = Vec::new();
        let mut bytes = 0;
        while bytes <= BATCH_BYTES
            && self.mirror.read().since(*next).is_none()
            && let Ok(step) = timeout_at(deadline, steps.next(&book)).await
        {
            let mut step = step?;
            if step.may_change_rulebook {
                step.reload_all(&book);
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

    fn show(&self, item: &Item, caller: &Caller, only: Option<&str>) -> Option<Value> {
        let book = self.mirror.book();
        let readable = |name: &str| {
            let is_wanted = only.is_none_or(|only| only == name);
            if !is_wanted || !caller.may(Right::Read, &book, name) {
                return None;
            }
            book.named(name)
        };

        match item {
            Item::Agreement => only.is_none().then(|| json!({"kind": "agreement"})),
            Item::Reload { space } => {
                readable(space).map(|_| json!({"kind": "reload", "space": space}))
            }
            Item::Erasure { space, key } => {
                let found = readable(space).filter(|found| key.starts_with(&found.prefix))?;
                let key = short_key(found, key);
                Some(json!({"kind": "reload", "space": space, "erased_key": key}))
            }
            Item::Record { space, row } => {
                let found = readable(space).filter(|found| row.key.starts_with(&found.prefix))?;
                let record = self.show_row(row, found);
                Some(json!({"kind": "record", "space": space, "record": record}))
            }
        }
    }

    fn batch(&self, changes: Vec<Value>, next: u64, has_more: bool) -> Value {
        json!({"changes": changes, "cursor": self.cursor(next), "has_more": has_more})
    }
}
