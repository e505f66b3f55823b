//! Counts the votes of one round at all undecided block heights.
//!
//! Each voter has at most one vote per height, and has votes at no more than [`RECENT_PLACES_MAX`]
//! heights. If a voter exceeds that limit, its own lowest vote is evicted, so it cannot displace
//! the votes of others.

use std::collections::BTreeMap;

use consortium_crypto::Digest;

use super::ItemId;
use crate::RECENT_PLACES_MAX;

/// Votes indexed by item and by voter. Each vote carries a `T`, such as a signature.
pub(crate) struct Tally<T = ()> {
    by_item: BTreeMap<ItemId, BTreeMap<usize, T>>,
    by_voter: BTreeMap<usize, BTreeMap<u64, Digest>>,
}

impl<T> Default for Tally<T> {
    fn default() -> Self {
        Self {
            by_item: BTreeMap::new(),
            by_voter: BTreeMap::new(),
        }
    }
}

impl<T> Tally<T> {
    /// Counts a vote. Returns false, and keeps the earlier vote, if the voter chose a different
    /// item at that height.
    pub(crate) fn add(&mut self, voter: usize, id: ItemId, carried: T) -> bool {
        let votes = self.by_voter.entry(voter).or_default();
        if *votes.entry(id.place).or_insert(id.digest) != id.digest {
            return false;
        }
        self.by_item.entry(id).or_default().insert(voter, carried);

        if votes.len() > RECENT_PLACES_MAX
            && let Some((place, digest)) = votes.pop_first()
        {
            let lowest = ItemId::new(place, digest);
            let voters = self
                .by_item
                .get_mut(&lowest)
                .expect("every vote in the per-voter index must also be in `by_item`");
            voters.remove(&voter);
            if voters.is_empty() {
                self.by_item.remove(&lowest);
            }
        }

        true
    }

    pub(crate) fn has(&self, voter: usize, id: ItemId) -> bool {
        self.by_item
            .get(&id)
            .is_some_and(|voters| voters.contains_key(&voter))
    }

    pub(crate) fn count(&self, id: ItemId) -> usize {
        self.by_item.get(&id).map_or(0, BTreeMap::len)
    }

    /// Returns the number of distinct voters for the item `id` across both tallies.
    pub(crate) fn count_with<U>(&self, other: &Tally<U>, id: ItemId) -> usize {
        let only_in_other = other.voters(id).filter(|voter| !self.has(*voter, id));
        self.count(id) + only_in_other.count()
    }

    /// Iterates over the votes for the item `id` in order of voter.
    pub(crate) fn votes(&self, id: ItemId) -> impl Iterator<Item = (&usize, &T)> {
        self.by_item.get(&id).into_iter().flatten()
    }

    pub(crate) fn voters(&self, id: ItemId) -> impl Iterator<Item = usize> {
        self.votes(id).map(|(voter, _)| *voter)
    }

    /// Iterates over the items that have votes, in descending order of height.
    pub(crate) fn items(&self) -> impl Iterator<Item = ItemId> {
        self.by_item.keys().rev().copied()
    }

    /// Discards the votes at height `place` and below.
    pub(crate) fn close(&mut self, place: u64) {
        self.by_item.retain(|id, _| id.place > place);
        for votes in self.by_voter.values_mut() {
            votes.retain(|at, _| *at > place);
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let votes: usize = self.by_item.values().map(BTreeMap::len).sum();
        votes * size_of::<(ItemId, usize, T)>() + self.by_item.len() * size_of::<ItemId>()
    }
}
