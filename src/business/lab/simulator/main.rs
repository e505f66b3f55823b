//! Simulates a whole business: random histories, run against the real code, and judged by a model.
//!
//! `README.md` in this directory explains how to run and extend it.

mod coverage;
mod exceptions;
mod findings;
mod limits;
mod machines;
mod markers;
mod model;
mod plan;
mod search;
mod worker;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;
use std::{env, fs};

use clap::Parser;

use self::machines::process::PRODUCT;
use self::plan::Plan;
use self::search::Search;
use self::worker::{WORKER, Worker};

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

#[global_allocator]
static ALLOCATOR: consortium_kernel::Allocator = consortium_kernel::Allocator;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../..");

/// Runs random business histories against the real code, or replays saved ones.
///
/// It exits with 1 if an oracle fails, and with 2 if it cannot run.
#[derive(Parser)]
#[command(name = "business")]
struct Options {
    /// Saved plans to run instead of seeds.
    #[arg(value_name = "PLAN")]
    #[arg(conflicts_with_all = ["seeds", "first", "steps", "duration"])]
    #[arg(conflicts_with_all = ["requires_pairs", "only_prints"])]
    plans: Vec<PathBuf>,
    /// Shrink the saved plans that fail.
    #[arg(long = "shrink", requires = "plans")]
    shrinks: bool,
    #[command(flatten)]
    search: Search,
    #[command(flatten)]
    worker: Worker,
}

fn main() -> ExitCode {
    // One executable plays all roles, so that the real processes always run the same code.
    let name = env::args_os().next().unwrap_or_default();
    if name == PRODUCT {
        return consortium::cli::main(env::args_os());
    }

    let has_passed = if name == WORKER {
        worker::main().map(|()| true)
    } else {
        run(&Options::parse())
    };
    match has_passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(options: &Options) -> Result<bool> {
    if options.plans.is_empty() {
        return options.search.run(&options.worker);
    }

    let mut has_passed = true;
    for path in &options.plans {
        let name = path.display();
        let text = fs::read_to_string(path).map_err(|error| format!("{name}: {error}"))?;
        let plan: Plan = text.parse().map_err(|error| format!("{name}: {error}"))?;

        let report = options.worker.run(&plan)?;
        for exception in &report.exceptions {
            println!(
                "{name} needs the exception {exception}. Nothing can prevent this. {}",
                exceptions::reason(exception)
            );
        }
        if let Some(digest) = &report.traffic {
            println!("{name} has the traffic digest {digest}.");
        }
        let Some(finding) = &report.failure else {
            println!("{name} passed.");
            continue;
        };

        has_passed = false;
        println!(
            "{name} FAILED after {} steps: {finding}",
            report.outcomes.len()
        );
        if options.shrinks {
            options.search.shrink(&options.worker, plan, report)?;
        }
    }
    Ok(has_passed)
}
