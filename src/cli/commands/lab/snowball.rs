//! `lab snowball`, which counts wrong decisions and prints them next to the engine's error bound.
//!
//! The experiment is in `consensus::snowball`. The seed determines every result.

use std::path::PathBuf;

use clap::{Args, value_parser};
use consortium_consensus::EngineChoice;
use consortium_consensus::snowball::{Experiment, experiment};
use serde::Serialize;

use crate::commands::lab::{csv, write};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, Output, table};

pub(super) const HELP: &str = "\
The engine's error bound assumes that at most 10% of the members are Byzantine.
Example:  consortium lab snowball --members 1000 --byzantine 10 --split 50 --decisions 1000000";

const NEXT: &str = "see `consortium lab snowball --help`";

/// The number of decisions between progress reports.
const STEP_DECISIONS: u64 = 20_000;

#[derive(Debug, Args)]
pub(crate) struct SnowballArgs {
    /// Engine parameters, for example k=20,alpha=15,beta=12.
    #[arg(long)]
    parameters: Option<String>,
    /// Numbers of members, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "100,1000")]
    #[arg(value_parser = value_parser!(u16).range(1..=10_000))]
    members: Vec<u16>,
    /// Percentages of members that are Byzantine.
    #[arg(
        long,
        value_name = "PERCENT",
        value_delimiter = ',',
        default_value = "0,10"
    )]
    #[arg(value_parser = value_parser!(u8).range(0..=50))]
    byzantine: Vec<u8>,
    /// Percentages of correct members that start out preferring a competing block.
    #[arg(
        long,
        value_name = "PERCENT",
        value_delimiter = ',',
        default_value = "0,50"
    )]
    #[arg(value_parser = value_parser!(u32).range(0..=100))]
    split: Vec<u32>,
    /// Minimum number of individual decisions per row.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u64).range(1..=1 << 32))]
    decisions: u64,
    /// Seed of the random number generator.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also write the rows to FILE as CSV.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

impl SnowballArgs {
    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for members in self.members.iter().copied().map(usize::from) {
            for &percent in &self.byzantine {
                rows.extend(self.split.iter().map(|&split_percent| Row {
                    members,
                    liars: members * usize::from(percent) / 100,
                    split_percent,
                    ..Row::default()
                }));
            }
        }
        rows
    }
}

pub(super) fn run(common: &Common, args: &SnowballArgs) -> Result<(), Failure> {
    let text = match &args.parameters {
        Some(parameters) => format!("snowball:{parameters}"),
        None => "snowball".into(),
    };
    let choice = EngineChoice::parse(&text)
        .map_err(|error| Failure::usage(ErrorName::InvalidPlugin, error, NEXT))?;

    let mut rows = args.rows();
    let total = args.decisions * rows.len() as u64;
    let mut meter = Meter::new(common, "snowball", total);
    let mut done = 0;
    for row in &mut rows {
        for before in (0..args.decisions).step_by(STEP_DECISIONS as usize) {
            let decisions = STEP_DECISIONS.min(args.decisions - before);
            let added = row.add(&choice, decisions, args.seed.wrapping_add(before));
            added.map_err(|reason| Failure::usage(ErrorName::OutOfRange, reason, NEXT))?;
            done += decisions;
            meter.set(done);
        }
    }
    meter.finish();

    let cells: Vec<_> = rows.iter().map(Row::cells).collect();
    Output::new(common).document(&Report { experiments: rows }, |_| {
        table(&Row::HEADS, &cells)
    })?;
    if let Some(path) = &args.csv {
        write(path, &csv(&Row::HEADS, &cells))?;
    }
    Ok(())
}

#[derive(Serialize)]
struct Report {
    experiments: Vec<Row>,
}

#[derive(Default, Serialize)]
struct Row {
    members: usize,
    liars: usize,
    split_percent: u32,
    decisions: u64,
    wrong: u64,
    undecided: u64,
    rounds_max: u32,
    error_bits: u32,
}

impl Row {
    const HEADS: [&str; 8] = [
        "members",
        "liars",
        "split_percent",
        "decisions",
        "wrong",
        "undecided",
        "rounds_max",
        "error_bits",
    ];

    fn add(&mut self, choice: &EngineChoice<'_>, decisions: u64, seed: u64) -> Result<(), String> {
        let asked = Experiment {
            members: self.members,
            liars: self.liars,
            split_percent: self.split_percent,
            decisions,
            seed,
        };
        let outcome = experiment(&choice.parameters, asked)?;

        self.decisions += outcome.decisions;
        self.wrong += outcome.wrong;
        self.undecided += outcome.undecided;
        self.rounds_max = self.rounds_max.max(outcome.rounds_max);
        self.error_bits = outcome.error_bits;
        Ok(())
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.members.to_string(),
            self.liars.to_string(),
            self.split_percent.to_string(),
            self.decisions.to_string(),
            self.wrong.to_string(),
            self.undecided.to_string(),
            self.rounds_max.to_string(),
            self.error_bits.to_string(),
        ]
    }
}
