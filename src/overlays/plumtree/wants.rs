//! Tracks the broadcasts that peers have offered and this member is missing.
//!
//! The table holds at most [`WANTS_MAX`] broadcast ids, of which one peer's offers can add
//! [`WANTS_OF_ONE_MAX`]. Further offers are dropped. `forest` decides whom to ask and when.

use std::collections::BTreeMap;

use consortium_committee::MemberId;
use consortium_machine::Time;

use crate::envelope::BroadcastId;

/// The maximum number of missing broadcasts that are tracked.
pub(super) const WANTS_MAX: usize = 4096;
/// The maximum number of missing broadcasts that one peer's offers can add to the table.
pub(super) const WANTS_OF_ONE_MAX: usize = 256;
/// The maximum number of holders remembered per broadcast.
const HOLDERS_MAX: usize = 8;

/// A missing broadcast.
#[derive(Debug)]
pub(super) struct Want {
    /// When to request the broadcast next.
    pub(super) due: Time,
    /// The peers that offered the broadcast and have not been asked, in order of their offers.
    pub(super) holders: Vec<MemberId>,
    /// The peer that was asked last.
    pub(super) asked: Option<MemberId>,
    /// The peer that offered the broadcast first.
    charged: MemberId,
}

/// The missing broadcasts, and how many of them each peer was the first to offer.
#[derive(Debug, Default)]
pub(super) struct Wants {
    wants: BTreeMap<BroadcastId, Want>,
    charges: BTreeMap<MemberId, usize>,
}

impl Wants {
    pub(super) fn len(&self) -> usize {
        self.wants.len()
    }

    /// Records that the peer `from` has offered a broadcast that we lack. If this is the first
    /// offer of it, we will request it at the time `due`. Returns false if a limit is reached.
    pub(super) fn offer(&mut self, name: BroadcastId, from: MemberId, due: Time) -> bool {
        if let Some(want) = self.wants.get_mut(&name) {
            let is_new = want.asked != Some(from) && !want.holders.contains(&from);
            if is_new && want.holders.len() < HOLDERS_MAX {
                want.holders.push(from);
            }
            return true;
        }

        let charge = self.charges.get(&from).copied().unwrap_or(0);
        if charge >= WANTS_OF_ONE_MAX || self.wants.len() >= WANTS_MAX {
            return false;
        }

        self.charges.insert(from, charge + 1);
        let want = Want {
            due,
            holders: vec![from],
            asked: None,
            charged: from,
        };
        self.wants.insert(name, want);
        true
    }

    /// Removes the entry for a broadcast that has arrived or is no longer wanted.
    pub(super) fn remove(&mut self, name: &BroadcastId) -> Option<Want> {
        let want = self.wants.remove(name)?;

        let charge = self.charges.get_mut(&want.charged);
        let charge =
            charge.expect("a peer that announced a missing broadcast must have a quota entry");
        *charge -= 1;
        if *charge == 0 {
            self.charges.remove(&want.charged);
        }

        Some(want)
    }

    pub(super) fn get_mut(&mut self, name: &BroadcastId) -> Option<&mut Want> {
        self.wants.get_mut(name)
    }

    /// Returns the missing broadcasts that are due to be requested at `now`. Also returns the time
    /// at which the next of the remaining broadcasts is due.
    pub(super) fn due(&self, now: Time) -> (Vec<BroadcastId>, Option<Time>) {
        let due = self.wants.iter().filter(|(_, want)| want.due <= now);
        let later = self.wants.values().map(|want| want.due);
        let next = later.filter(|due| *due > now).min();
        (due.map(|(name, _)| *name).collect(), next)
    }

    /// Makes the requests that match the predicate due now. Returns whether there were any.
    pub(super) fn make_due(
        &mut self,
        now: Time,
        is_free: impl Fn(&BroadcastId, &Want) -> bool,
    ) -> bool {
        let mut has_any = false;
        for (name, want) in &mut self.wants {
            if is_free(name, want) {
                want.due = now;
                has_any = true;
            }
        }
        has_any
    }
}
