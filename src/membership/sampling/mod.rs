//! What `brahms` and `basalt` share: their messages, probing, and neighbours out of the sample.
//!
//! In: what a [`Sampler`] holds, gossip, what links report. Out: gossip, and neighbours.
//! Holds: a member chooses its own neighbours, and nobody who attaches itself takes their place;
//! a probe that fails changes the sample and never whom anybody suspects.
//! Elsewhere: the samplers (`brahms`, `basalt`), `docs/internals/sampling.md`.

mod probes;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::probes::Probes;
use super::plumtree::{Mesh, Part, Post};
use super::{OverlayParameter, OverlayReport};
use crate::blocks::codec;
use crate::committee::MemberId;
use crate::crypto::{Digest, sha256};

/// Peers in a view, at most.
pub(crate) const VIEW_MAX: usize = 256;
/// Bytes of a message: a view is the longest.
const MESSAGE_BYTES_MAX: usize = 12 + 32 * VIEW_MAX;

/// Neighbours that a member chooses.
const CHOSEN: usize = 4;
/// Neighbours in all; others who attach themselves are refused.
const NEIGHBOURS_MAX: usize = 128;
/// Once in so many rounds a chosen neighbour that is not in the sample is replaced.
const RENEW_EVERY: u64 = 30;

/// What members of a sampling overlay say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Gossip {
    /// Brahms' push of its sender's id, with what allows it.
    Push {
        /// Periods since the epoch of the clock.
        round: u64,
        /// The number of a ticket, or the nonce of a proof of work.
        proof: u64,
    },
    /// BASALT's push of its sender's view.
    Tell(Ids),
    /// Send your view.
    Pull,
    /// The answer.
    View(Ids),
    /// Answer, for the sake of this member.
    Ping(MemberId),
    /// The answer.
    Pong(MemberId),
    /// Ping this member for me.
    Relay(MemberId),
    /// It answered.
    Vouch(MemberId),
    /// We are neighbours.
    Attach,
    /// We are none.
    Detach,
}

impl Gossip {
    /// The message of `body`; none for any other bytes.
    pub(crate) fn of(body: &[u8]) -> Option<Self> {
        codec::decode(body, MESSAGE_BYTES_MAX).ok()
    }

    /// Signs and sends it.
    pub(crate) fn send(&self, to: MemberId, post: &mut Post) {
        // Edges change in order with the broadcasts on them.
        let is_ordered = matches!(self, Self::Attach | Self::Detach);
        let part = if is_ordered {
            Part::Mesh
        } else {
            Part::Datagram
        };
        post.send(to, part, self);
    }
}

/// Ids one after the other; the codec would take each byte by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ids(Bytes);

impl Ids {
    /// These ids.
    pub(crate) fn of(ids: &[MemberId]) -> Self {
        let ids: Vec<_> = ids.iter().map(|id| id.0.0).collect();
        Self(Bytes::from(ids.into_flattened()))
    }

    /// The ids; bytes that are left over are none.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = MemberId> + '_ {
        let ids = self.0.as_chunks().0.iter();
        ids.map(|id| MemberId(Digest(*id)))
    }
}

/// A member's secret, by which it ranks ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ranker(pub(crate) [u8; 16]);

impl Ranker {
    /// SHA-256 of the secret and `id`, cut to 64 bits: nobody else can tell which id ranks low.
    pub(crate) fn rank(&self, id: &MemberId) -> u64 {
        word(&sha256(&[&self.0, id.0.as_bytes()]))
    }
}

/// The first 64 bits of `digest`.
pub(crate) fn word(digest: &Digest) -> u64 {
    u64::from_be_bytes(*digest.0.first_chunk().expect("a digest has 32 bytes"))
}

