//! Open ballots and the majority that decides them.
//!
//! Each member votes once per ballot. A vote is stored under the serial number that the member was
//! given at admission. Only the votes of current members are counted, so a vote stops counting when
//! its member leaves or is excluded.

use std::collections::BTreeSet;

use consortium_committee::Height;
use serde::{Deserialize, Serialize};

use super::operation::Motion;

/// The maximum number of open ballots that members have proposed. Further proposals are rejected
/// until one closes.
pub const BALLOTS_MAX: usize = 64;
/// The maximum number of open ballots that one member has proposed.
pub const BALLOTS_PER_MEMBER_MAX: usize = 8;
/// The maximum number of pending requests to join. When it is reached, a new request evicts the
/// oldest one without votes, or is rejected if all have votes.
pub const REQUESTS_MAX: usize = 64;
/// The number of blocks after which a ballot or request expires, below format 4.
pub const BALLOT_BLOCKS_MAX: u64 = 200_000;

/// The number of votes that a motion needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Majority {
    /// The number of members that have a vote.
    pub members: usize,
    /// The number of approvals needed to pass: n − f.
    pub needed: usize,
}

impl Majority {
    /// Returns the majority for `members` voters. At least one approval is always needed.
    pub fn of(members: usize) -> Self {
        let faulty = members.saturating_sub(1) / 3;
        Self {
            members,
            needed: (members - faulty).max(1),
        }
    }

    /// Returns whether this many rejections make it impossible to pass a motion.
    pub fn is_blocked_by(&self, rejections: usize) -> bool {
        self.members.saturating_sub(rejections) < self.needed
    }
}

/// An open ballot on a change to the register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    /// The proposed change.
    pub motion: Motion,
    /// The height at which the ballot was opened.
    pub opened: Height,
    /// The serial number of the member that proposed the change, or `None` if a request to join
    /// opened the ballot.
    pub by: Option<u32>,
    /// The serial numbers of the members that voted in favour.
    pub approvals: BTreeSet<u32>,
    /// The serial numbers of the members that voted against.
    pub rejections: BTreeSet<u32>,
}

impl Ballot {
    /// Creates a ballot without votes.
    pub(super) fn new(motion: Motion, opened: Height, by: Option<u32>) -> Self {
        Self {
            motion,
            opened,
            by,
            approvals: BTreeSet::new(),
            rejections: BTreeSet::new(),
        }
    }

    /// Returns whether the ballot has expired at `height`, below format 4. For any format, see
    /// [`Register::has_expired`](super::Register::has_expired).
    pub fn is_over(&self, height: Height) -> bool {
        self.opened.plus(BALLOT_BLOCKS_MAX) < height
    }

    /// Returns whether the ballot has no votes.
    pub fn is_untouched(&self) -> bool {
        self.approvals.is_empty() && self.rejections.is_empty()
    }

    /// Returns whether the member with this serial number has voted.
    pub fn has_vote_of(&self, number: u32) -> bool {
        self.approvals.contains(&number) || self.rejections.contains(&number)
    }
}
