//! Starts the campaigns that only run commands, and are therefore Python packages.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use clap::Args;

use super::Plan;

#[derive(Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Arguments {
    /// The campaign's options, which its `--help` lists
    #[arg(allow_hyphen_values = true)]
    options: Vec<String>,
}

/// Replaces this process, so that signals reach the campaign. Returns only if that fails.
pub(crate) fn run(package: &str, plan: &Plan, arguments: &Arguments) -> ExitCode {
    let packages = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/campaign");
    // The Python that `./test` installs has the libraries that the client needs.
    let installed = Path::new(packages).join("../../target/servers/python/bin/python");
    let python = if installed.exists() {
        installed
    } else {
        "python3".into()
    };
    let campaign = std::env::current_exe().expect("the path of this program");
    let error = Command::new(python)
        .env("CAMPAIGN_PROGRAM", campaign)
        .env("PYTHONPATH", packages)
        .args(["-B", "-m", package, "--program"])
        .arg(&plan.program)
        .args(&arguments.options)
        .exec();
    eprintln!("cannot run python3: {error}");
    ExitCode::FAILURE
}
