//! Deletes the erasable values of a member that has left the ledger.
//!
//! A former member no longer learns of erasures, so it would keep values that the others erase.
//! They cannot fetch a value from it either, because they restrict its link once its removal is
//! certified. It therefore deletes all its values, and fetches them again if it is admitted again.
//!
//! Deleting cannot be undone, so the values are kept if they may be the only copies. That is the
//! case if all remaining members are new, for example after the only member has been replaced. A
//! new member counts as caught up when it has the blocks, and fetches the values afterwards.
//!
//! Invariants:
//! - Nothing is deleted while a peer can still ask for it, or if the member continues under a new
//!   identity key. Tested by `values_are_deleted_only_if_nobody_can_need_them`.
//! - No floor is written, because that would make an archive erase its copies. Tested by
//!   `a_member_that_has_left_deletes_its_values`.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use consortium_committee::{Height, MemberId};
use consortium_datadir::forgettable::files::Place;
use consortium_datadir::store::index::Index;
use consortium_replica::serve::Archive;

use super::holdings::Holdings;
use crate::peers::removal::Cause;
use crate::status::SharedStatus;

/// How long a member that is not a founder needs to fetch the values, at most.
const FETCHING_MAX: Duration = Duration::from_hours(24);

/// The facts about the end of this member's own membership.
#[derive(Clone, Copy, Debug)]
pub(super) struct Departure {
    cause: Cause,
    /// Whether the others have stopped treating the member as a peer.
    is_cut_off: bool,
    /// Whether a remaining member has had the time to fetch the values.
    has_established_peer: bool,
}

/// The fate of the values of a member that has been removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The member or its peers still use them.
    InUse,
    /// Only the operator can tell whether they are still needed.
    Kept,
    Deleted,
}

impl Departure {
    /// Returns `None` unless the member `me` has been removed.
    pub(super) fn of(me: MemberId, status: &SharedStatus, index: &Index) -> Option<Self> {
        let removal = status.removal()?;
        let tip = status.tip().header;
        let (_, register) = status.register();

        let mut peers = register.members().filter(|(id, _)| **id != me);

        // A member that lacks the block of its removal has the notices of f + 1 others instead.
        let is_reported = tip.height < removal.height;
        Some(Self {
            cause: removal.cause,
            is_cut_off: is_reported || status.overview().0.certified >= removal.height,
            has_established_peer: peers.any(|(_, peer)| {
                peer.status.is_ready() && is_established(index, peer.admitted, tip.timestamp_us)
            }),
        })
    }

    pub(super) fn fate(self) -> Fate {
        if !self.is_cut_off {
            return Fate::InUse;
        }

        match self.cause {
            Cause::NewIdentity(_) => Fate::InUse,
            Cause::Vote { .. } | Cause::Evidence { .. } | Cause::Left
                if self.has_established_peer =>
            {
                Fate::Deleted
            }
            // An unknown cause could be a new identity key.
            Cause::Vote { .. } | Cause::Evidence { .. } | Cause::Left | Cause::Unknown => {
                Fate::Kept
            }
        }
    }
}

/// Returns whether a member with the height `admitted` has had the time to fetch the values.
fn is_established(index: &Index, admitted: Height, now_us: u64) -> bool {
    if admitted == Height(0) {
        return true;
    }

    match index.block_at(admitted) {
        Ok(Some(block)) => {
            let age_us = now_us.saturating_sub(block.header.timestamp_us);
            Duration::from_micros(age_us) >= FETCHING_MAX
        }
        // The block has been pruned, or is older than this member's own admission.
        Ok(None) => admitted < index.first(),
        Err(_) => false,
    }
}

/// A deletion of all values in a member's own store that is in progress.
pub(super) struct Deletion {
    /// The first bytes of the directories that have not been listed yet.
    shards: RangeInclusive<u8>,
    places: Vec<Place>,
}

impl Deletion {
    pub(super) fn new() -> Self {
        Self {
            shards: 0..=u8::MAX,
            places: Vec::new(),
        }
    }

    /// Deletes a few more values, and returns whether any may be left.
    pub(super) fn advance(&mut self, holdings: &Holdings) -> io::Result<bool> {
        while self.places.is_empty() {
            let Some(shard) = self.shards.next() else {
                return Ok(false);
            };
            self.places = holdings.files().places_in(shard)?;
        }

        if let Some(place) = self.places.pop()
            && !holdings.delete_values(&place)?
        {
            self.places.push(place);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Digest;

    use super::*;

    #[test]
    fn values_are_deleted_only_if_nobody_can_need_them() {
        let vote = Cause::Vote {
            ballot: Digest::ZERO,
            passed: Height(1),
        };
        let new_identity = Cause::NewIdentity(MemberId(Digest::ZERO));
        for (cause, is_cut_off, has_established_peer, fate) in [
            (Cause::Left, true, true, Fate::Deleted),
            (vote, true, true, Fate::Deleted),
            (Cause::Left, false, true, Fate::InUse),
            (new_identity, true, true, Fate::InUse),
            (vote, true, false, Fate::Kept),
            (Cause::Unknown, true, true, Fate::Kept),
        ] {
            let departure = Departure {
                cause,
                is_cut_off,
                has_established_peer,
            };
            assert_eq!(departure.fate(), fate, "{departure:?}");
        }
    }
}
