//! Whom a member asks: its peers take turns, and only those to whom a link stands.
//!
//! In: the seats of a view, links that stand and fall, members ahead of us, whom the overlay
//! suspects. Out: whose turn it is. Holds: a peer to whom no link stands is passed over, unless
//! there is no other; so is a suspect, but for one round in [`DOUBT_ROUNDS`].
//! Elsewhere: what is asked and when a turn ends (`machine`).

use std::collections::BTreeSet;

use crate::committee::{MemberId, SEATS_MAX};

/// Members that are asked in turn, at most; further ones of a later view are not.
const PEERS_MAX: usize = 2 * SEATS_MAX;
/// Suspects have their turn in one round of so many: the overlay may be wrong about the only one
/// that would answer.
const DOUBT_ROUNDS: usize = 4;

/// The members around us.
#[derive(Debug)]
pub(crate) struct Peers {
    /// Who sits in the view.
    seated: BTreeSet<MemberId>,
    /// Members to whom links stand.
    connected: BTreeSet<MemberId>,
    /// Whom the overlay suspects; bounded by those that it was told of in this view.
    suspected: BTreeSet<MemberId>,
    /// Seats aside from ourselves, in the order in which they are asked, and members that stand
    /// in a later view: of those who sit in this one nobody may be left.
    order: Vec<MemberId>,
    /// The place of the one whose turn it is.
    turn: usize,
    /// How often the turn came round, modulo [`DOUBT_ROUNDS`].
    round: usize,
}

impl Peers {
    /// Those who sit in a view, by seat.
    pub(crate) fn new(me: MemberId, seats: &[MemberId]) -> Self {
        let others = seats.iter().copied().filter(|member| *member != me);
        let mut order: Vec<MemberId> = others.collect();
        // Members start with different peers, so that nobody serves all of them.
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

    /// A link to a member stands.
    pub(super) fn connect(&mut self, member: MemberId) {
        self.connected.insert(member);
    }

    /// The links to a member fell.
    pub(super) fn disconnect(&mut self, member: &MemberId) {
        self.connected.remove(member);
    }

    /// The overlay suspects a member, or does no more.
    pub(super) fn suspect(&mut self, member: MemberId, is_suspected: bool) {
        match is_suspected {
            true => self.suspected.insert(member),
            false => self.suspected.remove(&member),
        };
    }

    /// Suspects to whom links stand.
    pub(super) fn suspects(&self) -> impl Iterator<Item = &MemberId> {
        self.suspected.intersection(&self.connected)
    }

    /// A member that is connected stands in a later view: it has what we lack.
    pub(super) fn add_ahead(&mut self, member: MemberId) {
        let is_new = self.connected.contains(&member) && !self.order.contains(&member);
        if is_new && self.order.len() < PEERS_MAX {
            self.order.push(member);
        }
    }

    /// Whether `member` sits in the view.
    pub(super) fn has_seat(&self, member: &MemberId) -> bool {
        self.seated.contains(member)
    }

    /// Whether `member` has turns: we have none ourselves.
    pub(super) fn is_asked(&self, member: &MemberId) -> bool {
        self.order.contains(member)
    }

    /// Members to whom links stand.
    pub(super) fn connected(&self) -> &BTreeSet<MemberId> {
        &self.connected
    }

    /// Members without a seat to whom links stand.
    pub(super) fn observers(&self) -> impl Iterator<Item = &MemberId> {
        self.connected.difference(&self.seated)
    }

    /// Everybody who is asked, in order.
    pub(super) fn order(&self) -> &[MemberId] {
        &self.order
    }

    /// Those of them to whom links stand.
    pub(super) fn reachable(&self) -> impl Iterator<Item = &MemberId> {
        let order = self.order.iter();
        order.filter(|peer| self.connected.contains(peer))
    }

    /// Whom to ask: whoever's turn it is while it is connected and not passed over as a suspect,
    /// else the next such; where nobody is connected, whoever's turn it is.
    pub(super) fn current(&mut self) -> Option<MemberId> {
        let is_any = self.reachable().next().is_some();
        let has_choice = self.reachable().any(|peer| !self.suspected.contains(peer));
        loop {
            let peer = *self.order.get(self.turn)?;
            let narrows = has_choice && self.round + 1 < DOUBT_ROUNDS;
            let is_passed = narrows && self.suspected.contains(&peer);
            if !is_any || self.connected.contains(&peer) && !is_passed {
                return Some(peer);
            }
            self.pass_turn();
        }
    }

    /// The present peer has had its turn: the next one is asked.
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
