//! The `swim` overlay: failure detection by periodic probes, with updates piggybacked on them.
//!
//! It implements SWIM (Das, Gupta and Motivala, 2002) with the Lifeguard extensions (Dadgar,
//! Phillips and Currey, 2018), and signs all gossip so that it tolerates Byzantine members.
//! `probes` is the failure detector, `news` handles suspicion and gossip, and `relay` handles
//! broadcasts. `src/overlays/swim/README.md` describes the whole protocol.
//!
//! Invariants:
//! - Only a member's own signature can raise its incarnation. Tested by
//!   `incarnations_do_not_wrap_and_nobody_else_can_use_them_up`.
//! - A member is declared dead only when a local timer expires, never because a peer says so.
//!   Tested by `memberlist_security_one_member_can_neither_speak_for_another_nor_kill_it`.
//! - An observer's messages never change the recorded state of other members. Tested by
//!   `nothing_that_an_observer_says_changes_who_is_suspected`.
//! - Memory is bounded by the numbers of members and observers and by the limits in this module.
//!   Tested by `memberlist_360_no_bytes_crash_a_receiver_or_grow_its_memory`.

mod news;
mod packet;
mod probes;
mod queue;
mod relay;
mod round_trips;
mod settings;
mod table;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::{Span, Time};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use self::news::News;
use self::packet::{Body, Head, Message, Offer, Record};
use self::probes::Probes;
use self::relay::Relay;
use self::settings::Settings;
use self::table::Table;
use super::budget::{Budget, Share};
use super::directory::{Directory, Place};
use super::envelope::Seal;
use super::{
    Accusation, FAULT_EVERY, Liveness, Notice, Offers, Overlay, OverlayFault, OverlayFaultKind,
    OverlayInput, OverlayOutput, OverlayParameter, OverlayPlugin, OverlayReport, OverlaySetup,
    OverlayStats, PeerReport,
};

/// This overlay's entry in the registry.
pub(super) static PLUGIN: OverlayPlugin = OverlayPlugin {
    name: "swim",
    about: "detects failures with periodic probes and gossip; scales to thousands of members",
    make: |setup| Box::new(Swim::new(&setup)),
};

/// The timer that starts the next protocol period.
const PERIOD: u64 = 0;
/// The timer for the timeout of direct probes.
const ANSWER: u64 = 1;
/// The timer for indirect probes that we run on behalf of other members. If the target has not
/// responded when it fires, we send the requester a nack (negative acknowledgement).
const NACK: u64 = 2;
/// The timer for the earliest suspicion deadline.
const VERDICT: u64 = 3;

/// The rate limit on signature checks for one sender. Excess input is dropped unverified.
const CHECKED_SHARE: Share = Share {
    messages: 2_048,
    bytes: 128 << 20,
};
/// The rate limit for responses to one peer's requests. Excess requests are ignored.
const SERVED_SHARE: Share = Share {
    messages: 512,
    bytes: 32 << 20,
};

type Out = Vec<OverlayOutput>;

/// The state of the SWIM protocol at one member or observer.
#[derive(Debug)]
pub struct Swim {
    seal: Seal,
    settings: Settings,
    group: Group,
    table: Table,
    probes: Probes,
    news: News,
    relay: Relay,
    /// The state of each peer's rate limiters, created on first use. Plain probes and acks do not
    /// count against the limits, so the map stays empty while the overlay is idle.
    rate_limits: BTreeMap<MemberId, RateLimits>,
    rng: Xoshiro256PlusPlus,
    stats: OverlayStats,
    counts: Counts,
}

/// The known members and observers.
#[derive(Debug, Default)]
struct Group {
    members: Arc<Directory>,
    /// Whether this node is a listed member rather than an observer.
    is_member: bool,
    /// How many packets carry each update, for the current number of members.
    transmissions: u32,
    observers: BTreeSet<MemberId>,
    /// The members and observers whose link is up.
    linked: BTreeSet<MemberId>,
}

impl Group {
    fn lists(&self, id: &MemberId) -> bool {
        self.members.place(id).is_some()
    }

    fn knows(&self, id: &MemberId) -> bool {
        self.lists(id) || self.observers.contains(id)
    }
}

/// The rate limiter state for one peer.
#[derive(Debug, Default)]
struct RateLimits {
    checked: Budget,
    served: Budget,
    signed: Budget,
    faulted: Option<Time>,
}

/// The counters that [`Overlay::report`] returns.
#[derive(Debug, Default)]
struct Counts {
    probes: u64,
    probes_late: u64,
    probes_failed: u64,
    probes_for_others: u64,
    suspicions: u64,
    deaths: u64,
    refutations: u64,
    pulls: u64,
}

