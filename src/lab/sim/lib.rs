//! A deterministic simulator that runs a whole ledger in one thread, with virtual time and injected
//! faults.
//!
//! The simulated members use the same state machines as a real member, but the simulator replaces
//! their threads, sockets, disks and clocks. The code calls one run a `World`. A run has a phase
//! with faults, followed by a calm phase in which the ledger must recover. *Oracles* check the
//! safety and liveness properties throughout. The approach follows TigerBeetle's VOPR and
//! FoundationDB's simulation testing.
//!
//! All randomness comes from the seed, so the same seed and source code produce the same history on
//! every machine and in every build. A [`Report`] contains a digest of all events, which shows
//! whether two runs were the same. It also gives the command that replays each violation.
//!
//! The members run `kv`, or the application of a [`Subject`].

mod actors;
mod audit;
mod disks;
mod event_queue;
mod faults;
mod links;
#[cfg(any(test, feature = "plants"))]
mod mutant_hunt;
mod oracles;
mod rng;
pub mod scale;
mod setting;
mod shrink;
mod simulation;
mod transport;
mod twins;
pub mod user;
mod villain;
mod workload;
mod world;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use consortium_machine::mutants::{self, Mutant};
/// The registry through which [`user::register`] works.
pub use inventory;
use serde::Serialize;

pub use self::faults::{Fault, Faults, ParseFaultsError};
#[cfg(any(test, feature = "plants"))]
pub use self::mutant_hunt::{Hunt, Prey, hunt};
pub use self::rng::Rng;
pub use self::shrink::shrink;
pub use self::simulation::Simulation;
pub use self::twins::{TWINS_ROUNDS_MAX, TwinsReport, run_twins};
pub use self::villain::{UnknownVillain, VillainKind};
pub use self::workload::{ExecutedBlock, Findings, Founding, Registration, Subject, Workload};

/// The parameters of a simulation.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed from which all random choices are derived.
    pub seed: u64,
    /// The number of founding members.
    pub members: usize,
    /// The maximum number of events in the phase with faults. The calm phase follows in any case.
    pub steps: u64,
    /// The kinds of fault that may be injected.
    pub faults: Faults,
    /// The intensity of the faults in percent. A lower value makes them rarer and weaker.
    pub strength: u64,
    /// The number of blocks after which the next view begins, or 0 to disable rotation.
    pub rotation_blocks: u32,
    /// The number of membership changes to attempt, such as joins and exclusions. With `None` the
    /// seed decides, and usually chooses 0.
    pub membership: Option<u32>,
    /// Whether the committee is a random sample of the members. This needs five or more members.
    pub sample: bool,
    /// The number of blocks between checkpoints, which also prune the log, or 0 for no checkpoints.
    pub checkpoint_blocks: u32,
    /// The number of new members that start together after the log is first pruned, and so must
    /// fetch a snapshot. It only has an effect with checkpoints. With `None` the seed decides, and
    /// usually chooses 0.
    pub joiners: Option<u32>,
    /// Makes exactly one founder Byzantine with this strategy, instead of letting the seed decide.
    pub villain: Option<VillainKind>,
    /// The protocol by which all members agree that a block is final. It is named as in a genesis
    /// file, and `None` selects the default.
    pub group_engine: Option<String>,
    /// The protocol by which the committee orders blocks. It is named as in a genesis file, and
    /// `None` selects the default.
    pub committee_engine: Option<String>,
    /// The application and its workload. With `None`, the ledger runs `kv`.
    pub application: Option<Subject>,
    /// The format with which the ledger is founded. With `None`, the seed chooses one for `kv`, and
    /// other applications get the newest.
    pub format: Option<u8>,
    /// The gossip protocols (overlays), named as in a member's settings. They are assigned to the
    /// machines in turn, and an empty list selects the default.
    pub overlays: Vec<String>,
    /// The number of machines that follow the ledger without being members. With `None` the seed
    /// chooses 0 or 1.
    pub observers: Option<u32>,
    /// Whether the operators upgrade the ledger to a made-up format and a new revision of its
    /// application. By default, the ledger is then founded with format 2, 3 or the previous one.
    pub upgrade: bool,
    /// A bug to inject into the members, to test the oracles. It needs the feature `plants`.
    pub plant: Option<Mutant>,
}

