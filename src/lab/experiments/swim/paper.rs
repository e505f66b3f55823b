//! Experiments 1 to 5, which reproduce figures 2 to 4 of the SWIM paper with the paper's numbers of
//! members and with much larger ones.

use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::E;

use consortium_machine::Time;
use consortium_overlays::{Overlay, OverlayInput, OverlayOutput};
use rand::seq::SliceRandom as _;

use super::{PAPER, PERIOD, Parameters, after, machine, periods, sends, tag, verdicts, world};
use crate::{Bench, Chart, Group, Links, Scheme, Target, World, mean, quantile};

/// Experiment 1: the message load per member.
pub(super) fn load(bench: &mut Bench<'_>) {
    let title = "Load does not grow with the group";
    let mut chart = Chart::new("swim-load", title, "members", "messages a period").logarithmic();

    let sizes = bench.sizes(&[8, 16, 28, 56, 1_024, 16_384]);
    for (done, n) in sizes.iter().copied().enumerate() {
        let mut sent = sent_in_periods(n, bench.seed(0), PAPER);
        let what = format!("messages that a member sends in a period, {n} members");
        bench.figure(what, mean(&sent), "2.0", Target::near(2.0, 2.0));
        chart.point("mean", n as f64, mean(&sent));
        chart.point("99th percentile", n as f64, quantile(&mut sent, 0.99));

        if n == 28 || done + 1 == sizes.len() {
            let what = format!("the same, 99th percentile, {n} members");
            bench.figure(what, quantile(&mut sent, 0.99), "4", Target::AtMost(4.0));
        }
        bench.progress(done as u64 + 1, sizes.len() as u64 + 1);
    }

    let n = bench.members(16_384);
    let sent = mean(&sent_in_periods(n, bench.seed(0), &[]));
    let what = format!("mean messages per member and period, our defaults, {n} members");
    bench.figure(what, sent, "2.0", Target::near(2.0, 2.0));

    bench.chart(chart);
}

/// Returns the number of messages that each member sent in each of 40 periods.
fn sent_in_periods(n: usize, seed: u64, parameters: Parameters<'_>) -> Vec<f64> {
    let group = Group::new(n, Scheme::Simulated, seed);
    let mut world = world(&group, Links::LOCAL, seed, parameters);
    world.run_until(after(1), |_| {});

    let mut sent = vec![0.0; 40 * n];
    for (period, sent) in (2..).zip(sent.chunks_mut(n)) {
        world.run_until(after(period), |step| {
            sent[step.member] += sends(step.outputs) as f64;
        });
    }
    sent
}

/// Experiment 2: the time until a crash is first detected.
pub(super) fn detection(bench: &mut Bench<'_>) {
    let title = "The period in which a crash is first detected";
    let limit = E / (E - 1.0);
    let mut chart = Chart::new("swim-detection", title, "members", "period").logarithmic();

    let sizes = bench.sizes(&[8, 16, 40, 1_024, 16_384]);
    let trials = bench.trials(10_000);
    for (done, n) in (0..).zip(sizes.iter().copied()) {
        let group = Group::new(n, Scheme::Simulated, bench.seed(0));
        let mut times = Vec::new();
        while (times.len() as u64) < trials {
            times.extend(first_suspicions(&group, bench.seed(times.len() as u64)));
            let all = sizes.len() as u64 * trials;
            bench.progress(done * trials + trials.min(times.len() as u64), all);
        }

        // Round the times down to match the paper. We notice that a probe has failed one period
        // after sending it, whereas the paper counts the detection in the period in which the probe
        // was sent.
        let mut found: Vec<_> = times.iter().map(|time| time.floor()).collect();
        let target = if n < 1_000 {
            // With few members, probing in round-robin order detects a crash sooner than the
            // paper's random choice.
            Target::AtMost(limit * 1.02)
        } else {
            Target::near(limit, 2.0)
        };

        let what = format!(
            "period of first detection, {n} members, {} crashes",
            found.len()
        );
        bench.figure(what, mean(&found), "1.582", target);
        chart.point("ours", n as f64, mean(&found));
        chart.point("paper: e / (e - 1)", n as f64, limit);

        let worst = quantile(&mut found, 1.0);
        let bound = 2.0 * n as f64 - 1.0;
        bench.figure("slowest detection", worst, "2n - 1", Target::AtMost(bound));
        if done + 1 == sizes.len() as u64 {
            let what = "mean periods from a crash until it is suspected";
            bench.report(what, mean(&times));
        }
    }

    bench.chart(chart);
}

