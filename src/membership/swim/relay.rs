//! Broadcasts: a tree that follows from the list, and offers on probes for what it lost.
//!
//! Source: El-Ansary et al., 'Efficient Broadcast in Structured P2P Networks', 2003.
//! In: broadcasts, offers, requests. Out: the same, and deliveries.
//! Holds: a broadcast is delivered once and passed on once; where nobody fails, each member and
//! observer gets one copy. Elsewhere: which observer follows whom (`probes`).
//!
//! The members stand on a ring by their ids. Whoever has a stretch of it to serve cuts that into
//! [`FAN_OUT`] parts and hands each to its first member that lives; the origin has the whole ring.
//! A stretch is named by the id at which it ends, so members whose lists differ still agree on it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::packet::{self, Body, OFFERS_MAX, Offer};
use super::queue::Queue;
use super::{Group, Out, Sender, Swim};
use crate::committee::MemberId;
use crate::machine::{Span, Time};
use crate::membership::budget::{Budget, Share};
use crate::membership::directory::Place;
use crate::membership::envelope::{Envelope, Kind, Name};
use crate::membership::full_gossip::seen::Seen;
use crate::membership::full_gossip::store::{Kept, Store};
use crate::membership::{CONTENT_BYTES_MAX, Liveness, OverlayFaultKind, OverlayOutput};

/// Parts into which a stretch is cut.
const FAN_OUT: usize = 16;
/// Offers that ride on one packet, at most; their room is not the records'.
const RIDING_MAX: usize = 4;
/// A younger broadcast is not offered: the tree is still bringing it.
const RIPE: Span = Span::from_ms(200);
/// An observer is fed for so many periods, or seconds if that is longer, after it last asked.
const FED_PERIODS: u64 = 4;

/// What we broadcast: half of what others take from us, so that jitter drops nothing.
const OWN_SHARE: Share = Share {
    messages: 256,
    bytes: 32 << 20,
};
/// What is taken from one origin, whoever relays it. Beyond it its messages are dropped for good.
const ORIGIN_SHARE: Share = Share {
    messages: 512,
    bytes: 64 << 20,
};

/// What is remembered of broadcasts.
#[derive(Debug, Default)]
pub(super) struct Relay {
    /// The last one used.
    counter: u64,
    /// Only those that have broadcast.
    origins: BTreeMap<MemberId, Box<Origin>>,
    /// The origins that broadcast last, the last one first; [`OFFERS_MAX`] at most.
    latest: VecDeque<MemberId>,
    /// The origins whose offers ride.
    queue: Queue,
    store: Store,
    /// The observers that get every broadcast, and until when.
    followers: BTreeMap<MemberId, Time>,
}

#[derive(Debug, Default)]
struct Origin {
    seen: Seen,
    /// Those for which a stretch was served.
    passed_on: Seen,
    /// The counters that came last, and when; as many as an offer has bits.
    recent: VecDeque<(u64, Time)>,
    share: Budget,
}

impl Relay {
    pub(super) fn new(counter: u64) -> Self {
        Self {
            counter,
            ..Self::default()
        }
    }

    pub(super) fn retain(&mut self, group: &Group) {
        self.origins.retain(|id, _| group.lists(id));
        self.latest.retain(|id| group.lists(id));
        self.queue.retain(|id| group.lists(id));
        let is_observer = |id: &MemberId| group.observers.contains(id) && !group.lists(id);
        self.followers.retain(|id, _| is_observer(id));
    }

    fn is_fresh(&self, name: &Name) -> bool {
        let origin = self.origins.get(&name.0);
        // Who left the list and came back has an empty window, and what it said before is kept.
        let is_unseen = origin.map_or(name.1 > 0, |origin| origin.seen.is_fresh(name.1));
        is_unseen && self.store.get(name).is_none()
    }

    fn origin(&mut self, id: MemberId) -> &mut Origin {
        self.origins.entry(id).or_default()
    }

    /// What there is of `id` that came at `before` or earlier.
    fn offer(&self, id: MemberId, before: Time) -> Option<Offer> {
        let recent = self.origins.get(&id)?.recent.iter();
        let counters = recent
            .filter(|(_, came)| *came <= before)
            .map(|(at, _)| *at);
        let newest = counters.clone().max()?;
        let bit = |counter: u64| 1_u64.unbounded_shl((newest - counter).min(64) as u32);
        Some(Offer {
            origin: id,
            newest,
            bits: counters.map(bit).fold(0, |bits, bit| bits | bit),
        })
    }
}

