//! The `full-gossip` overlay: a broadcast's author (its *origin*) sends it to every member
//! directly, and receivers repair losses.
//!
//! Relaying every message to every member would waste (n - 1)(n - 2) copies when all links are up,
//! but a member cannot know which links between other members are down. This overlay therefore
//! combines eager and lazy push, as in Plumtree (Leitão et al., 2007). The origin sends the payload
//! to each member that it can reach, n - 1 copies in all. Receivers then *offer* the ids of the
//! broadcasts that they have. They send these offers in periodic batches, to f + 1 members at a
//! time, until every member has been told. A member that is missing a broadcast requests it from
//! one holder at a time. Faulty members can withhold messages and offers can be lost, but every
//! correct holder makes its offer to every member it can reach, and repeats it when a link comes
//! back.
//!
//! Duplicate detection is in memory, so a member may deliver a broadcast again after a restart. If
//! an origin signs two payloads with the same counter, either may be delivered. Payloads must
//! therefore be verifiable on their own, as certificates are.
//!
//! Invariants:
//! - A broadcast is delivered once at every listed member that is connected to the origin by a path
//!   of correct members. Tested by
//!   `a_broadcast_reaches_every_member_that_is_connected_through_others`.
//! - One origin cannot use up another origin's rate limit. Tested by
//!   `a_flood_of_one_origin_is_cut_and_the_others_are_heard`.
//! - Memory is bounded by the size of the list and the limits in this module. Enforced by `Seen`,
//!   `Store` and `Wants`.

pub(super) mod seen;
pub(super) mod store;
mod wants;

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{MemberId, Sizes};
use consortium_crypto::PublicKey;
use consortium_machine::{Span, Time};

use self::seen::Seen;
use self::store::{Store, Stored};
use self::wants::{Offer, Wants};
use super::budget::{Budget, LINK_SHARE, ORIGIN_SHARE, OWN_SHARE, Share};
use super::envelope::{BroadcastId, CONTENT_BYTES_MAX, Envelope, Kind, Seal, names_of};
use super::{
    FAULT_EVERY, Overlay, OverlayFault, OverlayFaultKind, OverlayInput, OverlayOutput,
    OverlayPlugin, OverlaySetup, OverlayStats,
};

/// This overlay's entry in the registry.
pub(super) static PLUGIN: OverlayPlugin = OverlayPlugin {
    name: "full-gossip",
    about: "sends directly to every member and repairs lost messages; for up to 256 members",
    make: |setup| Box::new(FullGossip::new(&setup)),
};

/// The maximum number of broadcast ids in one offer or request. We track at most this many missing
/// broadcasts from one member's offers, so a longer offer would be of no use.
const NAMES_MAX: usize = wants::WANTS_MAX;

/// The only timer. It triggers a round of offers and overdue requests.
const TICK: u64 = 0;
/// The minimum interval between rounds. Each member adds a random amount up to [`TICK_SPREAD_MS`].
const TICK_MS: u64 = 75;
const TICK_SPREAD_MS: u64 = 50;

/// The rate limit for responses to one member's requests. Excess requests are ignored.
const SERVED_SHARE: Share = ORIGIN_SHARE;

/// The state that we keep for each member on the membership list.
#[derive(Debug)]
struct Peer {
    identity: PublicKey,
    is_up: bool,
    is_suspected: bool,
    /// A position in our message store. We have already offered the peer every broadcast that is
    /// stored before this position.
    offered_until: u64,
    /// The end of our message store at the time when the peer's link came up. The peer may have
    /// missed our own broadcasts before this position, so we offer it their ids. Our later
    /// broadcasts need no offer, because we send them to the peer directly.
    own_until: u64,
    seen: Seen,
    of_link: Budget,
    of_origin: Budget,
    of_served: Budget,
    faulted: Option<Time>,
}

impl Peer {
    fn new(identity: PublicKey) -> Self {
        Self {
            identity,
            is_up: false,
            is_suspected: false,
            offered_until: 0,
            own_until: 0,
            seen: Seen::default(),
            of_link: Budget::default(),
            of_origin: Budget::default(),
            of_served: Budget::default(),
            faulted: None,
        }
    }
}

