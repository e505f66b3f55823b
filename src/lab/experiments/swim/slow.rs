//! Experiments 6 and 7: slow members, as in Lifeguard's experiment with repeated anomalies, and a
//! network whose latency changes.

use consortium_machine::{Span, Time};

use super::{PLAIN, Parameters, after, periods, sends, verdicts, world};
use crate::{Bench, Chart, Group, Links, Scheme, Target, metric, quantile};

/// The configurations that are compared. They are plain SWIM, SWIM with one Lifeguard extension at
/// a time, and SWIM with all three extensions. The last configuration also adds our own final ping
/// of a suspect (`last_call`).
#[rustfmt::skip]
const VARIANTS: [(&str, Parameters<'_>); 6] = [
    ("SWIM", PLAIN),
    ("+ local health", &[("confirmations", 0), ("buddy", 0), ("last_call", 0)]),
    ("+ confirmations", &[("slowdown", 1), ("buddy", 0), ("last_call", 0)]),
    ("+ buddy", &[("slowdown", 1), ("confirmations", 0), ("last_call", 0)]),
    ("Lifeguard", &[("last_call", 0)]),
    ("our defaults", &[]),
];
/// The durations for which a slow member's messages are delayed.
const STALLS_MS: [u64; 3] = [512, 8_192, 32_768];
/// The time between two stalls.
const FLOW: Span = Span::from_ms(16);

/// The totals over several simulations with slow members.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// How often a healthy member was declared dead.
    pub(super) wrong: u64,
    /// How often a healthy member was declared dead by another healthy member.
    pub(super) wrong_of_healthy: u64,
    messages: u64,
}

/// Experiment 6: false positives caused by slow members.
pub(super) fn members(bench: &mut Bench<'_>) {
    let n = bench.members(128);
    let group = Group::new(n, Scheme::Simulated, bench.seed(0));
    let title = "Healthy members declared dead";
    let mut chart = Chart::new("swim-lifeguard", title, "slow members", "wrong verdicts");

    let mut found = Vec::new();
    for (done, (name, parameters)) in (1..).zip(VARIANTS) {
        let mut tally = Tally::default();
        for slow in [1, 8, 32].into_iter().filter(|slow| 4 * slow <= n) {
            let before = tally.wrong;
            for stall in STALLS_MS.map(Span::from_ms) {
                let seed = bench.seed(stall.0 + slow as u64);
                stalls(&group, seed, parameters, slow, stall, &mut tally);
            }
            chart.point(name, slow as f64, (tally.wrong - before) as f64);
        }

        let what = format!("{name}: healthy members declared dead, {n} members");
        bench.report(what, tally.wrong as f64);
        let what = "  of which declared dead by a healthy member";
        bench.report(what, tally.wrong_of_healthy as f64);
        found.push(tally);
        bench.progress(done, VARIANTS.len() as u64 + 1);
    }
    bench.chart(chart);

    let plain = found[0];
    let lifeguard = found[4];
    let all = found[5];
    for (name, tally) in [("Lifeguard", lifeguard), ("our defaults", all)] {
        // Treat zero as one, to avoid dividing by it.
        let fewer = plain.wrong_of_healthy as f64 / tally.wrong_of_healthy.max(1) as f64;
        let what = format!("{name}: reduction factor for false positives at healthy members");
        bench.figure(what, fewer, "50 to 100", Target::AtLeast(100.0));
    }

    let more = 100.0 * all.messages as f64 / plain.messages as f64;
    let what = "messages sent with our default settings, in % of those sent by plain SWIM";
    bench.figure(what, more, "", Target::AtMost(110.0));

    let median = |parameters| {
        let verdict = |trial| first_verdict(&group, bench.seed(trial), parameters);
        let mut times: Vec<_> = (0..bench.trials(51)).map(verdict).collect();
        quantile(&mut times, 0.5)
    };
    let plain = median(PLAIN);
    let all = median(&[]);

    let what = "SWIM: median periods from a crash until first declared dead";
    bench.report(what, plain);
    let most = Target::AtMost(plain * 1.05);
    bench.figure("our defaults: the same", all, "unchanged", most);
}

/// Runs for 120 periods while repeatedly stalling the messages of the first `slow` members. Their
/// timers keep running.
pub(super) fn stalls(
    group: &Group,
    seed: u64,
    parameters: Parameters<'_>,
    slow: usize,
    stall: Span,
    tally: &mut Tally,
) {
    let mut world = world(group, Links::LOCAL, seed, parameters);
    while world.now() < after(120) {
        let until = world.now() + stall;
        (0..slow).for_each(|member| world.stall_until(member, until));
        world.run_until(until + FLOW, |step| {
            let wrong = verdicts(group, step.outputs).filter(|dead| *dead >= slow);
            let wrong = wrong.count() as u64;
            tally.wrong += wrong;
            if step.member >= slow {
                tally.wrong_of_healthy += wrong;
            }
            tally.messages += sends(step.outputs) as u64;
        });
    }
}

/// Crashes a member, and returns the number of periods until another member first declares it dead.
fn first_verdict(group: &Group, seed: u64, parameters: Parameters<'_>) -> f64 {
    let mut world = world(group, Links::LOCAL, seed, parameters);
    world.crash(0);

    let mut first = f64::INFINITY;
    while first.is_infinite() && world.now() < after(1_000) {
        world.run_until(world.now() + super::PERIOD, |step| {
            if verdicts(group, step.outputs).next().is_some() {
                first = first.min(periods(step.now - Time(0)));
            }
        });
    }
    first
}

/// Experiment 7: how the probe timeout adapts to the round-trip time.
pub(super) fn network(bench: &mut Bench<'_>) {
    let n = bench.members(16);
    let group = Group::new(n, Scheme::Simulated, bench.seed(0));
    let mut world = world(
        &group,
        Links::LOCAL,
        bench.seed(0),
        &[("timeout_min_ms", 0)],
    );
    let title = "The probe timeout adapts to the round-trip time";
    let mut chart = Chart::new("swim-timeout", title, "period", "milliseconds");

    let mut timeouts = Vec::new();
    for period in 0..500 {
        let trip_us = if (120..240).contains(&period) {
            50_000
        } else {
            1_000
        };
        world.links.delay_us = trip_us / 2..=trip_us / 2;
        world.run_until(after(period + 1), |_| {});
        timeouts.push(metric(world.machine(0), "probe_timeout_us") as f64 / 1e3);
        if period >= 20 && period % 4 == 0 {
            chart.point("timeout", period as f64, timeouts[period as usize]);
            chart.point("round trip", period as f64, trip_us as f64 / 1e3);
        }
    }

    for (period, trip) in [(119, 1.0), (239, 50.0)] {
        let what = format!("timeout in ms with round trips of {trip} ms");
        let target = Target::near(trip * 1.1, 0.1);
        bench.figure(what, timeouts[period], "99th percentile + 10 %", target);
    }

    let suspicions = (0..n).map(|i| metric(world.machine(i), "suspicions"));
    let what = format!("suspicions among {n} members when round trips rise from 1 to 50 ms");
    bench.figure(
        what,
        suspicions.sum::<u64>() as f64,
        "",
        Target::AtMost(0.0),
    );

    let back = timeouts[240..].iter().position(|timeout| *timeout < 2.0);
    let back = back.map_or(f64::INFINITY, |probes| probes as f64 + 1.0);
    let what = "probes until the timeout recovers after round trips fall";
    bench.figure(what, back, "", Target::AtMost(200.0));
    bench.chart(chart);
}