/// A peer that sent a message or is to receive one.
#[derive(Clone, Copy, Debug)]
struct Sender {
    id: MemberId,
    /// Whether the peer is a listed member rather than an observer.
    is_member: bool,
}

impl Swim {
    /// Creates the overlay with the default options.
    pub fn new(setup: &OverlaySetup) -> Self {
        Self {
            seal: Seal::new(PLUGIN.name, setup),
            settings: Settings::new(),
            group: Group::default(),
            table: Table::default(),
            probes: Probes::new(setup.first_counter),
            news: News::default(),
            relay: Relay::new(setup.first_counter),
            rate_limits: BTreeMap::new(),
            rng: Xoshiro256PlusPlus::from_seed(setup.seed),
            stats: OverlayStats::default(),
            counts: Counts::default(),
        }
    }

    /// Installs the certified membership list, as [`OverlayInput::Members`] does, but shares the
    /// list instead of copying it.
    pub fn list(&mut self, now: Time, members: Arc<Directory>, out: &mut Out) {
        let is_new = self.group.members != members;
        self.group.is_member = members.place(&self.seal.me()).is_some();
        self.group.transmissions = self.settings.transmissions(members.len());
        self.group.members = members;

        // Forget the links to unknown peers only after installing the new membership list.
        // Otherwise an observer that has just become a member would lose its link.
        let linked = std::mem::take(&mut self.group.linked).into_iter();
        self.group.linked = linked.filter(|id| self.group.knows(id)).collect();

        if is_new {
            self.forget_strangers(out);
            self.probes.begin_pass();
            self.arm_verdict(now, out);
        }

        self.announce_changes();
        self.start(out);
    }

    fn forget_strangers(&mut self, out: &mut Out) {
        let group = &self.group;
        self.rate_limits.retain(|id, _| group.knows(id));
        let acquitted = self.table.retain(|id| group.lists(id));
        out.extend(acquitted.into_iter().map(OverlayOutput::Trust));
        self.news.queue.retain(|id| self.table.get(id).is_some());
        self.probes.retain(group);
        self.relay.retain(group);
    }

    fn reachable(&mut self, now: Time, id: MemberId, is_up: bool, out: &mut Out) {
        if id == self.seal.me() || !self.group.knows(&id) {
            return; // An overlay never adds members to the list.
        }

        if is_up {
            self.group.linked.insert(id);
            self.greet(now, id, out);
        } else {
            self.group.linked.remove(&id);
            self.link_fell(now, id, out);
        }
    }

    fn message(&mut self, now: Time, id: MemberId, bytes: &[u8], out: &mut Out) {
        let is_member = self.group.lists(&id);
        if id == self.seal.me() || !(is_member || self.group.observers.contains(&id)) {
            self.stats.refused += 1;
            return;
        }

        let from = Sender { id, is_member };
        match Message::read(bytes) {
            Some(Message::Packet(head, offers, records)) => {
                let me = self.seal.me();
                let accuses = |record: &Record| record.member == me && !record.accusers.is_empty();
                let is_accused = records.iter().any(accuses);

                if is_member {
                    self.on_records(now, id, &head, records, out);
                } else if let Some(own) = records.into_iter().find(accuses) {
                    // Ignore gossip from an observer, unless it is an accusation against us. We
                    // must refute every such accusation, and the accuser may have sent it only to
                    // this observer, so we might not hear of it otherwise.
                    self.merge(now, id, own, true, out);
                }

                if offers.is_empty() || self.may_check(now, id, 0) {
                    self.packet(now, from, head, is_accused, &offers, out);
                }
            }
            Some(Message::Payload(until, envelope)) => {
                self.payload(now, from, until, envelope, out);
            }
            None => self.fault(now, id, OverlayFaultKind::BadMessage, out),
        }
    }

    /// Handles a packet's body and its offers of broadcasts. The packet's gossip about members must
    /// already have been processed. `is_accused` is true if that gossip contained an accusation
    /// against us.
    fn packet(
        &mut self,
        now: Time,
        from: Sender,
        head: Head,
        is_accused: bool,
        offers: &[Offer],
        out: &mut Out,
    ) {
        let is_behind = head.incarnation < self.table.incarnation(&from.id);
        let is_told = is_behind || self.table.liveness(&from.id) != Liveness::Alive;
        let ack = |probe| Outgoing {
            by_link: head.by_link,
            tells: is_told,
            refutes: is_accused,
            ..Outgoing::new(from, Body::Ack(probe))
        };

        match head.body {
            Body::Ping(probe) => self.post(now, ack(probe), out),
            Body::Follow(probe) => {
                self.feed(now, from);
                self.post(now, ack(probe), out);
            }
            Body::PingFor(probe, target) => self.probe_for(now, from, probe, target, out),
            Body::Ack(probe) => self.acked(now, from.id, probe, head.by_link, out),
            Body::Nack(probe) => self.probes.nacked(from.id, probe),
            Body::Pull(buckets) => self.serve_pull(now, from.id, &buckets, out),
            Body::Want => return self.serve_want(now, from.id, offers, out),
            Body::Pulled | Body::News => {}
        }

        self.offered(from.id, offers, out);
    }

