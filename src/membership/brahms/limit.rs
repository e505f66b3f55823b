//! What allows a push, so that faulty members cannot push more than correct ones.
//!
//! Source: Brahms (Bortnikov et al., 2009), 2, which assumes such a limit and names both kinds.
//! In: pusher, target and round. Out: proofs, and whether one holds. Holds: a proof is good for
//! one pusher, one target and one round of one chain. Elsewhere: which rounds count (`brahms`).

use crate::committee::MemberId;
use crate::crypto::sha256;
use crate::membership::directory::Place;
use crate::membership::plumtree::Post;
use crate::membership::sampling::word;

/// To whom the ticket of that number lets a listed member push in `round`.
///
/// It is the member so many places further on in the certified list as chain, round and number
/// say. That distance is the same for all, so everybody gets as many pushes as it sends, and
/// nobody chooses whom it pushes to.
pub(crate) fn ticket(pusher: &MemberId, round: u64, number: u64, post: &Post) -> Option<MemberId> {
    let members = post.members();
    let (place, count) = (u64::from(members.place(pusher)?), members.len() as u64);
    let (round, number) = (round.to_le_bytes(), number.to_le_bytes());
    let chance = word(&sha256(&[post.chain.as_bytes(), &round, &number]));
    let distance = 1 + chance.checked_rem(count - 1)?;
    Some(members.id(((place + distance) % count) as Place))
}

/// A push that is paid for by work, where a place in the list costs nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Work([u8; 32]);

impl Work {
    /// The task of `pusher` for one push to `target`.
    pub(crate) fn new(pusher: &MemberId, target: &MemberId, round: u64, post: &Post) -> Self {
        let [chain, pusher, target] = [&post.chain, &pusher.0, &target.0].map(|id| &id.0[..]);
        Self(sha256(&[chain, pusher, target, &round.to_le_bytes()]).0)
    }

    /// A nonce that holds: 2 to the power of `bits` hashes, on average.
    pub(crate) fn solve(&self, bits: u32) -> u64 {
        let nonce = (0..).find(|nonce| self.holds(*nonce, bits));
        nonce.expect("one of so many hashes begins with a few zeros")
    }

    pub(super) fn holds(&self, nonce: u64, bits: u32) -> bool {
        word(&sha256(&[&self.0, &nonce.to_le_bytes()])).leading_zeros() >= bits
    }
}
