//! Tracks other members' batches that have not been acknowledged by a quorum.
//!
//! A batch that stays in this state for too long is *stale*, and may never be ordered. Stale
//! batches are left out of the backlog when the `expected_wait` module predicts waiting times.
//! Otherwise they would make an idle ledger look overloaded.

use std::collections::BTreeMap;

use consortium_machine::{Span, Time};

/// The age at which a batch that no quorum has acknowledged counts as stale. By then, it is likely
/// that its creator sent it to only a few members.
const STALE_AFTER: Span = Span::from_ms(1_000);

/// The batches that no quorum has acknowledged, in arrival order, each with its estimated work.
#[derive(Clone, Debug, Default)]
pub(super) struct Unheld {
    /// The batches that are not stale yet, with their arrival times.
    fresh: BTreeMap<u64, (Time, u64)>,
    stale: BTreeMap<u64, u64>,
    stale_cost: u64,
}

impl Unheld {
    pub(super) fn insert(&mut self, arrival: u64, since: Time, cost: u64) {
        if !self.stale.contains_key(&arrival) {
            self.fresh.insert(arrival, (since, cost));
        }
    }

    /// Forgets a batch because it has left the pool, a quorum has acknowledged it, or we have taken
    /// responsibility for it.
    pub(super) fn remove(&mut self, arrival: u64) {
        self.fresh.remove(&arrival);
        self.stale_cost -= self.stale.remove(&arrival).unwrap_or_default();
    }

    /// Returns the total cost of the batches that are stale at `now`.
    pub(super) fn stale(&mut self, now: Time) -> u64 {
        while let Some((arrival, (since, cost))) = self.fresh.pop_first() {
            if now - since < STALE_AFTER {
                self.fresh.insert(arrival, (since, cost));
                break;
            }

            self.stale.insert(arrival, cost);
            self.stale_cost += cost;
        }
        self.stale_cost
    }
}