/// The state of the overlay at one member.
struct FullGossip {
    me: MemberId,
    seal: Seal,
    /// The counter of our latest broadcast.
    counter: u64,
    own: Budget,
    peers: BTreeMap<MemberId, Peer>,
    store: Store,
    wants: Wants,
    /// The member that received the last offer. Offers go round-robin in order of id.
    turn: MemberId,
    round_interval: Span,
    is_armed: bool,
    stats: OverlayStats,
}

impl FullGossip {
    fn new(setup: &OverlaySetup) -> Self {
        let seal = Seal::new(PLUGIN.name, setup);
        let me = seal.me();
        let spread = u64::from(setup.seed[0]) * TICK_SPREAD_MS / 256;
        Self {
            me,
            seal,
            counter: setup.first_counter,
            own: Budget::default(),
            peers: BTreeMap::new(),
            store: Store::default(),
            wants: Wants::default(),
            turn: me,
            round_interval: Span::from_ms(TICK_MS + spread),
            is_armed: false,
            stats: OverlayStats::default(),
        }
    }

    fn members(&mut self, list: Vec<(MemberId, PublicKey)>) {
        let mut before = std::mem::take(&mut self.peers);
        for (id, identity) in list {
            if id == self.me {
                continue;
            }
            if MemberId::of(&identity) != id {
                self.stats.refused += 1;
                continue;
            }

            let peer = before.remove(&id);
            let peer = peer.unwrap_or_else(|| Peer::new(identity));
            self.peers.insert(id, peer);
        }

        self.wants.clear();
    }

    fn reachable(&mut self, id: MemberId, is_up: bool, out: &mut Vec<OverlayOutput>) {
        let Some(peer) = self.peers.get_mut(&id) else {
            return; // An overlay never adds members to the list.
        };

        if is_up {
            // Messages sent over the previous link may have been lost, so offer them again.
            peer.offered_until = self.store.first();
            peer.own_until = self.store.end();
        }

        peer.is_up = is_up;
        if peer.is_suspected == is_up {
            peer.is_suspected = !is_up;
            out.push(if is_up {
                OverlayOutput::Trust(id)
            } else {
                OverlayOutput::Suspect(id)
            });
        }

        self.arm(out);
    }

    fn broadcast(&mut self, now: Time, content: Bytes, out: &mut Vec<OverlayOutput>) {
        let fits = content.len() <= CONTENT_BYTES_MAX;
        if !fits || !self.own.take(now, content.len(), OWN_SHARE) {
            self.stats.dropped += 1;
            return;
        }

        let envelope = self.close(Kind::Payload, content);
        let bytes = envelope.to_bytes();
        let name = envelope.id();
        let up: Vec<_> = self.up().collect();
        for to in up {
            self.send(to, bytes.clone(), out);
        }

        let from = self.me;
        self.store.push(Stored { name, from, bytes });
        self.arm(out);
    }

    fn message(&mut self, now: Time, from: MemberId, bytes: &Bytes, out: &mut Vec<OverlayOutput>) {
        let Some(link) = self.peers.get_mut(&from) else {
            self.stats.refused += 1;
            return;
        };
        if !link.of_link.take(now, bytes.len(), LINK_SHARE) {
            self.stats.dropped += 1;
            return self.fault(now, from, OverlayFaultKind::Flood, out);
        }

        let Some(envelope) = Envelope::from_bytes(bytes) else {
            self.stats.refused += 1;
            return self.fault(now, from, OverlayFaultKind::BadMessage, out);
        };

        let origin = envelope.origin;
        let is_payload = envelope.kind == Kind::Payload;
        if (is_payload && origin == self.me) || (!is_payload && origin != from) {
            // A correct member neither echoes our broadcasts nor relays offers and requests.
            self.stats.refused += 1;
            return self.fault(now, from, OverlayFaultKind::BadMessage, out);
        }

        let Some(author) = self.peers.get(&origin) else {
            self.stats.refused += 1; // This is not a fault: the sender may have a newer list.
            return;
        };

        // Also look for a duplicate in the message store. If the author left the membership list
        // and rejoined, our record of its seen counters was reset, but its earlier broadcasts may
        // still be stored.
        let name = envelope.id();
        let is_known = !author.seen.is_fresh(envelope.counter) || self.store.get(&name).is_some();
        if is_payload && is_known {
            self.stats.repeated += 1;
            return;
        }

        if !self.seal.holds(&envelope, &author.identity) {
            self.stats.refused += 1;
            return self.fault(now, from, OverlayFaultKind::BadSignature, out);
        }

        if is_payload {
            return self.payload(now, from, envelope, bytes.clone(), out);
        }

        let Some(names) = names_of(&envelope.content, NAMES_MAX) else {
            self.stats.refused += 1;
            return self.fault(now, from, OverlayFaultKind::BadMessage, out);
        };
        if envelope.kind == Kind::Want {
            self.serve(now, from, &names, out);
        } else {
            self.offered(now, from, names, out);
        }
    }

