//! A view (epoch) consists of a committee, its consensus keys and its leader rotation. Each place
//! on the committee is called a seat.
//!
//! Invariants:
//! - No two seats have the same member or the same key. Enforced by `View`.
//! - At most f seats have no key. Such a *dead* seat counts towards n, but cannot vote or lead.
//!   Enforced by `View`.

use consortium_crypto::{Check, Digest, PublicKey, SecretKey, SignBytes, Signature, Tag};
use serde::{Deserialize, Serialize};

use super::{Height, MemberId, Regency, Seat, Sizes, ViewId, ring_order};

/// The maximum number of members on a committee.
pub const SEATS_MAX: usize = 256;

/// The largest committee that decides by the WRITEs of all its members. Up to this size, the
/// longer certificates and reports of a leader change still fit in one frame. In a larger
/// committee, some member would also be late most of the time.
const UNANIMOUS_SEATS_MAX: usize = 16;

/// A consensus key, with a proof of possession and an endorsement by the member's identity key.
///
/// The founders' proofs are signed with a chain ID of zero, because the real chain ID is derived
/// from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyProof {
    /// The public consensus key.
    pub key: PublicKey,
    /// A signature by the consensus key, which proves that the member has its secret.
    pub possession: Signature,
    /// A signature by the identity key over the same fields, which endorses the consensus key.
    pub certified: Signature,
}

impl KeyProof {
    fn statements(
        chain: &Digest,
        view: ViewId,
        assemble: &Digest,
        identity: &PublicKey,
        key: &PublicKey,
    ) -> [SignBytes; 2] {
        [Tag::Possession, Tag::Certify].map(|tag| {
            SignBytes::new(tag, chain)
                .u64(view.0)
                .digest(assemble)
                .digest(&identity.0)
                .digest(&key.0)
        })
    }

    /// Creates the two signatures that bind a consensus key to a member in `view`. `assemble` is
    /// the digest of the block that announced the view's committee. It is zero if the member
    /// registers the key while joining the ledger.
    pub fn make(
        chain: &Digest,
        view: ViewId,
        assemble: &Digest,
        identity: &SecretKey,
        consensus: &SecretKey,
    ) -> Self {
        let key = consensus.public();
        let [possess, certify] = Self::statements(chain, view, assemble, &identity.public(), &key);
        Self {
            key,
            possession: consensus.sign(&possess),
            certified: identity.sign(&certify),
        }
    }

    /// Returns the two signatures that the caller must verify.
    pub fn checks(
        &self,
        chain: &Digest,
        view: ViewId,
        assemble: &Digest,
        identity: &PublicKey,
    ) -> [Check; 2] {
        let [possess, certify] = Self::statements(chain, view, assemble, identity, &self.key);
        [
            Check {
                key: self.key,
                statement: possess,
                signature: self.possession,
            },
            Check {
                key: *identity,
                statement: certify,
                signature: self.certified,
            },
        ]
    }
}

/// One committee member and its consensus key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatKey {
    /// The member's ID.
    pub member: MemberId,
    /// The member's consensus key. A member without one cannot vote, but still counts towards the
    /// committee size n.
    pub key: Option<PublicKey>,
}

/// The reason why a list of members and keys is not a valid committee.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ViewError {
    /// The committee is empty or has more than [`SEATS_MAX`] members.
    #[error("a committee must have 1 to {SEATS_MAX} members, not {seats}")]
    Size {
        /// The number of committee members.
        seats: usize,
    },
    /// The same member or the same key appears twice in the committee.
    #[error("committee position {seat} has the same member or the same key as an earlier position")]
    Repeated {
        /// The committee index of the second occurrence.
        seat: Seat,
    },
    /// More than f committee members have no key.
    #[error("{dead} committee members have no key, but the limit is {most}")]
    TooManyDead {
        /// The number of committee members without a key.
        dead: usize,
        /// The limit, which is f.
        most: usize,
    },
}

/// The reconfiguration block that started a view (epoch). The view's committee votes only on later
/// heights. Every member that votes in the view already has this block's certificate. For view 0,
/// the height and digest are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Opening {
    /// The height of the block.
    pub height: Height,
    /// The digest of the block's header.
    pub digest: Digest,
}

/// A committee and its consensus keys for one view (epoch).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    id: ViewId,
    chain: Digest,
    opening: Opening,
    seats: Vec<SeatKey>,
    /// The committee members that have a key, in the order in which they lead.
    leaders: Vec<Seat>,
    is_unanimous: bool,
}