/// Crashes 1% of the members, and returns the number of periods until each is first accused.
fn first_suspicions(group: &Group, seed: u64) -> Vec<f64> {
    let n = group.directory().len();
    // Disable gossip, which dominates the cost and does not affect the first detection.
    let quiet = [PAPER, &[("retransmit", 0)]].concat();
    let mut world = world(group, Links::LOCAL, seed, &quiet);

    let mut all: Vec<_> = (0..n).collect();
    let (victims, _) = all.partial_shuffle(world.rng(), (n / 100).max(1));
    victims.iter().for_each(|victim| world.crash(*victim));
    let mut unnoticed: BTreeSet<_> = victims.iter().map(|victim| group.id(*victim)).collect();

    let mut probed = BTreeMap::<usize, Vec<_>>::new();
    let mut times = Vec::new();
    for period in 1..=4 * n as u64 {
        world.run_until(after(period), |step| {
            for id in probed.get(&step.member).into_iter().flatten() {
                if !step.machine.accusations(id).is_empty() && unnoticed.remove(id) {
                    times.push(periods(step.now - Time(0)));
                }
            }
            for output in step.outputs {
                if let OverlayOutput::Send { to, .. } = output
                    && unnoticed.contains(to)
                {
                    probed.entry(step.member).or_default().push(*to);
                }
            }
        });

        if unnoticed.is_empty() {
            break;
        }
    }

    times.extend(unnoticed.iter().map(|_| f64::INFINITY));
    times
}

/// Experiment 3: the time for an update to reach all members.
pub(super) fn infection(bench: &mut Bench<'_>) {
    let title = "Updates spread in logarithmic time";
    let mut chart = Chart::new("swim-infection", title, "members", "periods").logarithmic();

    let sizes = bench.sizes(&[8, 16, 56, 512, 16_384, 100_000]);
    for (done, n) in (0..).zip(sizes.iter().copied()) {
        let group = Group::new(n, Scheme::Simulated, bench.seed(0));
        let trials = bench.trials((20_000 / n as u64).clamp(1, 100));
        let runs = (0..trials).map(|trial| receipts(&group, bench.seed(trial), PAPER));
        let mut times: Vec<_> = runs.flatten().collect();
        let median = quantile(&mut times, 0.5);
        let last = quantile(&mut times, 1.0);
        let median_most = (n as f64).log2() * 0.7 + 1.0;
        let last_most = 3.0 * (n as f64).ln_1p();
        let (of_median, of_last) = match n {
            ..=56 => ("2 to 4", "about 6"),
            512 => ("backbone81: 6", "backbone81: 8"),
            _ => ("", ""),
        };

        let what = format!("periods until half of {n} members have the update, runs: {trials}");
        bench.figure(what, median, of_median, Target::AtMost(median_most));
        let what = "periods until all members have the update, in the slowest run";
        bench.figure(what, last, of_last, Target::AtMost(last_most));

        chart.point("half", n as f64, median);
        chart.point("the last", n as f64, last);
        chart.point("3 ln(n + 1)", n as f64, last_most);
        bench.progress(done + 1, sizes.len() as u64);
    }

    bench.chart(chart);
}

/// Changes one member's tags, and returns the number of periods until each other member learns of
/// it (infinity if it never does).
pub(super) fn receipts(group: &Group, seed: u64, parameters: Parameters<'_>) -> Vec<f64> {
    let n = group.directory().len();
    let source = group.id(0);
    let mut world = world(group, Links::LOCAL, seed, parameters);
    world.notice(0, tag("north"));

    let mut times = vec![f64::INFINITY; n];
    for period in 1..=60 {
        world.run_until(after(period), |step| {
            let has_news =
                || step.machine.peer(&source).and_then(|peer| peer.incarnation) > Some(0);
            if times[step.member].is_infinite() && has_news() {
                times[step.member] = periods(step.now - Time(0));
            }
        });
        if times[1..].iter().all(|time| time.is_finite()) {
            break;
        }
    }

    times.split_off(1)
}

/// Experiment 4: the duration of a suspicion.
pub(super) fn suspicion(bench: &mut Bench<'_>) {
    let mut chart = Chart::new(
        "swim-suspicion",
        "How long a suspicion lasts",
        "members",
        "periods",
    );
    for n in bench.sizes(&[8, 16, 32, 56]) {
        let lasted = first_trial(n, n - 1, bench.seed(0), PAPER);
        let exact = Target::near(3.0 * (n as f64).ln_1p(), 0.01);
        let what = format!("periods from suspicion until declared dead, {n} members");
        bench.figure(what, lasted, "3 ln(n + 1)", exact);
        chart.point("ours", n as f64, lasted);
    }
    bench.chart(chart);

    // With only four members, every live member eventually accuses the crashed one. The number of
    // accusers therefore equals the number of members that we leave running.
    let least = 10.0 * 5_f64.ln();
    let parameters = [("suspicion", 10), ("slowdown", 1), ("last_call", 0)];
    for accusers in 1..=3 {
        let lasted = first_trial(4, accusers, bench.seed(0), &parameters);
        let exact = 6.0 * least - 5.0 * least * (accusers as f64).ln() / 3_f64.ln();
        let what = format!("suspicion length with Lifeguard, suspicion=10, accusers: {accusers}");
        let paper = "max - (max - min) log(C + 1) / log(K + 1)";
        bench.figure(what, lasted, paper, Target::near(exact, 0.01));
    }
}

