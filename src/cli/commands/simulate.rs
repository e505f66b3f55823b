//! The `simulate` command, which runs the simulator and prints its report.
//!
//! A violation exits with status 4 and prints the command that replays it. See
//! `src/lab/sim/README.md`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Mutex;

use clap::Args;
use consortium_blocks::GENESIS_VERSION;
use consortium_machine::mutants::Mutant;
use consortium_sim::user::Coverage;
use consortium_sim::{
    Faults, Options, Report, Speed, Subject, Summary, TwinsReport, VillainKind, Violation,
};

use crate::shared::engines::Role;
use crate::shared::plugins;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, Output, pairs, warn};
use crate::shell::program;

/// The application that the simulator runs without a workload.
const KV: &str = "kv";
/// The typical number of simulation runs that `--shrink` needs, used to scale the progress bar.
const SHRINK_RUNS: u64 = 50;
/// The maximum number of members and observers. It leaves room for members that join later, because
/// the simulator tracks all machines in a 128-bit set.
const MACHINES_MAX: usize = 108;
/// The `--plant` value that injects each of the deliberate bugs in turn.
#[cfg(feature = "plants")]
const EVERY_PLANT: &str = "all";
#[cfg(feature = "plants")]
const HUNT_SEEDS: u64 = 200;

/// The arguments of `simulate`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SimulateArgs {
    /// Run one simulation with this seed
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run this many simulations with consecutive seeds
    #[arg(long)]
    pub(crate) seeds: Option<u64>,
    /// The first seed for --seeds
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// The number of founding members
    #[arg(long, default_value_t = 4)]
    members: u16,
    /// The maximum number of events in the phase with faults
    #[arg(long, default_value_t = 400_000)]
    steps: u64,
    /// The faults to inject: `all`, `none`, or a comma-separated list of names
    #[arg(long, value_name = "NAMES")]
    faults: Option<String>,
    /// The intensity of the faults; a lower value makes them rarer and weaker
    #[arg(long, value_name = "PERCENT", default_value_t = 100,
          value_parser = clap::value_parser!(u64).range(1..=100))]
    strength: u64,
    /// Start a new view after this many blocks (at least 8, or 0 for never)
    #[arg(long, default_value_t = 0, value_name = "N")]
    rotation_blocks: u32,
    /// Attempt this many membership changes, such as joins and removals; by default the seed
    /// decides
    #[arg(long, value_name = "N")]
    membership: Option<u32>,
    /// Draw the committee as a random sample of the members (needs --members 5 to 9)
    #[arg(long, conflicts_with = "membership")]
    sample: bool,
    /// Take a checkpoint and prune after this many blocks (at least 8, or 0 for never)
    #[arg(long, default_value_t = 0, value_name = "N")]
    checkpoint_blocks: u32,
    /// Add this many new members (at most 16) after the first pruning; by default the seed decides
    #[arg(long, value_name = "N", requires = "checkpoint_blocks",
          value_parser = clap::value_parser!(u32).range(0..=16))]
    joiners: Option<u32>,
    /// Make one member Byzantine in this way, instead of letting the seed decide
    #[arg(long, value_name = "NAME")]
    villain: Option<String>,
    /// The engine with which all members confirm blocks, with any parameters
    #[arg(long, value_name = "CHOICE", conflicts_with = "twins")]
    group_engine: Option<String>,
    /// The engine with which the committee orders blocks, with any parameters
    #[arg(long, value_name = "ENGINE")]
    committee_engine: Option<String>,
    /// The application; with `records`, the ledger has the newest format and clients use spaces,
    /// names and votes
    #[arg(long, default_value = default_application(), value_parser = applications())]
    application: String,
    /// Found the ledger with this format; by default the seed decides for `kv`
    #[arg(long, value_name = "N", conflicts_with = "twins",
          value_parser = clap::value_parser!(u8).range(1..=i64::from(GENESIS_VERSION)))]
    format: Option<u8>,
    /// The overlay, with any parameters; if it is repeated, the machines use the overlays in turn
    #[arg(long, value_name = "CHOICE", conflicts_with = "twins")]
    overlay: Vec<String>,
    /// The number of machines that follow without being members; by default the seed chooses 0 or 1
    #[arg(long, value_name = "N", conflicts_with = "twins")]
    observers: Option<u32>,
    /// Upgrade the ledger to a made-up format and a new application revision during the run
    #[arg(long)]
    upgrade: bool,
    /// Instead of a seed, run every scenario in which two machines act as one of four members
    #[arg(long, conflicts_with_all = ["seed", "seeds", "faults", "villain"])]
    twins: bool,
    /// The number of rounds in each --twins scenario before the network heals
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=4))]
    rounds: u32,
    /// Inject this bug, or `all` in turn, and check that it is detected within --seeds runs
    #[cfg(feature = "plants")]
    #[arg(long, value_name = "NAME")]
    plant: Option<String>,
    /// After a violation, search for a shorter run that reproduces it
    #[arg(long)]
    pub(crate) shrink: bool,
}

