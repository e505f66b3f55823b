//! SWIM's failure detector (section 3.1 of the paper).
//!
//! In each period a member pings the next member in turn. If the ack is late, it asks a few
//! *helpers* to probe the target, and also pings it over the TLS link. If there is still no ack
//! when the period ends, it accuses the target. From Lifeguard it takes the local health
//! multiplier, which slows down a member whose own probes keep failing, and the buddy system, which
//! tells a suspect about the suspicion.
//!
//! Invariants:
//! - A member is accused only after the direct and the configured fallback probes have been tried.
//!   Enforced by `conclude`.
//! - A member never probes itself. Asserted in `send`.
//! - A member never probes an observer. Asserted in `probe`.
//! - An ack counts only if it comes from the target or from a helper that was asked. Enforced by
//!   `acked`.

use std::collections::VecDeque;

use consortium_committee::MemberId;
use consortium_machine::{Span, Time};
use rand::RngExt as _;

use super::packet::Body;
use super::round_trips::RoundTrips;
use super::turns::Turns;
use super::{ANSWER, Group, NACK, Out, Outgoing, PERIOD, Sender, Swim, arm};
use crate::{Liveness, OverlayOutput};

/// The maximum number of concurrent indirect probes for one requester. Further requests are
/// ignored.
const INDIRECT_EACH_MAX: usize = 16;
/// The maximum number of concurrent indirect probes in total. Further requests are ignored.
const INDIRECT_MAX: usize = 256;
/// The maximum number of members that can be queued for an early probe, ahead of the round-robin
/// order. If the queue is full, a further member is probed only when its regular turn comes.
const URGENT_MAX: usize = 16;
/// The maximum number of members that are considered in one period when choosing whom to probe. It
/// bounds the work of skipping members that are dead or have left.
const SKIPPED_MAX: usize = 256;

/// The state of the failure detector.
#[derive(Debug, Default)]
pub(super) struct Probes {
    /// The sequence number of the last probe. It starts above any number used before a restart.
    number: u64,
    /// When the current period ends. `None` until the first list arrives.
    period_end: Option<Time>,
    turns: Turns,
    urgent: VecDeque<MemberId>,
    /// This period's probes that have not been acked.
    open: Vec<Probe>,
    for_others: VecDeque<IndirectProbe>,
    pub(super) round_trips: RoundTrips,
    /// The multiplier for periods and timeouts: Lifeguard's local health score plus one.
    pub(super) slowdown: u64,
    /// If this node is an observer, the peer that forwards every broadcast to it.
    pub(super) feeder: Option<MemberId>,
}

#[derive(Debug)]
struct Probe {
    number: u64,
    target: MemberId,
    /// The target's incarnation number when the probe was sent. If the target has raised it since,
    /// we do not accuse the target when this probe fails.
    incarnation: u64,
    sent: Time,
    /// The members that we asked to probe the target for us. Each has a flag that is set once that
    /// member reports no response from the target (a nack). This is `None` until our direct probe
    /// times out.
    helpers: Option<Vec<(MemberId, bool)>>,
}

/// An indirect probe that we run for another member.
#[derive(Debug)]
struct IndirectProbe {
    number: u64,
    target: MemberId,
    requester: MemberId,
    /// The sequence number that the requester gave the probe.
    requester_number: u64,
    /// When to send the requester a nack. `None` once it has been sent.
    nack_at: Option<Time>,
    until: Time,
}

impl Probes {
    pub(super) fn new(first_counter: u64) -> Self {
        Self {
            number: first_counter,
            slowdown: 1,
            ..Self::default()
        }
    }

    /// Restarts the probe order. Called when the list changes, because indices are then invalid.
    pub(super) fn begin_pass(&mut self) {
        self.turns = Turns::default();
    }

    pub(super) fn retain(&mut self, group: &Group) {
        self.urgent.retain(|id| group.lists(id));
        self.open.retain(|probe| group.lists(&probe.target));
        self.for_others
            .retain(|probe| group.lists(&probe.requester));
        self.feeder = self.feeder.filter(|id| !group.is_member && group.knows(id));
    }

    /// Records a helper's nack, which shows that our own connection to that helper works.
    pub(super) fn nacked(&mut self, from: MemberId, number: u64) {
        let probes = self.open.iter_mut().filter(|probe| probe.number == number);
        for (helper, has_nacked) in probes.flat_map(|probe| probe.helpers.iter_mut().flatten()) {
            *has_nacked |= *helper == from;
        }
    }

