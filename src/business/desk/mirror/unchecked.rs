//! Reads records again that lacked the input of a rule.
//!
//! No transaction announces that a member has begun to serve a book, so the desk asks again. Lists
//! show the result at once. The feed has it with the next transaction, because a cursor counts
//! transactions.
//!
//! Invariants:
//! - A download that was under way cannot undo an erasure or a later write, because both replace
//!   the row that it was for. Enforced by `complete`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_client::Client;
use consortium_client::entries::Entries;
use tokio::time::sleep;

use super::Mirror;
use super::row::Row;
use super::table::KeyRange;

const FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// The records that one round reads.
const READS_MAX: usize = 256;
/// A round ends after this many records that still cannot be checked, because some never can.
const FAILED_CHECKS_MAX: usize = 4;

impl Mirror {
    pub(crate) async fn keep_checking(&self, client: &Client) -> ! {
        // After waiting in vain, a reader does not wait for a while. The follower still should.
        let entries = client.entries();
        let mut last_checked = Bytes::new();
        loop {
            sleep(FETCH_INTERVAL).await;

            let mut failures = 0;
            for row in self.unchecked_rows(&last_checked) {
                last_checked = row.key.clone();
                failures += usize::from(!self.complete(&row, &entries).await);
                if failures == FAILED_CHECKS_MAX {
                    break;
                }
            }
        }
    }

    /// Returns the rows that are marked as not checked. They take turns, beginning after `last`.
    fn unchecked_rows(&self, last: &Bytes) -> Vec<Arc<Row>> {
        let copy = self.read();
        let tables = copy.tables.values();
        let rows = tables.flat_map(|table| table.rows(KeyRange::default()));
        let mut rows = Vec::from_iter(rows.filter(|row| row.is_unchecked).cloned());
        drop(copy);

        rows.sort_by_cached_key(|row| (row.key <= *last, row.key.clone()));
        rows.truncate(READS_MAX);
        rows
    }

    /// Replaces `old` if it is still current and can be checked now. Returns whether it did.
    async fn complete(&self, old: &Arc<Row>, entries: &Entries) -> bool {
        let Ok(entry) = Box::pin(entries.read(&old.key)).await else {
            return false;
        };

        let mut copy = self.write();
        let rulebook = Arc::clone(&copy.rulebook);
        let Some(space) = rulebook.space_of(&old.key) else {
            return false;
        };
        let Some(table) = copy.tables.get_mut(&space.name) else {
            return false;
        };

        let mut row = Row::of(entry, space);
        row.follows_erasure = old.follows_erasure;
        let is_current = table.get(&old.key).is_some_and(|now| Arc::ptr_eq(now, old));
        let is_same_version = (row.time_us, row.height) == (old.time_us, old.height);
        // A rule is also skipped if the desk has lost the fields that it is about.
        let has_lost_fields = row.hidden_fields.len() > old.hidden_fields.len();
        let is_checked_now = old.is_unchecked && !row.is_unchecked && !has_lost_fields;

        let is_better = is_current && is_same_version && is_checked_now;
        if is_better {
            table.insert(Arc::new(row), self.share(&rulebook));
            copy.completed.insert(old.key.clone());
        }
        is_better
    }
}
