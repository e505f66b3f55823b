//! The `lab` commands, which reproduce experiments from the papers that the ledger builds on.
//!
//! They run the same protocol code as a real member, under simulated time. This file contains
//! `lab committee` and the formatting that all experiments share.

mod engines;
mod overlays;
mod scale;
mod snowball;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use consortium_committee::{Odds, Risk};
use serde::Serialize;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, table};

#[derive(Debug, Subcommand)]
pub(crate) enum LabCommand {
    /// Calculate the size that a randomly sampled committee needs, and its failure probability.
    #[command(after_help = COMMITTEE_HELP)]
    Committee(CommitteeArgs),
    /// Predict the throughput and latency of ledgers of several sizes with a cost model.
    #[command(after_help = scale::HELP)]
    Scale(scale::ScaleArgs),
    /// Compare the cost per block of the finality protocols, by ledger size and message loss.
    #[command(after_help = engines::HELP)]
    Engines(engines::EnginesArgs),
    /// Count Snowball's wrong decisions under forks and Byzantine members.
    #[command(after_help = snowball::HELP)]
    Snowball(snowball::SnowballArgs),
    /// Reproduce the SWIM and Lifeguard experiments on load, failure detection and loss.
    #[command(after_help = overlays::help("swim", consortium_lab::swim::EXPERIMENTS))]
    Swim(overlays::OverlayArgs),
    /// Reproduce the HyParView experiments on mass failures and the shape of the mesh.
    #[command(after_help = overlays::help("hyparview", consortium_lab::hyparview::EXPERIMENTS))]
    Hyparview(overlays::OverlayArgs),
    /// Reproduce the Plumtree experiments on redundancy, hops and latency of broadcasts.
    #[command(after_help = overlays::help("plumtree", consortium_lab::plumtree::EXPERIMENTS))]
    Plumtree(overlays::OverlayArgs),
    /// Reproduce the Brahms experiments on how far Byzantine members can bias samples.
    #[command(after_help = overlays::help("brahms", consortium_lab::brahms::EXPERIMENTS))]
    Brahms(overlays::OverlayArgs),
    /// Compare BASALT and Brahms when Byzantine members flood the network.
    #[command(after_help = overlays::help("basalt", consortium_lab::basalt::EXPERIMENTS))]
    Basalt(overlays::OverlayArgs),
}

const COMMITTEE_HELP: &str = "\
By default, a ledger with fewer than 100 members puts all of them on the committee.
A committee never has more than 256 seats.
Example:  consortium lab committee --members 500,1000 --byzantine 10 --crashed 2.5 -o json";

const HELP: &str = "see `consortium lab committee --help`";

#[derive(Debug, Args)]
pub(crate) struct CommitteeArgs {
    /// Ledger sizes, separated by commas. Every member is equally likely to be drawn.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "100,1000,10000",
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    members: Vec<u32>,
    /// Percentages of members that are Byzantine.
    #[arg(
        long,
        value_name = "PERCENT",
        value_delimiter = ',',
        default_value = "5,10,20"
    )]
    byzantine: Vec<f64>,
    /// Percentage of members that have crashed, in addition to the Byzantine ones.
    #[arg(long, value_name = "PERCENT", default_value_t = 0.0)]
    crashed: f64,
    /// Accepted risk: one committee in this many may have too many faulty members.
    #[arg(
        long,
        value_name = "DRAWS",
        value_delimiter = ',',
        default_value = "1000000,1000000000,1000000000000"
    )]
    one_in: Vec<std::num::NonZeroU64>,
    /// Also write the rows to FILE as CSV.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

pub(crate) fn run(common: &Common, command: &LabCommand) -> Result<(), Failure> {
    match command {
        LabCommand::Committee(args) => committee(common, args),
        LabCommand::Scale(args) => scale::run(common, args),
        LabCommand::Engines(args) => engines::run(common, args),
        LabCommand::Snowball(args) => snowball::run(common, args),
        LabCommand::Swim(args) => overlays::run(common, args, consortium_lab::swim::EXPERIMENTS),
        LabCommand::Hyparview(args) => {
            overlays::run(common, args, consortium_lab::hyparview::EXPERIMENTS)
        }
        LabCommand::Plumtree(args) => {
            overlays::run(common, args, consortium_lab::plumtree::EXPERIMENTS)
        }
        LabCommand::Brahms(args) => {
            overlays::run(common, args, consortium_lab::brahms::EXPERIMENTS)
        }
        LabCommand::Basalt(args) => {
            overlays::run(common, args, consortium_lab::basalt::EXPERIMENTS)
        }
    }
}