impl Options {
    /// Returns the command that replays this run.
    pub fn replay(&self) -> String {
        let Self {
            seed,
            members,
            steps,
            faults,
            strength,
            rotation_blocks,
            membership,
            sample,
            checkpoint_blocks,
            joiners,
            villain,
            group_engine,
            committee_engine,
            application,
            format,
            overlays,
            observers,
            upgrade,
            plant,
        } = self;
        let mut replay = format!(
            "consortium simulate --seed {seed} --members {members} --steps {steps} \
             --faults {faults}"
        );

        if *strength != 100 {
            replay += &format!(" --strength {strength}");
        }
        if *rotation_blocks > 0 {
            replay += &format!(" --rotation-blocks {rotation_blocks}");
        }
        if let Some(acts) = membership {
            replay += &format!(" --membership {acts}");
        }
        if *sample {
            replay += " --sample";
        }
        if *checkpoint_blocks > 0 {
            replay += &format!(" --checkpoint-blocks {checkpoint_blocks}");
        }
        if let Some(joiners) = joiners {
            replay += &format!(" --joiners {joiners}");
        }
        if let Some(villain) = villain {
            replay += &format!(" --villain {villain}");
        }
        if let Some(engine) = committee_engine {
            replay += &format!(" --committee-engine {engine}");
        }
        if let Some(engine) = group_engine {
            replay += &format!(" --group-engine {engine}");
        }
        for overlay in overlays {
            replay += &format!(" --overlay {overlay}");
        }
        if let Some(observers) = observers {
            replay += &format!(" --observers {observers}");
        }
        if let Some(format) = format {
            replay += &format!(" --format {format}");
        }
        if *upgrade {
            replay += " --upgrade";
        }
        if let Some(subject) = application {
            replay += &format!(" --application {}", subject.name());
        }
        if let Some(plant) = plant {
            replay += &format!(" --plant {}", plant.name());
        }

        replay
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            seed: 0,
            members: 4,
            steps: 400_000,
            faults: Faults::all(),
            strength: 100,
            rotation_blocks: 0,
            membership: None,
            sample: false,
            checkpoint_blocks: 0,
            joiners: None,
            villain: None,
            group_engine: None,
            committee_engine: None,
            application: None,
            format: None,
            overlays: Vec::new(),
            observers: None,
            upgrade: false,
            plant: None,
        }
    }
}

/// A property that an oracle found to be violated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The seed of the run in which the violation happened.
    pub seed: u64,
    /// The name of the oracle, for example `agreement` or `liveness`.
    pub oracle: String,
    /// A description of what happened.
    pub what: String,
    /// The command that reproduces the violation.
    pub replay: String,
}

/// The result of one simulation run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// The seed of the simulation.
    pub seed: u64,
    /// The number of events that were processed.
    pub steps: u64,
    /// The virtual time that passed.
    pub simulated_seconds: f64,
    /// The real time that the run took.
    pub wall_seconds: f64,
    /// The processor time that the run took, or the real time if the system does not report it.
    pub cpu_seconds: f64,
    /// The number of injected faults, not counting lost, duplicated or reordered frames.
    pub fault_events: u64,
    /// The height of the last block.
    pub blocks: u64,
    /// The highest leader term (regency) that a correct member entered.
    pub regencies: u64,
    /// The number of views (committee epochs), including the first.
    pub views: u64,
    /// How often each kind of fault or other notable event occurred.
    pub faults: BTreeMap<&'static str, u64>,
    /// The violations that the oracles found, in order.
    pub violations: Vec<Violation>,
    /// A digest of all events. Two runs with the same digest had the same history.
    pub audit: String,
}

/// The combined result of several simulation runs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Summary {
    /// The number of runs.
    pub seeds: u64,
    /// The seed of the first run. The other runs use consecutive seeds after it.
    pub first: u64,
    /// The total number of blocks.
    pub blocks: u64,
    /// The total virtual time that passed.
    pub simulated_seconds: f64,
    /// The real time that the runs took together.
    pub wall_seconds: f64,
    /// The number of threads that were used.
    pub cores: usize,
    /// How often each kind of fault or other notable event occurred in all runs.
    pub faults: BTreeMap<&'static str, u64>,
    /// The speed of the simulation, if any run was busy enough to be measured.
    pub speed: Option<Speed>,
    /// The violations of all runs, ordered by seed.
    pub violations: Vec<Violation>,
}

