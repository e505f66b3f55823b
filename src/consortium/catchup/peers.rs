//! Selects the peer to fetch from, in round-robin order.
//!
//! Disconnected peers are skipped unless no peer is connected. Peers that the overlay suspects are
//! skipped in all but one of every [`DOUBT_ROUNDS`] rounds.

use std::collections::BTreeSet;

use consortium_committee::{MemberId, SEATS_MAX};

/// The maximum number of peers in the rotation, including members that were added from later views.
const PEERS_MAX: usize = 2 * SEATS_MAX;
/// A peer that the failure detector suspects is still asked once every `DOUBT_ROUNDS` rounds. The
/// suspicion may be wrong, and that peer may be the only one that has the data.
const DOUBT_ROUNDS: usize = 4;

/// The rotation of peers, and their connection state.
#[derive(Debug)]
pub(crate) struct Peers {
    /// The committee of the view.
    seated: BTreeSet<MemberId>,
    /// The connected members.
    connected: BTreeSet<MemberId>,
    /// The members that the overlay suspects. The overlay's membership list bounds the set.
    suspected: BTreeSet<MemberId>,
    /// The peers to ask, in round-robin order. The list starts with the other committee members.
    /// Members that are in a later view are added, because the whole committee of our view may have
    /// left the network since.
    order: Vec<MemberId>,
    /// The index in `order` of the peer whose turn it is.
    turn: usize,
    /// The number of completed rounds, modulo [`DOUBT_ROUNDS`].
    round: usize,
}

impl Peers {
    /// Creates the rotation for a view. `seats` lists the view's committee members.
    pub(crate) fn new(me: MemberId, seats: &[MemberId]) -> Self {
        let others = seats.iter().copied().filter(|member| *member != me);
        let mut order: Vec<MemberId> = others.collect();

        // Members start with different peers, so that no single peer serves all of them.
        let start = order.iter().filter(|peer| **peer < me).count();
        let count = order.len().max(1);
        order.rotate_left(start % count);

        Self {
            seated: seats.iter().copied().collect(),
            connected: BTreeSet::new(),
            suspected: BTreeSet::new(),
            order,
            turn: 0,
            round: 0,
        }
    }

    /// Marks a member as connected.
    pub(super) fn connect(&mut self, member: MemberId) {
        self.connected.insert(member);
    }

    /// Marks a member as disconnected.
    pub(super) fn disconnect(&mut self, member: &MemberId) {
        self.connected.remove(member);
    }

    /// Records whether the overlay suspects a member.
    pub(super) fn suspect(&mut self, member: MemberId, is_suspected: bool) {
        if is_suspected {
            self.suspected.insert(member);
        } else {
            self.suspected.remove(&member);
        }
    }

    /// Returns the connected members that the overlay suspects.
    pub(super) fn suspects(&self) -> impl Iterator<Item = &MemberId> {
        self.suspected.intersection(&self.connected)
    }

    /// Adds a connected member to the rotation. The member is in a later view, so it has the blocks
    /// that we lack.
    pub(super) fn add_ahead(&mut self, member: MemberId) {
        let is_new = self.connected.contains(&member) && !self.order.contains(&member);
        if is_new && self.order.len() < PEERS_MAX {
            self.order.push(member);
        }
    }

    /// Returns whether `member` is on the committee.
    pub(super) fn has_seat(&self, member: &MemberId) -> bool {
        self.seated.contains(member)
    }

    /// Returns whether `member` is one of the peers that we fetch from. The local member never is.
    pub(super) fn is_asked(&self, member: &MemberId) -> bool {
        self.order.contains(member)
    }

    /// Returns the connected members.
    pub(super) fn connected(&self) -> &BTreeSet<MemberId> {
        &self.connected
    }

    /// Returns the connected members that are not on the committee.
    pub(super) fn observers(&self) -> impl Iterator<Item = &MemberId> {
        self.connected.difference(&self.seated)
    }

    /// Returns all peers in the rotation, in order.
    pub(super) fn order(&self) -> &[MemberId] {
        &self.order
    }

    /// Returns the connected peers in the rotation.
    pub(super) fn reachable(&self) -> impl Iterator<Item = &MemberId> {
        let order = self.order.iter();
        order.filter(|peer| self.connected.contains(peer))
    }

    /// Returns the peer whose turn it is, after skipping any that are disconnected or suspected.
    pub(super) fn current(&mut self) -> Option<MemberId> {
        let is_any_connected = self.reachable().next().is_some();
        let has_choice = self.reachable().any(|peer| !self.suspected.contains(peer));

        loop {
            let peer = *self.order.get(self.turn)?;
            let skips_suspects = has_choice && self.round + 1 < DOUBT_ROUNDS;
            let is_skipped = skips_suspects && self.suspected.contains(&peer);
            if !is_any_connected || (self.connected.contains(&peer) && !is_skipped) {
                return Some(peer);
            }
            self.pass_turn();
        }
    }

    /// Ends the current peer's turn, and returns the next peer.
    pub(super) fn next(&mut self) -> Option<MemberId> {
        self.pass_turn();
        self.current()
    }

    fn pass_turn(&mut self) {
        self.turn = (self.turn + 1) % self.order.len().max(1);
        if self.turn == 0 {
            self.round = (self.round + 1) % DOUBT_ROUNDS;
        }
    }
}