/// Keeps a view and a sample. It takes in only peers that [`Probes::admits`].
pub(crate) trait Sampler: Send {
    /// A period is over; gives those who did not answer a pull.
    fn round(&mut self, probes: &Probes, post: &mut Post) -> Vec<MemberId>;
    /// Takes a push or a view.
    fn hear(&mut self, from: MemberId, gossip: Gossip, probes: &Probes, post: &mut Post);
    /// The list or the observers changed.
    fn relist(&mut self, post: &Post) {
        self.forget(&|id| !post.is_known(id));
    }
    /// Forgets those that are `gone`.
    fn forget(&mut self, gone: &dyn Fn(&MemberId) -> bool);
    /// Whom it gossips with, and what it answers to a pull.
    fn view(&self) -> Vec<MemberId>;
    /// Its sample, each peer once.
    fn sample(&self) -> Vec<MemberId>;
    /// Every peer that it holds.
    fn held(&self) -> Vec<MemberId>;
    /// Adds its numbers.
    fn report(&self, report: &mut OverlayReport);
    /// See [`Mesh::parameters`].
    fn parameters(&self) -> Vec<OverlayParameter>;
    /// See [`Mesh::set`].
    fn set(&mut self, name: &str, value: u64);
    /// See [`Mesh::take_kept`].
    fn take_kept(&mut self) -> Option<Bytes>;
    /// See [`Mesh::restore`].
    fn restore(&mut self, kept: &[u8]);
}

/// The mesh of a sampler.
pub(crate) struct Sampled {
    sampler: Box<dyn Sampler>,
    probes: Probes,
    /// Each with whether we chose it.
    neighbours: BTreeMap<MemberId, bool>,
    round: u64,
    has_left: bool,
}

impl Sampled {
    /// A mesh without neighbours.
    pub(crate) fn mesh(sampler: Box<dyn Sampler>) -> Box<dyn Mesh> {
        Box::new(Self {
            sampler,
            probes: Probes::default(),
            neighbours: BTreeMap::new(),
            round: 0,
            has_left: false,
        })
    }

    fn chosen(&self) -> Vec<MemberId> {
        let chosen = self.neighbours.iter().filter(|(_, is_chosen)| **is_chosen);
        chosen.map(|(id, _)| *id).collect()
    }

    /// Chooses the neighbours that are missing: from the sample, and else from the list.
    fn choose(&mut self, post: &mut Post) {
        while !self.has_left && self.chosen().len() < CHOSEN {
            let is_free = |id: &_| !self.neighbours.contains_key(id) && !self.probes.shuns(id);
            let mut sample = self.sampler.sample();
            sample.retain(|id| is_free(id) && post.is_reached(id));
            let Some(id) = post.one(sample).or_else(|| post.draw(is_free)) else {
                return;
            };
            Gossip::Attach.send(id, post);
            self.neighbours.insert(id, true);
            post.attach(id);
        }
    }

    /// Drops a neighbour and tells it so.
    fn part(&mut self, id: MemberId, post: &mut Post) {
        if self.remove(id, post) {
            Gossip::Detach.send(id, post);
        }
    }

    fn remove(&mut self, id: MemberId, post: &mut Post) -> bool {
        let was_there = self.neighbours.remove(&id).is_some();
        if was_there {
            post.detach(id);
        }
        was_there
    }

    fn attached(&mut self, from: MemberId, post: &mut Post) {
        if self.neighbours.contains_key(&from) {
            return; // both chose at once
        }
        if self.neighbours.len() >= NEIGHBOURS_MAX || self.has_left {
            return Gossip::Detach.send(from, post);
        }
        self.neighbours.insert(from, false);
        post.attach(from);
    }

    /// Probes the next in turn of the sample, of the neighbours, and of all that are held.
    fn validate(&mut self, silent: Vec<MemberId>, post: &mut Post) {
        let (sample, held) = (self.sampler.sample(), self.sampler.held());
        for id in self.probes.round(&sample, post) {
            self.sampler.forget(&|other| *other == id);
            self.part(id, post);
        }
        let others = match self.round.is_multiple_of(2) {
            true => held,
            false => self.neighbours.keys().copied().collect(),
        };
        let turn = |ids: &[MemberId], turn: u64| ids.get(turn as usize % ids.len().max(1)).copied();
        let turns = [turn(&sample, self.round), turn(&others, self.round / 2)];
        for id in turns.into_iter().flatten().chain(silent) {
            self.probes.begin(id, post);
        }
    }
}

