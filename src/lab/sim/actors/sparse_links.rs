//! Limits the simulated links as in a large ledger.
//!
//! Each member chooses its links with `host::links`, as a real member does. This module stands in
//! for `net::demand`: a link is open while one of its ends needs it, and carries nothing otherwise.
//! It closes a link by cutting it, so it cannot be combined with the faults that cut links.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain};
use consortium_host::links::{Links, PLAN_EVERY, Plan, Situation, needed_by};
use consortium_machine::To;
use consortium_replica::Message;

use crate::event_queue::Happening;
use crate::world::World;

/// The choices of the members that limit their links. Every other member needs all of its links.
#[derive(Default)]
pub(crate) struct SparseLinks {
    pub(crate) choosers: BTreeMap<usize, Chooser>,
    /// The number of times that a link was opened.
    pub(crate) opened: usize,
}

/// One member's choice of links.
pub(crate) struct Chooser {
    links: Links,
    pub(crate) plan: Plan,
    /// Whether the member chooses its links without its sampler, for comparison.
    pub(crate) ignores_sampler: bool,
    /// Every peer that has been one of its candidates.
    pub(crate) ever_chosen: BTreeSet<MemberId>,
    /// Every peer to which it has had a link.
    pub(crate) ever_linked: BTreeSet<MemberId>,
}

impl World {
    /// Gives a member the setting `links_target`.
    pub(crate) fn limit_links(&mut self, index: usize, target: usize, ignores_sampler: bool) {
        let secret = format!("{} links {index}", self.ground.options.seed);
        let chooser = Chooser {
            links: Links::new(target, Digest::of(Domain::Audit, secret.as_bytes())),
            plan: Plan::default(),
            ignores_sampler,
            ever_chosen: BTreeSet::new(),
            ever_linked: self.linked(index),
        };
        let sparse = self.sparse.get_or_insert_default();
        sparse.choosers.insert(index, chooser);
    }

    /// Returns the peers to which a member has a link.
    pub(crate) fn linked(&self, index: usize) -> BTreeSet<MemberId> {
        let others = (0..self.members.len()).filter(|other| *other != index);
        let linked = others.filter(|other| self.net.is_up(index, *other));
        linked.map(|other| self.members[other].id).collect()
    }

    /// Lets every member plan its links, opens and closes them, and runs until the next plan.
    pub(crate) fn tend_links(&mut self) {
        let count = self.members.len();
        for index in 0..count {
            self.plan_links(index);
        }

        let mut sparse = self.sparse.take().expect("links must be limited");
        for (one, other) in (0..count).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let ends = [(one, other), (other, one)];
            let is_needed = ends.iter().any(|(from, to)| {
                let chooser = sparse.choosers.get(from);
                chooser.is_none_or(|chooser| !chooser.plan.unneeded.contains(&self.members[*to].id))
            });
            if is_needed == self.net.is_up(one, other) {
                continue;
            }

            sparse.opened += usize::from(is_needed);
            for (from, to) in ends {
                self.net.cut(from, to, !is_needed);
                self.later(0, Happening::Link(from, to, is_needed));
                if let Some(chooser) = sparse.choosers.get_mut(&from) {
                    chooser.ever_linked.insert(self.members[to].id);
                }
            }
        }
        self.sparse = Some(sparse);

        self.run_for(PLAN_EVERY.0);
    }

    fn plan_links(&mut self, index: usize) {
        let linked = self.linked(index);
        let sparse = self.sparse.as_mut().expect("links must be limited");
        let member = &mut self.members[index];
        let (Some(chooser), Some(running)) = (sparse.choosers.get_mut(&index), &mut member.running)
        else {
            return;
        };

        let now = member.clock.read(self.now);
        let listed = running.replica.ledger().register().members();
        let peers = Vec::from_iter(listed.map(|(id, _)| *id).filter(|id| *id != member.id));
        let is_usable = |peer: &MemberId| linked.contains(peer);
        // A real member that notices that it lags also links to the whole committee. A simulated
        // one has to manage without that help.
        let mut situation = Situation::of(&running.replica, &peers, false, &is_usable);
        if chooser.ignores_sampler {
            situation.ranking = None;
        }
        chooser.plan = chooser.links.plan(now, &situation);

        let plan = &chooser.plan;
        chooser.ever_chosen.extend(plan.candidates.iter().flatten());
        let mut leaving = Vec::new();
        running.call(&mut leaving, |replica, out| {
            if chooser.ignores_sampler {
                replica.set_overlay_candidates(now, plan.candidates.clone(), out);
            } else {
                plan.tell(now, replica, out);
            }
        });
        self.leave(index, leaving);
    }

    /// Requests the links that `message` needs. They open with the next plan.
    pub(crate) fn request_links(&mut self, from: usize, to: To<MemberId>, message: &Message) {
        let is_up = |peer: &MemberId| {
            let index = self.ground.by_id.get(peer);
            index.is_some_and(|index| self.net.is_up(from, *index))
        };
        let peers = needed_by(message, to, self.view_at(from), is_up);

        if let Some(sparse) = &mut self.sparse
            && let Some(chooser) = sparse.choosers.get_mut(&from)
        {
            let now = self.members[from].clock.read(self.now);
            for peer in peers {
                chooser.links.use_link(now, peer);
            }
        }
    }
}
