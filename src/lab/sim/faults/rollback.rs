//! Restarts a member from an older copy of its own disk.
//!
//! A rolled-back member counts as one of the f faulty members. `fsm::rollback_check` usually
//! detects the rollback before the member signs again, and `oracles::promises` describes the cases
//! that it misses.

use consortium_committee::ViewId;

use crate::event_queue::Happening;
use crate::rng::Rng;
use crate::world::World;

impl World {
    /// Stops `victim`, and restarts it from a random prefix of its durable log. Returns `false` if
    /// the ledger cannot tolerate another faulty member.
    pub(crate) fn roll_back(&mut self, victim: usize, rng: &mut Rng) -> bool {
        if !self.spare(victim) {
            return false;
        }

        self.lose_power(victim, rng);
        let disk = &mut self.members[victim].disk;
        disk.roll_back(rng.index(disk.durable() + 1));
        // The record that ended a view may be gone, so the next start says which views have ended.
        self.members[victim].ended = ViewId(0);

        let after = rng.within(10_000, 1_000_000);
        self.later(after, Happening::Start(victim));
        true
    }
}
