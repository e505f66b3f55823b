//! The `hyparview` overlay: HyParView membership (Leitão et al., 2007, section 4) with Plumtree
//! broadcast.
//!
//! Each member has a small *active view* of neighbours, and a larger *passive view* from which it
//! replaces neighbours that fail. Unlike in the paper, a member whose passive view is exhausted
//! draws from the certified list. Also, an edge created by an urgent request is never evicted, and
//! the view grows instead. This stops members that can reach only a few peers from evicting each
//! other forever. See `src/overlays/plumtree/README.md`.
//!
//! Invariants:
//! - The views contain only known peers. Asserted in `add`.
//! - The passive view contains no duplicates. Enforced by `reserve`.
//! - No peer is in both views. Asserted in `round`.
//! - Both ends of an edge eventually agree that it exists. Tested by
//!   `both_ends_agree_on_every_edge_and_all_are_joined`.
//! - An observer never evicts a member from an active view. Enforced by `add`.

use std::collections::BTreeMap;

use consortium_blocks::codec;
use consortium_committee::MemberId;
use consortium_machine::{Span, Time};
use serde::{Deserialize, Serialize};

use super::plumtree::{Mesh, Part, Plumtree, Post};
use super::{OverlayParameter, OverlayPlugin, OverlayReport, OverlaySetup};

/// This overlay's entry in the registry.
pub(super) static PLUGIN: OverlayPlugin = OverlayPlugin {
    name: "hyparview",
    about: "tree broadcast that sends each member one copy; suits ledgers with many observers",
    make: |setup| Box::new(make(&setup)),
};

const ACTIVE: OverlayParameter = OverlayParameter {
    name: "active",
    about: "number of neighbours (the active view)",
    default: 5,
    range: 2..=32,
};
const PASSIVE: OverlayParameter = OverlayParameter {
    name: "passive",
    about: "number of standby peers that can replace a neighbour (the passive view)",
    default: 30,
    range: 1..=256,
};

/// The limit to which an active view can grow. Further requests are rejected.
const NEIGHBOURS_MAX: usize = 128;
/// The length of a random walk (the paper's ARWL).
const WALK: u8 = 6;
/// A join is announced along a random walk. When this many steps are left, the peer that the walk
/// has reached adds the joining member to its passive view (the paper's PRWL).
const RESERVE_AT: u8 = 3;
/// The numbers of active and passive peers in a shuffle (the paper's ka and kp).
const SHUFFLED_ACTIVE: usize = 3;
const SHUFFLED_PASSIVE: usize = 4;
/// The size of the largest message, which is a shuffle.
const MESSAGE_BYTES_MAX: usize = 13 + 32 * (1 + SHUFFLED_ACTIVE + SHUFFLED_PASSIVE);
/// How many peers we ask to become our neighbour after we have lost one. If none of them accepts,
/// we wait for the next round.
const TRIES_MAX: usize = 32;
/// The timeout for a neighbour request.
const PATIENCE: Span = Span::from_ms(2_000);
/// How far a neighbour may fall behind in acknowledging our heartbeats, as a number of rounds and
/// as a duration. The neighbour is dropped once it has reached both limits.
const LAG_ROUNDS_MAX: u64 = 4;
const LAG_TIME_MAX: Span = Span::from_ms(10_000);

