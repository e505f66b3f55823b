//! Which overlay each machine of a world runs, and what its host would tell it.
//!
//! In: the overlays that the options name. Out: a choice and notices for each replica.
//! Holds: every machine that is no founder is an observer in everybody's settings, also once it is
//! listed; datagrams are frames like any other. Elsewhere: the overlays (`membership`).

use crate::committee::MemberId;
use crate::consortium::{Consortium, Heard};
use crate::machine::{Outbox, Time};
use crate::membership::Notice;
use crate::sim::world::{Ground, World};

impl Ground {
    /// The overlay of `member`, as its settings would name it.
    pub(crate) fn overlay_of(&self, member: &MemberId) -> &str {
        let overlays = &self.options.overlays;
        let index = self.by_id.get(member).copied().unwrap_or_default();
        let chosen = index.checked_rem(overlays.len());
        chosen.map_or("full-gossip", |place| &overlays[place])
    }

    /// Tells a replica that has not started what settings and links would.
    pub(crate) fn introduce(&self, replica: &mut Consortium, now: Time) {
        if self.options.overlays.is_empty() {
            return;
        }
        let (me, mut out) = (replica.me(), Outbox::new());
        let unlisted = self.options.members..self.by_id.len();
        let keys = unlisted.map(|index| self.setting.identity(index).public());
        let observers = keys.map(|key| (MemberId::of(&key), key));
        let observers = observers.filter(|(id, _)| *id != me).collect();
        replica.tell_overlay(now, Notice::Observers(observers), &mut out);
        let name = |member| self.overlay_of(member).split(':').next();
        for other in self.by_id.keys() {
            replica.set_shares_overlay(now, *other, name(other) == name(&me), &mut out);
        }
        assert!(out.is_empty(), "nothing leaves before the start");
    }
}

impl World {
    /// Counts what machines that are no founders pull, where an overlay is named.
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