impl View {
    /// Validates the committee (`seats`) and creates view number `id` of the ledger with ID
    /// `chain`. `seed` determines the leader rotation, and comes from the block that started the
    /// view.
    pub fn new(
        id: ViewId,
        chain: Digest,
        seats: Vec<SeatKey>,
        seed: &Digest,
    ) -> Result<Self, ViewError> {
        if seats.is_empty() || seats.len() > SEATS_MAX {
            return Err(ViewError::Size { seats: seats.len() });
        }

        // A repeated member or key would let one signer count twice towards a quorum.
        for (index, seat) in seats.iter().enumerate() {
            let repeats = |earlier: &SeatKey| {
                earlier.member == seat.member || (seat.key.is_some() && earlier.key == seat.key)
            };
            if seats[..index].iter().any(repeats) {
                return Err(ViewError::Repeated {
                    seat: seat_at(index),
                });
            }
        }

        // A member without a key is as silent as a crashed one, so it counts towards f.
        let sizes = Sizes::of(seats.len());
        let dead = seats.iter().filter(|seat| seat.key.is_none()).count();
        if dead > sizes.f {
            return Err(ViewError::TooManyDead {
                dead,
                most: sizes.f,
            });
        }

        let members: Vec<MemberId> = seats.iter().map(|seat| seat.member).collect();
        let leaders: Vec<Seat> = ring_order(seed, 0, &members)
            .into_iter()
            .filter(|index| seats[*index].key.is_some())
            .map(seat_at)
            .collect();
        assert!(
            leaders.len() >= sizes.q,
            "the members that have a key must form a quorum"
        );

        Ok(Self {
            id,
            chain,
            opening: Opening::default(),
            seats,
            leaders,
            is_unanimous: false,
        })
    }

    /// Records which block started the view, and returns the view.
    pub fn opened_by(self, opening: Opening) -> Self {
        Self { opening, ..self }
    }

    /// Returns the view with unanimous decisions, if `is_allowed` is true and the committee is
    /// small enough. All members must agree on this, so it follows from the ledger's format when
    /// the view began. Only the ordering protocol needs to know it.
    pub fn unanimous(self, is_allowed: bool) -> Self {
        Self {
            is_unanimous: is_allowed && self.seats.len() <= UNANIMOUS_SEATS_MAX,
            ..self
        }
    }

    /// Returns whether the WRITEs of all members decide a height in this view.
    pub fn is_unanimous(&self) -> bool {
        self.is_unanimous
    }

    /// Returns the block that started the view.
    pub fn opening(&self) -> Opening {
        self.opening
    }

    /// Returns the number of the view.
    pub fn id(&self) -> ViewId {
        self.id
    }

    /// Returns the chain ID.
    pub fn chain(&self) -> &Digest {
        &self.chain
    }

    /// Returns the committee size n, the fault tolerance f and the quorum size q.
    pub fn sizes(&self) -> Sizes {
        Sizes::of(self.seats.len())
    }

    /// Returns the committee members and their keys in order.
    pub fn seats(&self) -> &[SeatKey] {
        &self.seats
    }

    /// Returns the consensus key of the committee member at index `seat`, or `None` if that member
    /// has no key or does not exist.
    pub fn key(&self, seat: Seat) -> Option<PublicKey> {
        self.seats.get(seat.index())?.key
    }

    /// Returns the committee member at index `seat`.
    pub fn member(&self, seat: Seat) -> Option<MemberId> {
        Some(self.seats.get(seat.index())?.member)
    }

    /// Returns the index of `member` in the committee, or `None` if it is not a committee member.
    pub fn seat_of(&self, member: &MemberId) -> Option<Seat> {
        self.seats
            .iter()
            .position(|seat| seat.member == *member)
            .map(seat_at)
    }

    /// Returns the leader of the given term. The committee members that have a key take turns in a
    /// pseudorandom order that is fixed for the view.
    pub fn leader(&self, regency: Regency) -> Seat {
        assert!(
            !self.leaders.is_empty(),
            "at least n - f committee members must have a key and be able to lead"
        );

        let turn = regency.0 % self.leaders.len() as u64;
        let turn =
            usize::try_from(turn).expect("the leader's index must be below the committee size");
        self.leaders[turn]
    }
}

fn seat_at(index: usize) -> Seat {
    Seat(u16::try_from(index).expect("a committee index must fit in a u16"))
}