/// Creates the overlay with default parameters.
pub fn make(setup: &OverlaySetup) -> Plumtree {
    Plumtree::new(PLUGIN.name, setup, |_| {
        Box::new(HyParView {
            active_size: ACTIVE.default as usize,
            passive_size: PASSIVE.default as usize,
            ..HyParView::default()
        })
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Message {
    /// Asks the receiver to add the sender as a neighbour, and to announce the sender to other
    /// members along random walks.
    Join,
    /// Announces a joining member along a random walk, with the number of steps left in the walk.
    ForwardJoin(MemberId, u8),
    /// Asks to become a neighbour. An urgent request is accepted even if the view is full.
    Ask { is_urgent: bool },
    /// The sender has added the receiver as a neighbour.
    Accept { is_urgent: bool },
    /// The sender's active view is full.
    Refuse,
    /// The sender has removed the receiver as a neighbour.
    Disconnect { is_leaving: bool },
    /// An exchange of known peers, which is forwarded along a random walk. The fields are the
    /// number of steps left and a list of peers. The member at the end of the walk adds these peers
    /// to its passive view. The first peer in the list started the walk.
    Shuffle(u8, Vec<MemberId>),
    /// The peers returned in exchange for a shuffle.
    Shuffled(Vec<MemberId>),
    /// A heartbeat. `round` is the sender's current round, and `read` acknowledges the last
    /// heartbeat round that the sender has received from the receiver.
    Beat { round: u64, read: u64 },
}

/// The reason why a neighbour was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Failed,
    Evicted,
    Left,
    Slow,
}

/// The metric name for each [`Cause`].
const CAUSES: [&str; 4] = [
    "neighbours_failed",
    "neighbours_evicted",
    "neighbours_left",
    "neighbours_slow",
];

#[derive(Debug)]
struct Neighbour {
    is_urgent: bool,
    /// The round number of the latest heartbeat that we have received from this neighbour.
    read: u64,
    /// The round number of our latest heartbeat that the neighbour has acknowledged.
    answered: u64,
}

/// The HyParView state of one member.
#[derive(Debug, Default)]
struct HyParView {
    /// The target sizes of the active and passive views.
    active_size: usize,
    passive_size: usize,
    active: BTreeMap<MemberId, Neighbour>,
    passive: Vec<MemberId>,
    /// Outstanding requests and their deadlines. Each reserves a place in the active view.
    asked: BTreeMap<MemberId, Time>,
    /// The peers that rejected a request in this round.
    refused: Vec<MemberId>,
    tries: usize,
    /// The peers whose ids we sent to another member in our last exchange of known peers (a
    /// shuffle). They are the first to be evicted from the passive view.
    shuffled: Vec<MemberId>,
    round: u64,
    has_joined: bool,
    has_left: bool,
    causes: [u64; CAUSES.len()],
}

impl HyParView {
    /// Sends neighbour requests until the active view is full or no tries are left.
    fn fill(&mut self, post: &mut Post) {
        while self.tries > 0 && self.active.len() + self.asked.len() < self.active_size {
            let is_alone = self.active.is_empty();
            if self.has_left || (is_alone && !self.has_joined && !self.asked.is_empty()) {
                return;
            }
            let Some(id) = self.candidate(post) else {
                return;
            };

            let is_urgent = is_alone && self.asked.is_empty();
            let request = if self.has_joined {
                Message::Ask { is_urgent }
            } else {
                Message::Join
            };

            self.tries -= 1;
            self.ask(id, &request, post);
        }
    }

    fn candidate(&self, post: &mut Post) -> Option<MemberId> {
        let is_free = |id: &MemberId| !self.active.contains_key(id) && !self.asked.contains_key(id);
        // A member without neighbours sends an urgent request, which even a peer with a full view
        // accepts. Peers that rejected us earlier may therefore be asked again.
        let fits = |id: &_| is_free(id) && (self.is_alone() || !self.refused.contains(id));

        let reserve = self.passive.iter().copied();
        let reserve = reserve.filter(|id| fits(id) && post.is_reached(id));
        post.one(reserve.collect()).or_else(|| post.draw(fits))
    }

    fn is_alone(&self) -> bool {
        self.active.is_empty() && self.asked.is_empty()
    }

    fn ask(&mut self, id: MemberId, request: &Message, post: &mut Post) {
        self.asked.insert(id, post.now + PATIENCE);
        post.send(id, Part::Mesh, request);
    }

    /// Tries to add `id` as a neighbour and sends it the result. Returns whether it was added.
    fn accept(&mut self, id: MemberId, is_urgent: bool, post: &mut Post) -> bool {
        let has_room = self.add(id, is_urgent, post);
        let answer = if has_room {
            Message::Accept { is_urgent }
        } else {
            Message::Refuse
        };
        post.send(id, Part::Mesh, &answer);
        has_room
    }

    /// Adds `id` to the active view, evicting another neighbour if necessary. Returns whether `id`
    /// is now in the view.
    fn add(&mut self, id: MemberId, is_urgent: bool, post: &mut Post) -> bool {
        assert!(post.is_known(&id), "a neighbour must be a known peer");

        self.asked.remove(&id);
        if let Some(neighbour) = self.active.get_mut(&id) {
            neighbour.is_urgent |= is_urgent;
            return true;
        }

        if self.active.len() >= self.active_size {
            let is_listed = post.is_listed(&id);
            let active = self.active.iter();
            let weak = active.filter(|(id, neighbour)| {
                !neighbour.is_urgent && (is_listed || !post.is_listed(id))
            });
            if let Some(evicted) = post.one(weak.map(|(id, _)| *id).collect()) {
                self.part(evicted, Cause::Evicted, post);
            }
        }

        if self.active.len() >= NEIGHBOURS_MAX || self.has_left {
            return false;
        }

        let neighbour = Neighbour {
            is_urgent,
            read: 0,
            answered: self.round,
        };
        self.active.insert(id, neighbour);
        self.passive.retain(|other| *other != id);
        self.has_joined = true;
        post.attach(id);
        true
    }

    /// Removes a neighbour and notifies it.
    fn part(&mut self, id: MemberId, cause: Cause, post: &mut Post) {
        post.send(id, Part::Mesh, &Message::Disconnect { is_leaving: false });
        self.remove(id, cause, post);
    }

    fn remove(&mut self, id: MemberId, cause: Cause, post: &mut Post) {
        if self.active.remove(&id).is_none() {
            return;
        }

        post.detach(id);
        self.causes[cause as usize] += 1;
        self.tries = TRIES_MAX;
        if cause == Cause::Evicted {
            self.reserve(&[id], &[], post);
        }
    }

    /// Adds peers to the passive view. A full view first evicts the peers whose ids we sent out.
    fn reserve(&mut self, ids: &[MemberId], sent: &[MemberId], post: &mut Post) {
        for id in ids {
            if self.passive.contains(id) || self.active.contains_key(id) || !post.is_reached(id) {
                continue;
            }

            if self.passive.len() >= self.passive_size {
                let place = self.passive.iter().position(|id| sent.contains(id));
                let place = place.unwrap_or_else(|| post.below(self.passive.len()));
                self.passive.swap_remove(place);
            }
            self.passive.push(*id);
        }
    }

    /// Returns the next hop of a random walk, or `None` if the walk ends here.
    fn onwards(&self, left: u8, but: [MemberId; 2], post: &mut Post) -> Option<MemberId> {
        let others = self.active.keys().filter(|id| !but.contains(id));
        // The draw is made even if no steps are left. Skipping it would change all later draws.
        let next = post.one(others.copied().collect());
        if left > 0 { next } else { None }
    }

    fn joined(&mut self, newcomer: MemberId, post: &mut Post) {
        if self.accept(newcomer, false, post) {
            let others = self.active.keys().filter(|id| **id != newcomer);
            for id in others.take(self.active_size) {
                post.send(*id, Part::Mesh, &Message::ForwardJoin(newcomer, WALK));
            }
        }
    }

    fn forwarded(&mut self, from: MemberId, newcomer: MemberId, left: u8, post: &mut Post) {
        if left == RESERVE_AT {
            self.reserve(&[newcomer], &[], post);
        }
        match self.onwards(left, [from, newcomer], post) {
            Some(next) => post.send(next, Part::Mesh, &Message::ForwardJoin(newcomer, left - 1)),
            // Do not connect to the joining member. The random walk ended early, so we are only a
            // few hops from that member, and the new edge would just form a triangle.
            None if left > 0 => {}
            None if post.is_reached(&newcomer) && !self.active.contains_key(&newcomer) => {
                self.accept(newcomer, false, post);
            }
            None => {}
        }
    }

    fn shuffle(&mut self, post: &mut Post) {
        let active: Vec<_> = self.active.keys().copied().collect();
        let Some(first) = post.one(active.clone()) else {
            return;
        };

        let active = post.pick(active, SHUFFLED_ACTIVE);
        self.shuffled = post.pick(self.passive.clone(), SHUFFLED_PASSIVE);
        let ids = [&[post.me], &active[..], &self.shuffled].concat();
        post.send(first, Part::Mesh, &Message::Shuffle(WALK - 1, ids));
    }

    fn shuffling(&mut self, from: MemberId, left: u8, ids: Vec<MemberId>, post: &mut Post) {
        let origin = ids[0];
        if let Some(next) = self.onwards(left, [from, origin], post) {
            return post.send(next, Part::Mesh, &Message::Shuffle(left - 1, ids));
        }

        let sent = post.pick(self.passive.clone(), ids.len());
        self.reserve(&ids, &sent, post);
        if post.is_reached(&origin) {
            post.send(origin, Part::Mesh, &Message::Shuffled(sent));
        }
    }

    /// Drops neighbours that no longer acknowledge our heartbeats, and sends heartbeats to the
    /// rest.
    fn heartbeat(&mut self, post: &mut Post) {
        let lag_max = LAG_ROUNDS_MAX.max(LAG_TIME_MAX.0 / post.period.0);
        let round = self.round;
        let active = self.active.iter();
        let slow = active.filter(|(_, neighbour)| round - neighbour.answered > lag_max);
        for id in slow.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.part(id, Cause::Slow, post);
            self.refused.push(id);
        }

        for (id, Neighbour { read, .. }) in &self.active {
            post.send(*id, Part::Mesh, &Message::Beat { round, read: *read });
        }
    }

    fn dispatch(&mut self, from: MemberId, message: Message, post: &mut Post) {
        let is_neighbour = self.active.contains_key(&from);
        match message {
            Message::Join | Message::ForwardJoin(..) | Message::Shuffle(..)
                if !post.may_forward() => {}
            Message::Join => self.joined(from, post),
            Message::Ask { is_urgent } => {
                let taken = self.active.len() + self.asked.keys().filter(|id| **id != from).count();
                if is_urgent || is_neighbour || taken < self.active_size {
                    self.accept(from, is_urgent, post);
                } else {
                    post.send(from, Part::Mesh, &Message::Refuse);
                }
            }
            Message::Accept { is_urgent } => {
                if !self.add(from, is_urgent, post) {
                    self.on_unknown_neighbour(from, post);
                }
            }
            Message::Refuse => {
                if self.asked.remove(&from).is_some() {
                    self.refused.push(from);
                }
            }
            Message::Disconnect { is_leaving: true } => self.remove(from, Cause::Left, post),
            Message::Disconnect { is_leaving: false } => self.remove(from, Cause::Evicted, post),
            Message::ForwardJoin(newcomer, left) => self.forwarded(from, newcomer, left, post),
            Message::Shuffle(left, ids) => self.shuffling(from, left, ids, post),
            Message::Shuffled(ids) => {
                let sent = std::mem::take(&mut self.shuffled);
                self.reserve(&ids, &sent, post);
            }
            Message::Beat { round, read } => match self.active.get_mut(&from) {
                Some(neighbour) => {
                    neighbour.read = round;
                    neighbour.answered = read.clamp(neighbour.answered, self.round);
                }
                None => self.on_unknown_neighbour(from, post),
            },
        }
    }
}

impl Mesh for HyParView {
    fn relist(&mut self, post: &mut Post) {
        let gone = self.active.keys().filter(|id| !post.is_known(id));
        for id in gone.copied().collect::<Vec<_>>() {
            self.remove(id, Cause::Left, post);
        }
        self.passive.retain(|id| post.is_known(id));
        self.asked.retain(|id, _| post.is_known(id));

        self.tries = TRIES_MAX;
        self.fill(post);
    }

    fn round(&mut self, post: &mut Post) {
        assert!(
            self.passive.iter().all(|id| !self.active.contains_key(id)),
            "a peer must not be in both views"
        );

        self.round += 1;
        self.refused.clear();
        for (id, _) in self.asked.extract_if(.., |_, until| *until <= post.now) {
            self.passive.retain(|other| *other != id);
        }

        self.heartbeat(post);
        self.shuffle(post);

        // If only one place in our active view is free, try to fill it just once per round. More
        // attempts could be wasted, because all other members' active views may be full.
        let is_short = self.active.len() + 1 < self.active_size || self.active.is_empty();
        self.tries = if is_short { self.active_size } else { 1 };
        self.fill(post);
    }

    fn on_message(&mut self, from: MemberId, body: &[u8], post: &mut Post) -> bool {
        match codec::decode(body, MESSAGE_BYTES_MAX) {
            Ok(Message::ForwardJoin(_, left) | Message::Shuffle(left, _)) if left > WALK => false,
            Ok(Message::Shuffle(_, ids)) if ids.is_empty() => false,
            Ok(message) => {
                self.dispatch(from, message, post);
                self.fill(post);
                true
            }
            Err(_) => false,
        }
    }

    fn link(&mut self, id: MemberId, is_up: bool, post: &mut Post) {
        self.asked.remove(&id);
        if !is_up {
            self.passive.retain(|other| *other != id);
            self.remove(id, Cause::Failed, post);
        } else if self.active.contains_key(&id) {
            // The peer may have restarted, or missed our requests to join its broadcast trees.
            // Reset the neighbour relationship at both ends.
            self.part(id, Cause::Failed, post);
        }

        self.tries = TRIES_MAX.min(self.tries + 1);
        self.fill(post);
    }

    fn on_unknown_neighbour(&mut self, id: MemberId, post: &mut Post) {
        if !self.asked.contains_key(&id) {
            post.send(id, Part::Mesh, &Message::Disconnect { is_leaving: false });
        }
    }

    fn merge(&mut self, id: MemberId, post: &mut Post) {
        if self.active.len() + self.asked.len() < NEIGHBOURS_MAX {
            self.ask(id, &Message::Ask { is_urgent: true }, post);
        }
    }

    fn leave(&mut self, post: &mut Post) {
        self.has_left = true;
        for id in std::mem::take(&mut self.active).into_keys() {
            post.send(id, Part::Mesh, &Message::Disconnect { is_leaving: true });
            post.detach(id);
        }
    }

    fn peers(&self) -> Vec<MemberId> {
        self.active.keys().chain(&self.passive).copied().collect()
    }

    fn report(&self, report: &mut OverlayReport) {
        report.neighbours.extend(self.active.keys());
        report.counters.extend(CAUSES.into_iter().zip(self.causes));
        report.gauges.push(("passive", self.passive.len() as u64));
    }

    fn parameters(&self) -> Vec<OverlayParameter> {
        vec![ACTIVE, PASSIVE]
    }

    fn set(&mut self, name: &str, value: u64) {
        if name == ACTIVE.name {
            self.active_size = value as usize;
        } else if name == PASSIVE.name {
            self.passive_size = value as usize;
        }
    }
}
