//! Pseudorandom orderings of members, called rings.
//!
//! A member's position on a ring is H(seed, ring, member ID). The order depends only on the seed
//! and the IDs, so all members compute the same one. Rings determine the leader rotation (`view`)
//! and committee sampling (`draw`).

use consortium_crypto::{Digest, Domain, Hasher};

use super::MemberId;

/// Returns the position of `member` on `ring` for `seed`.
pub fn position(seed: &Digest, ring: u32, member: &MemberId) -> Digest {
    digest_of(seed, ring, member).finish()
}

/// Returns an endless sequence of positions for `member` on `ring`, starting with [`position`]. A
/// member with sampling weight w occupies the first w positions of this sequence.
pub fn positions(
    seed: &Digest,
    ring: u32,
    member: &MemberId,
) -> impl Iterator<Item = Digest> + use<> {
    digest_of(seed, ring, member).stretch()
}

fn digest_of(seed: &Digest, ring: u32, member: &MemberId) -> Hasher {
    let mut hasher = Hasher::new(Domain::Ring);
    hasher
        .update(seed.as_bytes())
        .update(&ring.to_le_bytes())
        .update(member.0.as_bytes());
    hasher
}

/// Returns the indexes of `members`, sorted by their position on `ring` for `seed`.
pub fn ring_order(seed: &Digest, ring: u32, members: &[MemberId]) -> Vec<usize> {
    let mut order: Vec<(Digest, usize)> = members
        .iter()
        .enumerate()
        .map(|(index, member)| (position(seed, ring, member), index))
        .collect();
    order.sort_unstable();
    order.into_iter().map(|(_, index)| index).collect()
}