    fn next_number(&mut self) -> u64 {
        self.number = self.number.wrapping_add(1);
        self.number
    }
}

impl Swim {
    /// Schedules the first period after a random delay, so that members do not probe in lockstep.
    pub(super) fn start(&mut self, out: &mut Out) {
        if self.probes.period_end.is_none() {
            let after = Span(self.rng.random_range(0..self.settings.periods(1).0));
            self.probes.period_end = Some(Time(0));
            arm(PERIOD, after, out);
        }
    }

    /// Ends the current period and starts the next.
    pub(super) fn period(&mut self, now: Time, out: &mut Out) {
        if self.news.has_left {
            return;
        }

        while let Some(probe) = self.probes.open.pop() {
            self.conclude(now, &probe, out);
        }
        self.refute_if_due(now);
        self.probes.for_others.retain(|probe| probe.until > now);

        if self.group.is_member {
            self.probe_in_turn(now, out);
        } else {
            self.observe(now, out);
        }

        let period = self.settings.periods(self.probes.slowdown).0;
        let jitter = period * self.settings.jitter_percent / 100;
        let after = Span(self.rng.random_range(period - jitter..=period + jitter));
        self.probes.period_end = Some(now + after);
        arm(PERIOD, after, out);
    }

    /// Handles a probe that was not acked within its period.
    fn conclude(&mut self, now: Time, probe: &Probe, out: &mut Out) {
        if self.probes.feeder == Some(probe.target) {
            self.probes.feeder = None;
        }
        let Some(helpers) = &probe.helpers else {
            return; // We tried no indirect probe, because we stalled or are an observer.
        };

        if !self.table.is_gone(&probe.target) {
            self.counts.probes_failed += 1;
            let is_nack_missing = helpers.iter().any(|(_, has_nacked)| !has_nacked);
            self.slow_down(1 + u64::from(is_nack_missing));
        }

        if self.table.incarnation(&probe.target) == probe.incarnation {
            self.accuse(now, probe.target, out);
        }
    }

    pub(super) fn slow_down(&mut self, by: u64) {
        self.probes.slowdown = (self.probes.slowdown + by).min(self.settings.slowdown);
    }

    /// Probes the members that are next in the round-robin order. At most one dead member is probed
    /// in addition, so that the sides of a healed partition find each other again.
    fn probe_in_turn(&mut self, now: Time, out: &mut Out) {
        let size = self.group.members.len();
        let mut living = self.settings.probes;
        let mut dead = 1;

        // The probe order is reshuffled after each pass, so it takes up to two passes to be sure of
        // seeing every member.
        for _ in 0..SKIPPED_MAX.min(2 * size) {
            let place = self.probes.turns.next(size, &mut self.rng);
            let id = self.group.members.id(place);
            let left = match self.table.liveness(&id) {
                Liveness::Left => continue,
                Liveness::Dead => &mut dead,
                Liveness::Unknown | Liveness::Alive | Liveness::Suspect | _ => &mut living,
            };
            if *left > 0 && self.probe(now, id, out) {
                *left -= 1;
            }
            if living == 0 {
                break;
            }
        }

        if let Some(id) = self.probes.urgent.pop_front() {
            self.probe(now, id, out);
        }
        if !self.probes.open.is_empty() {
            arm(ANSWER, self.answer_timeout(), out);
        }
    }

    /// Pings `target` and returns true, unless it is this member or a probe of it is already open.
    fn probe(&mut self, now: Time, target: MemberId, out: &mut Out) -> bool {
        assert!(self.group.lists(&target), "only listed members are probed");

        let is_open = self.probes.open.iter().any(|probe| probe.target == target);
        if is_open || target == self.seal.me() {
            return false;
        }

        let number = self.probes.next_number();
        self.ping(now, target, number, false, out);
        self.await_answer(now, target, number);
        true
    }

    fn await_answer(&mut self, now: Time, target: MemberId, number: u64) {
        self.counts.probes += 1;
        self.probes.open.push(Probe {
            number,
            target,
            incarnation: self.table.incarnation(&target),
            sent: now,
            helpers: None,
        });
    }

