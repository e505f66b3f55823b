//! Applies the choice of links (`node::links`) to the network, the overlay and the member's status.

use std::collections::BTreeSet;

use consortium_committee::MemberId;
use consortium_machine::{Span, Time, To};
use consortium_replica::{Change, Command, Event, Message, Overview};

use super::Driver;
use crate::links::{Links, Plan, Situation};
use crate::messages::News;

/// How often the needed links are determined.
const PLAN_EVERY: Span = Span::from_ms(500);

/// The state of a member whose overlay works without links to all peers.
pub(crate) struct SparseLinks {
    links: Links,
    plan: Plan,
    planned_at: Time,
    /// The peers that we have reported as unreachable.
    lost: BTreeSet<MemberId>,
}

impl SparseLinks {
    pub(crate) fn new(links: Links) -> Self {
        Self {
            links,
            plan: Plan::default(),
            planned_at: Time(0),
            lost: BTreeSet::new(),
        }
    }

    fn apply(&self, net: &consortium_net::Net) {
        net.set_unneeded(&self.plan.unneeded.iter().map(|peer| peer.0).collect());
    }
}

impl Driver {
    /// Returns whether this member does without links to some of its peers.
    fn is_sparse(&self) -> bool {
        let sparse = self.sparse.as_ref();
        sparse.is_some_and(|sparse| sparse.plan.candidates.is_some())
    }

    /// Makes the next turn determine the needed links, because the membership has changed.
    pub(super) fn replan_links(&mut self) {
        if let Some(sparse) = &mut self.sparse {
            sparse.planned_at = Time(0);
        }
    }

    /// Periodically determines the needed links. Returns whether it did.
    pub(super) fn tend_links(&mut self) -> bool {
        let now = self.clock.now();
        let Some(sparse) = &mut self.sparse else {
            return false;
        };
        if now - sparse.planned_at < PLAN_EVERY {
            return false;
        }
        sparse.planned_at = now;
        let (replica, net, me) = (&self.replica, &self.ports.net, self.replica.me());
        let overview = replica.overview();
        let seats = replica.view().seats().iter().map(|seat| seat.member);
        let committee: BTreeSet<MemberId> = seats.chain(overview.announced).collect();
        // A removed member must hear of its removal, and of being admitted again, from anyone.
        sparse.plan = if self.shared_status.removal().is_some() {
            Plan::default()
        } else {
            let situation = Situation {
                peers: &self.others,
                committee: &committee,
                is_seated: committee.contains(&me),
                is_leader: replica.leader() == Some(me),
                reaches_quorum: overview.losses.reachable >= replica.view().sizes().q,
                is_behind: self.shared_status.behind(me).is_some(),
                is_usable: &|peer| net.is_up(&peer.0) && net.shares_overlay(&peer.0),
            };
            sparse.links.plan(now, &situation)
        };
        sparse.lost.retain(|peer| self.others.contains(peer));
        sparse.apply(net);
        let candidates = sparse.plan.candidates.clone();
        self.replica
            .set_overlay_candidates(now, candidates, &mut self.outbox);
        self.take_outputs(now);
        true
    }

    /// Opens links to the recipients of `message`, if it is a request or one of our batches. Other
    /// messages respond to a peer that keeps the link open, or are repeated when a link opens.
    pub(super) fn open_links(&mut self, to: To<MemberId>, message: &Message) {
        let Some(sparse) = &mut self.sparse else {
            return;
        };
        let recipients = match (to, message) {
            // Requests go to the connected members in turn, which must not keep all of them linked.
            (To::One(member), Message::Request(_) | Message::Fetch(_))
                if !self.ports.net.is_up(&member.0) =>
            {
                vec![member]
            }
            (To::Committee, Message::Batch(_)) => {
                let seats = self.replica.view().seats().iter();
                seats.map(|seat| seat.member).collect()
            }
            _ => return,
        };
        let (now, mut has_new) = (self.clock.now(), false);
        for member in recipients {
            sparse.links.use_link(now, member);
            has_new |= sparse.plan.unneeded.remove(&member);
        }
        if has_new {
            sparse.apply(&self.ports.net);
        }
    }

    /// Reports peers whose links fail or recover. The overlay cannot do this for a member with few
    /// links, because it does not know which links were closed on purpose.
    pub(super) fn on_link_change(&mut self, command: &Command) {
        let is_sparse = self.is_sparse();
        let Some(sparse) = self.sparse.as_mut().filter(|_| is_sparse) else {
            return;
        };
        let (member, is_up) = if let Command::Connected(member) = command {
            (*member, true)
        } else if let Command::Disconnected(member) = command {
            (*member, false)
        } else {
            return;
        };
        let is_unneeded = sparse.plan.unneeded.contains(&member);
        if !is_up && is_unneeded && self.ports.net.is_unneeded_by(&member.0) {
            return;
        }
        if !is_up && self.replica.view().seat_of(&member).is_some() {
            sparse.links.consult();
        }
        let has_changed = if is_up {
            sparse.lost.remove(&member)
        } else {
            self.register.get(&member).is_some() && sparse.lost.insert(member)
        };
        if has_changed {
            let event = Event::Changed(Change::Reached(member, is_up));
            self.deferred.push(self.clock.now(), News::Event(event));
        }
    }

    /// Returns the replica's overview. A member that has closed its links to the committee counts a
    /// quorum as reachable if it reached one when it last tried.
    pub(super) fn overview(&self) -> Overview {
        let mut overview = self.replica.overview();
        let sparse = self.sparse.as_ref().filter(|_| self.is_sparse());
        if sparse.is_some_and(|sparse| sparse.links.trusts_quorum()) {
            let reachable = &mut overview.losses.reachable;
            *reachable = self.replica.view().sizes().q.max(*reachable);
        }
        overview
    }
}
