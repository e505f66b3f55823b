//! `lab engines`, which measures the cost per block of each finality protocol (group engine).
//!
//! The engines run in the harness of `consensus::conformance`. The seed determines every figure
//! except processor time.

mod picture;

use std::path::PathBuf;

use clap::{Args, value_parser};
use consortium_consensus::EngineChoice;
use consortium_consensus::conformance::{Trial, measure};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::commands::lab::{csv, number, write};
use crate::shared::engines::Role;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, Output, table};

pub(super) const HELP: &str = "\
The engines run without a ledger, with real signatures, over simulated links with a 10 ms delay.
Example:  consortium lab engines --members 4,7,10 --loss 0,10 --svg engines.svg";

#[derive(Debug, Args)]
pub(crate) struct EnginesArgs {
    /// Engines to compare, as NAME[:KEY=VALUE,…] [default: all group engines].
    #[arg(long, value_name = "CHOICE", num_args = 1..)]
    group_engine: Vec<String>,
    /// Numbers of members, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "4,7,10")]
    #[arg(value_parser = value_parser!(u16).range(1..=1000))]
    members: Vec<u16>,
    /// Percentages of messages to drop, separated by commas.
    #[arg(
        long,
        value_name = "PERCENT",
        value_delimiter = ',',
        default_value = "0,5,20"
    )]
    #[arg(value_parser = value_parser!(u32).range(0..=50))]
    loss: Vec<u32>,
    /// Number of blocks to average over.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..=10_000))]
    blocks: u64,
    /// Seed of the random number generator.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also write the rows to FILE as CSV.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Also draw the results to FILE as SVG.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

pub(super) fn run(common: &Common, args: &EnginesArgs) -> Result<(), Failure> {
    let trials = trials(args)?;
    let weight = |trial: &Trial| trial.members.pow(2) as u64;
    let total = trials.iter().map(|(.., trial)| weight(trial)).sum();

    let mut meter = Meter::new(common, "engines", total);
    let mut done = 0;
    let rows = trials.iter().map(|(text, choice, trial)| {
        let row = Row::measure(text, choice, *trial);
        done += weight(trial);
        meter.set(done);
        row
    });
    let rows = rows.collect::<Result<_, _>>();
    meter.finish();
    let report = Report { engines: rows? };

    let mut heads = vec!["engine", "members", "loss_percent"];
    heads.extend(FIGURES.map(|(head, _)| head));
    let cells: Vec<_> = report.engines.iter().map(Row::cells).collect();

    // Print first, so that the results are not lost if a file cannot be written.
    Output::new(common).document(&report, |_| format!("{TITLE}\n{}", table(&heads, &cells)))?;
    if let Some(path) = &args.csv {
        write(path, &csv(&heads, &cells))?;
    }
    if let Some(path) = &args.svg {
        let drawn = picture::draw(&report.engines);
        let svg = drawn
            .map_err(|error| Failure::refused(ErrorName::ExperimentFailed, error, "omit --svg"))?;
        write(path, &svg)?;
    }
    Ok(())
}

/// Returns every combination of engine, ledger size and loss rate. The list is built first, so that
/// an invalid combination is reported before any trial runs.
fn trials(args: &EnginesArgs) -> Result<Vec<(&str, EngineChoice<'_>, Trial)>, Failure> {
    let texts = if args.group_engine.is_empty() {
        Role::Group.engines()?
    } else {
        args.group_engine.iter().map(String::as_str).collect()
    };

    let mut trials = Vec::new();
    for &loss_percent in &args.loss {
        for &members in &args.members {
            let trial = Trial {
                members: members.into(),
                loss_percent,
                blocks: args.blocks,
                seed: args.seed,
            };
            for &text in &texts {
                trials.push((text, Role::Group.choose(text, trial.members)?, trial));
            }
        }
    }
    Ok(trials)
}

const TITLE: &str = "Totals per block over all members, with a link delay of 10 ms";

#[derive(Serialize)]
struct Report<'a> {
    engines: Vec<Row<'a>>,
}

/// The average cost of one block.
#[derive(Serialize)]
struct Row<'a> {
    engine: &'a str,
    members: usize,
    loss_percent: u32,
    messages: f64,
    bytes: f64,
    saves: f64,
    rounds: f64,
    processor_ms: f64,
    latency_ms: f64,
}

/// The name of a figure, and how to read it from a row.
type Figure = (&'static str, fn(&Row<'_>) -> f64);

const FIGURES: [Figure; 6] = [
    ("messages", |row| row.messages),
    ("bytes", |row| row.bytes),
    ("saves", |row| row.saves),
    ("rounds", |row| row.rounds),
    ("processor_ms", |row| row.processor_ms),
    ("latency_ms", |row| row.latency_ms),
];

impl<'a> Row<'a> {
    fn measure(engine: &'a str, choice: &EngineChoice<'_>, trial: Trial) -> Result<Self, Failure> {
        let members = trial.members;
        let loss_percent = trial.loss_percent;
        let before_ms = processor_ms();
        let measured = measure(choice, trial).map_err(|broken| {
            let what = format!("at --members {members} --loss {loss_percent}, {broken}");
            Failure::refused(
                ErrorName::ExperimentFailed,
                what,
                "lower --members or --loss",
            )
        })?;

        Ok(Self {
            engine,
            members,
            loss_percent,
            messages: measured.messages,
            bytes: measured.bytes,
            saves: measured.saves,
            rounds: measured.rounds,
            processor_ms: (processor_ms() - before_ms) / trial.blocks as f64,
            latency_ms: measured.latency_ms,
        })
    }

    fn cells(&self) -> Vec<String> {
        let members = self.members.to_string();
        let loss = self.loss_percent.to_string();
        let mut cells = vec![self.engine.to_owned(), members, loss];
        cells.extend(FIGURES.map(|(_, of)| number(of(self))));
        cells
    }
}

/// Returns the processor time of the whole process, because an engine may start its own threads.
fn processor_ms() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec as f64 * 1e3 + used.tv_nsec as f64 / 1e6
}