    /// Sends a packet with piggybacked offers of broadcasts and records about members. Offers and
    /// records each have their own space in the packet, so neither can starve the other.
    fn post(&mut self, now: Time, outgoing: Outgoing, out: &mut Out) {
        let Outgoing { to, by_link, .. } = outgoing;
        let offers = self.offers_to_piggyback(now, to);
        let mut bytes = self.begin(by_link, outgoing.body, &offers);

        let own = outgoing.refutes.then_some(self.seal.me());
        let first = [own, outgoing.tells.then_some(to.id)];
        self.piggyback_records(to, first, &mut bytes);
        self.send(to.id, bytes.into(), out);
    }

    /// Sends a packet over the link with exactly these offers and records.
    fn post_bare(
        &mut self,
        to: MemberId,
        body: Body,
        offers: &[Offer],
        records: &[Record],
        out: &mut Out,
    ) {
        let mut bytes = self.begin(true, body, offers);
        for record in records {
            record.write(self.accusers_max(), &mut bytes);
        }
        self.send(to, bytes.into(), out);
    }

    fn begin(&self, by_link: bool, body: Body, offers: &[Offer]) -> Vec<u8> {
        let head = Head {
            by_link,
            incarnation: self.table.incarnation(&self.seal.me()),
            summary: self.table.summary(),
            body,
        };

        let mut bytes = Vec::with_capacity(packet::PROBE_BYTES);
        head.write(offers, &mut bytes);
        bytes
    }

    fn send(&mut self, to: MemberId, bytes: Bytes, out: &mut Out) {
        assert!(
            to != self.seal.me(),
            "a member must not send a message to itself"
        );

        self.stats.sent += 1;
        out.push(OverlayOutput::Send { to, bytes });
    }

    /// Counts a signature check over `bytes` bytes against the rate limit of the peer `from`. If
    /// the peer is over its limit, returns false and counts the message as dropped.
    fn may_check(&mut self, now: Time, from: MemberId, bytes: usize) -> bool {
        let limits = self.rate_limits.entry(from).or_default();
        let fits = limits.checked.take(now, bytes, CHECKED_SHARE);
        self.stats.dropped += u64::from(!fits);
        fits
    }

    /// Counts a response of `bytes` bytes against the rate limit of the peer `to`. If the peer is
    /// over its limit, returns false and counts the message as dropped.
    fn may_serve(&mut self, now: Time, to: MemberId, bytes: usize) -> bool {
        let limits = self.rate_limits.entry(to).or_default();
        let fits = limits.served.take(now, bytes, SERVED_SHARE);
        self.stats.dropped += u64::from(!fits);
        fits
    }

    fn fault(&mut self, now: Time, who: MemberId, what: OverlayFaultKind, out: &mut Out) {
        self.stats.refused += 1;
        let limits = self.rate_limits.entry(who).or_default();
        if limits.faulted.is_none_or(|at| now - at >= FAULT_EVERY) {
            limits.faulted = Some(now);
            out.push(OverlayOutput::Fault(OverlayFault { who, what }));
        }
    }

    /// Returns up to `count` random other members that are believed to be alive.
    fn draw(&mut self, count: usize) -> Vec<MemberId> {
        let size = self.group.members.len();

        // A partial Fisher-Yates shuffle that stores only the entries it has moved.
        let mut moved = BTreeMap::new();
        let mut drawn = Vec::new();
        for i in 0..size {
            if drawn.len() == count {
                break;
            }

            let pick = self.rng.random_range(i..size);
            let here = moved.remove(&i).unwrap_or(i);
            let place = if pick == i {
                here
            } else {
                moved.insert(pick, here).unwrap_or(pick)
            };

            let id = self.group.members.id(place as Place);
            if id != self.seal.me() && self.table.liveness(&id) == Liveness::Alive {
                drawn.push(id);
            }
        }
        drawn
    }
}

/// An outgoing packet, before updates are piggybacked on it.
#[derive(Debug)]
struct Outgoing {
    to: Sender,
    body: Body,
    by_link: bool,
    /// Whether to include our information about the receiver, so that it learns if we suspect it.
    tells: bool,
    /// Whether to include our latest signed statement about ourselves, to refute an accusation.
    refutes: bool,
}

