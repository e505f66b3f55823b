//! Whose news rides on the next message: that which was sent least, and of that the newest.
//!
//! Source: SWIM, section 4.1. In: members of whom there is news. Out: a few of them at a time.
//! Holds: a member stands once, so the list bounds the queue; no act takes longer than the
//! logarithm of its length. Elsewhere: what the news is (`table`, `relay`).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::committee::MemberId;

/// How often it was sent, and when it came.
type Rank = (u32, Reverse<u64>);

/// See the module's head.
#[derive(Debug, Default)]
pub(super) struct Queue {
    order: BTreeMap<Rank, MemberId>,
    ranks: BTreeMap<MemberId, Rank>,
    serial: u64,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) fn has(&self, id: &MemberId) -> bool {
        self.ranks.contains_key(id)
    }

    /// There is news of `id`, which replaces what there was.
    pub(super) fn push(&mut self, id: MemberId) {
        self.serial += 1;
        self.rank(id, Some((0, Reverse(self.serial))));
    }

    /// The first `count`.
    pub(super) fn first(&self, count: usize) -> Vec<MemberId> {
        self.order.values().take(count).copied().collect()
    }

    /// The news of `id` was sent once more; it leaves when that is `limit` times.
    pub(super) fn sent(&mut self, id: MemberId, limit: u32) {
        let next = self.ranks.get(&id).map(|(sent, came)| (sent + 1, *came));
        self.rank(id, next.filter(|(sent, _)| *sent < limit));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&MemberId) -> bool) {
        self.order.retain(|_, id| keep(id));
        self.ranks.retain(|id, _| keep(id));
    }

    fn rank(&mut self, id: MemberId, rank: Option<Rank>) {
        let before = match rank {
            Some(rank) => self.ranks.insert(id, rank),
            None => self.ranks.remove(&id),
        };
        if let Some(before) = before {
            self.order.remove(&before);
        }
        self.order.extend(rank.map(|rank| (rank, id)));
    }
}