pub(crate) fn run(common: &Common, args: &SimulateArgs) -> Result<ExitCode, Failure> {
    if args.twins {
        return twins(common, args);
    }

    let mut subjects = Subject::registered().into_iter();
    let options = Options {
        seed: args.seed.unwrap_or(args.first),
        members: usize::from(args.members),
        steps: args.steps,
        faults: parse::<Faults>(args.faults.as_deref())?.unwrap_or(Options::default().faults),
        strength: args.strength,
        rotation_blocks: args.rotation_blocks,
        membership: args.membership,
        sample: args.sample,
        checkpoint_blocks: args.checkpoint_blocks,
        joiners: args.joiners,
        villain: parse::<VillainKind>(args.villain.as_deref())?,
        group_engine: args.group_engine.clone(),
        committee_engine: args.committee_engine.clone(),
        application: subjects.find(|subject| subject.name() == args.application),
        format: args.format,
        overlays: args.overlay.clone(),
        observers: args.observers,
        upgrade: args.upgrade,
        plant: parse::<Mutant>(args.mutant())?,
    };

    for overlay in &options.overlays {
        plugins::known_overlay(overlay)?;
    }
    let observers = args.observers.unwrap_or_default() as usize;
    if observers > 0 && options.members + observers > MACHINES_MAX {
        return Err(Failure::usage(
            ErrorName::OutOfRange,
            format!("--members and --observers must add up to at most {MACHINES_MAX}"),
            "lower --members or --observers",
        ));
    }
    if options.members == 0 || options.members > 100 {
        return Err(Failure::usage(
            ErrorName::OutOfRange,
            "--members must be between 1 and 100",
            "use for example --members 4",
        ));
    }
    if let Some(text) = &options.group_engine {
        Role::Group.choose(text, options.members)?;
    }
    if let Some(text) = &options.committee_engine {
        Role::Committee.choose(text, options.members)?;
    }
    if options.has_users_application() && options.villain == Some(VillainKind::LIAR) {
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            "--villain liar needs an application that has the operations of `kv`",
            "omit --villain",
        ));
    }
    if options.sample && !(5..10).contains(&options.members) {
        return Err(Failure::usage(
            ErrorName::OutOfRange,
            "--sample needs --members between 5 and 9",
            "use for example --members 7",
        ));
    }

    #[cfg(feature = "plants")]
    {
        let plants = if args.plant.as_deref() == Some(EVERY_PLANT) {
            Mutant::ALL
        } else if args.seeds.is_some() {
            options.plant.as_slice()
        } else {
            &[]
        };
        if !plants.is_empty() {
            let count = args.seeds.unwrap_or(HUNT_SEEDS);
            return hunt(common, &options, plants, count);
        }
    }

    let violations = match args.seeds {
        Some(count) => many(common, &options, count)?,
        None => one(common, &options)?,
    };
    match violations.into_iter().next() {
        Some(first) if args.shrink => Err(failure_of(&options, &shrunk(common, &options, first))),
        Some(first) => Err(failure_of(&options, &first)),
        None => Ok(ExitCode::SUCCESS),
    }
}

