//! Opens a link only while one of its two ends needs it.
//!
//! By default every link is needed. The host can declare peers *unneeded* with
//! [`Net::set_unneeded`]. We do not dial such a peer by ourselves, but we still dial back if it
//! connects to us, because each connection carries payloads in one direction only.
//!
//! If we do not need a link, we say so with each pong. The link closes once both ends have said so.
//! A peer that does not support this notice never sends it, so its links stay open.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tokio::sync::watch;

use super::presence::Moment;
use super::{Net, PeerId, lock};

/// We reopen a closed link after this many pings from the peer. The peer must have started to need
/// the link just as we closed it, because it would otherwise have closed its own end at its next
/// ping.
const PINGS_TO_REOPEN: u8 = 3;

/// Tracks which ends of one link need it.
pub(super) struct Demand {
    state: Mutex<State>,
    /// Whether the link's connections should be open.
    is_active: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    /// Since when our host has needed the link, or `None` if it does not.
    needed_since: Option<Moment>,
    /// Whether we have told the peer that we do not need the link.
    has_told: bool,
    /// Whether the peer's last pong said that it does not need the link.
    was_told: bool,
    /// The number of pings that have arrived since we closed the link.
    late_pings: u8,
}

impl Demand {
    pub(super) fn new(is_needed: bool) -> Self {
        Self {
            state: Mutex::new(State {
                needed_since: is_needed.then(Moment::now),
                ..State::default()
            }),
            is_active: watch::Sender::new(is_needed),
        }
    }

    /// Returns whether the link's connections should be open.
    pub(super) fn is_active(&self) -> bool {
        *self.is_active.borrow()
    }

    /// Waits until [`Demand::is_active`] returns `is_active`.
    pub(super) async fn until(&self, is_active: bool) {
        let mut changes = self.is_active.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _reached = changes.wait_for(|now| *now == is_active).await.is_ok();
    }

    /// Records whether our host needs the link.
    pub(super) fn set_needed(&self, is_needed: bool) {
        let mut state = lock(&self.state);
        if !is_needed {
            state.needed_since = None;
            return;
        }

        state.needed_since.get_or_insert_with(Moment::now);
        state.has_told = false;
        self.activate(&mut state);
    }

    /// Returns since when our host has needed the link, or `None` if it does not.
    pub(super) fn needed_since(&self) -> Option<Moment> {
        lock(&self.state).needed_since
    }

    /// Records that the peer has connected to us.
    pub(super) fn on_connection(&self) {
        let mut state = lock(&self.state);
        state.has_told = false;
        state.was_told = false;
        self.activate(&mut state);
    }

    /// Records a frame from the peer. A payload reopens a closed link at once, because it may need
    /// a response.
    pub(super) fn on_frame(&self, is_payload: bool) {
        if self.is_active() {
            return;
        }

        let mut state = lock(&self.state);
        state.late_pings += 1;
        if is_payload || state.late_pings >= PINGS_TO_REOPEN {
            self.activate(&mut state);
        }
    }

    /// Returns whether our next pong must say that we do not need the link.
    pub(super) fn tell(&self) -> bool {
        let mut state = lock(&self.state);
        state.has_told = state.needed_since.is_none();
        state.has_told
    }

    /// Records the peer's pong, which says whether the peer needs the link.
    pub(super) fn on_pong(&self, is_unneeded: bool) {
        let mut state = lock(&self.state);
        state.was_told = is_unneeded;
        if state.was_told && state.has_told {
            self.is_active.send_replace(false);
        }
    }

    /// Records that our connection has failed. `is_reading` says whether the peer's is still open.
    pub(super) fn on_failure(&self, is_reading: bool) {
        let state = lock(&self.state);
        if state.needed_since.is_none() && !is_reading {
            self.is_active.send_replace(false);
        }
    }

    fn activate(&self, state: &mut State) {
        state.late_pings = 0;
        if !self.is_active() {
            state.has_told = false;
            self.is_active.send_replace(true);
        }
    }
}

impl Net {
    /// Declares that we need links to all peers except `unneeded`. A payload for an unneeded peer
    /// is dropped unless that peer keeps the link open.
    pub fn set_unneeded(&self, unneeded: &BTreeSet<PeerId>) {
        for link in self.shared.peer_list().links.values() {
            link.demand.set_needed(!unneeded.contains(&link.id));
        }
    }

    /// Returns whether `peer` has said that it does not need its link to us. If that link is down,
    /// it was probably closed on purpose.
    pub fn is_unneeded_by(&self, peer: &PeerId) -> bool {
        let peer_list = self.shared.peer_list();
        let link = peer_list.get(peer);
        link.is_some_and(|link| lock(&link.demand.state).was_told)
    }

    /// Returns the peers to which we have no link because neither end needs one.
    pub fn unlinked(&self) -> BTreeSet<PeerId> {
        let peer_list = self.shared.peer_list();
        let unlinked = peer_list.all().filter(|link| !link.demand.is_active());
        unlinked.map(|link| link.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_link_reopens_after_one_payload_or_three_pings() {
        for frames in [&[true][..], &[false; 3]] {
            let demand = Demand::new(false);
            for is_payload in frames {
                assert!(!demand.is_active());
                demand.on_frame(*is_payload);
            }
            assert!(demand.is_active());
        }
    }
}
