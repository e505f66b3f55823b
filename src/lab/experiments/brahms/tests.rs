//! Worlds of samplers: attacks, probing, sizes, and what is kept on disk.

use consortium_overlays::{Notice, Overlay as _, basalt};

use super::*;
use crate::plumtree::{Make, Network, WIDE};
use crate::seconds;

const SAMPLERS: [Make; 2] = [make, basalt::make];

fn sorted_sample(network: &mut Network, member: usize) -> Vec<usize> {
    let mut sample = network.sample(member);
    sample.sort_unstable();
    sample
}

#[test]
fn the_curve_is_that_of_the_mean_field() {
    for (percent, due) in [(5, 16.0), (10, 25.6), (20, 39.6), (30, 50.5)] {
        assert!((curve(percent) - due).abs() < 0.06, "{}", curve(percent));
    }
}

#[test]
fn liars_tilt_the_views_and_not_the_samples() {
    let mut running = with_tickets(150, 20).begin(1);
    running.run(40);
    let census = running.census();
    assert!((30.0..46.0).contains(&census.in_views), "{census:?}");
    assert!((17.0..24.0).contains(&census.in_samples), "{census:?}");
}

#[test]
#[ignore = "long: it repeats an experiment of a paper"]
fn only_history_saves_a_newcomer_that_is_attacked() {
    let total = |has_history| (0..4).map(move |seed| isolated(100, has_history, seed));
    assert_eq!(total(true).sum::<usize>(), 0);
    assert!(total(false).sum::<usize>() > 0);
}

#[test]
fn the_dead_leave_every_sample_though_no_link_tells() {
    for make in SAMPLERS {
        let mut network = Network::running(make, 20, WIDE, 1, 10);
        assert!((0..15).any(|i| network.sample(i).contains(&19)));
        (15..20).for_each(|i| network.world.crash(i));
        network.run(seconds(70));
        for i in 0..15 {
            let sample = network.sample(i);
            assert!(
                sample.len() >= 4 && sample.iter().all(|peer| *peer < 15),
                "{sample:?}"
            );
        }
        assert_eq!(network.traffic.suspicions, 0);
    }
}

#[test]
fn a_peer_that_only_others_reach_stays_in_the_sample() {
    for make in SAMPLERS {
        let mut network = Network::running(make, 6, WIDE, 1, 20);
        network.world.links.is_cut = |from, to| to == 0 && from < 3;
        network.run(seconds(8));
        assert!(network.number(0, "indirect_probes") > 0);
        assert_eq!(network.number(0, "failed_probes"), 0);
        assert!(network.sample(0).iter().any(|peer| *peer < 3));
    }
}

#[test]
fn the_view_follows_the_estimate_and_not_the_list() {
    let mut network = Network::running(make, 100, WIDE, 1, 5);
    assert_eq!(network.number(0, "view_size"), 10);
    (20..100).for_each(|i| network.world.crash(i));
    network.run(seconds(300));
    assert!(network.number(0, "estimated_peers") < 30);
    assert_eq!(network.number(0, "view_size"), 6);
}

#[test]
fn a_sample_outlives_a_restart_and_damaged_bytes_do_no_harm() {
    for (make, other) in [(SAMPLERS[0], SAMPLERS[1]), (SAMPLERS[1], SAMPLERS[0])] {
        let mut network = Network::running(make, 60, WIDE, 1, 10);
        let mut kept = None;
        network.act(0, |machine, _, _| kept = machine.take_kept());
        network.act(0, |machine, _, _| assert_eq!(machine.take_kept(), None));
        let kept = kept.expect("it has a sample");
        let before = sorted_sample(&mut network, 0);
        let mut restart = |make: Make, kept| {
            network.world.restart(0, make(&network.group.setup(0, 1)));
            network.act(0, |machine, now, out| {
                machine.notice(now, Notice::Kept(kept), out)
            });
            network.start(0);
            sorted_sample(&mut network, 0)
        };
        assert_eq!(restart(make, kept.clone()), before);
        assert_eq!(restart(other, kept.clone()), [0; 0]);
        assert_eq!(restart(make, kept.slice(..kept.len() - 1)), [0; 0]);
    }
}