/// Returns for how many periods member 0 suspects the last member, if only the first `living`
/// members are running.
fn first_trial(n: usize, living: usize, seed: u64, parameters: Parameters<'_>) -> f64 {
    let group = Group::new(n, Scheme::Simulated, seed);
    let mut world = world(&group, Links::LOCAL, seed, parameters);
    (living..n).for_each(|member| world.crash(member));

    let mut began = None;
    let mut lasted = f64::NAN;
    world.run_until(after(150), |step| {
        if step.member == 0 && !step.machine.accusations(&group.id(n - 1)).is_empty() {
            let began = *began.get_or_insert(step.now);
            if verdicts(&group, step.outputs).any(|dead| dead == n - 1) {
                lasted = periods(step.now - began);
            }
        }
    });
    lasted
}

/// The number of members in figure 4 of the SWIM paper.
const JOINERS: usize = 17;
/// The number of protocol periods in figure 4 of the SWIM paper.
const JOIN_PERIODS: usize = 87;

/// Experiment 5: false failure detections under message loss.
pub(super) fn loss(bench: &mut Bench<'_>) {
    let n = bench.members(JOINERS);
    let title = "Members join while a tenth of all messages is lost";
    let mut chart = Chart::new("swim-loss", title, "period", "members that are left");

    let mut run = |bench: &mut Bench<'_>, line: &str, seeds: u64, parameters, loss| {
        let mut sizes = [0.0; JOIN_PERIODS];
        for trial in 0..seeds {
            let run = joins(n, bench.seed(trial), parameters, loss);
            for (sum, size) in sizes.iter_mut().zip(run) {
                *sum += size as f64;
            }
        }

        if !line.is_empty() {
            for (period, size) in (1..).zip(sizes) {
                chart.point(line, f64::from(period), size / seeds as f64);
            }
        }
        sizes[JOIN_PERIODS - 1]
    };

    let at_once = [PAPER, &[("suspicion", 0)]].concat();
    let seeds = bench.trials(100);
    let without = run(bench, "no suspicion", seeds, &at_once, 0.1) / seeds as f64;
    let what = format!("members of {n} not declared dead at 10 % loss, SWIM without suspicion");
    bench.figure(what, without, "4, or 2 by multicast", Target::None);

    let with = run(bench, "the paper's SWIM", seeds, PAPER, 0.1) / seeds as f64;
    bench.figure("with suspicion", with, "12", Target::AtLeast(without + 1.0));

    let seeds = bench.trials(1_000);
    let runs: [(_, _, Parameters<'_>, _); 3] = [
        ("our defaults", "10 % loss", &[], 0.1),
        ("", "10 % loss, indirect=1", &[("indirect", 1)], 0.1),
        ("", "20 % loss", &[], 0.2),
    ];
    for (done, (line, name, parameters, loss)) in (1..).zip(runs) {
        let deaths = (n as u64 * seeds) as f64 - run(bench, line, seeds, parameters, loss);
        let what = format!("members wrongly declared dead in {seeds} runs, our defaults, {name}");
        bench.figure(what, deaths, "", Target::AtMost(0.0));
        bench.progress(done, 3);
    }
    bench.chart(chart);
}

/// Adds a member in every second period, and returns the number of members after each period. The
/// fraction `loss` of all messages is lost, both on links and as datagrams. As in the paper, a
/// member is removed permanently once anyone declares it dead.
pub(super) fn joins(n: usize, seed: u64, parameters: Parameters<'_>, loss: f64) -> Vec<usize> {
    let group = Group::new(n, Scheme::Simulated, seed);
    let links = Links {
        datagram_loss: loss,
        link_loss: loss,
        ..Links::LOCAL
    };
    let mut world = World::new(&group, links, seed, |i| machine(&group, i, 0, parameters));

    let mut present = BTreeSet::new();
    let mut listed = BTreeSet::new();
    let mut sizes = Vec::new();
    for period in 0..JOIN_PERIODS {
        if period % 2 == 0 && period / 2 < n {
            present.insert(period / 2);
        }
        if present != listed {
            listed.difference(&present).for_each(|i| world.crash(*i));
            listed.clone_from(&present);
            let list: Vec<_> = listed.iter().map(|i| group.entry(*i)).collect();
            for member in &listed {
                world.input(*member, OverlayInput::Members(list.clone()));
            }
        }

        world.run_until(world.now() + PERIOD, |step| {
            if present.contains(&step.member) {
                for dead in verdicts(&group, step.outputs) {
                    present.remove(&dead);
                }
            }
        });
        sizes.push(present.len());
    }
    sizes
}
