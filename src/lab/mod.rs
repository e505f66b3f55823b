//! The laboratory: the overlays that members run, in worlds as large as those of their papers.
//!
//! In: experiments and a seed. Out: figures beside the papers' and their targets, and charts.
//! Holds: the machines are the node's; all but times and memory follows from the seed; a figure
//! that misses its target is reported like any other.
//! Elsewhere: flags and printing (`cli`), whole ledgers under faults (`sim`).

pub(crate) mod basalt;
pub(crate) mod brahms;
mod chart;
mod figure;
mod group;
pub(crate) mod hyparview;
pub(crate) mod plumtree;
pub(crate) mod swim;
mod world;

pub(crate) use self::chart::Chart;
pub(crate) use self::figure::{Figure, Target};
pub(crate) use self::group::{Group, Scheme};
pub(crate) use self::world::{Links, World};

/// Steps of progress that each experiment counts for.
pub(crate) const STEPS: u64 = 1_000;

/// One experiment with an overlay.
#[derive(Debug)]
pub(crate) struct Experiment {
    /// What `--experiment` calls it; no two overlays share one.
    pub(crate) number: u32,
    /// What it measures, in a few words.
    pub(crate) title: &'static str,
    /// Runs it.
    pub(crate) run: fn(&mut Bench<'_>),
}

/// How much of the papers' experiments is run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// Where all chance comes from.
    pub(crate) seed: u64,
    /// No world has more members.
    pub(crate) members_max: usize,
    /// No figure is of more trials or seeds.
    pub(crate) trials_max: u64,
}

/// What experiments found.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// In the order in which they were measured.
    pub(crate) figures: Vec<Figure>,
    /// Each has a name of its own.
    pub(crate) charts: Vec<Chart>,
}

/// Runs `experiments` in turn; `progress` is told how many of [`STEPS`] for each are done.
pub(crate) fn run(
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

/// Where an experiment learns how large it may be, and leaves what it finds.
pub(crate) struct Bench<'a> {
    options: Options,
    experiment: u32,
    steps_before: u64,
    findings: Findings,
    progress: &'a mut dyn FnMut(u64),
}

impl Bench<'_> {
    /// The seed of one trial; other trials and other runs have others.
    pub(crate) fn seed(&self, trial: u64) -> u64 {
        self.options.seed.wrapping_mul(1 << 32 | 1) ^ trial
    }

    /// The size of a world that has `full` members at full size.
    pub(crate) fn members(&self, full: usize) -> usize {
        full.min(self.options.members_max)
    }

    /// [`Bench::members`] of each of `full`, which rise; no size comes twice.
    pub(crate) fn sizes(&self, full: &[usize]) -> Vec<usize> {
        let mut sizes: Vec<_> = full.iter().map(|full| self.members(*full)).collect();
        sizes.dedup();
        sizes
    }

    /// The trials of a figure that has `full` of them at full size.
    pub(crate) fn trials(&self, full: u64) -> u64 {
        full.min(self.options.trials_max)
    }

    /// Reports a figure. `what` names the size that was run; `paper` is what the paper or another
    /// implementation has, and may be empty.
    pub(crate) fn figure(&mut self, what: impl Into<String>, ours: f64, paper: &str, to: Target) {
        let figure = Figure::new(self.experiment, what.into(), ours, paper, to);
        self.findings.figures.push(figure);
    }

    /// Leaves a chart.
    pub(crate) fn chart(&mut self, chart: Chart) {
        self.findings.charts.push(chart);
    }

    /// Says that `done` of `total` parts of this experiment are done.
    pub(crate) fn progress(&mut self, done: u64, total: u64) {
        let steps = done.min(total) * STEPS / total.max(1);
        (self.progress)(self.steps_before + steps);
    }
}

/// The mean of `values`; of none it is no number, which meets no target.
pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// The least of `values` that `share` of them do not exceed; it sorts them.
pub(crate) fn quantile(values: &mut [f64], share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    let rank = (values.len() as f64 * share).ceil() as usize;
    values.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}

/// The processor time that this thread has used, in seconds.
pub(crate) fn processor_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The most memory that this process ever held, in MiB; no number where the system does not tell.
pub(crate) fn peak_mib() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kib.map_or(f64::NAN, |kib| kib / 1024.0)
}
