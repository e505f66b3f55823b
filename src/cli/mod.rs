//! The command line of the `consortium` program, described in `docs/reference/command-line.md`.
//!
//! A program with its own application or engine calls [`main`] to offer the same commands. This
//! module parses the arguments and dispatches to the commands, which use `node` to run members and
//! `client` to contact them.
//!
//! Invariants:
//! - Data goes to standard output. Messages and progress go to standard error.
//! - Text from other parties is escaped before it is printed (see `terminal`).
//! - A closed standard output ends a command quietly and successfully.

mod address;
mod advice;
mod archive;
mod args;
mod bench;
mod chance;
mod checkpoint;
mod dev;
mod documents;
mod engines;
mod failure;
mod faults;
mod forgettable;
mod founding;
mod help;
mod ignored_options;
mod keys;
mod lab;
mod logging;
mod member;
mod next_step;
mod node_access;
mod orphans;
mod outcome;
mod output;
mod overlay;
mod ports;
mod processes;
mod reads;
mod records;
mod rejection;
mod restore;
mod signing;
mod simulate;
mod start;
mod status;
mod submit;
mod submit_line;
mod submit_lines;
mod system_errors;
mod tables;
mod target;
mod terminal;
mod tools;

mod verify;
mod views;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::process::ExitCode;

use args::{Cli, LedgerVerb, MemberVerb, ToolVerb, Verb};
use failure::{Cause, Failure};
use tokio::runtime::{Builder, Runtime};

/// Runs the command in `words`, which start with the program's name, and returns its exit code.
pub fn main(words: impl IntoIterator<Item = OsString>) -> ExitCode {
    let cli = match args::parse(words) {
        Ok(cli) => cli,
        Err(error) => return explain(&error),
    };
    cli.notes.iter().for_each(output::say);
    let common = cli.common.clone();
    match run(cli) {
        Ok(code) => code,
        Err(failure) if failure.cause == Cause::OutputClosed => ExitCode::SUCCESS,
        Err(failure) => failure.report(&common),
    }
}

/// Prints the help, the version or a usage error, ignoring a closed output.
fn explain(error: &clap::Error) -> ExitCode {
    let _nobody_reads = error.print();
    ExitCode::from(if error.use_stderr() { 2 } else { 0 })
}

fn run(cli: Cli) -> Result<ExitCode, Failure> {
    let common = cli.common;
    match cli.verb {
        Verb::Ledger(verb) => on_runtime(async {
            match verb {
                LedgerVerb::Status => status::run(&common).await,
                LedgerVerb::Faults => faults::run(&common).await,
                LedgerVerb::Submit(args) => submit::run(&common, &args).await,
                LedgerVerb::Get(args) => reads::get(&common, &args).await,
                LedgerVerb::Block(args) => reads::block(&common, &args).await,
                LedgerVerb::Tail(args) => reads::tail(&common, &args).await,
            }
        }),
        Verb::Member(verb) => match verb {
            MemberVerb::Dev(args) => on_runtime(dev::run(&common, &args)),
            MemberVerb::Key(args) => keys::key(&common, &args),
            MemberVerb::Init(args) => keys::init(&common, &args),
            MemberVerb::Start(args) => start::run(&common, &args),
            MemberVerb::Config(args) => keys::config(&common, &args),
            MemberVerb::Archive(args) => archive::run(&common, &args),
            MemberVerb::Restore(args) => restore::run(&common, &args),
            MemberVerb::Rejoin(args) => member::rejoin::run(&common, &args),
            MemberVerb::Member(verb) => on_runtime(member::run(&common, &verb)),
            MemberVerb::Client(verb) => on_runtime(member::clients::run(&common, &verb)),
            MemberVerb::Checkpoint(verb) => checkpoint::run(&common, &verb),
        },
        Verb::Records(verb) => on_runtime(records::run(&common, &verb)),
        Verb::Overlay(verb) => on_runtime(overlay::run(&common, &verb)),
        Verb::Tables(verb) => tables::run(&common, &verb),
        Verb::Lab(verb) => lab::run(&common, &verb),
        Verb::Tool(verb) => match verb {
            ToolVerb::Verify(args) => verify::run(&common, &args),
            ToolVerb::Bench(args) => on_runtime(bench::run(&common, &args)),
            ToolVerb::Simulate(args) => simulate::run(&common, &args),
            ToolVerb::Engines(args) => engines::run(&common, &args),
            ToolVerb::Overlays => tools::overlays(&common),
            ToolVerb::Applications => tools::applications(&common),
            ToolVerb::Completions(args) => tools::completions(&common, &args),
            ToolVerb::Man(args) => tools::man(&common, &args),
        },
    }
}

/// Runs `act` to completion on a new Tokio runtime.
fn on_runtime<T>(act: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    runtime()?.block_on(act)
}

fn runtime() -> Result<Runtime, Failure> {
    let built = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    built.map_err(|error| {
        Failure::refused(
            format!("cannot start the worker threads: {error}"),
            "raise the limits on threads and open files (`ulimit -u` and `ulimit -n`)",
        )
    })
}
