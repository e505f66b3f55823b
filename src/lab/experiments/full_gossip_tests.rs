//! Tests of whole groups that run `full-gossip`, on links that reorder messages and fail.
//!
//! The tests of a single member are in `membership/tests.rs`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::{Span, Time};
use consortium_overlays::{Overlay, OverlayChoice, OverlayInput, OverlayOutput, OverlayStats};
use rand::rngs::ChaCha12Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Group, Links, Scheme, World};

/// Starts every broadcast, so that a message that carries one can be recognized.
const MARKER: &[u8] = b"broadcast ";

/// Wraps one member's overlay, and records what it sends and delivers.
struct Recorder {
    overlay: Box<dyn Overlay>,
    /// The peers to which all messages are lost.
    muted: BTreeSet<MemberId>,
    delivered: Vec<(MemberId, Bytes)>,
    payloads: u64,
    offers: u64,
}

impl Overlay for Recorder {
    fn name(&self) -> &'static str {
        self.overlay.name()
    }

    fn handle(&mut self, now: Time, input: OverlayInput, out: &mut Vec<OverlayOutput>) {
        self.overlay.handle(now, input, out);
        out.retain(|output| {
            assert!(!matches!(output, OverlayOutput::Fault(_)), "{output:?}");
            if let OverlayOutput::Deliver { origin, bytes } = output {
                self.delivered.push((*origin, bytes.clone()));
            }
            let OverlayOutput::Send { to, bytes } = output else {
                return true;
            };
            if bytes.windows(MARKER.len()).any(|part| part == MARKER) {
                self.payloads += 1;
            } else {
                self.offers += 1;
            }
            !self.muted.contains(to)
        });
    }

    fn stats(&self) -> OverlayStats {
        self.overlay.stats()
    }

    /// Datagrams get individual delays, so they overtake each other.
    fn is_datagram(&self, _: &[u8]) -> bool {
        true
    }
}

struct Run {
    world: World<Recorder>,
    group: Group,
    n: usize,
    seed: u64,
}

impl Run {
    /// Starts `n` members that are all linked to each other.
    fn new(n: usize, seed: u64) -> Self {
        let group = Group::new(n, Scheme::Simulated, seed);
        let choice = OverlayChoice::parse("full-gossip").unwrap();
        let links = Links {
            delay_us: 200..=30_000,
            ..Links::LOCAL
        };
        let mut world = World::new(&group, links, seed, |i| Recorder {
            overlay: choice.make(group.setup(i, 0)).unwrap(),
            muted: BTreeSet::new(),
            delivered: Vec::new(),
            payloads: 0,
            offers: 0,
        });
        let entry = |i| group.entry(i);
        for i in 0..n {
            world.input(i, OverlayInput::Members((0..n).map(entry).collect()));
        }
        let mut run = Self {
            world,
            group,
            n,
            seed,
        };
        pairs(n).for_each(|(a, b)| run.link(a, b, true));
        run
    }

    /// Cuts or restores a link without telling its ends.
    fn mute(&mut self, a: usize, b: usize, is_muted: bool) {
        for (member, peer) in [(a, self.group.id(b)), (b, self.group.id(a))] {
            self.world.act(member, |recorder, _, _| {
                recorder.muted.remove(&peer);
                recorder.muted.extend(is_muted.then_some(peer));
            });
        }
    }

    /// Restores or cuts a link, and tells both ends.
    fn link(&mut self, a: usize, b: usize, is_up: bool) {
        self.mute(a, b, !is_up);
        for (member, peer) in [(a, self.group.id(b)), (b, self.group.id(a))] {
            let input = OverlayInput::Reachable(peer, is_up);
            self.world.input(member, input);
        }
    }

    fn broadcast(&mut self, origin: usize, number: u64) {
        let content = [MARKER, &number.to_le_bytes()].concat().into();
        self.world.input(origin, OverlayInput::Broadcast(content));
    }

    /// Runs for ten minutes, and checks that nothing happens afterwards.
    fn settle(&mut self) {
        let (span, seed) = (Span::from_ms(600_000), self.seed);
        self.world.run_until(self.world.now() + span, |_| {});
        let end = self.world.now() + span;
        self.world
            .run_until(end, |_| panic!("seed {seed}: still active"));
    }

    fn sum(&self, of: impl Fn(&Recorder) -> u64) -> u64 {
        (0..self.n).map(|i| of(self.world.machine(i))).sum()
    }

    /// Checks that every other member delivered `count` broadcasts of `origin`, each of them once.
    fn assert_delivered(&self, origin: usize, count: u64) {
        for i in (0..self.n).filter(|i| *i != origin) {
            let all = self.world.machine(i).delivered.iter();
            let all: Vec<_> = all.filter(|(id, _)| *id == self.group.id(origin)).collect();
            let counts = [all.len(), BTreeSet::from_iter(all).len()];
            let seed = self.seed;
            assert_eq!(counts, [count as usize; 2], "seed {seed}: {origin} to {i}");
        }
    }
}

fn pairs(n: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..n).flat_map(move |a| (a + 1..n).map(move |b| (a, b)))
}

#[test]
fn if_all_links_are_up_each_member_receives_a_payload_once() {
    for (n, count, offers_max) in [(4, 1, 6), (4, 100, 12), (10, 1, 72), (10, 100, 216)] {
        let mut run = Run::new(n, 1);
        (0..count).for_each(|number| run.broadcast(0, number));
        run.settle();
        run.assert_delivered(0, count);
        assert_eq!(run.sum(|member| member.payloads), count * (n as u64 - 1));
        let offers = run.sum(|member| member.offers);
        assert!(offers <= offers_max, "n {n}: {offers} offers for {count}");
    }
}

#[test]
fn a_broadcast_reaches_every_member_that_is_connected_through_others() {
    for seed in 0..30 {
        let n = 4 + seed as usize % 7;
        let mut run = Run::new(n, seed);
        // A random spanning tree stays up. Two thirds of the other links fail, some unnoticed.
        let mut rng = ChaCha12Rng::seed_from_u64(seed);
        let tree: BTreeSet<_> = (1..n).map(|b| (rng.random_range(0..b), b)).collect();
        for (a, b) in pairs(n) {
            match rng.random_range(0..3) {
                _ if tree.contains(&(a, b)) => {}
                0 => run.link(a, b, false),
                1 => run.mute(a, b, true),
                _ => {}
            }
        }
        for origin in 0..n {
            (0..5).for_each(|number| run.broadcast(origin, number));
        }
        run.settle();
        (0..n).for_each(|origin| run.assert_delivered(origin, 5));
    }
}

#[test]
fn missed_broadcasts_arrive_when_a_link_is_restored() {
    let mut run = Run::new(2, 3);
    run.mute(0, 1, true);
    run.broadcast(0, 1);
    run.link(0, 1, false);
    run.broadcast(0, 2);
    run.settle();
    run.assert_delivered(0, 0);
    run.link(0, 1, true);
    run.settle();
    run.assert_delivered(0, 2);
}

#[test]
fn a_broadcast_that_its_origin_sends_to_only_one_member_reaches_all() {
    let mut run = Run::new(7, 4);
    (1..7).for_each(|peer| run.mute(0, peer, peer != 3));
    run.broadcast(0, 1);
    run.world.crash(0);
    run.settle();
    run.assert_delivered(0, 1);
}
