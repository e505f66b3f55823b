//! A simulation of tree overlays that traces every broadcast and counts every message.
//!
//! As with TCP, a member learns of a crash when it sends over its link to the crashed peer.

use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::{Span, Time};
use consortium_overlays::plumtree::{Part, Plumtree};
use consortium_overlays::{Overlay as _, OverlayInput, OverlayOutput, OverlaySetup, hyparview};
use rand::seq::IndexedRandom as _;

use crate::{Group, Links, Scheme, World, seconds};

/// Creates the overlay of one member.
pub(crate) type Make = fn(&OverlaySetup) -> Plumtree;

/// The link delays of iroh-gossip's simulations.
pub(crate) const WIDE: Links = Links {
    delay_us: 10_000..=50_000,
    ..Links::LOCAL
};

/// The maximum delay before a member learns that a link is broken.
const SLICE: Span = Span::from_ms(20);

/// A simulated network of members that run Plumtree, with its traffic statistics.
pub(crate) struct Network {
    /// The members and their keys.
    pub(crate) group: Group,
    /// The simulation.
    pub(crate) world: World<Plumtree>,
    /// The statistics collected so far.
    pub(crate) traffic: Traffic,
}

/// Statistics about the messages of all members.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The progress of each broadcast, in the order in which they were sent.
    pub(crate) spreads: Vec<Spread>,
    /// The number of control messages that build and repair the broadcast tree, such as grafts and
    /// prunes.
    pub(crate) control: u64,
    /// The number of messages that maintain the members' sets of neighbours.
    pub(crate) mesh: u64,
    /// The number of faults reported.
    pub(crate) faults: u64,
    /// The number of suspicions reported.
    pub(crate) suspicions: u64,
    has_crashed: Vec<bool>,
    /// Each pair is a member and a crashed peer. The member has sent a message to that peer, but
    /// has not yet been told that the link is broken.
    broken: Vec<(usize, MemberId)>,
}

/// The progress of one broadcast.
#[derive(Debug)]
pub(crate) struct Spread {
    /// The number of copies sent to live members.
    pub(crate) copies: u64,
    /// The number of members that delivered it.
    pub(crate) delivered: u64,
    /// The most hops that any delivery took.
    pub(crate) hops_max: u8,
    /// The time until the last delivery.
    pub(crate) took: Span,
    began: Time,
    members: Vec<Arrival>,
}

/// The progress of one broadcast at one member.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Arrival {
    /// The number of hops that the first copy sent to the member took.
    hops: u8,
    is_delivered: bool,
}

impl Spread {
    /// Returns the relative message redundancy, which is (copies sent / deliveries) − 1.
    pub(crate) fn redundancy(&self) -> f64 {
        self.copies as f64 / self.delivered as f64 - 1.0
    }
}

impl Network {
    /// Creates a network whose members have not been started.
    pub(crate) fn new(group: Group, links: Links, make: impl Fn(usize) -> Plumtree) -> Self {
        let has_crashed = vec![false; group.directory().len()];
        let seed = group.setup(0, 0).seed.first_chunk().copied();
        let seed = u64::from_le_bytes(seed.expect("a seed must have 32 bytes"));

        Self {
            world: World::new(&group, links, seed, make),
            group,
            traffic: Traffic {
                has_crashed,
                ..Traffic::default()
            },
        }
    }

    /// Creates a `hyparview` network in which all members join at once, and runs it for `cycles`
    /// seconds.
    pub(crate) fn formed(members: usize, links: Links, seed: u64, cycles: u64) -> Self {
        Self::running(hyparview::make, members, links, seed, cycles)
    }

    /// Does the same as [`Network::formed`] for the overlay that `make` creates.
    pub(crate) fn running(
        make: Make,
        members: usize,
        links: Links,
        seed: u64,
        cycles: u64,
    ) -> Self {
        let group = Group::new(members, Scheme::Simulated, seed);
        let mut network = Self::new(group.clone(), links, |i| make(&group.setup(i, 0)));

        (0..members).for_each(|i| network.start(i));
        network.run(seconds(cycles));
        network
    }

    /// Starts a member by giving it the member list. The member assumes that all others are
    /// reachable.
    pub(crate) fn start(&mut self, member: usize) {
        let list = Arc::clone(self.group.directory());
        self.act(member, |machine, now, out| machine.share(now, list, out));
    }

    /// Calls `act` on a member's overlay and counts the resulting messages.
    pub(crate) fn act(
        &mut self,
        member: usize,
        act: impl FnOnce(&mut Plumtree, Time, &mut Vec<OverlayOutput>),
    ) {
        let now = self.world.now();
        let outputs = self.world.act(member, act);
        self.traffic.count(&self.group, now, member, outputs);
    }

    /// Passes an input to a member.
    pub(crate) fn input(&mut self, member: usize, input: OverlayInput) {
        self.act(member, |machine, now, out| machine.handle(now, input, out));
    }

    /// Makes `sender` broadcast a payload of `bytes` bytes. The payload's last eight bytes contain
    /// the broadcast's index.
    pub(crate) fn broadcast(&mut self, sender: usize, bytes: usize) {
        let mut content = vec![0; bytes.saturating_sub(8)];
        content.extend((self.traffic.spreads.len() as u64).to_le_bytes());

        let mut members = vec![Arrival::default(); self.traffic.has_crashed.len()];
        members[sender].is_delivered = true;
        self.traffic.spreads.push(Spread {
            copies: 0,
            delivered: 0,
            hops_max: 0,
            took: Span(0),
            began: self.world.now(),
            members,
        });

        self.input(sender, OverlayInput::Broadcast(Bytes::from(content)));
    }

