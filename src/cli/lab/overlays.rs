//! `lab swim` and its like: the experiments of an overlay's papers, our figure beside theirs.
//!
//! Source: `docs/reference/command-line.md`. In: which experiments, and how large.
//! Out: a table or JSON, CSV, pictures. Holds: a missed target is printed and is no failure.
//! Elsewhere: the experiments themselves (`lab`).

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, value_parser};
use serde::Serialize;

use super::{csv, write};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::{Meter, Output, table};
use crate::lab::{self, Chart, Experiment, Figure, Options};

/// The flags that the experiments of all overlays share.
#[derive(Debug, Args)]
pub(crate) struct OverlayArgs {
    /// Numbers of the experiments to run; without it all.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',')]
    experiment: Vec<u32>,
    /// No world has more members; without it they are as large as in the papers, or larger.
    #[arg(long, value_parser = value_parser!(u32).range(8..))]
    members: Option<u32>,
    /// No figure is of more trials or seeds.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    trials: Option<u64>,
    /// Where all chance comes from.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Writes the rows there as CSV too.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Draws the pictures into this folder, each with its points as CSV.
    #[arg(long, value_name = "DIR")]
    pictures: Option<PathBuf>,
}

/// What `--help` says below the flags of `lab VERB`.
pub(super) fn help(verb: &str, experiments: &[Experiment]) -> String {
    let line = |one: &Experiment| format!("  {:>2}  {}\n", one.number, one.title);
    let lines: String = experiments.iter().map(line).collect();
    format!("Experiments:\n{lines}Example:  consortium lab {verb} --members 100 --trials 10")
}

#[derive(Serialize)]
struct Report<'a> {
    figures: &'a [Figure],
}

pub(super) fn run(
    common: &Common,
    args: &OverlayArgs,
    experiments: &[Experiment],
) -> Result<ExitCode, Failure> {
    let chosen = choose(&args.experiment, experiments)?;
    let options = Options {
        seed: args.seed,
        members_max: args.members.map_or(usize::MAX, |most| most as usize),
        trials_max: args.trials.unwrap_or(u64::MAX),
    };
    let mut meter = Meter::new(common, "experiments", chosen.len() as u64 * lab::STEPS);
    let findings = lab::run(&chosen, options, &mut |done| meter.set(done));
    meter.finish();

    let figures = &findings.figures;
    let rows: Vec<_> = figures.iter().map(Figure::cells).collect();
    // Printed first: a wrong path does not cost the measurement.
    Output::new(common).document(&Report { figures }, |_| table(&Figure::HEADS, &rows))?;
    if let Some(path) = &args.csv {
        write(path, &csv(&Figure::HEADS, &rows))?;
    }
    if let Some(folder) = &args.pictures {
        draw(folder, &findings.charts)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The experiments of these numbers; all for none.
fn choose<'a>(numbers: &[u32], all: &'a [Experiment]) -> Result<Vec<&'a Experiment>, Failure> {
    let is_unknown = |number: &&u32| all.iter().all(|one| one.number != **number);
    if let Some(number) = numbers.iter().find(is_unknown) {
        let known: Vec<_> = all.iter().map(|one| one.number.to_string()).collect();
        return Err(Failure::usage(
            format!("this overlay has no experiment {number}"),
            format!("choose from {}", known.join(",")),
        ));
    }
    let is_chosen = |one: &&Experiment| numbers.is_empty() || numbers.contains(&one.number);
    Ok(all.iter().filter(is_chosen).collect())
}

fn draw(folder: &Path, charts: &[Chart]) -> Result<(), Failure> {
    std::fs::create_dir_all(folder).map_err(|error| Failure::file(folder, &error))?;
    for chart in charts {
        let path = folder.join(chart.name);
        let points = csv(&chart.heads(), &chart.rows());
        write(&path.with_extension("csv"), &points)?;
        let svg = chart.svg();
        let svg = svg.map_err(|error| Failure::refused(error, "omit --pictures"))?;
        write(&path.with_extension("svg"), &svg)?;
    }
    Ok(())
}
