//! Broadcast for the `swim` overlay, over a tree derived from the membership list.
//!
//! Members form a ring in order of id. A member that is responsible for a range of the ring splits
//! it into [`FAN_OUT`] parts and delegates each part to a live member near its start. The
//! broadcast's author is responsible for the whole ring. A range is identified by the id at which
//! it ends, so members with different lists still agree on it. See El-Ansary et al., "Efficient
//! Broadcast in Structured P2P Networks", 2003.
//!
//! To repair losses, probes carry offers of recent broadcasts, and receivers request those that
//! they are missing. Observers subscribe to one peer, which forwards every broadcast to them.
//!
//! Invariants:
//! - A broadcast is delivered once and relayed down the tree once. Asserted in `mark`.
//! - Without failures, each member and observer receives exactly one copy. Tested by
//!   `a_broadcast_reaches_everybody_in_one_copy_each` and
//!   `observers_get_one_copy_each_pass_it_on_and_outlive_whom_they_follow`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::{Span, Time};

use super::packet::{self, Body, OFFERS_MAX, Offer};
use super::queue::Queue;
use super::{Group, Out, Sender, Swim};
use crate::budget::{Budget, Share};
use crate::directory::Place;
use crate::envelope::{BroadcastId, Envelope, Kind};
use crate::full_gossip::seen::Seen;
use crate::full_gossip::store::{Store, Stored};
use crate::{CONTENT_BYTES_MAX, Liveness, OverlayFaultKind, OverlayOutput};

/// The number of parts into which a member splits its range of recipients when it relays a
/// broadcast.
const FAN_OUT: usize = 16;
/// The maximum number of offers piggybacked on a packet. Offers have their own space, so they do
/// not displace gossip about members.
const PIGGYBACKED_MAX: usize = 4;
/// A broadcast is offered to peers only once it is this old. A younger one is probably still on its
/// way down the tree.
const OFFER_AFTER: Span = Span::from_ms(200);
/// How many periods an observer's subscription lasts. Periods under a second count as a second.
const FED_PERIODS: u64 = 4;

/// The rate limit for our own broadcasts. It is half of what peers accept, so that network jitter
/// cannot cause drops.
const OWN_SHARE: Share = Share {
    messages: 256,
    bytes: 32 << 20,
};
/// The rate limit for each author's broadcasts, regardless of who relays them. Excess broadcasts
/// are dropped permanently.
const ORIGIN_SHARE: Share = Share {
    messages: 512,
    bytes: 64 << 20,
};

/// The broadcast state of this member.
#[derive(Debug, Default)]
pub(super) struct Relay {
    /// The counter of our latest broadcast.
    counter: u64,
    /// The state for each member that broadcasts, created at its first broadcast.
    origins: BTreeMap<MemberId, Box<Origin>>,
    /// Up to [`OFFERS_MAX`] members that broadcast recently, the most recent first.
    latest: VecDeque<MemberId>,
    /// The members whose recent broadcasts we still have to offer to peers. The offers are
    /// piggybacked on other packets.
    queue: Queue,
    store: Store,
    /// The subscribed observers, and when each subscription expires.
    followers: BTreeMap<MemberId, Time>,
}

#[derive(Debug, Default)]
struct Origin {
    seen: Seen,
    /// The counters of this author's broadcasts that we have already relayed down the tree.
    passed_on: Seen,
    /// The counters and arrival times of this author's latest broadcasts. At most 64 are kept,
    /// because an offer lists broadcasts in a 64-bit mask.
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

    fn is_fresh(&self, name: &BroadcastId) -> bool {
        let origin = self.origins.get(&name.origin);
        // Also look for a duplicate in the message store. If the author left the membership list
        // and rejoined, our record of its seen counters was reset, but its earlier broadcasts may
        // still be stored.
        let is_unseen = origin.map_or(name.counter > 0, |origin| {
            origin.seen.is_fresh(name.counter)
        });
        is_unseen && self.store.get(name).is_none()
    }

    fn origin(&mut self, id: MemberId) -> &mut Origin {
        self.origins.entry(id).or_default()
    }

