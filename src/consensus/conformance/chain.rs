//! What the committee of a scenario certifies: a trunk, and two branches above it.
//!
//! In: a scenario. Out: items, and the judgement of them. Holds: an item follows from its place and
//! branch alone. Elsewhere: who is given which (`world`).

use super::scenario::{Feed, Fork, Scenario};
use crate::consensus::Item;
use crate::crypto::{Digest, Domain};

/// The last place that both branches share.
pub(super) const TRUNK: u64 = 3;
/// About a certificate of four seats.
const PAYLOAD_BYTES: usize = 256;
const FLOOD_PAYLOAD_BYTES: usize = 2 << 10;

impl Scenario {
    /// The places that have an item, ascending. A gate need not see every height: only sealed ones
    /// have a certificate.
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
        let is_large = self.feed == Feed::Flood;
        payload.resize(
            if is_large {
                FLOOD_PAYLOAD_BYTES
            } else {
                PAYLOAD_BYTES
            },
            0,
        );
        Item {
            place,
            digest,
            payload: payload.into(),
        }
    }

    /// Whether `item` is of the second branch; none for what the committee does not certify.
    pub(super) fn branch_of(self, item: &Item) -> Option<bool> {
        let mut branches = [false, self.fork.is_some()].into_iter();
        branches.find(|is_second| self.item(item.place, *is_second) == *item)
    }
}
