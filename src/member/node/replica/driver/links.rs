//! Applies the choice of links (`host::links`) to the network, the overlay and the status.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::MemberId;
use consortium_host::links::{CONNECT_MAX, Links, PLAN_EVERY, Plan, Situation, needed_by};
use consortium_machine::{Span, Time, To};
use consortium_replica::{Change, Command, Event, Message, Overview};

use super::Driver;
use crate::threads::messages::News;

/// How often the replica is told the round trips to its peers.
const ROUND_TRIPS_EVERY: Span = Span::from_ms(250);

/// The state of a member whose overlay works without links to all peers.
pub(crate) struct SparseLinks {
    links: Links,
    plan: Plan,
    /// When the next plan is due.
    plan_at: Time,
    /// The peers whose links have closed unexpectedly, and when. A link that one end needs again
    /// just as the other closes it soon reopens, so we wait before we report the peer.
    closed: BTreeMap<MemberId, Time>,
    /// The peers that we have reported as unreachable.
    lost: BTreeSet<MemberId>,
}

impl SparseLinks {
    pub(crate) fn new(links: Links) -> Self {
        Self {
            links,
            plan: Plan::default(),
            plan_at: Time(0),
            closed: BTreeMap::new(),
            lost: BTreeSet::new(),
        }
    }

    fn apply(&self, net: &consortium_net::Net) {
        net.set_unneeded(&self.plan.unneeded.iter().map(|peer| peer.0).collect());
    }
}

impl Driver {
    /// Periodically tells the replica how far away its peers are.
    pub(super) fn report_round_trips(&mut self) {
        let now = self.clock.now();
        if now < self.round_trips_at {
            return;
        }
        self.round_trips_at = now + ROUND_TRIPS_EVERY;

        let round_trips = self.ports.net.round_trips();
        self.replica.set_round_trips(|peer| {
            let round_trip_us = round_trips.get(&peer.0)?.as_micros();
            u64::try_from(round_trip_us).ok().map(Span)
        });
    }

    /// Returns whether this member keeps links to only some of its peers.
    fn is_sparse(&self) -> bool {
        let sparse = self.sparse.as_ref();
        sparse.is_some_and(|sparse| sparse.plan.candidates.is_some())
    }

    /// Makes the next turn determine the needed links, because the membership has changed.
    pub(super) fn replan_links(&mut self) {
        if let Some(sparse) = &mut self.sparse {
            sparse.plan_at = Time(0);
        }
    }

    /// Periodically determines the needed links. Returns whether it did.
    pub(super) fn tend_links(&mut self) -> bool {
        let now = self.clock.now();
        let Some(sparse) = &mut self.sparse else {
            return false;
        };
        if now < sparse.plan_at {
            return false;
        }
        sparse.plan_at = now + PLAN_EVERY;

        let replica = &self.replica;
        let net = &self.ports.net;

        // A removed member keeps all links, because any peer may tell it of its removal or
        // readmission.
        sparse.plan = if self.shared_status.removal().is_some() {
            Plan::default()
        } else {
            let is_behind = self.shared_status.behind().is_some();
            let is_usable = |peer: &MemberId| net.is_up(&peer.0) && net.shares_overlay(&peer.0);
            let situation = Situation::of(replica, &self.others, is_behind, &is_usable);
            sparse.links.plan(now, &situation)
        };

        for (member, at) in std::mem::take(&mut sparse.closed) {
            if now - at < CONNECT_MAX {
                sparse.closed.insert(member, at);
                continue;
            }

            // We do not redial a peer that we do not need, so we cannot tell whether it is down.
            let is_needed = !sparse.plan.unneeded.contains(&member);
            if is_needed && self.register.get(&member).is_some() && sparse.lost.insert(member) {
                let event = Event::Changed(Change::Reached(member, false));
                self.deferred.push(now, News::Event(event));
            }
        }
        sparse.lost.retain(|peer| self.others.contains(peer));

        sparse.apply(net);
        sparse.plan.tell(now, &mut self.replica, &mut self.outbox);
        self.take_outputs(now);
        true
    }

    /// Opens the links that `message` needs.
    pub(super) fn open_links(&mut self, to: To<MemberId>, message: &Message) {
        if self.sparse.is_none() {
            return;
        }

        let is_up = |member: &MemberId| self.ports.net.is_up(&member.0);
        let recipients = needed_by(message, to, self.replica.view(), is_up);
        if !recipients.is_empty() {
            self.use_links(recipients);
        }
    }

    /// Keeps links to the whole committee for a while.
    pub(super) fn link_committee(&mut self) {
        let seats = self.replica.view().seats().iter();
        self.use_links(seats.map(|seat| seat.member).collect());
    }

    fn use_links(&mut self, recipients: Vec<MemberId>) {
        let Some(sparse) = &mut self.sparse else {
            return;
        };

        let now = self.clock.now();
        let mut has_new = false;
        for member in recipients {
            sparse.links.use_link(now, member);
            has_new |= sparse.plan.unneeded.remove(&member);
        }
        if has_new {
            sparse.apply(&self.ports.net);
        }
    }

    /// Returns whether `member`, which has just connected, may have restarted. A member with few
    /// links opens new ones all the time, so it assumes this only after a link has failed.
    pub(super) fn may_have_restarted(&self, member: &MemberId) -> bool {
        match &self.sparse {
            Some(sparse) if self.is_sparse() => {
                sparse.closed.contains_key(member) || sparse.lost.contains(member)
            }
            Some(_) | None => true,
        }
    }

    /// Reports peers whose links fail or recover. The overlay cannot do this for a member with few
    /// links, because it does not know which links were closed on purpose.
    pub(super) fn on_link_change(&mut self, command: &Command) {
        if !self.is_sparse() {
            return;
        }
        let Some(sparse) = &mut self.sparse else {
            return;
        };

        let (member, is_up) = if let Command::Connected(member) = command {
            (*member, true)
        } else if let Command::Disconnected(member) = command {
            (*member, false)
        } else {
            return;
        };

        let now = self.clock.now();
        if is_up {
            sparse.closed.remove(&member);
            if sparse.lost.remove(&member) {
                let event = Event::Changed(Change::Reached(member, true));
                self.deferred.push(now, News::Event(event));
            }
            return;
        }

        let is_needed = !sparse.plan.unneeded.contains(&member);
        if is_needed || !self.ports.net.is_unneeded_by(&member.0) {
            sparse.closed.entry(member).or_insert(now);
        }
        if is_needed && self.replica.view().seat_of(&member).is_some() {
            sparse.links.on_loss(now, member);
        }
    }

    /// Returns the replica's overview. A member that has closed its links to the committee counts a
    /// quorum as reachable if it reached one when it last tried.
    pub(super) fn overview(&self) -> Overview {
        let mut overview = self.replica.overview();
        if let Some(sparse) = &self.sparse
            && self.is_sparse()
            && sparse.links.trusts_quorum(self.clock.now())
        {
            let reachable = &mut overview.losses.reachable;
            *reachable = self.replica.view().sizes().q.max(*reachable);
        }
        overview
    }
}