    /// Returns an offer of the member `id`'s recent broadcasts that had arrived by the given time.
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

/// Iterates over the broadcasts in `offer`, oldest first, each with its bit.
fn names(offer: Offer) -> impl Iterator<Item = (BroadcastId, u64)> {
    let set = (0..64).rev().filter(move |i| offer.bits >> i & 1 == 1);
    set.filter_map(move |i| {
        let origin = offer.origin;
        let counter = offer.newest.checked_sub(i)?;
        Some((BroadcastId { origin, counter }, 1 << i))
    })
}

impl Swim {
    pub(super) fn broadcast(&mut self, now: Time, content: Bytes, out: &mut Out) {
        let me = self.seal.me();
        let bytes = content.len();
        let is_allowed = self.group.is_member && bytes <= CONTENT_BYTES_MAX;
        if !is_allowed || !self.relay.origin(me).share.take(now, bytes, OWN_SHARE) {
            self.stats.dropped += 1;
            return;
        }

        self.relay.counter += 1;
        let envelope = self.seal.close(Kind::Payload, self.relay.counter, content);
        let name = envelope.id();
        self.keep(now, me, name, &envelope.to_bytes(), out);
        self.pass_on(name, me, out);
    }

    /// Handles a broadcast. If the member id `until` is given, relays the broadcast to the members
    /// whose ids lie between ours and that one.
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

        let fits = |envelope: &Envelope| {
            envelope.kind == Kind::Payload && envelope.content.len() <= CONTENT_BYTES_MAX
        };
        let Some(envelope) = Envelope::from_bytes(bytes).filter(fits) else {
            return self.fault(now, from.id, OverlayFaultKind::BadMessage, out);
        };
        let origin = envelope.origin;
        let name = envelope.id();
        let Some(place) = self.group.members.place(&origin) else {
            self.stats.refused += 1; // This is not a fault: the sender may have a newer list.
            return;
        };

        if origin == self.seal.me() || !self.relay.is_fresh(&name) {
            self.stats.repeated += 1;
        } else if !self.seal.holds(&envelope, self.group.members.key(place)) {
            return self.fault(now, from.id, OverlayFaultKind::BadSignature, out);
        } else {
            let known = self.relay.origin(origin);
            // Mark the broadcast as seen even if the rate limit below drops it. Otherwise we would
            // request it again when a peer offers it.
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

        // Relay the broadcast even if we already have it. We may have fetched our first copy from a
        // peer instead of receiving it through the tree, and a fetched copy is not relayed.
        if let Some(until) = until
            && from.is_member
            && self.group.is_member
        {
            self.pass_on(name, until, out);
        }
    }

    /// Stores a new broadcast for repairs, and forwards it to the subscribed observers.
    fn keep(
        &mut self,
        now: Time,
        from: MemberId,
        name: BroadcastId,
        envelope: &[u8],
        out: &mut Out,
    ) {
        let relay = &mut self.relay;
        let bytes = packet::payload(None, envelope);

        let recent = &mut relay.origin(name.origin).recent;
        recent.truncate(u64::BITS as usize - 1);
        recent.push_front((name.counter, now));

        relay.latest.retain(|id| *id != name.origin);
        relay.latest.truncate(OFFERS_MAX - 1);
        relay.latest.push_front(name.origin);
        relay.queue.push(name.origin);

        relay.followers.retain(|_, until| *until > now);
        let followers: Vec<_> = relay.followers.keys().copied().collect();
        for to in followers.into_iter().filter(|to| *to != from) {
            self.send(to, bytes.clone(), out);
        }

        self.relay.store.push(Stored { name, from, bytes });
    }