/// The names that `offer` stands for with their bits, the oldest first.
fn names(offer: Offer) -> impl Iterator<Item = (Name, u64)> {
    let set = (0..64).rev().filter(move |i| offer.bits >> i & 1 == 1);
    set.filter_map(move |i| Some(((offer.origin, offer.newest.checked_sub(i)?), 1 << i)))
}

impl Swim {
    pub(super) fn broadcast(&mut self, now: Time, content: Bytes, out: &mut Out) {
        let (me, bytes) = (self.seal.me(), content.len());
        let may = self.group.is_member && bytes <= CONTENT_BYTES_MAX;
        if !may || !self.relay.origin(me).share.take(now, bytes, OWN_SHARE) {
            self.stats.dropped += 1;
            return;
        }
        self.relay.counter += 1;
        let envelope = self.seal.close(Kind::Payload, self.relay.counter, content);
        let name = (me, envelope.counter);
        self.keep(now, me, name, &envelope.to_bytes(), out);
        self.pass_on(name, me, out);
    }

    /// A broadcast, of which the members between this one and `until` are to be told.
    pub(super) fn payload(
        &mut self,
        now: Time,
        from: Sender,
        until: Option<MemberId>,
        bytes: &[u8],
        out: &mut Out,
    ) {
        if !self.may_check(now, from.id, bytes.len()) {
            return;
        }
        let fits = |e: &Envelope| e.kind == Kind::Payload && e.content.len() <= CONTENT_BYTES_MAX;
        let Some(envelope) = Envelope::from_bytes(bytes).filter(fits) else {
            return self.fault(now, from.id, OverlayFaultKind::BadMessage, out);
        };
        let (origin, name) = (envelope.origin, (envelope.origin, envelope.counter));
        let Some(place) = self.group.members.place(&origin) else {
            self.stats.refused += 1; // its sender may know a newer list
            return;
        };
        if origin == self.seal.me() || !self.relay.is_fresh(&name) {
            self.stats.repeated += 1;
        } else if !self.seal.holds(&envelope, self.group.members.key(place)) {
            return self.fault(now, from.id, OverlayFaultKind::BadSignature, out);
        } else {
            let known = self.relay.origin(origin);
            // It stays marked when it is dropped: else it would be asked for again.
            known.seen.mark(envelope.counter);
            if !known.share.take(now, bytes.len(), ORIGIN_SHARE) {
                self.stats.dropped += 1;
                return;
            }
            self.stats.delivered += 1;
            self.keep(now, from.id, name, bytes, out);
            let bytes = envelope.content;
            out.push(OverlayOutput::Deliver { origin, bytes });
        }
        // The stretch is served even if a repair was faster than the tree.
        if let Some(until) = until.filter(|_| from.is_member && self.group.is_member) {
            self.pass_on(name, until, out);
        }
    }

    /// Keeps a new broadcast for those who will lack it, and sends it to our followers.
    fn keep(&mut self, now: Time, from: MemberId, name: Name, envelope: &[u8], out: &mut Out) {
        let (relay, bytes) = (&mut self.relay, packet::payload(None, envelope));
        let recent = &mut relay.origin(name.0).recent;
        recent.truncate(u64::BITS as usize - 1);
        recent.push_front((name.1, now));
        relay.latest.retain(|id| *id != name.0);
        relay.latest.truncate(OFFERS_MAX - 1);
        relay.latest.push_front(name.0);
        relay.queue.push(name.0);
        relay.followers.retain(|_, until| *until > now);
        let followers: Vec<_> = relay.followers.keys().copied().collect();
        for to in followers.into_iter().filter(|to| *to != from) {
            self.send(to, bytes.clone(), out);
        }
        self.relay.store.push(Kept { name, from, bytes });
    }

