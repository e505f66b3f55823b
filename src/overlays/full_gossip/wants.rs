//! Tracks offered broadcasts that this member is missing, and requests each from one holder at a
//! time.
//!
//! This is the lazy half of Plumtree (Leitão et al., 2007). Each entry is charged to the member
//! that offered it first, up to [`WANTS_MAX`] per member, so false offers cannot crowd out real
//! ones. An entry is dropped once every holder has been asked.

use std::collections::{BTreeMap, VecDeque};

use consortium_committee::MemberId;
use consortium_machine::{Span, Time};

use super::super::envelope::BroadcastId;

/// The maximum number of missing broadcasts that one member's offers can add to our table. Further
/// offers from that member are dropped.
pub(super) const WANTS_MAX: usize = 64;

/// How long to wait for a holder's response before asking the next holder.
pub(super) const ASK_AGAIN: Span = Span::from_ms(300);

/// A missing broadcast.
#[derive(Debug)]
struct Want {
    /// The member that offered the broadcast first.
    charged: MemberId,
    asked: Time,
    /// The other members that offered the broadcast and have not been asked yet.
    others: VecDeque<MemberId>,
}

/// The broadcasts that we have requested and not yet received.
#[derive(Debug, Default)]
pub(super) struct Wants {
    wants: BTreeMap<BroadcastId, Want>,
    /// For each member, the number of missing broadcasts that it was the first to offer.
    charges: BTreeMap<MemberId, usize>,
}

/// How to react to an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// Request the broadcast from the offering member now.
    Ask,
    /// Wait, because another holder has already been asked.
    Later,
    /// Drop the offer, because the member has reached its limit.
    Full,
}

impl Wants {
    /// Returns whether no request is outstanding.
    pub(super) fn is_empty(&self) -> bool {
        self.wants.is_empty()
    }

    /// Records an offer of a broadcast that we have not seen.
    pub(super) fn offer(&mut self, now: Time, name: BroadcastId, from: MemberId) -> Offer {
        if let Some(want) = self.wants.get_mut(&name) {
            // A member appears at most once, so the membership list bounds this queue.
            if want.charged != from && !want.others.contains(&from) {
                want.others.push_back(from);
            }
            return Offer::Later;
        }

        let charge = self.charges.entry(from).or_default();
        if *charge >= WANTS_MAX {
            return Offer::Full;
        }

        *charge += 1;
        let want = Want {
            charged: from,
            asked: now,
            others: VecDeque::new(),
        };
        self.wants.insert(name, want);
        Offer::Ask
    }

    /// Removes the entry for a broadcast that has arrived or is no longer wanted.
    pub(super) fn remove(&mut self, name: &BroadcastId) {
        if let Some(want) = self.wants.remove(name) {
            self.uncharge(want.charged);
        }
    }

    /// Retries each request that has timed out. The retry goes to the next member that offered the
    /// broadcast, skipping members for which `is_up` is false. Returns the new requests, grouped by
    /// member.
    pub(super) fn overdue(
        &mut self,
        now: Time,
        is_up: impl Fn(&MemberId) -> bool,
    ) -> BTreeMap<MemberId, Vec<BroadcastId>> {
        let mut asks: BTreeMap<MemberId, Vec<BroadcastId>> = BTreeMap::new();
        let mut given_up = Vec::new();
        for (name, want) in &mut self.wants {
            if now - want.asked < ASK_AGAIN {
                continue;
            }

            let mut next = want.others.pop_front();
            while next.is_some_and(|holder| !is_up(&holder)) {
                next = want.others.pop_front();
            }
            match next {
                Some(holder) => {
                    want.asked = now;
                    asks.entry(holder).or_default().push(*name);
                }
                None => given_up.push(*name),
            }
        }

        for name in &given_up {
            self.remove(name);
        }
        asks
    }

    /// Drops all entries. Called when the membership list changes.
    pub(super) fn clear(&mut self) {
        self.wants.clear();
        self.charges.clear();
    }

    fn uncharge(&mut self, member: MemberId) {
        let charge = self.charges.get_mut(&member);
        let charge =
            charge.expect("a member that announced a missing broadcast must have a quota entry");

        *charge -= 1;
        if *charge == 0 {
            self.charges.remove(&member);
        }
    }
}
