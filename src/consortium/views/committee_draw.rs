//! Produces the random beacon from which the next committee is drawn.
//!
//! First, a *freeze block* fixes the list of candidates. The beacon is the current committee's
//! threshold signature over that block, so no member can know the beacon before the list is fixed.
//! Committee members exchange signature shares until they can combine them. The `ledger::views`
//! module defines the fallback if that takes too long.
//!
//! Invariants:
//! - We send our share only after the freeze block's certificate is saved, so a beacon can only
//!   exist for a list that is final. Enforced by `give_share`.
//! - We keep at most one share per committee member, and ignore a member after it has sent an
//!   invalid share. Enforced by `on_beacon`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::BlockRef;
use consortium_blocks::body::{Assemble, Beacon};
use consortium_committee::{Height, MemberId, View, Voter};
use consortium_crypto::{Digest, threshold};
use consortium_machine::To;

use crate::ledger::Ledger;
use crate::message::{BeaconPart, Message};
use crate::replica::Out;

/// The state of one random draw of the next committee. `freeze` is the block that fixed the
/// membership list for it.
#[derive(Debug)]
pub(crate) struct Draw {
    freeze: BlockRef,
    /// The signature shares, including our own, by the signer's index in the committee.
    shares: BTreeMap<u16, Bytes>,
    own: Option<Bytes>,
    /// Whether we have already tried to create our share.
    is_share_attempted: bool,
    /// The committee indexes of the members that sent an invalid share or signature.
    liars: BTreeSet<u16>,
    /// The block body that announces the drawn committee, once the beacon is complete.
    drawn: Option<Assemble>,
}

impl Draw {
    pub(super) fn new(freeze: BlockRef) -> Self {
        Self {
            freeze,
            shares: BTreeMap::new(),
            own: None,
            is_share_attempted: false,
            liars: BTreeSet::new(),
            drawn: None,
        }
    }

    /// Returns the block body that announces the drawn committee, if the beacon is complete.
    /// `freeze` is the block that fixed the membership list for the draw.
    pub(crate) fn drawn(&self, freeze: &BlockRef) -> Option<&Assemble> {
        if self.freeze != *freeze {
            return None;
        }
        self.drawn.as_ref()
    }

    /// Creates and sends our share of the beacon signature, once the block that froze the
    /// membership list is certified.
    pub(crate) fn give_share(
        &mut self,
        certified: Height,
        ledger: &Ledger,
        view: &View,
        voter: &Voter,
        out: &mut Out,
    ) {
        if self.is_share_attempted || certified < self.freeze.height {
            return;
        }
        let Some(key) = ledger.register().threshold() else {
            return;
        };

        self.is_share_attempted = true;
        let statement = Beacon::statement(ledger.register().chain(), view.id(), &self.freeze);
        let Some(signed) = key.share(voter, &statement) else {
            return; // We hold no share of the threshold key.
        };

        self.own = Some(signed.clone());
        self.shares.insert(voter.seat().0, signed);
        self.send_share(out);
        self.try_draw(ledger, view);
    }

    /// Sends our share of the beacon signature, or the combined signature if we have it. We send
    /// the combined signature because other members may have too few shares to compute it. For
    /// example, a share may have been lost, or a faulty member may have sent its share only to us.
    pub(super) fn send_share(&self, out: &mut Out) {
        let beacon = self.drawn.as_ref().and_then(|drawn| drawn.beacon.as_ref());
        let part = match (beacon, &self.own) {
            (Some(beacon), _) => BeaconPart::Whole(beacon.signature.clone()),
            (None, Some(share)) => BeaconPart::Share(share.clone()),
            (None, None) => return,
        };
        out.send(To::Committee, Message::Beacon(self.freeze.digest, part));
    }

    /// Handles a committee member's share of the beacon signature, or the combined signature. Only
    /// the first share from each member counts.
    pub(crate) fn on_beacon(
        &mut self,
        from: &MemberId,
        freeze: &Digest,
        part: BeaconPart,
        ledger: &Ledger,
        view: &View,
    ) {
        let Some(seat) = view.seat_of(from) else {
            return;
        };
        if self.freeze.digest != *freeze || self.drawn.is_some() || self.liars.contains(&seat.0) {
            return;
        }

        match part {
            BeaconPart::Share(share) => {
                self.shares.entry(seat.0).or_insert(share);
                self.try_draw(ledger, view);
            }
            BeaconPart::Whole(signature) => {
                self.drawn = ledger.drawn(&signature);
                if self.drawn.is_none() {
                    // Ignore this member from now on, so that it cannot make us repeat the
                    // expensive signature check.
                    self.liars.insert(seat.0);
                }
            }
        }
    }

    fn try_draw(&mut self, ledger: &Ledger, view: &View) {
        let Some(key) = ledger.register().threshold() else {
            return;
        };
        if self.drawn.is_some() || self.shares.len() < key.need() {
            return;
        }

        let statement = Beacon::statement(view.chain(), view.id(), &self.freeze);
        let shares: Vec<(u16, Bytes)> = self.shares.clone().into_iter().collect();
        match threshold::combine(key.public(), &shares, statement.as_slice()) {
            Ok(signature) => self.drawn = ledger.drawn(&signature),
            Err(liars) => {
                self.shares.retain(|seat, _| !liars.contains(seat));
                self.liars.extend(liars);
            }
        }
    }
}
