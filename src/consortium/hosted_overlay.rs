//! The overlay that a member has chosen, with whom it serves.
//!
//! In: the certified list, observers, who runs the same overlay. Out: what the overlay wants.
//! Holds: the overlay hears only of those who run it too, so a member on another one is neither
//! sent to nor accused. Elsewhere: its hosts, the replica (`blocks::overlay`) and a newcomer
//! (`newcomer_overlay`); the overlays (`membership`).

use std::collections::BTreeSet;

use super::{Message, Options, PlugError};
use crate::committee::MemberId;
use crate::crypto::PublicKey;
use crate::machine::Time;
use crate::membership::{
    DATAGRAM_BYTES_MAX, Notice, Offers, Overlay, OverlayChoice, OverlayInput, OverlayOutput,
    OverlaySetup,
};

/// See the module's head.
pub(crate) struct HostedOverlay {
    pub(super) overlay: Box<dyn Overlay>,
    /// Whom it was told of, members and observers; none before the start.
    told: Option<BTreeSet<MemberId>>,
    /// Whom the settings name beside the list; it hears of them with the next list.
    pub(super) observers: Vec<(MemberId, PublicKey)>,
    /// Those who run another overlay; bounded by whom the network lets in.
    foreign: BTreeSet<MemberId>,
}

impl HostedOverlay {
    /// The one that `options` name. Errors: [`PlugError`].
    pub(super) fn make(options: &Options) -> Result<Self, PlugError> {
        let setup = OverlaySetup {
            chain: options.genesis.chain(),
            identity: options.identity.clone(),
            verifier: options.verifier,
            seed: options.seed,
            first_counter: options.first_counter,
        };
        let made = OverlayChoice::parse(&options.overlay).and_then(|choice| choice.make(setup));
        Ok(Self {
            overlay: made.map_err(PlugError::new)?,
            told: None,
            observers: Vec::new(),
            foreign: BTreeSet::new(),
        })
    }

    /// What it can do.
    pub(super) fn offers(&self) -> Offers {
        self.overlay.offers()
    }

    /// Whether it has had a list.
    pub(super) fn has_started(&self) -> bool {
        self.told.is_some()
    }

    /// Whether `member` runs this overlay too, as far as anybody knows.
    pub(super) fn shares(&self, member: &MemberId) -> bool {
        !self.foreign.contains(member)
    }

    /// Notes whether `member` does; gives whether that is news, and so the list is due again.
    pub(super) fn set_shares(&mut self, member: MemberId, shares: bool) -> bool {
        match shares {
            true => self.foreign.remove(&member),
            false => self.foreign.insert(member),
        }
    }

    /// Tells it whom the chain lists and whom the settings name; links stand to `connected`.
    pub(super) fn list(
        &mut self,
        now: Time,
        mut members: Vec<(MemberId, PublicKey)>,
        connected: &BTreeSet<MemberId>,
    ) -> Vec<OverlayOutput> {
        members.retain(|(id, _)| self.shares(id));
        let mut told: BTreeSet<MemberId> = members.iter().map(|(id, _)| *id).collect();
        let mut observers = self.observers.clone();
        observers.retain(|(id, _)| self.shares(id) && told.insert(*id));
        let mut outputs = self.notice(now, Notice::Observers(observers));
        outputs.extend(self.handle(now, OverlayInput::Members(members)));
        // To whom a link stood before the overlay knew it, nobody tells of that again.
        let before = self.told.take().unwrap_or_default();
        for member in connected.intersection(&told) {
            if !before.contains(member) {
                outputs.extend(self.handle(now, OverlayInput::Reachable(*member, true)));
            }
        }
        self.told = Some(told);
        outputs
    }

    /// Hands it one input.
    pub(super) fn handle(&mut self, now: Time, input: OverlayInput) -> Vec<OverlayOutput> {
        let mut outputs = Vec::new();
        self.overlay.handle(now, input, &mut outputs);
        outputs
    }

    /// Hands it one notice.
    pub(super) fn notice(&mut self, now: Time, notice: Notice) -> Vec<OverlayOutput> {
        let mut outputs = Vec::new();
        self.overlay.notice(now, notice, &mut outputs);
        outputs
    }
}

impl Message {
    /// Whether this is a message of `overlay` that may travel as a datagram.
    pub(crate) fn may_be_datagram(&self, overlay: &dyn Overlay) -> bool {
        let fits = |bytes: &[u8]| bytes.len() <= DATAGRAM_BYTES_MAX && overlay.is_datagram(bytes);
        matches!(self, Message::Overlay(bytes) if fits(bytes))
    }
}
