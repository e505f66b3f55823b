//! The command line of a program that has only the engine and its own applications.

use std::convert::Infallible;
use std::process::ExitCode;

use clap::Subcommand;
use consortium_application::{Registry, kv};
use consortium_committee::MemberId;
use consortium_membership::register::NameRequest;
use consortium_procedures::handover::{Handover, NoHandover};
use consortium_procedures::home::Home;

use crate::commands::get::{self, GetArgs};
use crate::commands::member::governance::{Departure, Governance};
use crate::commands::submit::{self, SubmitOptions};
use crate::commands::tail::{self, TailArgs};
use crate::extension::{Conduct, Extension};
use crate::help::Layout;
use crate::shared::keys::Keys;
use crate::shared::plugins;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::runtime::on_runtime;
use crate::shell::target::Targets;

/// The extension that suits any registered application, and knows none of them.
pub struct Engine;

/// The commands that write and read.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Submit a transaction and wait for its result.
    #[command(after_help = SUBMIT_HELP)]
    Submit(SubmitOptions),
    /// Print the value of a key.
    ///
    /// Exits with 1 if the key does not exist. Control characters are escaped on a terminal, but
    /// not in a file or a pipe.
    #[command(after_help = "Example:  consortium get greeting --certified --proof value.proof")]
    Get(GetArgs),
    /// Print executed transactions in ledger order.
    #[command(after_help = "Example:  consortium tail --from 0 --follow -o json")]
    Tail(TailArgs),
}

const SUBMIT_HELP: &str = "\
Operations:
  put KEY VALUE          Set a key
  del KEY                Delete a key
  cas KEY OLD NEW        Set a key only if its current value is OLD (compare-and-set)
  cas --absent KEY NEW   Set a key only if it does not exist
  raw HEX                Submit uninterpreted bytes
  JSON                   Submit any operation in the JSON form of the ledger's application
  -                      Read one operation per line from standard input

Only `kv` takes operations in words. Your own application takes them in JSON.

Examples:
  consortium submit '{\"add\": 5}'
  consortium submit put greeting hello
  consortium submit put order/17 --value-file order.json
  consortium submit --id order-17 --wait durable --proof paid.proof put order/17 paid
  printf 'put a 1\\nput b 2\\n' | consortium submit -";

impl Extension for Engine {
    type Command = Command;
    type DevOptions = ();
    type VerifyOptions = ();
    type Keeper = ();

    const HELP: Layout = Layout {
        tasks: &[
            (&["dev"], "Try it with a test ledger on this machine"),
            (&["submit"], "Submit an operation and wait for its result"),
            (
                &["query", "get", "tail"],
                "Read the state or the transactions",
            ),
            (&["verify"], "Check a proof, a member's data or an archive"),
            (&["client"], "Decide who may submit and read"),
        ],
        groups: &[
            (
                "Getting started",
                &["dev", "submit", "query", "get", "tail", "status"],
            ),
            ("Reading and verifying", &["block", "verify"]),
            ("Controlling who may write", &["client"]),
        ],
        rare: &[],
    };
    const NO_CSV: &str = "this program cannot write CSV";

    /// Returns the program's own application if it has exactly one, and otherwise `kv`.
    fn application() -> &'static str {
        let Ok(registry) = Registry::standard() else {
            return kv::PLUGIN.name;
        };

        let own = registry
            .iter()
            .filter(|plugin| plugin.name != kv::PLUGIN.name);
        match Vec::from_iter(own)[..] {
            [only] => only.name,
            _ => kv::PLUGIN.name,
        }
    }

    fn conduct(command: &Command) -> Conduct<'_> {
        Conduct {
            is_listing: matches!(command, Command::Tail(_)),
            ..Conduct::default()
        }
    }

    fn run(common: &Common, command: &Command) -> Result<ExitCode, Failure> {
        match command {
            Command::Submit(options) => return on_runtime(submit::run(common, options)),
            Command::Get(args) => on_runtime(get::run(common, args)),
            Command::Tail(args) => on_runtime(tail::run(common, args)),
        }?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Governance for Engine {
    async fn on_departure(targets: &Targets, _: MemberId, step: Departure) -> Result<(), Failure> {
        // Nothing may prevent the removal of a faulty member.
        if step == (Departure::Leaving { is_forced: false }) {
            return Self::check_ledger(targets);
        }
        Ok(())
    }
}

impl Keys for Engine {
    type ClientCommand = Infallible;
    type Line = NameRequest;
    type Event = !;
    type HandedOver = ();
    type Error = !;

    async fn run_client(_: &Common, _: &Targets, command: &Infallible) -> Result<(), Failure> {
        match *command {}
    }

    fn check_ledger(targets: &Targets) -> Result<(), Failure> {
        let name = targets.need_genesis()?.parameters.application_name();
        if plugins::application(name).is_ok() {
            return Ok(());
        }
        Err(Failure::usage(
            ErrorName::InvalidPlugin,
            format!(
                "this program lacks the application {name:?}, whose data may depend on this key"
            ),
            "repeat the command with the program that the ledger's members run",
        ))
    }

    fn handover(
        _: &Home,
        _: Option<NameRequest>,
    ) -> impl Handover<Event = !, Outcome = (), Error = !> {
        NoHandover
    }

    fn note(event: !) {
        event
    }

    fn failure(error: !) -> Failure {
        error
    }
}
