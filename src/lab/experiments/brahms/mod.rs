//! `lab brahms`: measures how far faulty members bias views and samples, and the accuracy of the
//! size estimate.
//!
//! The experiments follow sections 6 and 7 of the paper (Bortnikov et al., 2009). Unless a result
//! says otherwise, the view size is twice the cube root of the number of members.

mod attack;

use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_overlays::brahms::sketch::Sketch;
use consortium_overlays::brahms::{make, pushes_for, size_for};
use consortium_overlays::sampling::Ranker;
use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus};

pub(crate) use self::attack::{Attack, Pushes};
use super::{Bench, Chart, Experiment, Target, mean, peak_mib, processor_seconds};

/// The experiments of `lab brahms`, in order.
pub static EXPERIMENTS: &[Experiment] = &[
    Experiment {
        number: 16,
        title: "share of faulty members in views and samples under a balanced attack",
        run: balanced,
    },
    Experiment {
        number: 17,
        title: "targeted attacks that try to isolate newcomers, with and without history samples",
        run: targeted,
    },
    Experiment {
        number: 19,
        title: "accuracy of the group size estimate, and Brahms with 100,000 members",
        run: estimate,
    },
];

/// Returns an attack on `brahms` with default parameters, in which faulty members stay within the
/// rate limit for pushes.
pub(crate) fn with_tickets(members: usize, faulty_percent: usize) -> Attack<'static> {
    Attack {
        make,
        parameters: &[],
        view: size_for(members as f64),
        members,
        faulty_percent,
        pushes: Pushes::Tickets(0),
        victims: 0,
    }
}

/// Returns the percentage of faulty entries in views, as predicted by mean-field analysis. The
/// prediction is the solution x of x = 0.45 f + 0.45 (2x - x²) + 0.1 f, where f is the fraction of
/// members that are faulty.
fn curve(faulty_percent: usize) -> f64 {
    let pulled = 0.45;
    let rest = 0.55 * faulty_percent as f64 / 100.0;
    let linear: f64 = 1.0 - 2.0 * pulled;
    100.0 * ((linear * linear + 4.0 * pulled * rest).sqrt() - linear) / (2.0 * pulled)
}

fn balanced(bench: &mut Bench<'_>) {
    let title = "Brahms: faulty entries under a balanced attack";
    let mut chart = Chart::new(
        "brahms-balanced",
        title,
        "% faulty members",
        "% faulty entries",
    );

    let sizes = bench.sizes(&[1_000, 10_000]);
    let mut done = 0;
    for n in &sizes {
        for percent in [5, 10, 20, 30] {
            let attack = with_tickets(*n, percent);
            let mut running = attack.begin(bench.seed(done));
            // A member's sample becomes uniform only after the member has seen almost every id.
            let rounds = 20 + (10 * n / attack.view.pow(2)) as u64;
            running.run(rounds);

            let census = running.census();
            let faulty = percent as f64;
            let size = format!("{percent} % faulty, round {rounds}, n={n}");
            for (what, ours, expected, margin) in [
                ("views", census.in_views, curve(percent), 2.0),
                ("samples", census.in_samples, faulty, 1.0),
            ] {
                let paper = format!("{expected:.1}");
                let to = Target::Between(expected - margin, expected + margin);
                bench.figure(format!("% faulty in {what}, {size}"), ours, &paper, to);
                chart.point(&format!("{what}, {n} members"), faulty, ours);
            }
            if *n == sizes[0] {
                chart.point("views, by the mean field", faulty, curve(percent));
            }

            done += 1;
            bench.progress(done, 4 * sizes.len() as u64);
        }
    }

    bench.chart(chart);
}

/// The number of rounds before the victims join.
const WARM_UP_ROUNDS: u64 = 2;
/// The number of rounds for which the victims are attacked.
const ATTACK_ROUNDS: u64 = 20;

