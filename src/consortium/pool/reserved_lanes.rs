//! A little room in the pool that is reserved for each member, so that a flood from other keys
//! cannot shut it out.
//!
//! Each member has two *lanes*. One is for its governance operations, and the other is for its
//! named keys. A group uses a lane only if it would otherwise be rejected as busy. A lane belongs
//! to one member, so filling it with operations that merely look like governance harms nobody else.

use consortium_blocks::Group;
use consortium_committee::MemberId;
use consortium_membership::register::{Register, is_own};

use super::weight::Weight;

/// The maximum size of a lane. It has room for one operation of the default maximum size.
const LANE_MAX: Weight = Weight {
    bytes: 256 << 10,
    transactions: 256,
    read_bytes: 0,
};
/// The minimum size of a lane, which has room for a vote however many members there are.
const LANE_BYTES_MIN: usize = 1 << 10;
/// All lanes together hold at most the pool's admission capacity divided by this number.
const LANES_DIVISOR: usize = 2;

/// A reserved lane. Members are identified by their serial numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// The lane for the ledger's own operations that a member's identity key signs.
    Governance(u32),
    /// The lane for all other transactions of a member and its named clients.
    Named(u32),
}

impl Lane {
    /// Returns the lane that `group` may use, if any.
    pub(super) fn of(group: &Group, register: &Register) -> Option<Self> {
        let is_governance = group
            .transactions
            .iter()
            .all(|transaction| is_own(&transaction.operation));
        if is_governance && let Some(member) = register.get(&MemberId::of(&group.client)) {
            return Some(Self::Governance(member.number));
        }

        register.account_of(&group.client).map(Self::Named)
    }

    /// Returns the size of each lane, in a pool with this admission `capacity`.
    pub(super) fn size(capacity: Weight, members: usize) -> Weight {
        let even = capacity.share(1, LANES_DIVISOR * 2 * members.max(1));
        Weight {
            bytes: even.bytes.clamp(LANE_BYTES_MIN, LANE_MAX.bytes),
            transactions: even.transactions.clamp(1, LANE_MAX.transactions),
            read_bytes: 0,
        }
    }
}
