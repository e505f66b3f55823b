//! Whose news rides on the next message: that which was sent least, and of that the newest.
//!
//! Source: SWIM, section 4.1. In: members of whom there is news. Out: a few of them at a time.
//! Holds: a member stands once, so the list bounds the queue; sending and adding take the
//! logarithm of its length. Elsewhere: what the news is (`table`, `relay`).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::committee::MemberId;

/// How often it was sent, and when it came.
pub(super) type Rank = (u32, Reverse<u64>);

/// See the module's head.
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

    /// There is news of `id`, which replaces what there was.
    pub(super) fn push(&mut self, id: MemberId) {
        self.serial += 1;
        if let Some(came) = self.came.insert(id, Reverse(self.serial)) {
            let most = self.order.last_key_value().map_or(0, |(rank, _)| rank.0);
            let before = (0..=most).find_map(|sent| self.order.remove(&(sent, came)));
            assert_eq!(before, Some(id), "what came has its place in the order");
        }
        self.order.insert((0, Reverse(self.serial)), id);
    }

    /// The first `count`.
    pub(super) fn first(&self, count: usize) -> Vec<(Rank, MemberId)> {
        let first = self.order.iter().take(count);
        first.map(|(rank, id)| (*rank, *id)).collect()
    }

    /// The news of that rank was sent once more; it leaves when that is `limit` times.
    pub(super) fn sent(&mut self, (sent, came): Rank, limit: u32) {
        let id = self.order.remove(&(sent, came));
        let id = id.expect("a rank is used before the queue changes otherwise");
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
