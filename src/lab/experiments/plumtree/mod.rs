//! `lab plumtree`: measures the copies, control messages and hops of a broadcast, with and without
//! crashes.
//!
//! The reference figures come from section 4 of the paper (Leitão et al., 2007) and from the
//! simulator of iroh-gossip 0.101. Links take 10 to 50 ms. RMR (relative message redundancy) is the
//! average number of redundant copies that a member receives. LDH (last delivery hop) is the
//! longest path to a delivery.

mod network;

use consortium_machine::Span;

pub(crate) use self::network::{Make, Network, Spread, WIDE};
use super::{Bench, Chart, Experiment, Target, mean};

/// The experiments of `lab plumtree`, in order.
pub static EXPERIMENTS: &[Experiment] = &[
    Experiment {
        number: 13,
        title: "payload copies and control messages per broadcast, before and after a crash",
        run: redundancy,
    },
    Experiment {
        number: 14,
        title: "reliability and hops while members keep crashing",
        run: churn,
    },
    Experiment {
        number: 15,
        title: "broadcasts from a fixed sender, changing senders, or all members at once",
        run: senders,
    },
];

/// The time allowed for the mesh to form, in seconds.
pub(crate) const FORMING: u64 = 5;
/// The size of a broadcast.
pub(crate) const BYTES: usize = 8;
const SECOND: Span = Span::from_ms(1_000);

/// Sends one broadcast, from member 0 or from a random member.
fn broadcast(network: &mut Network, is_one_sender: bool) {
    let sender = if is_one_sender {
        0
    } else {
        network.any_member()
    };
    network.broadcast(sender, BYTES);
}

/// Sends `count` broadcasts at a fixed interval, from member 0 or from random members. Returns the
/// mean number of control messages per broadcast.
fn series(network: &mut Network, count: u64, apart: Span, is_one_sender: bool) -> f64 {
    let before = network.traffic.control;
    for _ in 0..count {
        broadcast(network, is_one_sender);
        network.run(apart);
    }
    network.run(SECOND);

    (network.traffic.control - before) as f64 / count as f64
}

fn mean_of(spreads: &[Spread], of: impl Fn(&Spread) -> f64) -> f64 {
    mean(&spreads.iter().map(of).collect::<Vec<_>>())
}

fn hops(spread: &Spread) -> f64 {
    f64::from(spread.hops_max)
}

fn redundancy(bench: &mut Bench<'_>) {
    let n = bench.members(10_000);
    let mut network = Network::formed(n, WIDE, bench.seed(0), FORMING);

    let few = Target::AtMost(1.5 * n as f64);
    let tenth = Span::from_ms(100);
    let kinds = [
        ("a sender's first one", 1, SECOND, true, "", Target::None),
        ("one per second", 3, SECOND, true, "29990", few),
        ("ten per second", 20, tenth, true, "29990", few),
        (
            "each from a new sender",
            3,
            tenth,
            false,
            "38976",
            Target::None,
        ),
    ];

    for (i, (kind, count, apart, is_one_sender, paper, to)) in (1..).zip(kinds) {
        let control = series(&mut network, count, apart, is_one_sender);
        let what = format!("control messages per broadcast, {kind}, n={n}");
        bench.figure(what, control, paper, to);
        bench.progress(i, 6);
    }

    let copies = mean_of(&network.traffic.spreads, |spread| spread.copies as f64);
    let what = format!("mean copies of a payload in these broadcasts, n={n}");
    bench.figure(what, copies, "9999", Target::near(n as f64 - 1.0, 0.0));

    let first = network.traffic.spreads.len();
    network.crash_some(n * 3 / 10);
    series(&mut network, 10, Span::from_ms(300), true);
    network.run(Span::from_ms(3_000));

    let what = format!("% reached after 30 % crashed, n={n}");
    let reached = network.reached_percent(first);
    bench.figure(what, reached, "100", Target::AtLeast(100.0));

    let what = format!("duplicate payloads in the whole experiment, n={n}");
    bench.figure(what, network.repeated() as f64, "", Target::AtMost(0.0));
}

