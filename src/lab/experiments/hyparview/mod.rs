//! `lab hyparview`: measures broadcast reliability after mass crashes, and the shape of the mesh.
//!
//! The experiments follow section 5 of the paper (Leitão et al., 2007), in which a member detects a
//! crash when it sends to the crashed peer. Unlike in the paper, a broadcast also counts as
//! delivered if the member had to request it, and members can find new neighbours in the ledger's
//! member list.

use std::collections::VecDeque;

use consortium_machine::Span;

use super::plumtree::{BYTES, FORMING, Network, WIDE};
use super::{Bench, Chart, Experiment, Links, Target, mean};

/// The experiments of `lab hyparview`, in order.
pub static EXPERIMENTS: &[Experiment] = &[
    Experiment {
        number: 11,
        title: "reliability after 10 to 95 % of the members crashed at once",
        run: crashes,
    },
    Experiment {
        number: 12,
        title: "clustering, paths, hops and degrees of the mesh",
        run: graph,
    },
];

/// The test cases. Each has the percentage of members that crash, the reliability that the paper
/// reports, and the lowest reliability that we accept.
const CRASHES: [(usize, &str, f64); 4] = [
    (10, "about 100", 99.9),
    (50, "about 100", 99.9),
    (80, "about 100", 99.9),
    (95, "about 90", 90.0),
];

fn crashes(bench: &mut Bench<'_>) {
    let sizes = bench.sizes(&[10_000, 100_000]);
    let title = format!(
        "The first broadcast after a mass crash, {} members",
        sizes[0]
    );
    let mut chart = Chart::new(
        "hyparview-crash",
        &title,
        "seconds",
        "% of surviving members reached",
    );

    let large = sizes.get(1).map(|n| (*n, CRASHES[2]));
    let worlds = CRASHES.map(|crash| (sizes[0], crash)).into_iter();
    for (i, (n, (percent, paper, least))) in (0..).zip(worlds.chain(large)) {
        let mut network = Network::formed(n, WIDE, bench.seed(i), FORMING);
        network.crash_some(n * percent / 100);

        let others = (network.living().len() - 1).max(1) as f64;
        for step in 0..=25 {
            if step % 3 == 0 && step < 15 {
                let sender = network.any_member();
                network.broadcast(sender, BYTES);
            }
            let reached = 100.0 * network.traffic.spreads[0].delivered as f64 / others;
            if n == sizes[0] {
                chart.point(
                    &format!("{percent} % crashed"),
                    0.2 * f64::from(step),
                    reached,
                );
            }
            network.run(Span::from_ms(200));
        }

        let size = format!("{percent} % crashed, n={n}");
        let reached = network.reached_percent(0);
        let to = Target::AtLeast(least);
        bench.figure(
            format!("% of survivors reached by 5 broadcasts in 5 s, {size}"),
            reached,
            paper,
            to,
        );

        let took = network.traffic.spreads[0].took.0 as f64 / 1e6;
        bench.report(format!("seconds for the first broadcast, {size}"), took);
        bench.progress(i + 1, 5);
    }

    bench.chart(chart);
}

fn graph(bench: &mut Bench<'_>) {
    let n = bench.members(10_000);
    let cycles = bench.trials(50).max(FORMING);
    // Use a constant delay, as the paper does.
    let delay_us = 20_000..=20_000;
    let mut network = Network::formed(n, Links { delay_us, ..WIDE }, bench.seed(0), 0);

    for cycle in 0..cycles {
        if cycle + 3 >= cycles {
            let sender = network.any_member();
            network.broadcast(sender, BYTES);
        }
        network.run(Span::from_ms(1_000));
        bench.progress(cycle, cycles);
    }

    let edges: Vec<_> = (0..n).map(|i| network.neighbours(i)).collect();
    let clustering: Vec<_> = (0..n).map(|i| clustering(&edges, i)).collect();
    let paths: Vec<_> = (0..n.min(500)).map(|i| mean_path(&edges, i)).collect();
    let spreads = network.traffic.spreads.iter();
    let hops: Vec<_> = spreads.map(|spread| f64::from(spread.hops_max)).collect();
    let degree = edges.iter().map(Vec::len).sum::<usize>() as f64 / n as f64;

    for (what, ours, paper) in [
        ("clustering coefficient", mean(&clustering), 0.000_92),
        ("mean shortest path", mean(&paths), 6.385),
        ("hops to the last delivery", mean(&hops), 9.0),
        ("mean in-degree", degree, 5.0),
    ] {
        let what = format!("{what}, {cycles} cycles, n={n}");
        bench.figure(what, ours, &paper.to_string(), Target::near(paper, 5.0));
    }
}

/// Returns the local clustering coefficient of `member`. Among all pairs of its neighbours, this is
/// the fraction that are also neighbours of each other.
fn clustering(edges: &[Vec<usize>], member: usize) -> f64 {
    let around = &edges[member];
    let shared = |other: &usize| edges[*other].iter().filter(|i| around.contains(i)).count();
    let pairs = around.len() * around.len().saturating_sub(1);
    around.iter().map(shared).sum::<usize>() as f64 / pairs.max(1) as f64
}

/// Returns the mean distance from `start` to the other members, or infinity if one is unreachable.
fn mean_path(edges: &[Vec<usize>], start: usize) -> f64 {
    let mut distances = vec![f64::INFINITY; edges.len()];
    distances[start] = 0.0;

    let mut queue = VecDeque::from([start]);
    while let Some(member) = queue.pop_front() {
        for next in &edges[member] {
            if distances[*next].is_infinite() {
                distances[*next] = distances[member] + 1.0;
                queue.push_back(*next);
            }
        }
    }

    distances.iter().sum::<f64>() / (edges.len() - 1) as f64
}

#[cfg(test)]
mod tests;
