//! Experiments 8 to 10: the CPU time and memory that `swim` uses.
//!
//! These results depend on the machine, so a seed does not reproduce them. A simulation runs on one
//! thread and is measured by that thread's CPU time. Single steps are measured by the wall clock,
//! and their median is reported.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::Time;
use consortium_overlays::swim::Swim;
use consortium_overlays::{Overlay, OverlayInput, OverlayOutput};

use super::{PERIOD, after, machine, tag, world};
use crate::{Bench, Chart, Group, Links, Scheme, Target};
use crate::{peak_mib, processor_seconds, quantile};

/// Experiment 8: the time and memory needed to start a large number of members.
pub(super) fn forming(bench: &mut Bench<'_>) {
    let n = bench.members(16_384);
    let seed = bench.seed(0);
    let start = processor_seconds();
    let group = Group::new(n, Scheme::Ed25519, seed);
    let mut world = world(&group, Links::LOCAL, seed, &[]);

    let mut has_probed = vec![None; n];
    let mut is_answered = vec![false; n];
    world.run_until(after(2), |step| {
        let first = &mut has_probed[step.member];
        // At the start of a protocol period, the overlay sends one probe and arms two timers.
        if first.is_none() && step.outputs.len() == 3 {
            *first = sent(step.outputs).map(|(to, _)| to);
        }
        let peer = first.and_then(|target| step.machine.peer(&target));
        is_answered[step.member] |= peer.is_some_and(|peer| peer.round_trip.is_some());
    });

    let what = format!("seconds for {n} members to create real keys, load the list and probe");
    bench.figure(what, processor_seconds() - start, "", Target::AtMost(10.0));
    let unanswered = is_answered.iter().filter(|answered| !**answered).count() as f64;
    let what = "members whose first probe got no ack";
    bench.figure(what, unanswered, "", Target::AtMost(0.0));

    // A member uses memory only for peers whose state differs from the shared member list. To
    // measure that memory, crash some members and wait until all others have noticed.
    drop(world);
    let group = Group::new(n, Scheme::Simulated, seed);
    let mut world = super::world(&group, Links::LOCAL, seed, &[]);
    let crashed = (n / 8).min(16);
    (0..crashed).for_each(|member| world.crash(member));

    let mut unknown = crashed * (n - crashed);
    while unknown > 0 && world.now() < after(300) {
        world.run_until(world.now() + PERIOD, |step| {
            let known = super::verdicts(&group, step.outputs).filter(|dead| *dead < crashed);
            unknown -= known.count();
        });
        bench.progress(world.now().0, after(80).0);
    }

    let what = format!("periods until all {n} members declare {crashed} crashed members dead");
    bench.report(what, super::periods(world.now() - Time(0)));
    let what = "peak memory of this process so far, in MiB";
    let paper = "backbone81: 396 at 1,024";
    bench.figure(what, peak_mib(), paper, Target::AtMost(4_096.0));
}

/// Returns the first message in `outputs`.
fn sent(outputs: &[OverlayOutput]) -> Option<(MemberId, Bytes)> {
    outputs.iter().find_map(|output| {
        let OverlayOutput::Send { to, bytes } = output else {
            return None;
        };
        Some((*to, bytes.clone()))
    })
}

/// Members that exchange messages directly, so that each step can be timed.
struct Stopwatch {
    group: Group,
    machines: Vec<Swim>,
    /// The id of the period timer.
    timer: u64,
    now: Time,
    out: Vec<OverlayOutput>,
}

impl Stopwatch {
    fn new(n: usize, scheme: Scheme, seed: u64) -> Self {
        let group = Group::new(n, scheme, seed);
        let mut out = Vec::new();
        let make = |i| {
            let mut swim = machine(&group, i, 0, &[("pull_periods", 0)]);
            swim.list(Time(0), Arc::clone(group.directory()), &mut out);
            swim
        };
        let machines = (0..n).map(make).collect();

        let Some(OverlayOutput::Arm { timer, .. }) = out.pop() else {
            unreachable!("loading the member list must start the period timer");
        };

        Self {
            group,
            machines,
            timer,
            now: Time(0),
            out,
        }
    }

    /// Runs one step, and returns its duration in nanoseconds and the first message that it sent.
    fn step(&mut self, member: usize, input: OverlayInput) -> (f64, Option<(MemberId, Bytes)>) {
        self.out.clear();
        let start = Instant::now();
        self.machines[member].handle(self.now, input, &mut self.out);
        (start.elapsed().as_nanos() as f64, sent(&self.out))
    }

    /// Makes member 0 probe a peer. Returns the duration in nanoseconds of three steps: starting
    /// the period, sending the ack and processing the ack.
    fn probe(&mut self) -> [f64; 3] {
        self.now = self.now + PERIOD;

        let (begin_ns, ping) = self.step(0, OverlayInput::Timer(self.timer));
        let (target, bytes) = ping.expect("a period must begin with a probe");

        let from = self.group.id(0);
        let place = self.group.directory().below(&target);
        let (answer_ns, ack) = self.step(place, OverlayInput::Message { from, bytes });
        let (_, bytes) = ack.expect("a probe must be answered");

        let from = target;
        let (finish_ns, _) = self.step(0, OverlayInput::Message { from, bytes });
        [begin_ns, answer_ns, finish_ns]
    }

