//! The command line of the `consortium` program: the engine's, and the business ledger's commands.
//!
//! `Business` is the extension of `consortium-cli` that adds them. It has its own `submit`, `get`
//! and `tail`, which it builds from the engine's parts, and it adds options and steps to several
//! commands of the engine. The layers and invariants are those of `consortium-cli`.

mod args;
mod commands;
mod shared;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::process::ExitCode;

use consortium_business_procedures::restore::{closings, losses};
use consortium_cli::Extension;
use consortium_cli::commands::restore::Inheritance;
use consortium_cli::extension::Conduct;
use consortium_cli::help::Layout;
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::runtime::on_runtime;

// Registers the workload of `simulate --application records`.
#[cfg(feature = "simulator")]
use consortium_workloads as _;

use self::args::Command;
use self::commands::{
    agreements, books, confidential, deliver, desk, example, file, get, import, records, rulebook,
    rules, submit, tables, tail, verify,
};

use self::shared::Business;
#[cfg(feature = "lab")]
use {consortium_admin::Cluster, consortium_cli::shell::target::Targets};

/// Runs the command in `arguments`, which start with the program's name, and returns its exit code.
/// `commit` is the version of the source that `--version` reports.
pub fn main(arguments: Vec<OsString>, commit: &str) -> ExitCode {
    if let Some(code) = consortium_sheets::unpack_if_child(&arguments) {
        return code;
    }
    consortium_cli::main::<Business>(arguments, commit)
}

impl Extension for Business {
    type Command = Command;
    type DevOptions = example::ExampleOption;
    type VerifyOptions = verify::FileOption;
    type Keeper = books::Keeping;

    const HELP: Layout = args::HELP;
    const NO_CSV: &str = "only the commands 'list', 'history' and 'tail' can write CSV";
    const INHERITANCE: Option<Inheritance> = Some(Inheritance { losses, closings });

    fn application() -> &'static str {
        consortium_records::PLUGIN.name
    }

    fn conduct(command: &Command) -> Conduct<'_> {
        command.conduct()
    }

    fn run(common: &Common, command: &Command) -> Result<ExitCode, Failure> {
        match command {
            Command::Submit(args) => return on_runtime(submit::run(common, args)),
            Command::Import(args) => on_runtime(import::run(common, args)),
            Command::File(command) => on_runtime(file::run(common, command)),
            Command::Get(args) => on_runtime(get::get(common, args)),
            Command::Tail(args) => on_runtime(tail::run(common, args)),
            Command::Deliver(args) => on_runtime(deliver::run(common, args)),
            Command::Desk(args) => desk::run(common, args),
            Command::Records(command) => on_runtime(records::run(common, command)),
            Command::Rulebook(command) => rulebook::run(common, command),
            Command::Rules(command) => rules::run(common, command),
            Command::Agreement(command) => on_runtime(agreements::run(common, command)),
            Command::Confidential(command) => on_runtime(confidential::run(common, command)),
            Command::Tables(command) => return tables::run(common, command),
        }?;
        Ok(ExitCode::SUCCESS)
    }

    #[cfg(feature = "lab")]
    async fn prepare_transfers(targets: &Targets, cluster: &Cluster) -> Result<(), Failure> {
        commands::bench::adopt_payments_rulebook(targets, cluster).await
    }
}