fn applications() -> Vec<&'static str> {
    let mut names = vec![KV];
    names.extend(Subject::registered().iter().map(Subject::name));
    names
}

/// Prefers the program's own application, because a run with `kv` would pass without testing it.
fn default_application() -> &'static str {
    let own = Subject::registered().into_iter().find(Subject::is_users);
    own.map_or(KV, |subject| subject.name())
}

/// Warns if runs of a user's application have passed without some kind of event.
fn warn_of_gaps(options: &Options, counters: &BTreeMap<&'static str, u64>) {
    let mut coverage = Coverage::default();
    coverage.add(counters);

    let missing = coverage.missing();
    if options.has_users_application() && !missing.is_empty() {
        let missing = missing.join(", no ");
        warn(&format!(
            "the simulation had no {missing}; raise --seeds or --steps"
        ));
    }
}

/// Parses the value of an option that names faults, a Byzantine behaviour or a bug.
fn parse<T: FromStr<Err: Display>>(text: Option<&str>) -> Result<Option<T>, Failure> {
    let parsed = text.map(|text| text.replace(", ", ",").parse()).transpose();
    parsed.map_err(|error| {
        Failure::usage(
            ErrorName::InvalidValue,
            error,
            "see `consortium simulate --help`",
        )
    })
}

impl SimulateArgs {
    /// Returns the name of the single deliberate bug to inject, if any.
    fn mutant(&self) -> Option<&str> {
        #[cfg(feature = "plants")]
        return self.plant.as_deref().filter(|name| *name != EVERY_PLANT);
        #[cfg(not(feature = "plants"))]
        None
    }
}

fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Injects each bug in turn, and searches for a seed that detects it.
#[cfg(feature = "plants")]
fn hunt(
    common: &Common,
    options: &Options,
    plants: &[Mutant],
    count: u64,
) -> Result<ExitCode, Failure> {
    let hunt = metered(common, "plants", plants.len() as u64, |finished| {
        consortium_sim::hunt(options, plants, count, threads(), &|_| finished())
    });
    Output::new(common).document(&hunt, hunt_table)?;

    let is_whole = hunt.plants.iter().all(|prey| prey.found);
    Ok(ExitCode::from(u8::from(!is_whole)))
}

#[cfg(feature = "plants")]
fn hunt_table(hunt: &consortium_sim::Hunt) -> String {
    use crate::shell::output;

    let row = |prey: &consortium_sim::Prey| {
        vec![
            prey.plant.to_owned(),
            output::or_dash(prey.villain),
            prey.seeds_tried.to_string(),
            output::or_dash(prey.seed),
            output::or_dash(prey.oracle.as_ref()),
            format!("{:.1}", prey.seconds),
        ]
    };
    let rows: Vec<Vec<String>> = hunt.plants.iter().map(row).collect();

    let heads = [
        "plant",
        "villain",
        "seeds tried",
        "seed",
        "oracle",
        "seconds",
    ];
    output::table(&heads, &rows)
}

fn one(common: &Common, options: &Options) -> Result<Vec<Violation>, Failure> {
    let report = consortium_sim::run(options);
    Output::new(common).document(&report, |report| table(options, report))?;
    if report.violations.is_empty() {
        warn_of_gaps(options, &report.faults);
    }
    Ok(report.violations)
}

fn many(common: &Common, options: &Options, count: u64) -> Result<Vec<Violation>, Failure> {
    let summary = metered(common, "seeds", count, |finished| {
        consortium_sim::run_many(options, count, threads(), &|_| finished())
    });
    Output::new(common).document(&summary, |summary| summary_table(options, summary))?;
    if summary.violations.is_empty() {
        warn_of_gaps(options, &summary.faults);
    }
    Ok(summary.violations)
}

/// Calls the function `run` while showing a progress bar of `count` items. That function reports
/// each finished item, from any thread.
fn metered<T>(
    common: &Common,
    what: &'static str,
    count: u64,
    run: impl FnOnce(&(dyn Fn() + Sync)) -> T,
) -> T {
    let meter = Mutex::new((0, Meter::new(common, what, count)));
    run(&|| {
        if let Ok((done, meter)) = meter.lock().as_deref_mut() {
            *done += 1;
            meter.set(*done);
        }
    })
}