    /// Runs the simulation for the given duration.
    pub(crate) fn run(&mut self, span: Span) {
        let end = self.world.now() + span;
        while self.world.now() < end {
            let group = &self.group;
            let traffic = &mut self.traffic;
            let until = end.min(self.world.now() + SLICE);
            self.world.run_until(until, |step| {
                traffic.count(group, step.now, step.member, step.outputs);
            });

            for (member, id) in std::mem::take(&mut self.traffic.broken) {
                if !self.traffic.has_crashed[member] {
                    self.input(member, OverlayInput::Reachable(id, false));
                }
            }
        }
    }

    /// Returns the members that have not crashed.
    pub(crate) fn living(&self) -> Vec<usize> {
        let members = self.traffic.has_crashed.iter().enumerate();
        members
            .filter(|(_, has_crashed)| !**has_crashed)
            .map(|(i, _)| i)
            .collect()
    }

    /// Returns a random live member.
    pub(crate) fn any_member(&mut self) -> usize {
        let living = self.living();
        *living
            .choose(self.world.rng())
            .expect("at least one member must be alive")
    }

    /// Crashes a member.
    pub(crate) fn crash(&mut self, member: usize) {
        self.world.crash(member);
        self.traffic.has_crashed[member] = true;
    }

    /// Crashes `count` random members other than member 0.
    pub(crate) fn crash_some(&mut self, count: usize) {
        let living = self.living();
        for member in living[1..].sample(self.world.rng(), count) {
            self.crash(*member);
        }
    }

    /// Returns the number of missed deliveries. Each broadcast from index `first` onwards counts
    /// once for every live member that did not receive it.
    pub(crate) fn missed(&self, first: usize) -> usize {
        let living = self.living();
        let spreads = self.traffic.spreads[first..].iter();
        let arrivals = spreads.flat_map(|spread| living.iter().map(|i| spread.members[*i]));
        arrivals.filter(|arrival| !arrival.is_delivered).count()
    }

    /// Returns the mean percentage of live members reached by the broadcasts from index `first`
    /// onwards.
    pub(crate) fn reached_percent(&self, first: usize) -> f64 {
        let expected = self.living().len() * (self.traffic.spreads.len() - first);
        100.0 * (1.0 - self.missed(first) as f64 / expected as f64)
    }

    /// Returns the number of duplicate payloads received.
    pub(crate) fn repeated(&self) -> u64 {
        let members = 0..self.traffic.has_crashed.len();
        members
            .map(|i| self.world.machine(i).stats().repeated)
            .sum()
    }

    /// Returns the peers that the overlay of `member` reports as its neighbours.
    pub(crate) fn neighbours(&self, member: usize) -> Vec<usize> {
        let ids = self.world.machine(member).report().neighbours;
        ids.iter().map(|id| self.group.index(id)).collect()
    }

    /// Returns all peers in the random sample that the overlay of `member` maintains.
    pub(crate) fn sample(&mut self, member: usize) -> Vec<usize> {
        let mut ids = Vec::new();
        self.act(member, |machine, _, _| ids = machine.sample(usize::MAX));
        ids.iter().map(|id| self.group.index(id)).collect()
    }

    /// Returns the value of a member's named counter or gauge.
    #[cfg(test)]
    pub(crate) fn number(&self, member: usize, name: &str) -> u64 {
        crate::metric(self.world.machine(member), name)
    }
}

impl Traffic {
    fn count(&mut self, group: &Group, now: Time, member: usize, outputs: &[OverlayOutput]) {
        for output in outputs {
            match output {
                OverlayOutput::Send { to, bytes } => self.sent(group, member, to, bytes),
                OverlayOutput::Deliver { bytes, .. } => {
                    let spread = &mut self.spreads[number(bytes)];
                    spread.delivered += 1;
                    spread.took = now - spread.began;
                    spread.hops_max = spread.hops_max.max(spread.members[member].hops);
                    spread.members[member].is_delivered = true;
                }
                OverlayOutput::Fault(_) => self.faults += 1,
                OverlayOutput::Suspect(_) => self.suspicions += 1,
                OverlayOutput::Arm { .. } | OverlayOutput::Cancel(_) | OverlayOutput::Trust(_) => {}
            }
        }
    }

    fn sent(&mut self, group: &Group, from: usize, id: &MemberId, frame: &[u8]) {
        let part = Part::of(frame).expect("an overlay must send only valid frames");
        if part == Part::Datagram {
            self.mesh += 1;
            return;
        }

        let to = group.index(id);
        match part {
            _ if self.has_crashed[to] => self.broken.push((from, *id)),
            Part::Scout | Part::Tree => self.control += 1,
            Part::Mesh | Part::Datagram => self.mesh += 1,
            Part::Payload => {
                // The content is the last field before the envelope's 64-byte signature.
                let spread = &mut self.spreads[number(&frame[..frame.len() - 64])];
                spread.copies += 1;
                if spread.members[to] == Arrival::default() {
                    spread.members[to].hops = spread.members[from].hops.saturating_add(1);
                }
            }
        }
    }
}

fn number(content: &[u8]) -> usize {
    let index = content.last_chunk();
    u64::from_le_bytes(*index.expect("a payload must end with its index")) as usize
}
