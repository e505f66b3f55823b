//! `lab swim` and the other overlay experiments, which print our results next to the published
//! ones.
//!
//! The experiments themselves are in `consortium_lab`. A missed target is shown but does not fail
//! the command.

use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use consortium_lab::{Chart, Experiment, Figure, Options};
use serde::Serialize;

use crate::commands::lab::{csv, write};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Meter, Output, table};
use crate::shell::output_files::{conflict, is_same_file};

/// The options that all overlay experiments share.
#[derive(Debug, Args)]
pub(crate) struct OverlayArgs {
    /// Experiments to run, separated by commas [default: all].
    #[arg(long, value_name = "NUMBER", value_delimiter = ',')]
    experiment: Vec<u32>,
    /// Limit the number of simulated members [default: at least as many as in the paper].
    #[arg(long, value_parser = value_parser!(u32).range(8..))]
    members: Option<u32>,
    /// Limit the number of trials per result.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    trials: Option<u64>,
    /// Seed of the random number generator.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also write the rows to FILE as CSV.
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
    /// Write each chart to DIR as SVG, with its data as CSV.
    #[arg(long, value_name = "DIR")]
    pictures: Option<PathBuf>,
}

/// Returns the list of experiments and the example for the `--help` of `lab COMMAND`.
pub(super) fn help(command: &str, experiments: &[Experiment]) -> String {
    let line =
        |experiment: &Experiment| format!("  {:>2}  {}\n", experiment.number, experiment.title);
    let lines: String = experiments.iter().map(line).collect();
    format!("Experiments:\n{lines}Example:  consortium lab {command} --members 100 --trials 10")
}

#[derive(Serialize)]
struct Report<'a> {
    figures: &'a [Figure],
}

pub(super) fn run(
    common: &Common,
    args: &OverlayArgs,
    experiments: &[Experiment],
) -> Result<(), Failure> {
    let chosen = choose(&args.experiment, experiments)?;
    let options = Options {
        seed: args.seed,
        members_max: args.members.map_or(usize::MAX, |most| most as usize),
        trials_max: args.trials.unwrap_or(u64::MAX),
    };

    let mut meter = Meter::new(
        common,
        "experiments",
        chosen.len() as u64 * consortium_lab::STEPS,
    );
    let findings = consortium_lab::run(&chosen, options, &mut |done| meter.set(done));
    meter.finish();

    let figures = &findings.figures;
    let rows: Vec<_> = figures.iter().map(Figure::cells).collect();
    // Print first, so that the results are not lost if a file cannot be written.
    Output::new(common).document(&Report { figures }, |_| table(&Figure::HEADS, &rows))?;
    if let Some(path) = &args.csv {
        write(path, &csv(&Figure::HEADS, &rows))?;
    }
    if let Some(folder) = &args.pictures {
        draw(folder, &findings.charts, args.csv.as_deref())?;
    }
    Ok(())
}

/// Returns the experiments with these numbers, or all of them if `numbers` is empty.
fn choose<'a>(numbers: &[u32], all: &'a [Experiment]) -> Result<Vec<&'a Experiment>, Failure> {
    let is_unknown = |number: &&u32| all.iter().all(|experiment| experiment.number != **number);
    if let Some(number) = numbers.iter().find(is_unknown) {
        let known: Vec<_> = all
            .iter()
            .map(|experiment| experiment.number.to_string())
            .collect();
        return Err(Failure::usage(
            ErrorName::InvalidValue,
            format!("this overlay has no experiment {number}"),
            format!("choose from {}", known.join(",")),
        ));
    }

    let is_chosen =
        |experiment: &&Experiment| numbers.is_empty() || numbers.contains(&experiment.number);
    Ok(all.iter().filter(is_chosen).collect())
}

/// Writes the `charts` to `folder`, in which the file of `--csv` (`rows`) may be as well.
fn draw(folder: &Path, charts: &[Chart], rows: Option<&Path>) -> Result<(), Failure> {
    std::fs::create_dir_all(folder).map_err(|error| Failure::file(folder, &error))?;

    for chart in charts {
        let path = folder.join(chart.name);
        // The names of the charts are not known before the experiments have run.
        for file in ["csv", "svg"].map(|extension| path.with_extension(extension)) {
            if rows.is_some_and(|rows| is_same_file(rows, &file)) {
                return Err(conflict(&format!("the chart {}", file.display()), "--csv"));
            }
        }

        let points = csv(&chart.heads(), &chart.rows());
        write(&path.with_extension("csv"), &points)?;

        let svg = chart.svg();
        let svg = svg.map_err(|error| {
            Failure::refused(ErrorName::ExperimentFailed, error, "omit --pictures")
        })?;
        write(&path.with_extension("svg"), &svg)?;
    }
    Ok(())
}
