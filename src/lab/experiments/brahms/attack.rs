//! Simulates Byzantine attacks on peer sampling and measures their effect.
//!
//! The attacks follow sections 6 and 7 of the Brahms paper (Bortnikov et al., 2009) and the BASALT
//! paper (Auvolat et al., 2023). Faulty members collude, respond to every pull with faulty ids
//! only, and respond to probes. They cannot forge signatures.

use std::sync::Arc;

use consortium_committee::MemberId;
use consortium_overlays::brahms::limit::{Work, ticket};
use consortium_overlays::brahms::pushes_for;
use consortium_overlays::plumtree::{Mesh, Plumtree, Post};
use consortium_overlays::sampling::{Gossip, Ids};
use consortium_overlays::{
    Overlay as _, OverlayInput, OverlayParameter, OverlayReport, OverlaySetup,
};
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{SeedableRng as _, rngs::Xoshiro256PlusPlus};

use crate::plumtree::{Make, Network, WIDE};
use crate::{Group, Scheme, seconds};

/// What each faulty member pushes in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushes {
    /// Sends as many pushes as the rate limit allows, each with a valid ticket (its proof of being
    /// within the limit). Also sends this many extra pushes that have no ticket.
    Tickets(usize),
    /// Sends this many pushes to random correct members, each with a trivial one-bit proof of work.
    /// The number models the attacker's computing power.
    Work(usize),
    /// Sends this many views (lists of peers) to random correct members.
    Views(usize),
}

/// The parameters of an attack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attack<'a> {
    /// Creates the overlay of a correct member.
    pub(crate) make: Make,
    /// The overlay's parameters other than `view`.
    pub(crate) parameters: &'a [(&'a str, u64)],
    /// The view size.
    pub(crate) view: usize,
    /// The total number of members.
    pub(crate) members: usize,
    /// The percentage of members that are faulty.
    pub(crate) faulty_percent: usize,
    /// What the faulty members push.
    pub(crate) pushes: Pushes,
    /// The number of correct members that join late and are targeted. In each round, the faulty
    /// members send each of them as many pushes as they can without triggering its flood detection.
    pub(crate) victims: usize,
}

/// An attack in progress.
pub(crate) struct RunningAttack {
    /// The simulated network.
    pub(crate) network: Network,
    correct: Vec<usize>,
    is_faulty: Vec<bool>,
    victims: usize,
}

/// How far the attack has affected the correct members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Census {
    /// The percentage of faulty entries in their views.
    pub(crate) in_views: f64,
    /// The percentage of faulty entries in their samples.
    pub(crate) in_samples: f64,
    /// The number of correct members that are isolated in the graph of views (lists of gossip
    /// peers). Such a member has no correct member in its view, and is in no correct member's view.
    /// Its random sample of peers may still contain a correct member.
    pub(crate) out_of_views: usize,
    /// The number of correct members that are completely isolated. No view or sample connects such
    /// a member to another correct member.
    pub(crate) isolated: usize,
}

impl Attack<'_> {
    /// Starts all members except the victims.
    pub(crate) fn begin(&self, seed: u64) -> RunningAttack {
        let group = Group::new(self.members, Scheme::Simulated, seed);
        let mut faulty: Vec<_> = (0..self.members).collect();
        faulty.shuffle(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
        let correct = faulty.split_off(self.members * self.faulty_percent / 100);

        let ids = |members: &[usize]| members.iter().map(|i| group.id(*i)).collect();
        let plot = Arc::new(Plot {
            faulty: ids(&faulty),
            victims: ids(&correct[..self.victims]),
            others: ids(&correct[self.victims..]),
            view: self.view,
            pushes: self.pushes,
        });

        let mut ranks = vec![None; self.members];
        for (rank, member) in faulty.iter().enumerate() {
            ranks[*member] = Some(rank);
        }
        let name = (self.make)(&group.setup(0, 0)).name();
        let make = |i: usize| match ranks[i] {
            Some(rank) => Plumtree::new(name, &group.setup(i, 0), |_| {
                let plot = Arc::clone(&plot);
                Box::new(Liar { plot, rank })
            }),
            None => self.machine(&group.setup(i, 0)),
        };

        let mut network = Network::new(group.clone(), WIDE, make);
        for i in faulty.iter().chain(&correct[self.victims..]) {
            network.start(*i);
            for victim in &plot.victims {
                network.input(*i, OverlayInput::Reachable(*victim, false));
            }
        }

        RunningAttack {
            network,
            correct,
            is_faulty: ranks.iter().map(Option::is_some).collect(),
            victims: self.victims,
        }
    }

    fn machine(&self, setup: &OverlaySetup) -> Plumtree {
        let mut machine = (self.make)(setup);
        machine.set("view", self.view as u64);
        for (name, value) in self.parameters {
            machine.set(name, *value);
        }
        machine
    }
}