fn churn(bench: &mut Bench<'_>) {
    let n = bench.members(10_000);
    let cycles = bench.trials(100);
    let title = format!(
        "Plumtree while {} of {n} members crash every 200 ms",
        n / 200
    );
    let mut chart = Chart::new(
        "plumtree-churn",
        &title,
        "cycle",
        "hops to the last delivery",
    );

    let mut means = Vec::new();
    for (kind, is_one_sender) in [("one sender", true), ("a new sender each", false)] {
        let mut network = Network::formed(n, WIDE, bench.seed(0), FORMING);
        for cycle in 0..cycles {
            network.crash_some(n / 200);
            broadcast(&mut network, is_one_sender);
            network.run(Span::from_ms(200));
            bench.progress(means.len() as u64 * cycles + cycle, 2 * cycles);
        }
        network.run(Span::from_ms(4_000));

        let spreads = &network.traffic.spreads;
        for (cycle, spread) in spreads.iter().enumerate() {
            chart.point(kind, cycle as f64, hops(spread));
        }

        let size = format!("{kind}, {cycles} cycles, n={n}");
        let reached = network.reached_percent(0);
        bench.figure(
            format!("% reached, {size}"),
            reached,
            "100",
            Target::AtLeast(100.0),
        );
        let redundancy = mean_of(spreads, Spread::redundancy);
        bench.figure(format!("RMR, {size}"), redundancy, "above 0", Target::None);
        means.push(mean_of(spreads, hops));
        bench.report(format!("LDH, {size}"), mean_of(spreads, hops));
    }

    let what = format!("hops to the last delivery: ratio of changing senders to one sender, n={n}");
    bench.figure(what, means[1] / means[0], "about 2", Target::AtMost(1.2));
    bench.chart(chart);
}

/// Selects the members that broadcast in each round of iroh-gossip's scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Senders {
    One,
    New,
    All,
}

/// One result from iroh-gossip's simulator. It consists of the number of members and three
/// measurements: the relative message redundancy, the hops to the last delivery, and the latency in
/// milliseconds.
type Measured = (usize, [f64; 3]);

/// The results of iroh-gossip's own simulator.
const IROH: [(Senders, &str, &[Measured]); 3] = [
    (
        Senders::One,
        "one sender",
        &[
            (20, [0.14, 2.0, 73.0]),
            (100, [0.09, 5.0, 163.0]),
            (1_000, [0.07, 13.0, 361.0]),
        ],
    ),
    (
        Senders::New,
        "new senders",
        &[
            (20, [0.20, 3.6, 106.0]),
            (100, [0.38, 9.5, 284.0]),
            (1_000, [0.42, 20.7, 606.0]),
        ],
    ),
    (
        Senders::All,
        "all at once",
        &[(20, [1.27, 5.1, 413.0]), (100, [1.05, 10.2, 721.0])],
    ),
];

fn senders(bench: &mut Bench<'_>) {
    let title = "Time until a broadcast has reached everybody";
    let mut chart = Chart::new("plumtree-senders", title, "members", "ms").logarithmic();

    let mut missed = 0;
    for (senders, kind, sizes) in IROH {
        for (full, iroh) in sizes {
            let n = bench.members(*full);
            let network = scenario(senders, n, bench);
            let spreads = &network.traffic.spreads;
            let took = mean_of(spreads, |spread| spread.took.0 as f64 / 1e3);
            let ours = [
                mean_of(spreads, Spread::redundancy),
                mean_of(spreads, hops),
                took,
            ];

            let limits = [("RMR", 0.1), ("LDH", 13.0), ("ms", 380.0)];
            for (i, (what, most)) in limits.iter().enumerate() {
                let is_judged = senders == Senders::New && *full == 1_000;
                let to = if is_judged {
                    Target::AtMost(*most)
                } else {
                    Target::None
                };
                let paper = format!("iroh-gossip {} at {full}", iroh[i]);
                bench.figure(format!("{what}, {kind}, n={n}"), ours[i], &paper, to);
            }

            chart.point(kind, n as f64, took);
            missed += network.missed(0);
        }
    }

    for (_, kind, sizes) in IROH {
        for (n, [.., took]) in sizes {
            chart.point(&format!("iroh-gossip, {kind}"), *n as f64, *took);
        }
    }

    let what = "missed deliveries in the whole experiment";
    bench.figure(what, missed as f64, "iroh-gossip 0", Target::AtMost(0.0));
    bench.chart(chart);
}

fn scenario(senders: Senders, n: usize, bench: &Bench<'_>) -> Network {
    let mut network = Network::formed(n, WIDE, bench.seed(0), FORMING);
    if senders != Senders::All {
        series(
            &mut network,
            bench.trials(30),
            SECOND,
            senders == Senders::One,
        );
        return network;
    }

    for _ in 0..bench.trials(5) {
        (0..n).for_each(|sender| network.broadcast(sender, BYTES));
        network.run(Span::from_ms(2_000));
    }
    network
}

#[cfg(test)]
mod tests;
