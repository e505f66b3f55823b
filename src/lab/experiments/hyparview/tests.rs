//! The mesh of `hyparview`: its shape, and what is known to go wrong in other implementations.

use consortium_overlays::{Notice, Overlay as _};

use super::*;
use crate::seconds;

fn total(network: &Network, counter: &str) -> u64 {
    let living = network.living().into_iter();
    living.map(|i| network.number(i, counter)).sum()
}

#[test]
fn paths_and_clustering_of_a_triangle_with_a_tail() {
    let edges = [vec![1, 2], vec![0, 2], vec![0, 1, 3], vec![2]];
    assert_eq!(
        [0, 2, 3].map(|i| clustering(&edges, i)),
        [1.0, 1.0 / 3.0, 0.0]
    );
    assert_eq!([2, 3].map(|i| mean_path(&edges, i)), [1.0, 5.0 / 3.0]);
}

#[test]
fn both_ends_agree_on_every_edge_and_all_are_joined() {
    for (seed, n) in (0..).zip([2, 3, 6, 7, 9, 200]) {
        let network = Network::formed(n, Links::LOCAL, seed, 8);
        let edges: Vec<_> = (0..n).map(|i| network.neighbours(i)).collect();
        for (i, around) in edges.iter().enumerate() {
            assert!(around.iter().all(|other| edges[*other].contains(&i)));
            assert!(((n - 1).min(3)..=5).contains(&around.len()), "{i} of {n}");
            assert!(network.number(i, "passive") <= 30);
        }
        assert!(mean_path(&edges, 0).is_finite(), "{n} are split");
    }
}

#[test]
fn the_last_twentieth_finds_together() {
    let mut network = Network::formed(400, WIDE, 1, 3);
    network.crash_some(380);
    network.broadcast(0, BYTES);
    network.run(seconds(6));
    assert_eq!(network.missed(0), 0);
}

#[test]
fn iroh_gossip_152_a_lost_neighbour_has_a_cause_and_a_large_group_does_not_churn() {
    let mut network = Network::formed(31, WIDE, 1, 6);
    let evicted = total(&network, "neighbours_evicted");
    assert!(evicted > 0, "joining evicts");
    network.run(seconds(30));
    assert_eq!(total(&network, "neighbours_evicted"), evicted);

    let around = network.neighbours(1).len() as u64;
    network.act(1, |machine, now, out| {
        machine.notice(now, Notice::Leave, out)
    });
    network.run(seconds(2));
    assert_eq!(total(&network, "neighbours_left"), around);
    assert_eq!(network.neighbours(1), [0; 0]);

    let around = network.neighbours(2).len() as u64;
    network.crash(2);
    network.run(seconds(2));
    assert_eq!(total(&network, "neighbours_failed"), around);
}

#[test]
fn hyparview_5_5_a_slow_reader_blocks_nobody_and_is_expelled() {
    let mut network = Network::formed(30, WIDE, 1, 5);
    network.broadcast(0, BYTES);
    network.run(seconds(1));
    let slow = network.neighbours(0)[0];
    let around = network.neighbours(slow);
    network
        .world
        .stall_until(slow, network.world.now() + seconds(20));
    network.broadcast(0, BYTES);
    network.run(seconds(3));
    assert_eq!(network.missed(1), 1, "all but the slow one have it");

    network.run(seconds(10));
    for neighbour in around {
        assert_eq!(network.number(neighbour, "neighbours_slow"), 1);
        assert!(!network.neighbours(neighbour).contains(&slow));
    }
    network.run(seconds(12));
    assert_eq!(network.missed(0), 0, "it is taken again once it reads");
}