impl RunningAttack {
    /// Runs the given number of rounds.
    pub(crate) fn run(&mut self, rounds: u64) {
        self.network.run(seconds(rounds));
    }

    /// Starts the victims and makes them reachable by everyone.
    pub(crate) fn admit_victims(&mut self) {
        for victim in &self.correct[..self.victims] {
            self.network.start(*victim);
            let id = self.network.group.id(*victim);
            for i in 0..self.is_faulty.len() {
                self.network.input(i, OverlayInput::Reachable(id, true));
            }
        }
    }

    /// Measures the current state of the correct members.
    pub(crate) fn census(&mut self) -> Census {
        let mut is_joined = vec![false; self.is_faulty.len()];
        let mut count = |peers_of: &mut dyn FnMut(usize) -> Vec<usize>| {
            let mut faulty = 0;
            let mut all = 0;
            for member in &self.correct {
                for peer in peers_of(*member) {
                    all += 1;
                    if self.is_faulty[peer] {
                        faulty += 1;
                    } else {
                        is_joined[*member] = true;
                        is_joined[peer] = true;
                    }
                }
            }

            let alone = self.correct.iter().filter(|i| !is_joined[**i]).count();
            (100.0 * f64::from(faulty) / f64::from(all), alone)
        };

        let (in_views, out_of_views) = count(&mut |i| self.network.neighbours(i));
        let (in_samples, isolated) = count(&mut |i| self.network.sample(i));

        Census {
            in_views,
            in_samples,
            out_of_views,
            isolated,
        }
    }
}

/// The knowledge that the faulty members share.
#[derive(Debug)]
struct Plot {
    faulty: Vec<MemberId>,
    victims: Vec<MemberId>,
    others: Vec<MemberId>,
    view: usize,
    pushes: Pushes,
}

/// The peer sampling protocol that a faulty member runs.
#[derive(Debug)]
struct Liar {
    plot: Arc<Plot>,
    /// This member's index among the faulty members.
    rank: usize,
}

impl Liar {
    fn view(&self, post: &mut Post) -> Ids {
        let draw = |_| self.plot.faulty.choose(&mut post.rng).copied();
        Ids::of(&(0..self.plot.view).filter_map(draw).collect::<Vec<_>>())
    }

    /// Returns `count` members to attack. The victims that are assigned to this attacker in this
    /// round come first, followed by random correct members.
    fn targets(&self, count: usize, round: u64, post: &mut Post) -> Vec<MemberId> {
        let Plot {
            faulty, victims, ..
        } = &*self.plot;
        let each = pushes_for(self.plot.view, 10) - 1;
        let first = (self.rank + round as usize * each) % faulty.len();
        let turns = (first..victims.len() * each).step_by(faulty.len());

        let aimed = turns.map(|turn| victims[turn / each]);
        let others = std::iter::from_fn(|| self.plot.others.choose(&mut post.rng).copied());
        aimed.chain(others).take(count).collect()
    }
}

impl Mesh for Liar {
    fn round(&mut self, post: &mut Post) {
        let me = post.me;
        let round = post.now.0 / post.period.0;
        match self.plot.pushes {
            Pushes::Tickets(more) => {
                for to in self.targets(more, round, post) {
                    Gossip::Push { round, proof: 0 }.send(to, post);
                }
                for proof in 0..pushes_for(self.plot.view, 10) as u64 {
                    let to = ticket(&me, round, proof, post).expect(
                        "the member list must contain the pusher and at least one other member",
                    );
                    Gossip::Push { round, proof }.send(to, post);
                }
            }
            Pushes::Work(count) => {
                for to in self.targets(count, round, post) {
                    let proof = Work::new(&me, &to, round, post).solve(1);
                    Gossip::Push { round, proof }.send(to, post);
                }
            }
            Pushes::Views(count) => {
                for to in self.targets(count, round, post) {
                    Gossip::Tell(self.view(post)).send(to, post);
                }
            }
        }
    }

    fn on_message(&mut self, from: MemberId, body: &[u8], post: &mut Post) -> bool {
        match Gossip::of(body) {
            Some(Gossip::Pull) => Gossip::View(self.view(post)).send(from, post),
            Some(Gossip::Ping(asker)) => Gossip::Pong(asker).send(from, post),
            _ => {}
        }
        true
    }

    fn relist(&mut self, _: &mut Post) {}
    fn link(&mut self, _: MemberId, _: bool, _: &mut Post) {}
    fn on_unknown_neighbour(&mut self, _: MemberId, _: &mut Post) {}
    fn merge(&mut self, _: MemberId, _: &mut Post) {}
    fn leave(&mut self, _: &mut Post) {}
    fn report(&self, _: &mut OverlayReport) {}
    fn set(&mut self, _: &str, _: u64) {}

    fn peers(&self) -> Vec<MemberId> {
        Vec::new()
    }

    fn parameters(&self) -> Vec<OverlayParameter> {
        Vec::new()
    }

    fn has_datagrams(&self) -> bool {
        true
    }
}
