//! A list of members in which each has a number, so that many overlays can share one copy.
//!
//! In: ids and keys. Out: places, and back. Holds: places follow the order of ids; an id stands
//! once, and with the key that it is made of. Elsewhere: what an overlay knows of each member.

use crate::committee::MemberId;
use crate::crypto::PublicKey;

/// Where a member stands in a [`Directory`]; another list gives other places.
pub(crate) type Place = u32;

/// Members in the order of their ids.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Directory {
    members: Vec<(MemberId, PublicKey)>,
    /// The first bytes of each id: searching them touches an eighth of the memory.
    heads: Vec<u64>,
}

impl Directory {
    /// The directory of `members`, without repeats and without those whose id is not their key's.
    pub(crate) fn new(mut members: Vec<(MemberId, PublicKey)>) -> Self {
        members.retain(|(id, key)| MemberId::of(key) == *id);
        members.sort_unstable();
        members.dedup();
        let heads = members.iter().map(|(id, _)| head(id)).collect();
        Self { members, heads }
    }

    /// How many members there are.
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// The place of `id`, if it is listed.
    pub(crate) fn place(&self, id: &MemberId) -> Option<Place> {
        let place = self.below(id);
        let is_listed = self.members.get(place).is_some_and(|(at, _)| at == id);
        is_listed.then_some(place as Place)
    }

    /// How many members have a lower id than `id`, which need not be listed.
    pub(crate) fn below(&self, id: &MemberId) -> usize {
        let wanted = head(id);
        let first = self.heads.partition_point(|head| *head < wanted);
        let is_lower = |(other, _): &&(MemberId, PublicKey)| other < id;
        first + self.members[first..].iter().take_while(is_lower).count()
    }

    /// The id at a place of this directory.
    pub(crate) fn id(&self, place: Place) -> MemberId {
        self.members[place as usize].0
    }

    /// The identity key at a place of this directory.
    pub(crate) fn key(&self, place: Place) -> &PublicKey {
        &self.members[place as usize].1
    }
}

fn head(id: &MemberId) -> u64 {
    let bytes = id.0.as_bytes().first_chunk();
    u64::from_be_bytes(*bytes.expect("an id has 32 bytes"))
}
