//! Which overlay each machine of a world runs, and what its host would tell it.
//!
//! In: the overlays that the options name. Out: a choice and notices for each replica.
//! Holds: every machine that is no founder is an observer in everybody's settings, also once it is
//! listed; datagrams are frames like any other. Elsewhere: the overlays (`membership`).

use super::state_sync::StateSyncTimer;
use crate::committee::MemberId;
use crate::consortium::newcomer_overlay::{Command, NewcomerOverlay};
use crate::consortium::{Consortium, Heard};
use crate::machine::{Input, Machine, Outbox, Output, Time};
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
        replica.tell_overlay(now, self.observers_of(me), &mut out);
        for other in self.by_id.keys() {
            replica.set_shares_overlay(now, *other, self.share(&me, other), &mut out);
        }
        assert!(out.is_empty(), "nothing leaves before the start");
    }

    /// The overlay of a machine that begins to fetch a checkpoint, told the same.
    pub(crate) fn newcomer_overlay(&self, index: usize, now: Time) -> Option<NewcomerOverlay> {
        let identity = self.setting.identity(index);
        let (me, mut out) = (MemberId::of(&identity.public()), Outbox::new());
        let made = NewcomerOverlay::new(&self.replica_options(me, &identity, now));
        let mut overlay = made.expect("the world's overlays are registered")?;
        let shares = |other: &MemberId| Command::Shares(*other, self.share(&me, other));
        let commands = self.by_id.keys().map(shares);
        for command in commands.chain([Command::Notice(self.observers_of(me))]) {
            overlay.handle(now, Input::Command(command), &mut out);
        }
        assert!(out.is_empty(), "nothing leaves before the start");
        Some(overlay)
    }

    fn observers_of(&self, me: MemberId) -> Notice {
        let unlisted = self.options.members..self.by_id.len();
        let keys = unlisted.map(|index| self.setting.identity(index).public());
        let observers = keys.map(|key| (MemberId::of(&key), key));
        Notice::Observers(observers.filter(|(id, _)| *id != me).collect())
    }

    /// Whether two run the same overlay, whatever their parameters.
    fn share(&self, one: &MemberId, other: &MemberId) -> bool {
        let name = |member| self.overlay_of(member).split(':').next();
        name(one) == name(other)
    }
}

impl World {
    /// Hands one input to the overlay of a machine that fetches a checkpoint, where it has one.
    pub(crate) fn tell_newcomer_overlay(&mut self, index: usize, input: Input<NewcomerOverlay>) {
        let member = &mut self.members[index];
        let (now, mut out) = (member.clock.read(self.now), Outbox::new());
        let Some(overlay) = member
            .state_sync
            .as_mut()
            .and_then(|it| it.overlay.as_mut())
        else {
            return;
        };
        overlay.handle(now, input, &mut out);
        for output in out.drain() {
            match output {
                Output::Send { to, message } => self.send_plain(index, to, message),
                Output::Arm { timer, after } => {
                    self.set_state_sync_timer(index, StateSyncTimer::Overlay(timer), Some(after));
                }
                Output::Cancel(timer) => {
                    self.set_state_sync_timer(index, StateSyncTimer::Overlay(timer), None);
                }
                Output::Emit(hint) => {
                    self.drive_state_sync(index, |machine, now, out| machine.hint(now, hint, out));
                }
            }
            if self.members[index].state_sync.is_none() {
                return; // Power was lost, or there is nothing more to fetch.
            }
        }
    }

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
