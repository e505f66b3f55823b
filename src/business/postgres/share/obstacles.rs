//! Stops sharing a table that has a row which the ledger cannot store, until that row is fixed.
//!
//! Omitting the row would leave the copies silently different, and stopping the process would
//! affect all other tables. The table is therefore marked as no longer shared, and its changes are
//! skipped. From time to time a *probe* scans it without writing anything. Once a probe finds no
//! obstacle, the next poll shares the table again and compares it with the ledger.
//!
//! Obstacles are kept only in memory, so a restart tries every table again at once.

use std::time::Duration;

use consortium_util::Backoff;
use tokio::time::Instant;

use super::super::Halt;
use super::follow::Follower;

/// The pause before a probe. It doubles each time, because a probe can read the whole table.
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(2);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(300);

/// Why the rows of a table cannot be shared.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    LongKey {
        start: String,
        bytes_max: usize,
    },
    /// `key` is `None` if the table has no key.
    LargeRow {
        key: Option<String>,
        bytes_max: usize,
    },
    /// Since PostgreSQL 18, a `NOT NULL` constraint can be added without validating it.
    NullKey,
    /// The server rejects the query that reads the table.
    Unreadable {
        error: String,
    },
}

/// A table that is not shared because of an obstacle.
pub(super) struct Blocked {
    pub(super) obstacle: Obstacle,
    pub(super) probe_at: Instant,
    backoff: Backoff,
}

impl Obstacle {
    /// Returns the reason that other members see. It contains none of the table's data.
    fn reason(&self) -> &'static str {
        match self {
            Self::LongKey { .. } => "the key of one of its rows is too long",
            Self::LargeRow { .. } => "one of its rows is too large",
            Self::NullKey => "the key of one of its rows is null",
            Self::Unreadable { .. } => "it cannot be read",
        }
    }

    /// Returns the details and the next step for the operator.
    pub(super) fn advice(&self) -> String {
        match self {
            Self::LongKey { start, bytes_max } => format!(
                "the key that starts with {start:?} is longer than {bytes_max} bytes; shorten the \
                 key or delete the row"
            ),
            Self::LargeRow { key, bytes_max } => format!(
                "{} is larger than the limit of {bytes_max} bytes; shorten or delete it, or add \
                 --leave-out to share such rows without their longest values",
                key.as_ref()
                    .map_or("a row".into(), |key| format!("the row {key}"))
            ),
            Self::NullKey => "a row has a null key; fix the row, and validate the NOT NULL \
                constraints of the key columns"
                .into(),
            Self::Unreadable { error } => {
                format!("{error}; see the PostgreSQL server's log for details")
            }
        }
    }
}

impl Follower<'_> {
    /// Stops sharing the table `name`, or postpones its next probe if it is already blocked.
    pub(super) async fn block(&mut self, name: &str, obstacle: Obstacle) -> Result<(), Halt> {
        self.end_table(name, obstacle.reason().into()).await?;

        let first = || Backoff::new(PROBE_PAUSE_MIN, PROBE_PAUSE_MAX);
        let before = self.blocked.remove(name);
        let mut backoff = before.map_or_else(first, |blocked| blocked.backoff);
        let blocked = Blocked {
            obstacle,
            probe_at: Instant::now() + backoff.next_delay(),
            backoff,
        };
        self.blocked.insert(name.into(), blocked);
        self.exchange.poll_now.notify_one();
        Ok(())
    }
}
