//! The surroundings of a business: its processes, its network and its outside systems.
//!
//! All paths are relative to the working directory, which belongs to one run of one plan.

pub(crate) mod database;
pub(crate) mod files;
pub(crate) mod process;
pub(crate) mod proxy;
pub(crate) mod source;
pub(crate) mod webhook;

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Paces a loop that polls. The pauses grow, so that a long wait needs few polls.
pub(crate) struct Patience {
    began: Instant,
    limit: Duration,
    pause_min: Duration,
}

impl Patience {
    pub(crate) fn new(limit: Duration, pause_min: Duration) -> Self {
        Self {
            began: Instant::now(),
            limit,
            pause_min,
        }
    }

    /// Pauses, and returns whether another poll is due.
    pub(crate) async fn pause(&self) -> bool {
        let waited = self.began.elapsed();
        if waited >= self.limit {
            return false;
        }

        sleep(self.pause_min.max(waited / 4)).await;
        true
    }
}