    /// Relays a broadcast to the members whose ids lie between ours and the id `until`, unless we
    /// have relayed it before.
    fn pass_on(&mut self, name: BroadcastId, until: MemberId, out: &mut Out) {
        let Some(bytes) = self.relay.store.get(&name).cloned() else {
            return;
        };

        let passed_on = &mut self.relay.origin(name.origin).passed_on;
        if !passed_on.is_fresh(name.counter) {
            return;
        }
        passed_on.mark(name.counter);

        let members = self.group.members.clone();
        let me = self.seal.me();
        let first = members.below(&me) + 1;
        let size = members.len();
        let wrap = if until <= me { size } else { 0 };
        let count = members.below(&until) + wrap - first;
        let id = |i: usize| members.id(((first + i) % size) as Place);

        let part = count.div_ceil(FAN_OUT).max(1);
        for start in (0..count).step_by(part) {
            let end = (start + part).min(count);
            let is_alive = |i: &usize| self.table.liveness(&id(*i)) == Liveness::Alive;
            let alive = (start..end).filter(is_alive).take(FAN_OUT);
            let head = alive.min_by_key(|i| !self.group.linked.contains(&id(*i)));

            // Send directly to the members that precede the chosen relay in this range, because the
            // relay forwards only to members after it. They were passed over as relays because they
            // are suspected or not connected, but they may still be alive.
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

    /// Starts or renews an observer's subscription to all broadcasts.
    pub(super) fn feed(&mut self, now: Time, from: Sender) {
        if !from.is_member {
            let time = Span::from_ms(FED_PERIODS * self.settings.period_ms.max(1_000));
            self.relay.followers.insert(from.id, now + time);
        }
    }

    /// Returns the offers of broadcasts to piggyback on a packet to `to`. A member gets the queued
    /// offers, each of which is sent a limited number of times. An observer instead gets offers
    /// from the authors that broadcast most recently, and these do not count towards that limit.
    pub(super) fn offers_to_piggyback(&mut self, now: Time, to: Sender) -> Vec<Offer> {
        let relay = &mut self.relay;
        let before = Time(now.0.saturating_sub(OFFER_AFTER.0));
        if !to.is_member {
            let latest = relay.latest.iter().take(PIGGYBACKED_MAX);
            return latest.filter_map(|id| relay.offer(*id, before)).collect();
        }

        let mut offers = Vec::new();
        for (rank, id) in relay.queue.first(PIGGYBACKED_MAX) {
            offers.extend(relay.offer(id, before));
            let newest = relay.origin(id).recent.front();
            if newest.is_none_or(|(_, came)| *came <= before) {
                relay.queue.sent(rank, self.group.transmissions);
            }
        }
        offers
    }

    /// Offers a peer the recent broadcasts that it may have missed while its link was down.
    pub(super) fn offer_latest(&mut self, now: Time, to: MemberId, out: &mut Out) {
        let latest = self.relay.latest.iter();
        let offers: Vec<_> = latest.filter_map(|id| self.relay.offer(*id, now)).collect();
        if !offers.is_empty() {
            self.post_bare(to, Body::News, &offers, &[], out);
        }
    }

    /// Requests the offered broadcasts that we have not seen. We do not track these requests. If
    /// one gets no response, we simply request the broadcast again when it is next offered.
    pub(super) fn offered(&mut self, from: MemberId, offers: &[Offer], out: &mut Out) {
        let is_other =
            |offer: &&Offer| offer.origin != self.seal.me() && self.group.lists(&offer.origin);
        let lacking = |offer: &Offer| {
            let fresh = names(*offer).filter(|(name, _)| self.relay.is_fresh(name));
            let bits = fresh.map(|(_, bit)| bit).sum();
            (bits != 0).then_some(Offer { bits, ..*offer })
        };
        let wants: Vec<_> = offers.iter().filter(is_other).filter_map(lacking).collect();

        if !wants.is_empty() {
            self.post_bare(from, Body::Want, &wants, &[], out);
        }
    }

    pub(super) fn serve_want(&mut self, now: Time, to: MemberId, wants: &[Offer], out: &mut Out) {
        for (name, _) in wants.iter().copied().flat_map(names) {
            if let Some(bytes) = self.relay.store.get(&name).cloned()
                && self.may_serve(now, to, bytes.len())
            {
                self.send(to, bytes, out);
            }
        }
    }
}
