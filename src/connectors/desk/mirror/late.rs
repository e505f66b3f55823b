//! Fetches the erasable values that their writers had not uploaded when the desk first asked.
//!
//! No transaction announces an upload, so the desk asks again. Lists show such a value at once.
//! The feed has it with the next transaction, because a cursor counts transactions.
//!
//! Invariants:
//! - A download that was under way cannot undo an erasure or a later write, because both replace
//!   the row that it was for. Enforced by `complete`.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use consortium_client::Client;
use consortium_client::entries::Entry;
use tokio::time::sleep;

use super::Mirror;
use super::row::Row;
use super::table::KeyRange;

const FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// The desk gives up on a value after this time, as `apply` does on an erasable field.
const UPLOAD_WAIT: Duration = Duration::from_secs(2 * 3600);
/// The records that one round reads, which bounds the load from a writer that uploads nothing.
const READS_MAX: usize = 256;

impl Mirror {
    pub(crate) async fn keep_fetching_late(&self, client: &Client) -> Infallible {
        // After waiting in vain, a reader does not wait for a while. The follower still should.
        let entries = client.entries();
        loop {
            sleep(FETCH_INTERVAL).await;
            for row in self.late_rows() {
                // The next round repeats a read that has failed.
                if let Ok(entry) = Box::pin(entries.read(&row.key)).await {
                    self.complete(&row, entry);
                }
            }
        }
    }

    /// Returns the newest rows that wait for an upload.
    fn late_rows(&self) -> Vec<Arc<Row>> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let oldest = now.saturating_sub(UPLOAD_WAIT);

        let mut late = Vec::new();
        for table in self.read().tables.values() {
            for row in table.rows(KeyRange::default()) {
                let written = Duration::from_micros(row.time_us.unwrap_or_default());
                if row.missing_uploads > 0 && written > oldest {
                    late.push(Arc::clone(row));
                }
            }
        }

        late.sort_unstable_by_key(|row| Reverse(row.time_us));
        late.truncate(READS_MAX);
        late
    }

    /// Replaces `old` if it is still current, and `entry` is the same version with more values.
    fn complete(&self, old: &Arc<Row>, entry: Entry) {
        let mut copy = self.write();
        let book = Arc::clone(&copy.book);
        let Some(space) = book.space_of(&old.key) else {
            return;
        };
        let Some(table) = copy.tables.get_mut(&space.name) else {
            return;
        };

        let row = Row::of(entry, space);
        let is_current = table.get(&old.key).is_some_and(|now| Arc::ptr_eq(now, old));
        let is_same_version = (row.time_us, row.height) == (old.time_us, old.height);
        if is_current && is_same_version && row.missing_uploads < old.missing_uploads {
            table.insert(Arc::new(row), self.share(&book));
            copy.completed.insert(old.key.clone());
        }
    }
}
