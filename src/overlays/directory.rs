//! An immutable, indexed list of members and their identity keys.
//!
//! Members are numbered in order of id. Overlays refer to members by that index, which lets
//! thousands of simulated overlays share one copy of the list.

use consortium_committee::MemberId;
use consortium_crypto::PublicKey;

/// A member's index in a [`Directory`]. It is valid only for that directory.
pub type Place = u32;

/// Members sorted by id. Each id is unique and is the digest of its key.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Directory {
    members: Vec<(MemberId, PublicKey)>,
    /// An index for fast lookups by id. The id space is split into as many equal ranges as there
    /// are members. This table holds the position of the first member in each range, and finally
    /// the total number of members. Ids are digests, so a range contains about one member.
    parts: Vec<Place>,
}

impl Directory {
    /// Builds a directory, dropping duplicates and any entry whose id does not match its key.
    pub fn new(mut members: Vec<(MemberId, PublicKey)>) -> Self {
        members.retain(|(id, key)| MemberId::of(key) == *id);
        members.sort_unstable();
        members.dedup();

        let size = members.len();
        let first = |of| members.partition_point(|(id, _)| part(id, size) < of) as Place;
        let parts = (0..=size).map(first).collect();
        Self { members, parts }
    }

    /// Returns the number of members.
    #[expect(clippy::len_without_is_empty, reason = "it always has members")]
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns the index of the member `id`, or `None` if it is not in this directory.
    pub fn place(&self, id: &MemberId) -> Option<Place> {
        let place = self.below(id);
        let is_listed = self.members.get(place).is_some_and(|(at, _)| at == id);
        is_listed.then_some(place as Place)
    }

    /// Returns the number of members whose id is lower than `id`. `id` itself need not be in this
    /// directory.
    pub fn below(&self, id: &MemberId) -> usize {
        let part = part(id, self.len());
        let Some(&[first, end]) = self.parts.get(part..part + 2) else {
            return 0; // The directory is empty.
        };
        let near = &self.members[first as usize..end as usize];
        first as usize + near.partition_point(|(other, _)| other < id)
    }

    /// Returns the id of the member at the given index.
    pub fn id(&self, place: Place) -> MemberId {
        self.members[place as usize].0
    }

    /// Returns the identity key of the member at the given index.
    pub fn key(&self, place: Place) -> &PublicKey {
        &self.members[place as usize].1
    }
}

/// Returns the range that contains `id` when the id space is split into `parts` equal ranges.
fn part(id: &MemberId, parts: usize) -> usize {
    let head =
        id.0.as_bytes()
            .first_chunk()
            .expect("a member id must have 32 bytes");
    ((u64::from(u32::from_be_bytes(*head)) * parts as u64) >> 32) as usize
}

#[cfg(test)]
mod tests {
    use consortium_crypto::{Digest, Domain};

    use super::*;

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