/// The ratio of simulated time to processor time on one core. An idle run would inflate the figure,
/// so a run counts only if it has at least [`Speed::BLOCKS_MIN`] blocks and [`Speed::FAULTS_MIN`]
/// faults.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Speed {
    /// The number of runs that were measured.
    pub seeds: u64,
    /// Simulated seconds per second of processor time.
    pub times: f64,
}

impl Speed {
    /// The number of blocks that a simulation run needs in order to be measured.
    pub const BLOCKS_MIN: u64 = 200;
    /// The number of injected faults that a simulation run needs in order to be measured.
    pub const FAULTS_MIN: u64 = 30;

    fn of(reports: &[Report]) -> Option<Self> {
        let counts = |report: &&Report| {
            report.blocks >= Self::BLOCKS_MIN && report.fault_events >= Self::FAULTS_MIN
        };
        let counted: Vec<&Report> = reports.iter().filter(counts).collect();
        let simulated: f64 = counted.iter().map(|report| report.simulated_seconds).sum();
        let spent: f64 = counted.iter().map(|report| report.cpu_seconds).sum();
        (spent > 0.0).then(|| Self {
            seeds: counted.len() as u64,
            times: simulated / spent,
        })
    }
}

/// Returns the processor time of this thread in seconds, if the system reports it.
fn cpu_seconds() -> Option<f64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    let nanoseconds: f64 = text.split(' ').next()?.parse().ok()?;
    Some(nanoseconds / 1e9)
}

/// Performs one simulation run and returns its report.
pub fn run(options: &Options) -> Report {
    let start = Instant::now();
    let spent = cpu_seconds();

    mutants::plant(options.plant);
    let mut report = Simulation::new(options).run();
    mutants::plant(None);

    report.wall_seconds = start.elapsed().as_secs_f64();
    let spent = spent.and_then(|spent| Some(cpu_seconds()? - spent));
    report.cpu_seconds = spent.unwrap_or(report.wall_seconds);
    report
}

/// Runs `job` for every number below `count` on `threads` threads (at least one). Passes each
/// result to `collect` as soon as it is ready, so the results arrive in any order.
fn in_parallel<T>(
    count: u64,
    threads: usize,
    job: impl Fn(u64) -> T + Sync,
    collect: impl FnMut(T) + Send,
) {
    let next = AtomicU64::new(0);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < count);
    let collect = Mutex::new(collect);

    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while let Some(number) = take() {
                    let result = job(number);
                    collect.lock().unwrap_or_else(PoisonError::into_inner)(result);
                }
            });
        }
    });
}

/// Performs `count` simulation runs with consecutive seeds from `options.seed`, on `threads`
/// threads. Calls `progress` after each run.
pub fn run_many(
    options: &Options,
    count: u64,
    threads: usize,
    progress: &(dyn Fn(&Report) + Sync),
) -> Summary {
    let start = Instant::now();
    let cores = threads.max(1);
    let run_one = |turn| {
        let report = run(&Options {
            seed: options.seed.wrapping_add(turn),
            ..options.clone()
        });
        progress(&report);
        report
    };

    let mut reports = Vec::new();
    in_parallel(count, cores, run_one, |report| reports.push(report));
    reports.sort_by_key(|report| report.seed);

    let mut faults = BTreeMap::new();
    for (kind, times) in reports.iter().flat_map(|report| &report.faults) {
        *faults.entry(*kind).or_default() += times;
    }
    Summary {
        speed: Speed::of(&reports),
        faults,
        seeds: count,
        first: options.seed,
        blocks: reports.iter().map(|report| report.blocks).sum(),
        simulated_seconds: reports.iter().map(|report| report.simulated_seconds).sum(),
        wall_seconds: start.elapsed().as_secs_f64(),
        cores,
        violations: reports
            .into_iter()
            .flat_map(|report| report.violations)
            .collect(),
    }
}
