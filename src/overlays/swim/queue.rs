//! Chooses which updates to piggyback next (section 4.1 of the SWIM paper).
//!
//! The updates that have been sent least often go first, and the newest wins a tie. The queue
//! stores only member ids, each at most once, so the membership list bounds its size.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use consortium_committee::MemberId;

/// An update's priority: the number of times it was sent, then its arrival order, newest first.
pub(super) type Rank = (u32, Reverse<u64>);

/// A priority queue of the members about which there is an update to gossip.
#[derive(Debug, Default)]
pub(super) struct Queue {
    order: BTreeMap<Rank, MemberId>,
    came: BTreeMap<MemberId, Reverse<u64>>,
    serial: u64,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) fn has(&self, id: &MemberId) -> bool {
        self.came.contains_key(id)
    }

    /// Queues an update about `id`, replacing any earlier one and resetting its send count.
    pub(super) fn push(&mut self, id: MemberId) {
        self.serial += 1;
        if let Some(came) = self.came.insert(id, Reverse(self.serial)) {
            let most = self
                .order
                .last_key_value()
                .map_or(0, |((sent, _), _)| *sent);
            let before = (0..=most).find_map(|sent| self.order.remove(&(sent, came)));
            assert_eq!(
                before,
                Some(id),
                "every queued member id must have a priority"
            );
        }

        self.order.insert((0, Reverse(self.serial)), id);
    }

    /// Returns the `count` entries with the highest priority.
    pub(super) fn first(&self, count: usize) -> Vec<(Rank, MemberId)> {
        let first = self.order.iter().take(count);
        first.map(|(rank, id)| (*rank, *id)).collect()
    }

    /// Counts one transmission of an entry, and removes the entry after `limit` transmissions.
    pub(super) fn sent(&mut self, rank: Rank, limit: u32) {
        let (sent, came) = rank;
        let id = self.order.remove(&rank);
        let id = id.expect("the queue must not change between reading and sending an entry");

        if sent + 1 < limit {
            self.order.insert((sent + 1, came), id);
        } else {
            self.came.remove(&id);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&MemberId) -> bool) {
        self.order.retain(|_, id| keep(id));
        self.came.retain(|id, _| keep(id));
    }
}
