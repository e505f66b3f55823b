//! Broadcasts over each of the three tree overlays, with links told as a node tells them.

use consortium_overlays::{
    CONTENT_BYTES_MAX, Notice, Overlay as _, OverlayInput, basalt, brahms, hyparview,
};

use super::*;
use crate::{Group, Links, Options, Scheme, seconds};

const OVERLAYS: [Make; 3] = [hyparview::make, brahms::make, basalt::make];

/// Tells member `i` that the first `listed` are members and all others observers.
fn list(network: &mut Network, i: usize, listed: usize) {
    let all = 0..network.group.directory().len();
    let mut members: Vec<_> = all.map(|i| network.group.entry(i)).collect();
    let observers = Notice::Observers(members.split_off(listed));
    network.act(i, |machine, now, out| machine.notice(now, observers, out));
    network.input(i, OverlayInput::Members(members));
}

fn link(network: &mut Network, a: usize, b: usize, is_up: bool) {
    network.input(a, OverlayInput::Reachable(network.group.id(b), is_up));
    network.input(b, OverlayInput::Reachable(network.group.id(a), is_up));
}

/// Links those pairs, the lower number first, that `are_linked`.
fn link_all(network: &mut Network, are_linked: impl Fn(usize, usize) -> bool) {
    let n = network.group.directory().len();
    for (a, b) in (0..n).flat_map(|b| (0..b).map(move |a| (a, b))) {
        if are_linked(a, b) {
            link(network, a, b, true);
        }
    }
}

/// `listed` members and `observers` without links.
fn ledger(make: Make, listed: usize, observers: usize, seed: u64) -> Network {
    let group = Group::new(listed + observers, Scheme::Simulated, seed);
    let mut network = Network::new(group.clone(), WIDE, |i| make(&group.setup(i, 0)));
    (0..listed + observers).for_each(|i| list(&mut network, i, listed));
    network
}

/// The same, a while after all were linked to all.
fn linked(make: Make, listed: usize, observers: usize, seed: u64) -> Network {
    let mut network = ledger(make, listed, observers, seed);
    link_all(&mut network, |_, _| true);
    network.run(seconds(3));
    network
}

fn name(network: &Network) -> &'static str {
    network.world.machine(0).name()
}

#[test]
fn every_broadcast_takes_one_copy_for_each_member_also_the_first_of_a_new_sender() {
    for (make, n) in OVERLAYS
        .into_iter()
        .flat_map(|make| [1, 2, 3, 7, 40].map(|n| (make, n)))
    {
        let mut network = linked(make, n, 0, 1);
        for sender in [0, 0, n - 1, n / 2, 0] {
            network.broadcast(sender, BYTES);
            network.run(Span::from_ms(150));
        }
        network.run(seconds(1));
        for spread in &network.traffic.spreads {
            let counts = [spread.copies, spread.delivered];
            assert_eq!(counts, [n as u64 - 1; 2], "{} of {n}", name(&network));
        }
        let traffic = &network.traffic;
        assert_eq!((traffic.faults, traffic.suspicions), (0, 0));
    }
}

#[test]
fn a_payload_is_as_large_as_the_envelope_allows() {
    let mut network = linked(hyparview::make, 8, 0, 1);
    network.broadcast(0, CONTENT_BYTES_MAX);
    network.broadcast(0, CONTENT_BYTES_MAX + 1);
    network.run(seconds(1));
    let spreads = network.traffic.spreads.iter();
    assert_eq!(spreads.map(|s| s.delivered).collect::<Vec<_>>(), [7, 0]);
    assert_eq!(network.world.machine(0).stats().dropped, 1);
}

#[test]
fn after_a_third_crashed_all_are_reached_by_pulling_and_nothing_comes_twice() {
    for seed in 0..5 {
        let mut network = Network::formed(150, WIDE, seed, 3);
        series(&mut network, 2, SECOND, true);
        network.crash_some(50);
        series(&mut network, 20, Span::from_ms(50), true);
        network.run(seconds(3));
        assert_eq!(
            (network.missed(0), network.repeated()),
            (0, 0),
            "seed {seed}"
        );
        let living = network.living();
        assert!(living.iter().any(|i| network.number(*i, "pulled") > 0));
    }
}

