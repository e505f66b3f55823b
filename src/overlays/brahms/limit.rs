//! Limits Brahms' pushes, so that faulty members cannot push more often than correct ones.
//!
//! The paper (Bortnikov et al., 2009, section 2) assumes such a limit and suggests two mechanisms:
//! tickets and proofs of work. Here, either kind of proof is valid for one pusher, target, round
//! and chain.

use consortium_committee::MemberId;
use consortium_crypto::sha256;

use crate::directory::Place;
use crate::plumtree::Post;
use crate::sampling::first_u64;

/// Returns the member to which `pusher` may push in `round` with its ticket `number`. The pusher
/// must be on the membership list.
///
/// The target is found by moving a pseudorandom distance along that list from the pusher's
/// position. The distance is derived from the chain id, round and ticket number, and is the same
/// for all pushers. Every member therefore receives as many pushes as it sends, and none can choose
/// its targets.
pub fn ticket(pusher: &MemberId, round: u64, number: u64, post: &Post) -> Option<MemberId> {
    let members = post.members();
    let place = u64::from(members.place(pusher)?);
    let count = members.len() as u64;

    let digest = sha256(&[
        post.chain.as_bytes(),
        &round.to_le_bytes(),
        &number.to_le_bytes(),
    ]);
    let random = first_u64(&digest);
    let distance = 1 + random.checked_rem(count - 1)?;
    Some(members.id(((place + distance) % count) as Place))
}

/// A proof-of-work puzzle that a member must solve for each push. It is the alternative to
/// rate-limit tickets for networks that anyone can join.
#[derive(Clone, Copy, Debug)]
pub struct Work([u8; 32]);

impl Work {
    /// Returns the puzzle that `pusher` must solve to push to `target` in `round`.
    pub fn new(pusher: &MemberId, target: &MemberId, round: u64, post: &Post) -> Self {
        let digest = sha256(&[
            post.chain.as_bytes(),
            pusher.0.as_bytes(),
            target.0.as_bytes(),
            &round.to_le_bytes(),
        ]);
        Self(digest.0)
    }

    /// Finds a valid nonce, which takes `2^bits` hashes on average.
    pub fn solve(&self, bits: u32) -> u64 {
        let nonce = (0..).find(|nonce| self.holds(*nonce, bits));
        nonce.expect("some 64-bit nonce should yield a hash with enough leading zeros")
    }

    pub(super) fn holds(&self, nonce: u64, bits: u32) -> bool {
        first_u64(&sha256(&[&self.0, &nonce.to_le_bytes()])).leading_zeros() >= bits
    }
}
