//! The engine's command line, described in `docs/reference/command-line.md`.
//!
//! A program calls [`main`] with an [`Extension`], which is [`Engine`] unless it adds commands for
//! an application. This crate parses the arguments and dispatches to the commands, which use
//! `consortium-node` to run members and the client to contact them. Its public items are for
//! extensions in this workspace. Other programs call `consortium::cli::main`.
//!
//! The modules form four layers, and each imports only from its own layer and those below it. At
//! the top are the grammar (`args`) and the other modules in this directory. They are followed by
//! `commands`, by `shared` with what several commands use, and by `shell`.
//!
//! Invariants:
//! - No command imports another, and the modules of a layer form no cycle. Tested by
//!   `the_command_line_imports_downwards_and_no_command_imports_another`.
//! - Data goes to standard output. Messages and progress go to standard error. Tested by
//!   `version_names_the_commit_on_standard_error_only`.
//! - Text from other parties is escaped before it is printed (see `terminal`), except for raw
//!   output such as a value that goes to a file or a pipe. Enforced by `Output`.
//! - A closed standard output or error changes neither a command's work nor its exit code, except
//!   that a listing ends early. Tested by `only_a_listing_ends_when_its_output_is_closed` and
//!   `a_closed_output_does_not_change_the_exit_code`.

#![expect(async_fn_in_trait, reason = "no command moves between threads")]

pub mod args;
pub mod commands;
pub mod engine;
pub mod extension;
pub mod help;
mod ignored_options;
mod key_option;
mod manual;
mod partner_dir;
mod service_member;
pub mod shared;
pub mod shell;
mod variables;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::process::ExitCode;

use self::args::{Cli, Command};
use self::commands::member::{self, ballots, founder};
use self::commands::process::{config, rejoin, start};
#[cfg(feature = "simulator")]
use self::commands::simulate;
use self::commands::{
    access, archive, block, checkpoint, client, dev, engines, faults, init, key, overlay, ping,
    plugins, query, restore, status, upgrade, verify,
};
#[cfg(feature = "lab")]
use self::commands::{bench, lab};
pub use self::engine::Engine;
pub use self::extension::Extension;
use self::shell::failure::{ErrorName, Failure};
use self::shell::runtime::on_runtime;
use self::shell::{output, program};

/// Runs the command in `arguments`, which start with the program's name, and returns its exit code.
/// `commit` is the version of the source that `--version` reports.
pub fn main<E: Extension>(arguments: Vec<OsString>, commit: &str) -> ExitCode {
    program::set_name(arguments.first());

    let mut cli = match args::parse::<E>(arguments.clone()) {
        Ok(cli) => service_member::select(cli),
        Err(error) => return explain(&error, &arguments, commit),
    };
    output::set_format(cli.common.output);

    let prepared = service_member::assume_service_user(&cli);
    if let Err(failure) = prepared.and_then(|()| partner_dir::apply(&mut cli)) {
        return failure.report(&cli.common);
    }

    cli.notes.iter().for_each(output::say);
    let is_listing = cli.is_listing();
    output::set_fails_when_closed(is_listing);
    match run(&cli) {
        Ok(code) => code,
        Err(failure) if is_listing && failure.is_output_closed => ExitCode::SUCCESS,
        Err(failure) => failure.report(&cli.common),
    }
}

/// Prints the help, the version or a usage error, ignoring a closed output.
fn explain(error: &clap::Error, arguments: &[OsString], commit: &str) -> ExitCode {
    let _nobody_reads = error.print();
    if error.kind() == clap::error::ErrorKind::DisplayVersion {
        // Scripts parse standard output, so it contains nothing but the name and the version.
        output::say(format!("commit {commit}"));
    }
    if !error.use_stderr() {
        return ExitCode::SUCCESS;
    }

    // The first paragraph states the mistake, and the others show the usage.
    let text = error.to_string();
    let what = match text.strip_prefix("error: ") {
        Some(rest) => rest.split("\n\n").next().unwrap_or(rest).trim_end(),
        None => "a command or an argument is missing",
    };
    let failure = Failure::usage(ErrorName::InvalidArguments, what, "see --help");
    output::set_format(args::requested_format(arguments));
    failure.print_json();
    ExitCode::from(failure.exit as u8)
}

/// Runs the command. Most commands succeed or fail, but a few choose their own exit code.
fn run<E: Extension>(cli: &Cli<E>) -> Result<ExitCode, Failure> {
    let common = &cli.common;
    args::check_format(cli)?;
    cli.files.check(common)?;
    consortium_outbound::check_settings().map_err(|reason| {
        let next = "correct or unset it. See docs/operate/configure.md#outgoing-connections";
        Failure::usage(ErrorName::InvalidConfig, reason, next)
    })?;

    // Only the commands that open the data in `--dir` can find that it must be replaced.
    let about_member = |failure: Failure| failure.about_selected_member(common);

    match &cli.command {
        Command::Own(command) => return E::run(common, command),
        Command::Status(args) => return on_runtime(status::run(common, args, E::count_agreements)),
        Command::Faults => on_runtime(faults::run(common)),
        Command::Query(args) => on_runtime(query::run(common, args)),
        Command::Block(args) => on_runtime(block::block(common, args)),
        Command::Dev(args) => on_runtime(dev::run(common, args)),
        Command::Key(args) => key::key(common, args),
        Command::Init(args) => init::init(common, args),
        Command::Start(args) => start::run::<E>(common, args).map_err(about_member),
        Command::Ping => on_runtime(ping::run(common)),
        Command::Config(args) => config::run(common, args).map_err(about_member),
        Command::Token(command) => access::token(common, command),
        Command::Certificate(command) => access::certificate(common, command),
        Command::Archive(args) => archive::run::<E::Keeper>(common, args),
        Command::Restore(args) => restore::run(common, args, E::INHERITANCE),
        Command::Rejoin(args) => rejoin::run::<E>(common, args).map_err(about_member),
        Command::Member(member::MemberCommand::Join { .. })
            if let Some((dir, genesis)) = founder::files(common) =>
        {
            founder::join(common, dir, genesis)
        }
        Command::Member(command) => on_runtime(member::run::<E>(common, command)),
        Command::Ballot(command) => on_runtime(ballots::run::<E>(common, command)),
        Command::Client(command) => on_runtime(client::run::<E>(common, command)),
        Command::Upgrade(command) => on_runtime(upgrade::run(common, command)),
        Command::Checkpoint(command) => checkpoint::run(common, command),
        Command::Overlay(command) => on_runtime(overlay::run(common, command)),
        Command::Verify(args) => verify::run(common, args),
        #[cfg(feature = "lab")]
        Command::Lab(command) => lab::run(common, command),
        #[cfg(feature = "lab")]
        Command::Bench(args) => bench::run(common, args, |targets, cluster| {
            Box::pin(E::prepare_transfers(targets, cluster))
        }),
        #[cfg(feature = "simulator")]
        Command::Simulate(args) => return simulate::run(common, args),
        Command::Engines(args) => engines::run(common, args),
        Command::Overlays => plugins::overlays(common),
        Command::Applications => plugins::applications(common),
        Command::Completions(args) => manual::completions::<E>(common, args),
        Command::Man(args) => manual::man::<E>(common, args),
    }?;

    Ok(ExitCode::SUCCESS)
}