/// Searches for a smaller simulation run that has the same violation, and returns the violation
/// from the smallest such run.
fn shrunk(common: &Common, options: &Options, found: Violation) -> Violation {
    let options = Options {
        seed: found.seed,
        ..options.clone()
    };

    let mut meter = Meter::new(common, "worlds tried", SHRINK_RUNS);
    let mut tried = 0;
    let least = consortium_sim::shrink(&options, &found.oracle, &mut |_| {
        tried += 1;
        meter.set(tried);
    });
    meter.finish();

    let shown = consortium_sim::run(&least).violations.into_iter().next();
    shown.unwrap_or(found)
}

fn twins(common: &Common, args: &SimulateArgs) -> Result<ExitCode, Failure> {
    let rounds = args.rounds;
    let report = consortium_sim::run_twins(rounds, threads(), parse::<Mutant>(args.mutant())?);
    Output::new(common).document(&report, twins_table)?;

    match report.violations.first() {
        None => Ok(ExitCode::SUCCESS),
        Some(first) => {
            let replay = format!("consortium simulate --twins --rounds {rounds}");
            Err(Failure::violation(
                ErrorName::InvariantViolated,
                first,
                replay,
            ))
        }
    }
}

fn failure_of(options: &Options, first: &Violation) -> Failure {
    let what = format!("seed {}: {}: {}", first.seed, first.oracle, first.what);

    // The standard program does not have a user's application.
    let mut replay = first.replay.clone();
    if options.has_users_application() {
        replay = replay.replacen("consortium", program::name(), 1);
    }
    Failure::violation(ErrorName::InvariantViolated, what, replay)
}

fn table(options: &Options, report: &Report) -> String {
    pairs(&[
        ("seed", report.seed.to_string()),
        ("steps", report.steps.to_string()),
        ("simulated", format!("{:.1} s", report.simulated_seconds)),
        ("wall", format!("{:.2} s", report.wall_seconds)),
        ("blocks", report.blocks.to_string()),
        ("faults", faults(options, &report.faults)),
        ("regencies", report.regencies.to_string()),
        ("violations", report.violations.len().to_string()),
        ("audit", report.audit.clone()),
    ])
}

fn summary_table(options: &Options, summary: &Summary) -> String {
    pairs(&[
        ("seeds", format!("{} from {}", summary.seeds, summary.first)),
        ("blocks", summary.blocks.to_string()),
        ("simulated", format!("{:.1} s", summary.simulated_seconds)),
        (
            "wall",
            format!("{:.2} s on {} cores", summary.wall_seconds, summary.cores),
        ),
        ("speed", summary.speed.as_ref().map_or("-".into(), speed)),
        ("faults", faults(options, &summary.faults)),
        ("violations", summary.violations.len().to_string()),
    ])
}

fn speed(speed: &Speed) -> String {
    let Speed { seeds, times } = speed;
    let blocks = Speed::BLOCKS_MIN;
    let faults = Speed::FAULTS_MIN;
    format!(
        "{times:.0} times real time per core ({seeds} seeds with {blocks} blocks, {faults} faults)"
    )
}

fn faults(options: &Options, faults: &BTreeMap<&'static str, u64>) -> String {
    // Most counters mean something only to those who work on the ledger.
    if options.has_users_application() {
        let mut coverage = Coverage::default();
        coverage.add(faults);
        return coverage.to_string();
    }

    let counted = faults.iter().filter(|(_, times)| **times > 0);
    let counted: Vec<String> = counted
        .map(|(kind, times)| format!("{kind} {times}"))
        .collect();
    counted.join(", ")
}

fn twins_table(report: &TwinsReport) -> String {
    pairs(&[
        ("scenarios", report.scenarios.to_string()),
        ("rounds", report.rounds.to_string()),
        ("wall", format!("{:.1} s", report.wall_seconds)),
        ("violations", report.violations.len().to_string()),
    ])
}
