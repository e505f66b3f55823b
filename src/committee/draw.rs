//! Samples a committee from the members, by weight and without replacement.
//!
//! A *seat* is a place on the committee. For each seat, the seed determines a separate pseudorandom
//! ordering of the members, called a *ring*. The seat goes to the first member on its ring that
//! does not have a seat yet. The `risk` module determines how many seats are needed.
//!
//! Invariants:
//! - No member gets two seats. Tested by `a_seat_goes_to_the_first_free_member_of_its_ring`.
//!   Asserted in `draw`.
//! - The result depends only on the seed, the member IDs, their weights and the number of seats,
//!   and not on the order of the input. Tested by
//!   `a_committee_is_the_same_for_every_order_of_the_list`.

use consortium_crypto::Digest;

use super::{MemberId, SEATS_MAX, positions};

/// The maximum number of members in a ledger.
pub const MEMBERS_MAX: usize = 4096;

/// The maximum weight of one member.
pub const WEIGHT_MAX: u32 = 256;

/// The maximum total weight of all members. It bounds the cost of sampling, which computes one hash
/// per unit of weight for each place on the committee.
pub const POSITIONS_MAX: usize = 8 * MEMBERS_MAX;

/// A member that is eligible for the committee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    /// The member's ID.
    pub member: MemberId,
    /// The member's sampling weight, to which its probability of selection is proportional. A
    /// member with weight 0 is never selected.
    pub weight: u32,
}

/// The reason why a committee cannot be sampled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrawError {
    /// No member has a weight above zero.
    #[error("cannot select a committee, because no member has a weight above 0")]
    Nobody,
    /// There are more than [`MEMBERS_MAX`] members.
    #[error("there are {members} members, but the limit is {MEMBERS_MAX}")]
    Members {
        /// The number of members.
        members: usize,
    },
    /// A member's weight exceeds [`WEIGHT_MAX`].
    #[error("member {member} has weight {weight}, but the limit is {WEIGHT_MAX}")]
    Weight {
        /// The member's ID.
        member: MemberId,
        /// The member's weight.
        weight: u32,
    },
    /// The total weight exceeds [`POSITIONS_MAX`].
    #[error("the total weight of the members is {positions}, but the limit is {POSITIONS_MAX}")]
    Positions {
        /// The total weight.
        positions: usize,
    },
    /// A member is listed twice.
    #[error("member {member} is listed twice")]
    Repeated {
        /// The repeated member.
        member: MemberId,
    },
    /// The requested committee size is 0 or exceeds [`SEATS_MAX`].
    #[error("a committee must have 1 to {SEATS_MAX} members, not {seats}")]
    Seats {
        /// The requested size.
        seats: usize,
    },
}

/// A non-empty list of distinct members with positive weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidates(Vec<Candidate>);

impl Candidates {
    /// Validates a list that may be in any order, and drops the members with weight 0.
    pub fn new(list: &[Candidate]) -> Result<Self, DrawError> {
        if list.len() > MEMBERS_MAX {
            return Err(DrawError::Members {
                members: list.len(),
            });
        }

        // Sorting makes the result independent of the input order, and puts repeated members next
        // to each other.
        let mut sorted = list.to_vec();
        sorted.sort_unstable();
        if let Some(pair) = sorted
            .windows(2)
            .find(|pair| pair[0].member == pair[1].member)
        {
            let member = pair[0].member;
            return Err(DrawError::Repeated { member });
        }

        let too_heavy = sorted
            .iter()
            .find(|candidate| candidate.weight > WEIGHT_MAX);
        if let Some(&Candidate { member, weight }) = too_heavy {
            return Err(DrawError::Weight { member, weight });
        }

        sorted.retain(|candidate| candidate.weight > 0);
        let positions = sorted
            .iter()
            .map(|candidate| candidate.weight as usize)
            .sum();
        match positions {
            0 => Err(DrawError::Nobody),
            1..=POSITIONS_MAX => Ok(Self(sorted)),
            _ => Err(DrawError::Positions { positions }),
        }
    }

    /// Returns the number of candidates.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the weights in ascending order of member ID.
    pub fn weights(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter().map(|candidate| candidate.weight)
    }

    /// Samples a committee of `seats` members using `seed`. If there are fewer candidates, all of
    /// them are selected.
    ///
    /// Each seat r (a place on the committee) has its own pseudorandom ordering of the candidates,
    /// called ring r. A candidate with weight w has w positions on that ring. They are the first w
    /// digests of the extendable-output hash H(seed, r, id). Among the candidates without a seat,
    /// the one with the lowest position on ring r gets seat r.
    ///
    /// The sample is unbiased if the hash is modelled as a random function and the seed was unknown
    /// when the IDs and weights were fixed. The earlier seats were determined by other rings, which
    /// are independent of ring r. Let W be the total weight of the candidates without a seat. Each
    /// of their W positions is equally likely to be the lowest, so a candidate with weight w gets
    /// the seat with probability w/W. With equal weights, all ordered committees are equally
    /// likely. This relies on positions changing with each seed. On a fixed ring, a member that
    /// follows a large gap would be favoured.
    ///
    /// The cost is one digest for each position and ring, at most [`SEATS_MAX`] ×
    /// [`POSITIONS_MAX`], which takes about half a second.
    ///
    /// # Errors
    ///
    /// Returns [`DrawError::Seats`] if `seats` is out of range.
    pub fn draw(&self, seed: &Digest, seats: usize) -> Result<Vec<MemberId>, DrawError> {
        if seats == 0 || seats > SEATS_MAX {
            return Err(DrawError::Seats { seats });
        }

        let mut free = self.0.clone();
        let mut committee = Vec::with_capacity(seats);
        for ring in (0..).take(seats.min(free.len())) {
            let index = earliest(seed, ring, &free);
            let member = free.swap_remove(index).member;
            assert!(!committee.contains(&member), "no member may get two seats");
            committee.push(member);
        }

        assert_eq!(
            free.len() + committee.len(),
            self.0.len(),
            "every candidate must be either selected or still available"
        );
        Ok(committee)
    }
}

/// Returns the index in `free` (the unselected candidates) with the lowest position on `ring`.
fn earliest(seed: &Digest, ring: u32, free: &[Candidate]) -> usize {
    let place = |candidate: &Candidate| {
        let own = positions(seed, ring, &candidate.member);
        own.take(candidate.weight as usize).min()
    };

    // Two positions are equal only if the hash collides. In that case, the member ID breaks the
    // tie.
    let (index, _) = free
        .iter()
        .enumerate()
        .min_by_key(|(_, candidate)| (place(candidate), candidate.member))
        .expect("an unselected candidate must remain for each committee position");
    index
}
