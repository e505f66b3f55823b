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
    /// Ids are digests, so they spread evenly: the first place of each of as many equal parts of
    /// all ids as there are members, and the end.
    parts: Vec<Place>,
}

impl Directory {
    /// The directory of `members`, without repeats and without those whose id is not their key's.
    pub(crate) fn new(mut members: Vec<(MemberId, PublicKey)>) -> Self {
        members.retain(|(id, key)| MemberId::of(key) == *id);
        members.sort_unstable();
        members.dedup();
        let size = members.len();
        let first = |of| members.partition_point(|(id, _)| part(id, size) < of) as Place;
        let parts = (0..=size).map(first).collect();
        Self { members, parts }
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
        let part = part(id, self.len());
        let Some(&[first, end]) = self.parts.get(part..part + 2) else {
            return 0; // nobody is listed
        };
        let near = &self.members[first as usize..end as usize];
        first as usize + near.partition_point(|(other, _)| other < id)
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

/// In which of `parts` equal parts of all ids this one lies.
fn part(id: &MemberId, parts: usize) -> usize {
    let head = id.0.as_bytes().first_chunk().expect("an id has 32 bytes");
    ((u64::from(u32::from_be_bytes(*head)) * parts as u64) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::{Digest, Domain};

    #[test]
    fn places_follow_the_order_of_ids_and_strangers_have_none() {
        let key = |i: u8| PublicKey(Digest::of(Domain::Audit, &[i]));
        let all: Vec<_> = (0..60).map(|i| (MemberId::of(&key(i)), key(i))).collect();
        for size in [0, 1, 2, 50] {
            let (listed, with_wrong_key) = (&all[..size], (all[59].0, key(0)));
            let directory = Directory::new([listed, listed, &[with_wrong_key]].concat());
            for (i, (id, _)) in all.iter().enumerate() {
                let below = listed.iter().filter(|(other, _)| other < id).count();
                assert_eq!(directory.below(id), below);
                assert_eq!(directory.place(id), (i < size).then_some(below as Place));
            }
        }
    }
}