    /// Serves the members between this one and `until`, unless that was done for this broadcast.
    fn pass_on(&mut self, name: Name, until: MemberId, out: &mut Out) {
        let Some(bytes) = self.relay.store.get(&name).cloned() else {
            return;
        };
        let passed_on = &mut self.relay.origin(name.0).passed_on;
        if !passed_on.is_fresh(name.1) {
            return;
        }
        passed_on.mark(name.1);
        let (members, me) = (self.group.members.clone(), self.seal.me());
        let (first, size) = (members.below(&me) + 1, members.len());
        let count = members.below(&until) + if until <= me { size } else { 0 } - first;
        let id = |i: usize| members.id(((first + i) % size) as Place);
        let part = count.div_ceil(FAN_OUT).max(1);
        for start in (0..count).step_by(part) {
            let end = (start + part).min(count);
            let is_alive = |i: &usize| self.table.liveness(&id(*i)) == Liveness::Alive;
            let alive = (start..end).filter(is_alive).take(FAN_OUT);
            let head = alive.min_by_key(|i| !self.group.linked.contains(&id(*i)));
            // Those before the head of a part may live all the same.
            for to in (start..head.unwrap_or(end)).map(id) {
                if !self.table.is_gone(&to) {
                    self.send(to, bytes.clone(), out);
                }
            }
            match head {
                Some(head) if head + 1 == end => self.send(id(head), bytes.clone(), out),
                Some(head) => {
                    let until = if end == count { until } else { id(end) };
                    self.send(id(head), packet::payload(Some(until), &bytes[1..]), out);
                }
                None => {}
            }
        }
    }

    /// An observer asks to be sent every broadcast.
    pub(super) fn feed(&mut self, now: Time, from: Sender) {
        if !from.is_member {
            let time = Span::from_ms(FED_PERIODS * self.settings.period_ms.max(1_000));
            self.relay.followers.insert(from.id, now + time);
        }
    }

    /// The offers for a packet to `to`. Observers hear of the latest origins and use nothing up.
    pub(super) fn riding_offers(&mut self, now: Time, to: Sender) -> Vec<Offer> {
        let (relay, before) = (&mut self.relay, Time(now.0.saturating_sub(RIPE.0)));
        if !to.is_member {
            let latest = relay.latest.iter().take(RIDING_MAX);
            return latest.filter_map(|id| relay.offer(*id, before)).collect();
        }
        let mut offers = Vec::new();
        for (rank, id) in relay.queue.first(RIDING_MAX) {
            offers.extend(relay.offer(id, before));
            let newest = relay.origin(id).recent.front();
            if newest.is_none_or(|(_, came)| *came <= before) {
                relay.queue.sent(rank, self.group.transmissions);
            }
        }
        offers
    }

    /// Offers what a link that was down may have lost.
    pub(super) fn offer_latest(&mut self, now: Time, to: MemberId, out: &mut Out) {
        let latest = self.relay.latest.iter();
        let offers: Vec<_> = latest.filter_map(|id| self.relay.offer(*id, now)).collect();
        if !offers.is_empty() {
            self.post_bare(to, Body::News, (&offers, &[]), out);
        }
    }

    /// Asks for what is offered and was not seen. Nothing is remembered of it: a request that is
    /// not answered is made again at the next offer.
    pub(super) fn offered(&mut self, from: MemberId, offers: &[Offer], out: &mut Out) {
        let is_other = |o: &&Offer| o.origin != self.seal.me() && self.group.lists(&o.origin);
        let lacking = |offer: &Offer| {
            let fresh = names(*offer).filter(|(name, _)| self.relay.is_fresh(name));
            let bits = fresh.map(|(_, bit)| bit).sum();
            (bits != 0).then_some(Offer { bits, ..*offer })
        };
        let wants: Vec<_> = offers.iter().filter(is_other).filter_map(lacking).collect();
        if !wants.is_empty() {
            self.post_bare(from, Body::Want, (&wants, &[]), out);
        }
    }

    pub(super) fn serve_want(&mut self, now: Time, to: MemberId, wants: &[Offer], out: &mut Out) {
        for (name, _) in wants.iter().copied().flat_map(names) {
            let kept = self.relay.store.get(&name).cloned();
            if let Some(bytes) = kept.filter(|bytes| self.may_serve(now, to, bytes.len())) {
                self.send(to, bytes, out);
            }
        }
    }
}