    /// Delivers and stores a new broadcast. Its signature has been verified, and its author is on
    /// the membership list.
    fn payload(
        &mut self,
        now: Time,
        from: MemberId,
        envelope: Envelope,
        bytes: Bytes,
        out: &mut Vec<OverlayOutput>,
    ) {
        let origin = envelope.origin;
        let name = envelope.id();
        let author = self.peers.get_mut(&origin);
        let author = author.expect("the author of a verified broadcast must be in the member list");
        author.seen.mark(envelope.counter);
        let fits = author.of_origin.take(now, bytes.len(), ORIGIN_SHARE);
        self.wants.remove(&name);

        if !fits {
            // The dropped broadcast stays marked as seen. Otherwise we would request it again each
            // time a peer offers it.
            self.stats.dropped += 1;
            return self.fault(now, origin, OverlayFaultKind::Flood, out);
        }

        self.stats.delivered += 1;
        self.store.push(Stored { name, from, bytes });
        out.push(OverlayOutput::Deliver {
            origin,
            bytes: envelope.content,
        });
        self.arm(out);
    }

    /// Handles an offer by requesting the broadcasts that we are missing.
    fn offered(
        &mut self,
        now: Time,
        from: MemberId,
        names: Vec<BroadcastId>,
        out: &mut Vec<OverlayOutput>,
    ) {
        let mut asks = Vec::new();
        for name in names {
            let origin = self.peers.get(&name.origin);
            let is_fresh = origin.is_some_and(|origin| origin.seen.is_fresh(name.counter));
            if !is_fresh || self.store.get(&name).is_some() {
                continue; // It is known, too old, our own, or from an unlisted origin.
            }
            match self.wants.offer(now, name, from) {
                Offer::Ask => asks.push(name),
                Offer::Later => {}
                Offer::Full => self.stats.dropped += 1,
            }
        }

        self.send_ids(Kind::Want, from, &asks, out);
        self.arm(out);
    }

    /// Handles a request by sending the named broadcasts.
    fn serve(
        &mut self,
        now: Time,
        to: MemberId,
        names: &[BroadcastId],
        out: &mut Vec<OverlayOutput>,
    ) {
        for name in names {
            let Some(bytes) = self.store.get(name) else {
                continue; // The broadcast is no longer stored.
            };
            let Some(peer) = self.peers.get_mut(&to) else {
                continue;
            };

            let bytes = bytes.clone();
            if peer.of_served.take(now, bytes.len(), SERVED_SHARE) {
                self.send(to, bytes, out);
            } else {
                self.stats.dropped += 1;
            }
        }
    }

    /// Sends offers to the next f + 1 members that need them, and retries overdue requests with
    /// other holders.
    fn round(&mut self, now: Time, out: &mut Vec<OverlayOutput>) {
        let needs_offer = |id: &MemberId| self.peers[id].offered_until < self.store.end();
        let mut due: Vec<MemberId> = self.up().filter(needs_offer).collect();
        due.sort_by_key(|id| (*id <= self.turn, *id));
        due.truncate(Sizes::of(self.peers.len() + 1).f + 1);

        for to in due {
            self.turn = to;
            let names = self.next_offer(to);
            self.send_ids(Kind::Have, to, &names, out);
        }

        let peers = &self.peers;
        let is_up = |id: &MemberId| peers.get(id).is_some_and(|peer| peer.is_up);
        for (holder, names) in self.wants.overdue(now, is_up) {
            for names in names.chunks(NAMES_MAX) {
                self.send_ids(Kind::Want, holder, names, out);
            }
        }

        self.arm(out);
    }

