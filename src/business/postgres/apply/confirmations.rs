//! Finds out up to which moment the copies have every write, so that a query can refuse old ones.
//!
//! The event stream cannot tell, because it is as silent on an idle ledger as behind a broken
//! connection. We therefore read the number of events regularly, in a read that a quorum confirms.
//! Once the writer has applied that many, it stores the moment at which the read *began* together
//! with the rows. If anything fails, including this process, the stored moment only grows older.
//!
//! Invariants:
//! - The stored moment advances only while a quorum answers and the rows keep up.
//!   Tested by `a_query_is_refused_unless_its_table_is_current`.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Plan;
use super::removed::Removed;
use super::watch::Applied;
use crate::lag::LOOK_EVERY;

/// The most reads that wait for the writer. An older one could no longer make a table current.
const WAITING_MAX: usize = 64;

/// Every write that was durable at `asked_at` is among the first `events_count` events.
pub(super) struct Confirmation {
    pub(super) asked_at: Instant,
    events_count: u64,
    /// What has changed without an event.
    pub(super) removed: Removed,
}

/// The confirmed reads that the writer has not stored yet.
#[derive(Default)]
pub(super) struct Confirmations {
    waiting: RefCell<VecDeque<Confirmation>>,
    arrived: Notify,
    /// The writer's position at its last commit.
    committed: Cell<u64>,
}

impl Confirmations {
    /// Reads the end of the ledger regularly.
    pub(super) async fn collect(&self, plan: &Plan<'_>, applied: &RefCell<Applied>) -> ! {
        loop {
            let asked_at = Instant::now();
            let committed = self.committed.get();
            let owners = applied.borrow().owners();

            // A position beyond the end of the ledger is wrong, and would skip the next writes.
            if let Ok(removed) = Removed::among(plan, owners).await
                && removed.events_count >= committed
            {
                let mut waiting = self.waiting.borrow_mut();
                if waiting.len() == WAITING_MAX {
                    waiting.pop_front();
                }
                waiting.push_back(Confirmation {
                    asked_at,
                    events_count: removed.events_count,
                    removed,
                });
                self.arrived.notify_one();
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until a read has been confirmed since the previous call returned.
    pub(super) async fn arrival(&self) {
        self.arrived.notified().await;
    }

    /// Returns whether a commit at the position `next` would have a new moment to store.
    pub(super) fn is_reached(&self, next: u64) -> bool {
        let waiting = self.waiting.borrow();
        waiting
            .front()
            .is_some_and(|oldest| oldest.events_count <= next)
    }

    /// Returns the confirmation to store in a commit at the position `next`, if there is a new one.
    pub(super) fn take(&self, next: u64) -> Option<Confirmation> {
        self.committed.set(next);

        let mut waiting = self.waiting.borrow_mut();
        let mut newest = None;
        while let Some(reached) = waiting.pop_front_if(|oldest| oldest.events_count <= next) {
            newest = Some(reached);
        }
        newest
    }
}