/// Runs one targeted attack and returns how many members are isolated at its end. If `has_history`
/// is false, members do not refill their views from their samples. A member then counts as isolated
/// even if its sample still contains a correct peer.
fn isolated(members: usize, has_history: bool, seed: u64) -> usize {
    let base = with_tickets(members, 20);
    let attack = Attack {
        parameters: &[
            ("work_bits", 1),
            ("history_percent", 10 * u64::from(has_history)),
        ],
        pushes: Pushes::Work(pushes_for(base.view, 10)),
        victims: members.div_ceil(20),
        ..base
    };

    let mut running = attack.begin(seed);
    running.run(WARM_UP_ROUNDS);
    running.admit_victims();
    running.run(ATTACK_ROUNDS);

    let census = running.census();
    if has_history {
        census.isolated
    } else {
        census.out_of_views
    }
}

fn targeted(bench: &mut Bench<'_>) {
    let worlds = [
        (100, 1_000, true),
        (1_000, 10, true),
        (100, 20, false),
        (1_000, 2, false),
    ];
    for (done, (full, seeds, has_history)) in (0..).zip(worlds) {
        let n = bench.members(full);
        let seeds = bench.trials(seeds);
        let mut count = 0;
        for seed in 0..seeds {
            count += isolated(n, has_history, bench.seed(seed));
            bench.progress(done * seeds + seed, 4 * seeds);
        }

        let (kind, paper, to) = if has_history {
            ("with", "none", Target::AtMost(0.0))
        } else {
            ("without", "some", Target::AtLeast(1.0))
        };
        let attacked = seeds * n.div_ceil(20) as u64;
        let what = format!("isolated {kind} history, {attacked} attacked, {seeds} seeds, n={n}");
        bench.figure(what, count as f64, paper, to);
    }
}

fn estimate(bench: &mut Bench<'_>) {
    let sizes = bench.sizes(&[100, 1_000, 10_000, 100_000, 1_000_000]);
    let trials = bench.trials(200);
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(bench.seed(0));

    let mut squares = vec![Vec::new(); sizes.len()];
    for trial in 0..trials {
        let mut sketch = Sketch::new(Ranker(rng.random()));
        let mut heard = 0_usize;
        for (size, squares) in sizes.iter().zip(&mut squares) {
            for number in heard..*size {
                let mut id = Digest::ZERO;
                id.0[..8].copy_from_slice(&(number as u64).to_le_bytes());
                sketch.offer(MemberId(id), |_| true);
            }
            heard = *size;
            squares.push((sketch.estimate() / *size as f64 - 1.0).powi(2));
        }
        bench.progress(trial, 4 * trials);
    }

    for (size, squares) in sizes.iter().zip(&squares) {
        let what = format!("RMS error of the group size estimate in %, {trials} trials, n={size}");
        let error = 100.0 * mean(squares).sqrt();
        bench.figure(what, error, "8.9 in theory", Target::AtMost(10.0));
    }

    let attack = with_tickets(bench.members(100_000), 20);
    let view = attack.view.min(20);
    large(bench, &Attack { view, ..attack }, 4);
}

/// Runs one large simulation and reports its outcome, speed and memory use.
pub(crate) fn large(bench: &mut Bench<'_>, attack: &Attack<'_>, rounds: u64) {
    let mut running = attack.begin(bench.seed(0));
    let began = processor_seconds();
    for round in 0..rounds {
        running.run(1);
        bench.progress(rounds + round, 2 * rounds);
    }

    let speed = (rounds * attack.members as u64) as f64 / (processor_seconds() - began);
    let census = running.census();
    let n = attack.members;
    let size = format!("view {}, round {rounds}, n={n}", attack.view);
    let faulty = format!(
        "% faulty view entries when {} % of members are faulty",
        attack.faulty_percent
    );

    for (what, ours, to) in [
        ("isolated", census.isolated as f64, Target::AtMost(0.0)),
        (&faulty, census.in_views, Target::None),
        ("member-rounds per CPU second", speed, Target::None),
        ("peak memory in MiB", peak_mib(), Target::None),
    ] {
        bench.figure(format!("{what}, {size}"), ours, "", to);
    }
}

#[cfg(test)]
mod tests;
