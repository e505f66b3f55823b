//! Reads records again that lacked an erasable value or the input of a rule.
//!
//! No transaction announces an upload, or that a member has begun to serve a book, so the desk asks
//! again. Lists show the result at once. The feed has it with the next transaction, because a
//! cursor counts transactions.
//!
//! Invariants:
//! - A download that was under way cannot undo an erasure or a later write, because both replace
//!   the row that it was for. Enforced by `complete`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use consortium_client::Client;
use consortium_client::entries::Entries;
use tokio::time::sleep;

use super::Mirror;
use super::row::Row;
use super::table::KeyRange;

const FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// The desk gives up on a value after this time, as `apply` does on an erasable field.
const UPLOAD_WAIT: Duration = Duration::from_secs(2 * 3600);
/// The records that one round reads, which bounds the load from a writer that uploads nothing.
const READS_MAX: usize = 256;
/// A round ends after this many records that still cannot be checked, because some never can.
const FAILED_CHECKS_MAX: usize = 4;

impl Mirror {
    pub(crate) async fn keep_fetching_late(&self, client: &Client) -> ! {
        // After waiting in vain, a reader does not wait for a while. The follower still should.
        let entries = client.entries();
        let mut last_checked = Bytes::new();
        loop {
            sleep(FETCH_INTERVAL).await;
            for row in self.late_rows() {
                self.complete(&row, &entries).await;
            }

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
        let mut rows = self.rows_where(|row| row.is_unchecked);
        rows.sort_by_cached_key(|row| (row.key <= *last, row.key.clone()));
        rows.truncate(READS_MAX);
        rows
    }

    fn rows_where(&self, holds: impl Fn(&Row) -> bool) -> Vec<Arc<Row>> {
        let copy = self.read();
        let tables = copy.tables.values();
        let rows = tables.flat_map(|table| table.rows(KeyRange::default()));
        rows.filter(|row| holds(row)).cloned().collect()
    }

    /// Returns the newest rows that wait for an upload.
    fn late_rows(&self) -> Vec<Arc<Row>> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let oldest = now.saturating_sub(UPLOAD_WAIT);

        let mut late = self.rows_where(|row| {
            let written = Duration::from_micros(row.time_us.unwrap_or_default());
            row.missing_uploads > 0 && written > oldest
        });
        late.sort_unstable_by_key(|row| Reverse(row.time_us));
        late.truncate(READS_MAX);
        late
    }

    /// Replaces `old` if it is still current and a new read shows more. Returns whether it did.
    async fn complete(&self, old: &Arc<Row>, entries: &Entries) -> bool {
        let Ok(entry) = Box::pin(entries.read(&old.key)).await else {
            return false;
        };

        let mut copy = self.write();
        let book = Arc::clone(&copy.book);
        let Some(space) = book.space_of(&old.key) else {
            return false;
        };
        let Some(table) = copy.tables.get_mut(&space.name) else {
            return false;
        };

        let mut row = Row::of(entry, space);
        row.follows_erasure = old.follows_erasure;
        let is_current = table.get(&old.key).is_some_and(|now| Arc::ptr_eq(now, old));
        let is_same_version = (row.time_us, row.height) == (old.time_us, old.height);
        let has_more_values = row.missing_uploads < old.missing_uploads;
        // A rule is also skipped if the desk has lost the fields that it is about.
        let has_lost_fields = row.hidden_fields.len() > old.hidden_fields.len();
        let is_checked_now = old.is_unchecked && !row.is_unchecked && !has_lost_fields;

        let is_better = is_current && is_same_version && (has_more_values || is_checked_now);
        if is_better {
            table.insert(Arc::new(row), self.share(&book));
            copy.completed.insert(old.key.clone());
        }
        is_better
    }
}