#[test]
fn a_tree_that_is_built_anew_under_load_loses_and_repeats_nothing() {
    let mut network = linked(hyparview::make, 20, 0, 1);
    network.broadcast(0, BYTES);
    network.run(seconds(29));
    series(&mut network, 200, Span::from_ms(10), true);
    assert_eq!((network.missed(0), network.repeated()), (0, 0));
}

#[test]
fn what_links_and_datagrams_lose_is_pulled() {
    for make in OVERLAYS {
        let mut network = linked(make, 30, 0, 2);
        network.world.links = Links {
            link_loss: 0.1,
            datagram_loss: 0.1,
            ..WIDE
        };
        series(&mut network, 6, Span::from_ms(200), false);
        network.run(seconds(30));
        assert_eq!(network.missed(0), 0, "{}", name(&network));
        assert_eq!(network.traffic.suspicions, 0);
    }
}

#[test]
fn observers_receive_and_pass_on_while_a_third_of_them_is_killed() {
    for make in OVERLAYS {
        let mut network = linked(make, 4, 60, 3);
        for block in 0..20 {
            network.crash(4 + 3 * block);
            network.broadcast(block / 5, BYTES);
            network.run(Span::from_ms(100));
        }
        network.run(seconds(4));
        assert_eq!(network.missed(0), 0, "{}", name(&network));
        assert!(network.traffic.spreads[0].hops_max > 2);
        assert_eq!(network.traffic.suspicions, 0, "no observer is suspected");

        network.broadcast(5, BYTES);
        network.run(seconds(1));
        assert_eq!(network.traffic.spreads[20].copies, 0, "an observer spoke");
    }
}

#[test]
fn observers_that_reach_members_only_are_served_and_come_to_rest() {
    for make in OVERLAYS {
        let mut network = ledger(make, 4, 60, 4);
        link_all(&mut network, |a, _| a < 4);
        network.run(seconds(3));
        let edges = |network: &Network| [0, 1, 2, 3].map(|i| network.number(i, "tree_neighbours"));
        let before = edges(&network);
        series(&mut network, 3, SECOND, true);
        assert_eq!(network.missed(0), 0, "{}", name(&network));
        assert!(network.traffic.spreads.iter().all(|s| s.took < SECOND));
        assert_eq!(edges(&network), before, "{}", name(&network));
    }
}

#[test]
fn a_member_that_restarts_gets_what_it_missed_and_what_follows() {
    for make in OVERLAYS {
        let mut network = linked(make, 12, 0, 5);
        network.world.crash(3);
        series(&mut network, 2, SECOND, true);
        network.world.restart(3, make(&network.group.setup(3, 1)));
        list(&mut network, 3, 12);
        link_all(&mut network, |a, b| a == 3 || b == 3);
        series(&mut network, 2, SECOND, true);
        network.broadcast(3, BYTES);
        network.run(seconds(1));
        assert_eq!(network.missed(0), 0, "{}", name(&network));
    }
}

#[test]
fn iroh_gossip_86_a_split_overlay_merges_by_itself() {
    for make in OVERLAYS {
        let mut network = ledger(make, 24, 0, 6);
        link_all(&mut network, |a, b| a / 12 == b / 12);
        network.run(seconds(5));
        network.broadcast(0, BYTES);
        network.run(seconds(5));
        assert_eq!(network.missed(0), 12);

        link_all(&mut network, |a, b| a / 12 != b / 12);
        network.run(seconds(10));
        assert_eq!(network.missed(0), 0, "{}", name(&network));
        network.broadcast(23, BYTES);
        network.run(Span::from_ms(600));
        assert_eq!(network.missed(1), 0, "{} is one again", name(&network));
    }
}

#[test]
fn every_experiment_runs_in_the_smallest_world_and_repeats_with_its_seed() {
    let all = [
        EXPERIMENTS,
        crate::hyparview::EXPERIMENTS,
        crate::brahms::EXPERIMENTS,
        crate::basalt::EXPERIMENTS,
    ];
    let all: Vec<_> = all.into_iter().flatten().collect();
    let options = Options {
        seed: 1,
        members_max: 8,
        trials_max: 1,
    };
    let [first, second] = [(); 2].map(|()| crate::run(&all, options, &mut |_| {}));
    assert_eq!(first.charts, second.charts);
    for number in 11..=19 {
        assert!(first.figures.iter().any(|f| f.experiment == number));
    }
}
