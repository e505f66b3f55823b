//! Handles the removal of a member, both at that member and at its peers.
//!
//! A membership ends with the block that drops the member from the register. The member stays a
//! full peer until that block is certified, because the certificate may need its vote. From then on
//! it is a *former member*: it is told why it was removed, it may fetch the blocks up to that
//! certificate and hand over its erasable values, and its link is closed when it has done so.
//!
//! This file reads a removal from the audit trail. `frames` sorts what arrives from and about
//! former members, `serve` answers their requests, `own` notices this member's own removal, and
//! `node::peers` decides when a link is restricted and closed.
//!
//! Invariants:
//! - Nothing that a former member sends reaches the replica or the overlay. Tested by
//!   `a_former_member_can_only_ask_for_blocks_and_batches`.
//! - A former member gets only what `serve` sends, the notice in `frames`, and the answers to its
//!   offers of values. Tested by
//!   `a_removed_member_is_told_and_cut_off_whatever_carries_the_blocks`.

pub(crate) mod frames;
pub(crate) mod own;
pub(crate) mod serve;
#[cfg(test)]
mod tests;

use std::fmt;

use consortium_blocks::evidence::FaultKind;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use consortium_membership::register::{Deed, Entry, Register, Say, Status};
use serde::{Deserialize, Serialize};

/// When and why a membership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removal {
    /// The block that dropped the member from the register.
    pub(crate) height: Height,
    pub(crate) cause: Cause,
}

/// Why a membership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// A ballot to exclude or replace the member passed.
    Vote { ballot: Digest, passed: Height },
    /// The ledger accepted evidence of a fault.
    Evidence { fault: FaultKind, height: Height },
    /// The member asked to leave.
    Left,
    /// The member continues under another identity key.
    NewIdentity(MemberId),
    /// The audit trail no longer contains the cause.
    Unknown,
}

impl Removal {
    /// Returns the removal of `member`, or `None` if it is a member or if the audit trail has no
    /// record of its removal.
    pub(crate) fn find(register: &Register, member: &MemberId) -> Option<Self> {
        if is_member(register, member) {
            return None;
        }

        let entries = register.audit().entries().map(|(_, entry)| entry);
        let entries: Vec<&Entry> = entries.collect();
        let is_about = |entry: &Entry| entry.member == Some(*member);

        // Find the member's latest admission, which is the last audit entry that certifies its key.
        // The membership ended at the first removal after that entry. Any later removal only
        // withdrew an invitation to rejoin. If we used its height, the former member could read
        // blocks from after its membership ended.
        let admits = |entry: &&Entry| is_about(entry) && matches!(entry.deed, Deed::Key(_));
        let since = &entries[entries.iter().rposition(admits).unwrap_or(0)..];
        let drops = |entry: &&Entry| is_about(entry) && entry.deed == Deed::Dropped;
        let dropped = since.iter().position(drops)?;

        Some(Self {
            height: since[dropped].height,
            cause: cause(&since[..dropped], member).unwrap_or(Cause::Unknown),
        })
    }

    /// Returns whether the member continues under another identity key.
    pub(crate) fn is_new_identity(&self) -> bool {
        matches!(self.cause, Cause::NewIdentity(_))
    }
}

/// Returns whether `member` has joined and is still in the membership list. A member that is
/// leaving or has been excluded counts until it is dropped from the list, because the current view
/// or the next view still needs that member.
pub(crate) fn is_member(register: &Register, member: &MemberId) -> bool {
    let entry = register.get(member);
    entry.is_some_and(|entry| entry.status != Status::Invited)
}

/// Finds the cause of the removal of `member` in the audit `entries` that precede the removal.
fn cause(entries: &[&Entry], member: &MemberId) -> Option<Cause> {
    let position = entries.iter().rposition(|entry| {
        let ends = matches!(
            entry.deed,
            Deed::Convicted(_) | Deed::Status(Status::Excluded | Status::Leaving)
        );
        ends && entry.member == Some(*member)
    })?;

    let entry = entries[position];
    let earlier = &entries[..position];
    let vote = |entry: &&Entry| {
        let Deed::Ballot(ballot, Say::Passed) = entry.deed else {
            return None;
        };
        let passed = entry.height;
        Some(Cause::Vote { ballot, passed })
    };

    if let Deed::Convicted(fault) = entry.deed {
        let height = entry.height;
        return Some(Cause::Evidence { fault, height });
    }
    if entry.deed == Deed::Status(Status::Excluded) {
        return earlier.iter().rev().find_map(vote);
    }
    if entry.by != Some(*member) {
        // The member is leaving because the member that replaces it has caught up. The audit trail
        // records the vote for this replacement under the new member's id.
        let about_replacement = earlier.iter().filter(|other| other.member == entry.by);
        return about_replacement.rev().find_map(vote);
    }

    let heir = earlier.iter().rev().find_map(|other| {
        let Deed::Identity(heir) = other.deed else {
            return None;
        };
        (other.member == Some(*member)).then_some(heir)
    });
    Some(heir.map_or(Cause::Left, Cause::NewIdentity))
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "removed from the ledger at height {}", self.height)?;
        match self.cause {
            Cause::Vote { ballot, passed } => write!(
                f,
                " by the vote on ballot {ballot}, which passed at height {passed}"
            ),
            Cause::Evidence { fault, height } => write!(
                f,
                " because of evidence of a fault ({}) that was submitted at height {height}",
                fault.name()
            ),
            Cause::Left => f.write_str(" at its own request"),
            Cause::NewIdentity(heir) => write!(
                f,
                " because it replaced its identity key, and its new id is {heir}"
            ),
            Cause::Unknown => Ok(()),
        }
    }
}