    /// Makes every other member change its tags and send the update to member 0. Returns how many
    /// nanoseconds member 0 took to process each update.
    fn fill_queue(&mut self) -> Vec<f64> {
        let n = self.machines.len();
        let tell = |i: usize| {
            self.machines[i].notice(self.now, tag("north"), &mut self.out);
            let (_, ping) = self.step(i, OverlayInput::Timer(self.timer));
            let (_, bytes) = ping.expect("a period must begin with a probe");
            let from = self.group.id(i);
            self.step(0, OverlayInput::Message { from, bytes }).0
        };
        (1..n).map(tell).collect()
    }
}

/// Experiment 9: the CPU time of single steps.
pub(super) fn steps(bench: &mut Bench<'_>) {
    let title = "CPU time per step";
    let mut chart = Chart::new("swim-steps", title, "members", "nanoseconds").logarithmic();
    let sizes = bench.sizes(&[128, 1_024, 16_384]);
    let probes = bench.trials(5_000);
    for n in sizes.iter().copied() {
        let mut watch = Stopwatch::new(n, Scheme::Simulated, bench.seed(0));
        let quiet: Vec<_> = (0..probes).map(|_| watch.probe()).collect();
        let mut news = watch.fill_queue();
        // Limit the number of probes, so that the queue of updates to gossip is still full at the
        // end.
        let full: Vec<_> = (0..probes.min(n as u64)).map(|_| watch.probe()).collect();

        let median = |probes: &[[f64; 3]], step: usize| {
            let mut times: Vec<_> = probes.iter().map(|probe| probe[step]).collect();
            quantile(&mut times, 0.5)
        };
        for (name, nanoseconds, theirs) in [
            ("start a period", median(&quiet, 0), Some(77.0 + 94.0)),
            ("ack a probe", median(&quiet, 1), Some(87.0)),
            ("process an ack", median(&quiet, 2), Some(56.0)),
            (
                "merge an update, ack",
                quantile(&mut news, 0.5),
                Some(87.0 + 157.0),
            ),
            ("probe, full queue", median(&full, 0), None),
        ] {
            chart.point(name, n as f64, nanoseconds);
            let paper = theirs.map(|theirs| format!("backbone81: {theirs}"));
            let target = theirs.map_or(Target::None, Target::AtMost);
            if Some(&n) == sizes.last() {
                let what = format!("ns to {name}, {n} members");
                bench.figure(what, nanoseconds, &paper.unwrap_or_default(), target);
            }
        }

        let mut all: Vec<_> = full.into_iter().flatten().chain(news).collect();
        let what = format!("microseconds per step, 99th percentile, {n} updates queued");
        let slowest = quantile(&mut all, 0.99) / 1e3;
        bench.figure(what, slowest, "", Target::AtMost(100.0));
    }
    bench.chart(chart);

    let mut real = Stopwatch::new(bench.members(1_024), Scheme::Ed25519, bench.seed(0));
    let what = "ns to apply an update and send an ack, with a real signature";
    bench.report(what, quantile(&mut real.fill_queue(), 0.5));
}

/// Experiment 10: the speed of the simulation.
pub(super) fn speed(bench: &mut Bench<'_>) {
    let n = bench.members(16_384);
    let seed = bench.seed(0);
    let rate = |scheme, has_news| 20.0 * n as f64 / seconds(n, 20, scheme, has_news, seed);

    let quiet = rate(Scheme::Simulated, false);
    let what = format!("probe periods per second, summed over {n} members, simulated signatures");
    bench.figure(what, quiet, "backbone81: 1,100", Target::AtLeast(200_000.0));
    bench.figure(
        "probe periods per second, compared with the goal",
        quiet,
        "",
        Target::AtLeast(1e6),
    );

    let what = "periods per second, real signatures, no updates to sign";
    bench.report(what, rate(Scheme::Ed25519, false));
    bench.progress(1, 8);

    let what = "periods per second, simulated signatures, an update every fourth period";
    let least = Target::AtLeast(200_000.0);
    bench.figure(what, rate(Scheme::Simulated, true), "", least);
    let what = "periods per second, real signatures, an update every fourth period";
    bench.report(what, rate(Scheme::Ed25519, true));
    bench.progress(2, 8);

    let n = bench.members(100_000);
    let seconds = seconds(n, 100, Scheme::Simulated, false, seed);
    let what = format!("seconds for 100 periods of {n} members");
    bench.figure(what, seconds, "", Target::AtMost(60.0));
}

/// Returns the CPU time needed to simulate `periods` periods.
fn seconds(n: usize, periods: u64, scheme: Scheme, has_news: bool, seed: u64) -> f64 {
    let mut world = world(&Group::new(n, scheme, seed), Links::LOCAL, seed, &[]);

    let start = processor_seconds();
    for period in 0..periods {
        if has_news && period % 4 == 0 {
            let member = period as usize % n;
            world.notice(member, tag("north"));
        }
        world.run_until(after(period + 1), |_| {});
    }
    processor_seconds() - start
}
