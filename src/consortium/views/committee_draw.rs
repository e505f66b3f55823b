//! Produces the random beacon from which the next committee is drawn.
//!
//! First, a *freeze block* fixes the list of candidates. The beacon is the current committee's
//! threshold signature over that block, so no member can know the beacon before the list is fixed.
//! Committee members exchange signature shares until they can combine them. The `ledger::views`
//! module defines the fallback if that takes too long.
//!
//! Invariants:
//! - We send our share only after the freeze block's certificate is saved, so a beacon can only
//!   exist for a list that is final.
//! - We keep at most one share per committee member, and ignore a member after it has sent an
//!   invalid share.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::Link;
use consortium_blocks::body::{Assemble, Beacon};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, threshold};
use consortium_machine::To;

use crate::ledger::Due;
use crate::message::{BeaconPart, Message};
use crate::replica::{Consortium, Out};

/// The state of one random draw of the next committee. `freeze` is the block that fixed the
/// membership list for it.
#[derive(Debug)]
pub(crate) struct Draw {
    freeze: Link,
    /// The signature shares, including our own, by the signer's index in the committee.
    shares: BTreeMap<u16, Bytes>,
    own: Option<Bytes>,
    /// Whether we have already tried to create our share.
    was_sought: bool,
    /// The committee indexes of the members that sent an invalid share or signature.
    liars: BTreeSet<u16>,
    /// The block body that announces the drawn committee, once the beacon is complete.
    drawn: Option<Assemble>,
}

impl Draw {
    fn new(freeze: Link) -> Self {
        Self {
            freeze,
            shares: BTreeMap::new(),
            own: None,
            was_sought: false,
            liars: BTreeSet::new(),
            drawn: None,
        }
    }
}

impl Consortium {
    /// Starts to collect signature shares for the random beacon, if the ledger is waiting for the
    /// next committee to be drawn.
    pub(crate) fn begin_draw(&mut self, out: &mut Out) {
        let Some(Due::Draw(freeze)) = self.chain.ledger.due() else {
            return;
        };
        self.draw = Some(Draw::new(*freeze));
        self.give_share(out);
        self.arm_keys(out);
    }

    /// Returns the block body that announces the drawn committee, if the beacon is complete.
    /// `freeze` is the block that fixed the membership list for the draw.
    pub(crate) fn drawn(&self, freeze: &Link) -> Option<&Assemble> {
        let draw = self.draw.as_ref().filter(|draw| draw.freeze == *freeze)?;
        draw.drawn.as_ref()
    }

    /// Creates and sends our share of the beacon signature, once the block that froze the
    /// membership list is certified.
    pub(crate) fn give_share(&mut self, out: &mut Out) {
        let (certified, view) = (self.certified(), self.view.id());
        let Some(draw) = self.draw.as_mut().filter(|draw| !draw.was_sought) else {
            return;
        };
        if certified < draw.freeze.height || self.chain.has_halted {
            return;
        }
        let register = self.chain.ledger.register();
        let (Some(key), Some(voter)) = (register.threshold(), self.ordering.voter()) else {
            return;
        };
        draw.was_sought = true;
        let statement = Beacon::statement(register.chain(), view, &draw.freeze);
        let Some(signed) = key.share(voter, &statement) else {
            return; // We hold no share of the threshold key.
        };
        draw.own = Some(signed.clone());
        draw.shares.insert(voter.seat().0, signed);
        self.share_again(out);
        self.try_draw();
    }

    /// Sends our share of the beacon signature, or the combined signature if we have it. We send
    /// the combined signature because other members may have too few shares to compute it. For
    /// example, a share may have been lost, or a faulty member may have sent its share only to us.
    pub(crate) fn share_again(&self, out: &mut Out) {
        let Some(draw) = &self.draw else { return };
        let beacon = draw.drawn.as_ref().and_then(|drawn| drawn.beacon.as_ref());
        let part = match (beacon, &draw.own) {
            (Some(beacon), _) => BeaconPart::Whole(beacon.signature.clone()),
            (None, Some(share)) => BeaconPart::Share(share.clone()),
            (None, None) => return,
        };
        out.send(To::Committee, Message::Beacon(draw.freeze.digest, part));
    }

    /// Handles a committee member's share of the beacon signature, or the combined signature. Only
    /// the first share from each member counts.
    pub(crate) fn on_beacon(&mut self, from: &MemberId, freeze: &Digest, part: BeaconPart) {
        let Some(seat) = self.view.seat_of(from) else {
            return;
        };
        let Some(draw) = &mut self.draw else { return };
        if draw.freeze.digest != *freeze || draw.drawn.is_some() || draw.liars.contains(&seat.0) {
            return;
        }
        match part {
            BeaconPart::Share(share) => {
                draw.shares.entry(seat.0).or_insert(share);
                self.try_draw();
            }
            BeaconPart::Whole(signature) => {
                draw.drawn = self.chain.ledger.drawn(&signature);
                if draw.drawn.is_none() {
                    // Ignore this member from now on, so that it cannot make us repeat the
                    // expensive signature check.
                    draw.liars.insert(seat.0);
                }
            }
        }
    }

    fn try_draw(&mut self) {
        let ledger = &self.chain.ledger;
        let (Some(draw), Some(key)) = (&mut self.draw, ledger.register().threshold()) else {
            return;
        };
        if draw.drawn.is_some() || draw.shares.len() < key.need() {
            return;
        }
        let statement = Beacon::statement(self.view.chain(), self.view.id(), &draw.freeze);
        let shares: Vec<(u16, Bytes)> = draw.shares.clone().into_iter().collect();
        match threshold::combine(key.public(), &shares, statement.as_slice()) {
            Ok(signature) => draw.drawn = ledger.drawn(&signature),
            Err(liars) => {
                draw.shares.retain(|seat, _| !liars.contains(seat));
                draw.liars.extend(liars);
            }
        }
    }
}