impl Outgoing {
    fn new(to: Sender, body: Body) -> Self {
        Self {
            to,
            body,
            by_link: false,
            tells: false,
            refutes: false,
        }
    }

    fn to_member(id: MemberId, body: Body) -> Self {
        let is_member = true;
        Self::new(Sender { id, is_member }, body)
    }
}

fn arm(timer: u64, after: Span, out: &mut Out) {
    out.push(OverlayOutput::Arm { timer, after });
}

impl Overlay for Swim {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn handle(&mut self, now: Time, input: OverlayInput, out: &mut Out) {
        match input {
            OverlayInput::Members(list) => self.list(now, Arc::new(Directory::new(list)), out),
            OverlayInput::Reachable(id, is_up) => self.reachable(now, id, is_up, out),
            OverlayInput::Broadcast(content) => self.broadcast(now, content, out),
            OverlayInput::Message { from, bytes } => self.message(now, from, &bytes, out),
            OverlayInput::Timer(PERIOD) => self.period(now, out),
            OverlayInput::Timer(ANSWER) => self.ask_others(now, out),
            OverlayInput::Timer(NACK) => self.send_nacks(now, out),
            OverlayInput::Timer(VERDICT) => self.give_verdicts(now, out),
            OverlayInput::Timer(_) => {}
        }
    }

    fn stats(&self) -> OverlayStats {
        self.stats
    }

    fn offers(&self) -> Offers {
        Offers {
            failure_detection: true,
            peer_sampling: true,
            broadcast: true,
            observers: true,
            datagrams: true,
        }
    }

    fn parameters(&self) -> Vec<OverlayParameter> {
        Settings::parameters()
    }

    fn set(&mut self, name: &str, value: u64) {
        self.settings.set(name, value);
    }

    fn notice(&mut self, _now: Time, notice: Notice, out: &mut Out) {
        match notice {
            Notice::Kept(_) => {} // Nothing is persisted, as peers remember our incarnation.
            Notice::Observers(observers) => {
                self.group.observers = observers.into_iter().map(|(id, _)| id).collect();
                self.forget_strangers(out);
            }
            Notice::Tags(tags) => {
                self.news.tags = packet::lines_of(&tags);
                self.announce_changes();
            }
            Notice::Leave => self.leave(out),
            Notice::Candidates(_) => {}
        }
    }

    fn is_datagram(&self, bytes: &[u8]) -> bool {
        packet::is_datagram(bytes)
    }

    fn peer(&self, id: &MemberId) -> Option<PeerReport> {
        if !self.group.lists(id) {
            return None; // Observers are not probed.
        }

        let entry = self.table.entry(*id);
        let statement = entry.record.statement.as_ref();
        Some(PeerReport {
            liveness: entry.liveness(),
            incarnation: Some(entry.record.incarnation()),
            tags: packet::tags_of(statement.map_or(&[], |statement| &statement.tags)),
            round_trip: self.probes.round_trips.of(id),
        })
    }

    fn report(&self) -> OverlayReport {
        let counts = &self.counts;
        let members = self.group.members.len();
        let suspicion = self.settings.suspicion_timeout(members, usize::MAX);

        // The probability that no member probes us in a period, assuming uniform choices.
        let others = members.saturating_sub(1).max(1) as f64;
        let unprobed = (1.0 - (self.settings.probes as f64 / others).min(1.0)).powf(others);

        OverlayReport {
            neighbours: self.probes.feeder.into_iter().collect(),
            counters: vec![
                ("probes", counts.probes),
                ("probes_late", counts.probes_late),
                ("probes_failed", counts.probes_failed),
                ("probes_for_others", counts.probes_for_others),
                ("suspicions", counts.suspicions),
                ("deaths", counts.deaths),
                ("refutations", counts.refutations),
                ("pulls", counts.pulls),
            ],
            gauges: vec![
                ("probe_timeout_us", self.answer_timeout().0),
                ("probe_chance_percent", (100.0 - 100.0 * unprobed) as u64),
                ("slowdown", self.probes.slowdown),
                ("suspicion_min_ms", suspicion.as_ms()),
                ("transmissions", self.group.transmissions.into()),
                ("records", self.table.len() as u64),
                ("records_queued", self.news.queue.len() as u64),
            ],
            ranking: None,
        }
    }

    fn sample(&mut self, count: usize) -> Vec<MemberId> {
        self.draw(count)
    }

    fn accusations(&self, id: &MemberId) -> Vec<Accusation> {
        let record = self.table.entry(*id).record;
        let accusers = record.accusers.iter();
        accusers.map(|by| news::accusation(&record, by)).collect()
    }
}

#[cfg(test)]
mod tests;
