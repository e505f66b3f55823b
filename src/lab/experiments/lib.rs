//! The laboratory, which reproduces the experiments of the overlays' papers at their original
//! scale.
//!
//! It runs the production overlay code without a ledger, in a simulated network, and reports each
//! measurement next to the published one. All results except CPU time and memory are determined by
//! the seed. To simulate whole ledgers under faults, see `sim`.

pub mod basalt;
pub mod brahms;
mod chart;
mod figure;
#[cfg(test)]
mod full_gossip_tests;
mod group;
pub mod hyparview;
pub mod plumtree;
pub mod swim;
mod world;

use consortium_machine::Span;
use consortium_overlays::Overlay;

pub use self::chart::Chart;
pub use self::figure::{Figure, Target};
pub(crate) use self::group::{Group, Scheme};
pub(crate) use self::world::{Links, World};

/// The number of progress steps per experiment.
pub const STEPS: u64 = 1_000;

/// One experiment with an overlay.
#[derive(Debug)]
pub struct Experiment {
    /// The number that `--experiment` selects. It is unique across all overlays.
    pub number: u32,
    /// A short description of what it measures.
    pub title: &'static str,
    /// Runs the experiment and records its results.
    pub(crate) run: fn(&mut Bench<'_>),
}

/// The limits that scale the experiments down, and the random seed for the experiments.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed for all randomness.
    pub seed: u64,
    /// The maximum number of members in an experiment.
    pub members_max: usize,
    /// The maximum number of trials or seeds per measurement.
    pub trials_max: u64,
}

/// The results of a run of experiments.
#[derive(Debug, Default)]
pub struct Findings {
    /// The measurements, in the order in which they were taken.
    pub figures: Vec<Figure>,
    /// The charts, which have unique names.
    pub charts: Vec<Chart>,
}

/// Runs `experiments` in order. `progress` is called with the number of steps completed so far,
/// where each experiment counts as [`STEPS`] steps.
pub fn run(
    experiments: &[&Experiment],
    options: Options,
    progress: &mut dyn FnMut(u64),
) -> Findings {
    let mut bench = Bench {
        options,
        experiment: 0,
        steps_before: 0,
        findings: Findings::default(),
        progress,
    };

    for experiment in experiments {
        bench.experiment = experiment.number;
        (experiment.run)(&mut bench);
        bench.progress(1, 1);
        bench.steps_before += STEPS;
    }

    bench.findings
}

/// The context of a running experiment, which supplies its limits and collects its results.
pub(crate) struct Bench<'a> {
    options: Options,
    experiment: u32,
    steps_before: u64,
    findings: Findings,
    progress: &'a mut dyn FnMut(u64),
}

impl Bench<'_> {
    /// Returns the seed for one trial, derived from the run's seed.
    pub(crate) fn seed(&self, trial: u64) -> u64 {
        self.options.seed.wrapping_mul(1 << 32 | 1) ^ trial
    }

    /// Caps an experiment's full number of members at the configured maximum.
    pub(crate) fn members(&self, full: usize) -> usize {
        full.min(self.options.members_max)
    }

    /// Caps each of an experiment's member counts, which must be in ascending order, at the
    /// configured maximum. Removes the resulting duplicates.
    pub(crate) fn sizes(&self, full: &[usize]) -> Vec<usize> {
        let mut sizes: Vec<_> = full.iter().map(|full| self.members(*full)).collect();
        sizes.dedup();
        sizes
    }

    /// Caps an experiment's full number of trials at the configured maximum.
    pub(crate) fn trials(&self, full: u64) -> u64 {
        full.min(self.options.trials_max)
    }

    /// Records a measurement. The description `what` should include the number of simulated
    /// members. `paper` is the published value, and may be empty.
    pub(crate) fn figure(&mut self, what: impl Into<String>, ours: f64, paper: &str, to: Target) {
        let figure = Figure::new(self.experiment, what.into(), ours, paper, to);
        self.findings.figures.push(figure);
    }

    /// Records a measurement that has neither a published value nor a target.
    pub(crate) fn report(&mut self, what: impl Into<String>, ours: f64) {
        self.figure(what, ours, "", Target::None);
    }

    /// Records a chart.
    pub(crate) fn chart(&mut self, chart: Chart) {
        self.findings.charts.push(chart);
    }

    /// Reports that `done` of `total` parts of the current experiment are complete.
    pub(crate) fn progress(&mut self, done: u64, total: u64) {
        let steps = done.min(total) * STEPS / total.max(1);
        (self.progress)(self.steps_before + steps);
    }
}

pub(crate) const fn seconds(count: u64) -> Span {
    Span::from_ms(1_000 * count)
}

/// Returns the value of an overlay's named counter or gauge.
pub(crate) fn metric(overlay: &impl Overlay, name: &str) -> u64 {
    let report = overlay.report();
    let mut all = report.counters.iter().chain(&report.gauges);
    let found = all.find_map(|(other, value)| (*other == name).then_some(*value));
    found.expect("the overlay must report a counter or gauge with this name")
}

/// Returns the mean of `values`, or NaN if there are none.
pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// Sorts the values and returns a quantile (0.5 is the median) by the nearest-rank method.
pub(crate) fn quantile(values: &mut [f64], share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    let rank = (values.len() as f64 * share).ceil() as usize;
    values.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}

/// Returns the CPU time that this thread has used, in seconds.
pub(crate) fn processor_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Returns this process's peak resident memory in MiB, or NaN if the system does not report it.
pub(crate) fn peak_mib() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kib.map_or(f64::NAN, |kib| kib / 1024.0)
}