    fn ping(&mut self, now: Time, to: MemberId, number: u64, by_link: bool, out: &mut Out) {
        let tells = match self.table.liveness(&to) {
            Liveness::Dead | Liveness::Left => true,
            Liveness::Suspect => self.settings.buddy == 1,
            Liveness::Unknown | Liveness::Alive | _ => false,
        };
        let outgoing = Outgoing {
            by_link,
            tells,
            ..Outgoing::to_member(to, Body::Ping(number))
        };
        self.post(now, outgoing, out);
    }

    /// Returns the timeout for a direct ack. It leaves at least half of the period for the fallback
    /// probes.
    pub(super) fn answer_timeout(&self) -> Span {
        let most = self.settings.periods(1).0 / 2;
        let least = Span::from_ms(self.settings.timeout_min_ms);
        let measured = self.probes.round_trips.timeout();
        let timeout = measured.map_or(most, |timeout| timeout.max(least).0.min(most));
        Span(timeout * self.probes.slowdown)
    }

    /// Starts indirect probes, and a probe over the link, for every direct probe that has timed
    /// out.
    pub(super) fn ask_others(&mut self, now: Time, out: &mut Out) {
        let mut open = std::mem::take(&mut self.probes.open);
        let is_late = |probe: &&mut Probe| self.group.is_member && probe.helpers.is_none();
        let late: Vec<_> = open.iter_mut().filter(is_late).collect();

        // If this process stalled, extend the period so that at least a quarter of a period remains
        // for the fallback probes.
        let needed = Span(self.settings.periods(self.probes.slowdown).0 / 4);
        if !late.is_empty() && self.probes.period_end < Some(now + needed) {
            self.probes.period_end = Some(now + needed);
            arm(PERIOD, needed, out);
        }

        for probe in late {
            let is_gone = self.table.is_gone(&probe.target);
            self.counts.probes_late += u64::from(!is_gone);
            let count = if is_gone { 0 } else { self.settings.indirect };
            let drawn = self.draw(count as usize + 1).into_iter();
            let helpers = drawn.filter(|id| *id != probe.target).take(count as usize);
            let helpers = probe
                .helpers
                .insert(helpers.map(|id| (id, false)).collect());

            for (helper, _) in helpers {
                let body = Body::PingFor(probe.number, probe.target);
                self.post(now, Outgoing::to_member(*helper, body), out);
            }
            if self.settings.link_probe == 1 {
                self.ping(now, probe.target, probe.number, true, out);
            }
        }

        self.probes.open = open;
    }

    /// Handles an ack for one of our own probes or for an indirect probe that we run.
    pub(super) fn acked(
        &mut self,
        now: Time,
        from: MemberId,
        number: u64,
        by_link: bool,
        out: &mut Out,
    ) {
        let answers = |probe: &Probe| {
            let mut helpers = probe.helpers.iter().flatten();
            probe.number == number && (probe.target == from || helpers.any(|(id, _)| *id == from))
        };

        if let Some(index) = self.probes.open.iter().position(answers) {
            let probe = self.probes.open.swap_remove(index);
            let is_direct = probe.target == from && (!by_link || probe.helpers.is_none());
            if is_direct {
                self.probes.round_trips.add(&from, now - probe.sent);
            }

            self.probes.slowdown = (self.probes.slowdown - 1).max(1);
            if self.probes.open.is_empty() {
                out.push(OverlayOutput::Cancel(ANSWER));
            }
            return;
        }

        let answers = |probe: &IndirectProbe| probe.number == number && probe.target == from;
        let index = self.probes.for_others.iter().position(answers);
        if let Some(probe) = index.and_then(|index| self.probes.for_others.remove(index)) {
            let ack = Body::Ack(probe.requester_number);
            self.post(now, Outgoing::to_member(probe.requester, ack), out);
        }
    }

    /// Starts an indirect probe of `target` on behalf of the member `from`.
    pub(super) fn probe_for(
        &mut self,
        now: Time,
        from: Sender,
        theirs: u64,
        target: MemberId,
        out: &mut Out,
    ) {
        let is_between_members = from.is_member && self.group.is_member;
        if !is_between_members || target == self.seal.me() || !self.group.lists(&target) {
            self.stats.refused += 1; // This is not a fault: the sender may have another list.
            return;
        }

        let for_others = &self.probes.for_others;
        let of_sender = for_others.iter().filter(|probe| probe.requester == from.id);
        if for_others.len() == INDIRECT_MAX || of_sender.count() == INDIRECT_EACH_MAX {
            self.stats.dropped += 1;
            return;
        }

        self.counts.probes_for_others += 1;
        let number = self.probes.next_number();
        let wait = Span(self.answer_timeout().0.min(self.settings.periods(1).0 / 5));
        self.probes.for_others.push_back(IndirectProbe {
            number,
            target,
            requester: from.id,
            requester_number: theirs,
            nack_at: Some(now + wait),
            until: now + self.settings.periods(1),
        });

        self.ping(now, target, number, false, out);
        self.send_nacks(now, out);
    }