impl Mesh for Sampled {
    fn relist(&mut self, post: &mut Post) {
        self.sampler.relist(post);
        let gone = self.neighbours.keys().filter(|id| !post.is_known(id));
        for id in gone.copied().collect::<Vec<_>>() {
            self.remove(id, post);
        }
        self.choose(post);
    }

    fn round(&mut self, post: &mut Post) {
        self.round += 1;
        let silent = self.sampler.round(&self.probes, post);
        self.validate(silent, post);
        if self.round.is_multiple_of(RENEW_EVERY) {
            let (sample, mut chosen) = (self.sampler.sample(), self.chosen());
            chosen.retain(|id| !sample.contains(id));
            if let Some(id) = post.one(chosen) {
                self.part(id, post);
            }
        }
        self.choose(post);
    }

    fn hear(&mut self, from: MemberId, body: &[u8], post: &mut Post) -> bool {
        let Some(gossip) = Gossip::of(body) else {
            return false;
        };
        self.probes.answered(&from);
        match gossip {
            Gossip::Pull => Gossip::View(Ids::of(&self.sampler.view())).send(from, post),
            Gossip::Push { .. } | Gossip::Tell(_) | Gossip::View(_) => {
                self.sampler.hear(from, gossip, &self.probes, post);
            }
            Gossip::Ping(asker) => Gossip::Pong(asker).send(from, post),
            Gossip::Pong(asker) if asker == post.me => {}
            Gossip::Pong(_) | Gossip::Relay(_) if !post.may_run_errand() => {}
            Gossip::Pong(asker) => Gossip::Vouch(from).send(asker, post),
            Gossip::Relay(target) => Gossip::Ping(from).send(target, post),
            Gossip::Vouch(target) => self.probes.vouched(&from, &target),
            Gossip::Attach => self.attached(from, post),
            Gossip::Detach => _ = self.remove(from, post),
        }
        true
    }

    fn link(&mut self, id: MemberId, is_up: bool, post: &mut Post) {
        if is_up {
            // Its grafts may be lost, or all its memory: both ends begin anew.
            self.part(id, post);
            self.probes.answered(&id);
        } else {
            self.remove(id, post);
            if self.sampler.held().contains(&id) {
                self.probes.begin(id, post);
            }
        }
        self.choose(post);
    }

    fn stray(&mut self, id: MemberId, post: &mut Post) {
        Gossip::Detach.send(id, post);
    }

    fn merge(&mut self, id: MemberId, post: &mut Post) {
        // It does not count as chosen: it could have withheld the broadcast to be so.
        Gossip::Attach.send(id, post);
        self.attached(id, post);
    }

    fn leave(&mut self, post: &mut Post) {
        self.has_left = true;
        for id in self.neighbours.keys().copied().collect::<Vec<_>>() {
            self.part(id, post);
        }
    }

    fn peers(&self) -> Vec<MemberId> {
        self.sampler.sample()
    }

    fn report(&self, report: &mut OverlayReport) {
        report.neighbours = self.sampler.view();
        self.sampler.report(report);
        self.probes.report(report);
    }

    fn parameters(&self) -> Vec<OverlayParameter> {
        self.sampler.parameters()
    }

    fn set(&mut self, name: &str, value: u64) {
        self.sampler.set(name, value);
    }

    fn has_datagrams(&self) -> bool {
        true
    }

    fn take_kept(&mut self) -> Option<Bytes> {
        self.sampler.take_kept()
    }

    fn restore(&mut self, kept: &[u8]) {
        self.sampler.restore(kept);
    }
}
