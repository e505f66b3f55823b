//! The votes of one round, at all open places.
//!
//! In: votes. Out: who voted for an item. Holds: a voter counts once at a place, and at
//! [`RECENT_PLACES_MAX`] places; beyond that its lowest vote goes, and nobody else's.
//! Elsewhere: how many votes are enough (each engine).

use std::collections::BTreeMap;

use super::ItemId;
use crate::consensus::RECENT_PLACES_MAX;
use crate::crypto::Digest;

/// Votes that each carry a `T`.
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
    /// Counts a vote. False where the voter voted otherwise at that place: the first stays.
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
                .expect("both maps hold a vote");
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

    /// How many voted for `id` here or in `other`.
    pub(crate) fn count_with<U>(&self, other: &Tally<U>, id: ItemId) -> usize {
        self.count(id) + other.voters(id).filter(|v| !self.has(*v, id)).count()
    }

    /// In ascending order of voters.
    pub(crate) fn votes(&self, id: ItemId) -> impl Iterator<Item = (&usize, &T)> {
        self.by_item.get(&id).into_iter().flatten()
    }

    pub(crate) fn voters(&self, id: ItemId) -> impl Iterator<Item = usize> {
        self.votes(id).map(|(voter, _)| *voter)
    }

    /// What has a vote, the highest first.
    pub(crate) fn items(&self) -> impl Iterator<Item = ItemId> {
        self.by_item.keys().rev().copied()
    }

    /// Forgets the votes at `place` and below.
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