    /// Returns the ids of the next broadcasts to offer to a peer, and records them as offered.
    fn next_offer(&mut self, to: MemberId) -> Vec<BroadcastId> {
        let peer = self
            .peers
            .get_mut(&to)
            .expect("a peer that is offered broadcasts must be in the member list");

        let mut names = Vec::new();
        for (place, stored) in self.store.since(peer.offered_until) {
            peer.offered_until = place + 1;
            let was_sent = stored.from == self.me && place >= peer.own_until;
            if !was_sent && stored.from != to && stored.name.origin != to {
                names.push(stored.name);
            }
            if names.len() == NAMES_MAX {
                break;
            }
        }
        names
    }

    /// Sends an offer or request, unless the list of broadcast ids is empty.
    fn send_ids(
        &mut self,
        kind: Kind,
        to: MemberId,
        names: &[BroadcastId],
        out: &mut Vec<OverlayOutput>,
    ) {
        if !names.is_empty() {
            let content = Bytes::from(codec::encode(&names));
            let bytes = self.close(kind, content).to_bytes();
            self.send(to, bytes, out);
        }
    }

    fn close(&mut self, kind: Kind, content: Bytes) -> Envelope {
        // Only broadcasts increment the counter, because it is part of a broadcast's id. Offers and
        // requests need no id.
        if kind == Kind::Payload {
            self.counter = self.counter.saturating_add(1);
        }
        self.seal.close(kind, self.counter, content)
    }

    fn send(&mut self, to: MemberId, bytes: Bytes, out: &mut Vec<OverlayOutput>) {
        assert!(
            self.peers.contains_key(&to),
            "the recipient of a message must be in the member list"
        );

        self.stats.sent += 1;
        out.push(OverlayOutput::Send { to, bytes });
    }

    fn up(&self) -> impl Iterator<Item = MemberId> {
        let peers = self.peers.iter();
        peers.filter_map(|(id, peer)| peer.is_up.then_some(*id))
    }

    /// Arms the timer if the next round has work to do.
    fn arm(&mut self, out: &mut Vec<OverlayOutput>) {
        let end = self.store.end();
        let is_behind = self
            .peers
            .values()
            .any(|peer| peer.is_up && peer.offered_until < end);

        if !self.is_armed && (is_behind || !self.wants.is_empty()) {
            self.is_armed = true;
            let after = self.round_interval;
            out.push(OverlayOutput::Arm { timer: TICK, after });
        }
    }

    fn fault(
        &mut self,
        now: Time,
        who: MemberId,
        what: OverlayFaultKind,
        out: &mut Vec<OverlayOutput>,
    ) {
        let Some(peer) = self.peers.get_mut(&who) else {
            return;
        };

        if peer.faulted.is_none_or(|at| now - at >= FAULT_EVERY) {
            peer.faulted = Some(now);
            out.push(OverlayOutput::Fault(OverlayFault { who, what }));
        }
    }
}

impl Overlay for FullGossip {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn handle(&mut self, now: Time, input: OverlayInput, out: &mut Vec<OverlayOutput>) {
        match input {
            OverlayInput::Members(list) => self.members(list),
            OverlayInput::Reachable(id, is_up) => self.reachable(id, is_up, out),
            OverlayInput::Broadcast(content) => self.broadcast(now, content, out),
            OverlayInput::Message { from, bytes } => self.message(now, from, &bytes, out),
            OverlayInput::Timer(TICK) => {
                self.is_armed = false;
                self.round(now, out);
            }
            OverlayInput::Timer(_) => {}
        }
    }

    fn stats(&self) -> OverlayStats {
        self.stats
    }
}
