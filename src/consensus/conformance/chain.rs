//! The chain that a scenario's committee certifies: a common trunk with two branches above it.
//!
//! Each block is computed from its height and branch, so any simulated node can generate or
//! validate it.

use consortium_crypto::{Digest, Domain};

use super::scenario::{Feed, Fork, Scenario};
use crate::Item;

/// The last height that both branches share.
pub(super) const TRUNK: u64 = 3;
/// Roughly the size of a certificate with four signatures.
const PAYLOAD_BYTES: usize = 256;
const FLOOD_PAYLOAD_BYTES: usize = 2 << 10;

impl Scenario {
    /// Iterates over the heights on a branch that have a certified block. There are gaps, because a
    /// real ledger also certifies only some heights.
    pub(super) fn places_of(self, is_second: bool) -> impl Iterator<Item = u64> {
        (1..=self.places).filter(move |place| match self.fork {
            Some(Fork::OtherPlaces) if *place > TRUNK => (place % 2 == 0) == is_second,
            Some(_) | None => place % 3 != 2 || *place == self.places,
        })
    }

    pub(super) fn item(self, place: u64, is_second: bool) -> Item {
        let branch = u8::from(is_second && place > TRUNK);
        let mut payload = format!("block {place} of branch {branch}").into_bytes();
        let digest = Digest::of(Domain::Header, &payload);

        let payload_bytes = if self.feed == Feed::Flood {
            FLOOD_PAYLOAD_BYTES
        } else {
            PAYLOAD_BYTES
        };
        payload.resize(payload_bytes, 0);

        Item {
            place,
            digest,
            payload: payload.into(),
        }
    }

    /// Returns whether `item` is on the second branch, or `None` if the committee did not certify
    /// it.
    pub(super) fn branch_of(self, item: &Item) -> Option<bool> {
        let mut branches = [false, self.fork.is_some()].into_iter();
        branches.find(|is_second| self.item(item.place, *is_second) == *item)
    }
}
