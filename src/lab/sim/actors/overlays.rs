//! Assigns a gossip protocol (overlay) to each machine, and configures it as a real member's
//! process would.
//!
//! Each machine's configuration lists all non-founders as observers, even those that have since
//! become members. Datagrams are simulated as ordinary frames.

use consortium_committee::MemberId;
use consortium_machine::{Input, Machine, Outbox, Time};
use consortium_overlays::Notice;
use consortium_replica::newcomer_overlay::{Command, NewcomerOverlay};
use consortium_replica::{Consortium, Heard};

use crate::world::{Ground, World};

impl Ground {
    /// Returns the overlay of `member`, named as in the settings.
    pub(crate) fn overlay_of(&self, member: &MemberId) -> &str {
        let overlays = &self.options.overlays;
        let index = self.by_id.get(member).copied().unwrap_or_default();
        let chosen = index.checked_rem(overlays.len());
        chosen.map_or("full-gossip", |place| &overlays[place])
    }

    /// Configures a replica before it starts. The replica learns which machines are observers, and
    /// which machines use the same gossip protocol (overlay) as it does.
    pub(crate) fn introduce(&self, replica: &mut Consortium, now: Time) {
        if self.options.overlays.is_empty() {
            return;
        }

        let me = replica.me();
        let mut out = Outbox::new();
        replica.tell_overlay(now, self.observers_of(me), &mut out);
        for other in self.by_id.keys() {
            replica.set_shares_overlay(now, *other, self.share(&me, other), &mut out);
        }

        assert!(
            out.is_empty(),
            "a state machine must not emit outputs before it starts"
        );
    }

    /// Creates the overlay of a machine that is about to fetch a checkpoint, and configures it as
    /// `introduce` does for a replica.
    pub(crate) fn newcomer_overlay(&self, index: usize, now: Time) -> Option<NewcomerOverlay> {
        let identity = self.setting.identity(index);
        let me = MemberId::of(&identity.public());
        let mut out = Outbox::new();
        let made = NewcomerOverlay::new(&self.replica_options(me, &identity, now));
        let mut overlay = made.expect("the simulated overlays must be registered")?;

        let shares = |other: &MemberId| Command::Shares(*other, self.share(&me, other));
        let commands = self.by_id.keys().map(shares);
        for command in commands.chain([Command::Notice(self.observers_of(me))]) {
            overlay.handle(now, Input::Command(command), &mut out);
        }

        assert!(
            out.is_empty(),
            "a state machine must not emit outputs before it starts"
        );
        Some(overlay)
    }

    fn observers_of(&self, me: MemberId) -> Notice {
        let unlisted = self.options.members..self.by_id.len();
        let keys = unlisted.map(|index| self.setting.identity(index).public());
        let observers = keys.map(|key| (MemberId::of(&key), key));
        Notice::Observers(observers.filter(|(id, _)| *id != me).collect())
    }

    /// Returns whether two machines use the same overlay, ignoring its parameters.
    fn share(&self, one: &MemberId, other: &MemberId) -> bool {
        let name = |member| self.overlay_of(member).split(':').next();
        name(one) == name(other)
    }
}

impl World {
    /// Counts the blocks and batches that a machine had to request because gossip did not deliver
    /// them. This applies only to non-founders, and only if the options select a gossip protocol
    /// (overlay).
    pub(crate) fn count_pulls(&mut self, sender: usize, to: usize, heard: &Heard) {
        let options = &self.ground.options;
        if options.overlays.is_empty() {
            return;
        }

        let is_extent = matches!(heard, Heard::Extent(_)) && to >= options.members;
        let is_fetch = matches!(heard, Heard::Fetch(_)) && sender >= options.members;
        if is_extent || is_fetch {
            self.count("pulls");
        }
    }
}