#[derive(Serialize)]
struct Committees {
    committees: Vec<Committee>,
}

/// The smallest safe committee for one set of assumptions. The last three fields are `None` if no
/// committee size meets the accepted risk.
#[derive(Serialize)]
struct Committee {
    members: u32,
    byzantine_percent: f64,
    crashed_percent: f64,
    one_in: u64,
    seats: Option<usize>,
    /// The probability that a committee has more faulty members than it tolerates.
    failure: Option<f64>,
    /// How many committees can be drawn before the probability of at least one failure reaches 50%.
    draws_median: Option<f64>,
}

impl Committee {
    const HEADS: [&str; 7] = [
        "members",
        "byzantine_percent",
        "crashed_percent",
        "one_in",
        "seats",
        "failure",
        "draws_median",
    ];

    fn of(members: u32, risk: Risk) -> Self {
        let odds = Odds::new(std::iter::repeat_n(1, members as usize), risk.faulty_ppm());
        let sample = risk.least(odds);
        let failure = sample.map(|sample| sample.failure.as_f64());
        let median = failure.map(|failure| std::f64::consts::LN_2 / -(-failure).ln_1p());

        Self {
            members,
            byzantine_percent: percent(risk.byzantine_ppm),
            crashed_percent: percent(risk.crashed_ppm),
            one_in: risk.one_in.get(),
            seats: sample.map(|sample| sample.seats),
            failure,
            draws_median: median.filter(|draws| draws.is_finite()),
        }
    }

    fn cells(&self) -> Vec<String> {
        let short = |number: f64| format!("{number:.2e}");
        vec![
            self.members.to_string(),
            self.byzantine_percent.to_string(),
            self.crashed_percent.to_string(),
            self.one_in.to_string(),
            self.seats
                .map(|seats| seats.to_string())
                .unwrap_or_default(),
            self.failure.map(short).unwrap_or_default(),
            self.draws_median.map(short).unwrap_or_default(),
        ]
    }
}

fn committee(common: &Common, args: &CommitteeArgs) -> Result<(), Failure> {
    let committees = committees(args)?;
    let rows: Vec<_> = committees.iter().map(Committee::cells).collect();
    if let Some(path) = &args.csv {
        write(path, &csv(&Committee::HEADS, &rows))?;
    }

    Output::new(common).document(&Committees { committees }, |_| {
        table(&Committee::HEADS, &rows)
    })
}

/// Returns a row for every combination of the options.
fn committees(args: &CommitteeArgs) -> Result<Vec<Committee>, Failure> {
    let mut rows = Vec::new();
    for &members in &args.members {
        for &byzantine in &args.byzantine {
            for &one_in in &args.one_in {
                let risk = Risk {
                    byzantine_ppm: ppm(byzantine)?,
                    crashed_ppm: ppm(args.crashed)?,
                    one_in,
                };
                let usable = risk.check();
                usable.map_err(|error| Failure::usage(ErrorName::OutOfRange, error, HELP))?;
                rows.push(Committee::of(members, risk));
            }
        }
    }
    Ok(rows)
}

/// Converts a percentage to parts per million.
fn ppm(percent: f64) -> Result<u32, Failure> {
    if (0.0..=100.0).contains(&percent) {
        Ok((percent * 10_000.0).round() as u32)
    } else {
        Err(Failure::usage(
            ErrorName::OutOfRange,
            format!("{percent} is not a percentage between 0 and 100"),
            HELP,
        ))
    }
}

/// Converts parts per million to a percentage.
fn percent(ppm: u32) -> f64 {
    f64::from(ppm) / 10_000.0
}

/// Formats a number with about three significant digits.
fn number(value: f64) -> String {
    let steps = [100.0, 10.0, 1.0].into_iter();
    let decimals = steps.filter(|step| value < *step).count();
    format!("{value:.decimals$}")
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|error| Failure::file(path, &error))
}

/// Formats the rows as CSV (RFC 4180) with a header line.
fn csv(heads: &[&str], rows: &[Vec<String>]) -> String {
    let cell = |text: &String| {
        if text.contains([',', '"']) {
            format!("\"{}\"", text.replace('"', "\"\""))
        } else {
            text.clone()
        }
    };
    let line = |row: &Vec<String>| row.iter().map(cell).collect::<Vec<_>>().join(",");

    let lines = rows.iter().map(line);
    let lines: Vec<_> = std::iter::once(heads.join(",")).chain(lines).collect();
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests;