    /// Sends nacks for the indirect probes that have timed out.
    pub(super) fn send_nacks(&mut self, now: Time, out: &mut Out) {
        let mut due = Vec::new();
        for probe in &mut self.probes.for_others {
            if probe.nack_at.take_if(|at| *at <= now).is_some() {
                due.push((probe.requester, probe.requester_number));
            }
        }

        for (requester, number) in due {
            self.post(now, Outgoing::to_member(requester, Body::Nack(number)), out);
        }

        let waiting = self
            .probes
            .for_others
            .iter()
            .filter_map(|probe| probe.nack_at);
        if let Some(next) = waiting.min() {
            arm(NACK, next - now, out);
        }
    }

    /// Pings a member and includes any accusations against it, so that it can refute them in its
    /// ack.
    pub(super) fn call(&mut self, now: Time, id: MemberId, out: &mut Out) {
        let ping = Body::Ping(self.probes.next_number());
        let outgoing = Outgoing {
            by_link: self.group.linked.contains(&id),
            tells: true,
            ..Outgoing::to_member(id, ping)
        };
        self.post(now, outgoing, out);
    }

    /// Handles a new link to the peer `id`. If we do not consider the peer alive, tells it so,
    /// which lets it refute that. Also offers the peer the recent broadcasts that it may have
    /// missed.
    pub(super) fn greet(&mut self, now: Time, id: MemberId, out: &mut Out) {
        if self.table.liveness(&id) != Liveness::Alive {
            self.call(now, id, out);
        }
        self.offer_latest(now, id, out);
    }

    /// Schedules an out-of-turn probe when a link goes down. A lost link alone never causes an
    /// accusation.
    pub(super) fn link_fell(&mut self, now: Time, id: MemberId, out: &mut Out) {
        let probes = &mut self.probes;
        let has_room = probes.urgent.len() < URGENT_MAX && !probes.urgent.contains(&id);
        if self.group.is_member && has_room && self.group.lists(&id) && !self.table.is_gone(&id) {
            probes.urgent.push_back(id);
        }

        if probes.feeder.take_if(|feeder| *feeder == id).is_some() {
            self.follow(now, out);
        }
    }

    /// Runs an observer's period. The observer renews its subscription to broadcasts. It also pings
    /// a random peer, because the ack lists recent broadcasts that the observer may have missed.
    fn observe(&mut self, now: Time, out: &mut Out) {
        self.follow(now, out);
        if let Some(id) = self.draw_linked(|_, _| true) {
            let to = Sender {
                id,
                is_member: self.group.lists(&id),
            };
            let ping = Body::Ping(self.probes.next_number());
            self.post(now, Outgoing::new(to, ping), out);
        }
    }

    /// Subscribes to broadcasts from a connected live member if there is one, and otherwise from
    /// any connected peer.
    fn follow(&mut self, now: Time, out: &mut Out) {
        let is_living =
            |swim: &Self, id: &MemberId| swim.group.lists(id) && !swim.table.is_gone(id);
        let kept = self.probes.feeder;
        self.probes.feeder = match kept {
            Some(id) if is_living(self, &id) => Some(id),
            Some(id) => Some(self.draw_linked(is_living).unwrap_or(id)),
            None => self
                .draw_linked(is_living)
                .or_else(|| self.draw_linked(|_, _| true)),
        };

        if let Some(feeder) = self.probes.feeder {
            let number = self.probes.next_number();
            self.post_bare(feeder, Body::Follow(number), &[], &[], out);
            self.await_answer(now, feeder, number);
        }
    }

    fn draw_linked(&mut self, fits: fn(&Self, &MemberId) -> bool) -> Option<MemberId> {
        let linked = self.group.linked.iter().copied();
        let linked = linked.filter(|id| self.group.knows(id));
        let fitting: Vec<_> = linked.filter(|id| fits(self, id)).collect();
        let pick = self.rng.random_range(0..fitting.len().max(1));
        fitting.get(pick).copied()
    }
}
