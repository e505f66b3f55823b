//! The interface through which a program adds the commands of an application.
//!
//! The engine has the commands that run and administer a ledger. An [`Extension`] has those that
//! write and read, because their options depend on the application. It can also add options and
//! steps to the engine's commands, each of which declares a small trait for that.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use consortium_admin::Cluster;

use crate::commands::archive::keeper::Keeper;
use crate::commands::dev::Example;
use crate::commands::member::governance::Governance;
use crate::commands::restore::Inheritance;
use crate::commands::verify::Checks;
use crate::help::Layout;
use crate::shared::keys::Keys;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::target::Targets;

/// The commands, options and steps that a program adds to the engine's command line.
pub trait Extension: Governance + Keys + 'static {
    /// Its commands, which include `submit`, `get` and `tail`.
    type Command: Subcommand;
    /// Its options of `dev`.
    type DevOptions: Args + Example;
    /// Its options of `verify`.
    type VerifyOptions: Checks;
    /// Its part of the `archive` job.
    type Keeper: Keeper;

    /// The places of its commands in the help.
    const HELP: Layout;
    /// The error for `-o csv` with a command that cannot write CSV.
    const NO_CSV: &str;
    /// Its part of `restore`.
    const INHERITANCE: Option<Inheritance> = None;

    /// Returns the application of a ledger for which none is named.
    fn application() -> &'static str;

    /// Returns what the engine must know before it runs `command`.
    fn conduct(command: &Self::Command) -> Conduct<'_>;

    /// Runs `command`, and returns its exit code.
    fn run(common: &Common, command: &Self::Command) -> Result<ExitCode, Failure>;

    /// Prepares the new ledger `cluster` for `bench --transfers`.
    async fn prepare_transfers(_targets: &Targets, _cluster: &Cluster) -> Result<(), Failure> {
        let what = "this program has no application for --transfers";
        Err(Failure::usage(
            ErrorName::Unsupported,
            what,
            "omit --transfers",
        ))
    }
}

/// The properties of an extension's command that the engine needs before it runs that command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conduct<'a> {
    /// Whether it only prints data of unbounded length, and so ends when its output is closed.
    pub is_listing: bool,
    /// Whether it accepts `-o csv`.
    pub writes_csv: bool,
    /// Whether it runs as a user of its own, and so never selects the package's member.
    pub has_own_user: bool,
    /// When it runs like the member's service if root starts it.
    pub service: Service,
    /// The address of the archive that it writes to.
    pub written_archive: Option<&'a str>,
}

/// When a command that root starts takes the user and the home directory of the member's service.
#[derive(Clone, Copy, Debug, Default)]
pub enum Service {
    /// It stays root.
    #[default]
    Never,
    /// Only if it has selected the package's member by itself.
    IfPackaged,
    /// Also for a directory of the service's user that `--dir` names.
    Always,
}
