//! `lab basalt`: compares BASALT and Brahms while faulty members send ten times as much as correct
//! ones.
//!
//! The reference figures come from basalt-sim, the simulator of the BASALT paper (Auvolat et al.,
//! 2023).

use consortium_overlays::basalt;
use consortium_overlays::brahms::pushes_for;

use super::brahms::{Attack, Pushes, large, with_tickets};
use super::{Bench, Chart, Experiment, Target};

/// The experiments of `lab basalt`.
pub static EXPERIMENTS: &[Experiment] = &[Experiment {
    number: 18,
    title: "BASALT and Brahms under a flood, and BASALT with 100,000 members",
    run: flood,
}];

/// A faulty member sends this many times as many messages as a correct one.
const FLOOD: usize = 10;
const FAULTY_PERCENT: usize = 30;
const VIEW: usize = 50;

/// Returns a flooding attack on a network that runs `basalt`.
fn flooded(members: usize) -> Attack<'static> {
    Attack {
        make: basalt::make,
        view: VIEW,
        pushes: Pushes::Views(FLOOD),
        ..with_tickets(members, FAULTY_PERCENT)
    }
}

fn flood(bench: &mut Bench<'_>) {
    let n = bench.members(1_000);
    let title = format!("{FAULTY_PERCENT} % of {n} members are faulty and flood at {FLOOD}x");
    let mut chart = Chart::new("basalt-flood", &title, "round", "% faulty entries");

    let brahms = Attack {
        view: VIEW,
        pushes: Pushes::Tickets((FLOOD - 1) * pushes_for(VIEW, 10)),
        ..with_tickets(n, FAULTY_PERCENT)
    };
    let unlimited = Attack {
        parameters: &[("work_bits", 1)],
        pushes: Pushes::Work(FLOOD * pushes_for(VIEW, 10)),
        ..brahms
    };
    let near = Target::AtMost(1.15 * FAULTY_PERCENT as f64);

    // BASALT periodically replaces the random seed of each entry in its view. Run it for longer, so
    // that the experiment covers the whole lifetime of a seed.
    let worlds = [
        ("BASALT", flooded(n), 320, ["0", "41 in round 54"], near),
        ("Brahms, tickets", brahms, 20, ["", ""], near),
        (
            "Brahms, no limit",
            unlimited,
            20,
            ["616 in round 125", "99 in round 122"],
            Target::None,
        ),
    ];

    for (done, (kind, attack, rounds, paper, to)) in (0..).zip(worlds) {
        let mut siege = attack.begin(bench.seed(0));
        let rounds = bench.trials(rounds);
        let mut isolated = 0;
        for round in 1..=rounds {
            siege.run(1);
            if round < 10 || round % 5 == 0 {
                let census = siege.census();
                isolated = isolated.max(census.isolated);
                chart.point(kind, round as f64, census.in_samples);
            }
            bench.progress(done * rounds + round, 6 * rounds);
        }

        let size = format!("{kind}, round {rounds}, n={n}");
        let what = format!("peak isolated, {size}");
        bench.figure(what, isolated as f64, paper[0], Target::AtMost(0.0));
        let what = format!("% faulty in samples, {size}");
        bench.figure(what, siege.census().in_samples, paper[1], to);
    }
    bench.chart(chart.logarithmic());

    let attack = flooded(bench.members(100_000));
    if attack.members > n {
        large(bench, &attack, 3);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_lies_does_not_tilt_the_view_of_basalt_for_long() {
        let attack = Attack {
            view: 16,
            ..flooded(100)
        };
        let mut siege = attack.begin(1);
        siege.run(2);
        let early = siege.census().in_views;
        siege.run(38);
        let late = siege.census();
        assert!(early > 40.0, "the flood is felt: {early}");
        assert!(late.in_views < 36.0 && late.isolated == 0, "{late:?}");
    }
}
