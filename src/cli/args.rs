//! The top-level grammar of the command line.
//!
//! The commands declare their options in their own modules. Doc comments on fields and variants are
//! the text of `--help`. Every option may come before or after the positional arguments and has an
//! environment variable (see `variables`).

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::commands::access::{CertificateCommand, TokenCommand};
use crate::commands::archive::ArchiveArgs;
use crate::commands::block::BlockArgs;
use crate::commands::checkpoint::CheckpointCommand;
use crate::commands::client::ClientCommand;
use crate::commands::dev::DevArgs;
use crate::commands::engines::EnginesArgs;
use crate::commands::init::InitArgs;
use crate::commands::key::KeyArgs;
use crate::commands::member::MemberCommand;
use crate::commands::member::ballots::BallotCommand;
use crate::commands::overlay::OverlayCommand;
use crate::commands::process::config::ConfigArgs;
use crate::commands::process::rejoin::RejoinArgs;
use crate::commands::process::start::StartArgs;
use crate::commands::query::QueryArgs;
use crate::commands::restore::RestoreArgs;
use crate::commands::status;
use crate::commands::upgrade::UpgradeCommand;
use crate::commands::verify::VerifyArgs;
use crate::extension::{Conduct, Extension};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::{Common, Format};
use crate::shell::output::Output;
use crate::shell::output_files::NamedFiles;
use crate::{help, ignored_options, key_option, variables};

#[cfg(feature = "lab")]
use crate::commands::bench::args::BenchArgs;
#[cfg(feature = "lab")]
use crate::commands::lab::LabCommand;
#[cfg(feature = "simulator")]
use crate::commands::simulate::SimulateArgs;

const TOP_HELP: &str = "\
To try it, run `consortium dev --dir ledger`, and then in a second terminal:
  consortium --dir ledger submit put greeting hello
  consortium --dir ledger get greeting

`consortium COMMAND --help` shows the options of a command and an example.
Every option can also be set in the environment variable that its help names.
Exit codes: 0 success, 1 rejected or not found, 2 usage error, 3 timeout, 4 verification failed.";

/// The parsed command line.
#[derive(Parser)]
#[command(
    name = "consortium",
    version,
    about = "A permissioned, Byzantine-fault-tolerant ledger that several organisations run \
             together",
    after_help = TOP_HELP,
    infer_subcommands = false,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub struct Cli<E: Extension> {
    /// The global options.
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub(crate) command: Command<E>,
    /// Notes about options that have no effect.
    #[arg(skip)]
    pub notes: Vec<String>,
    /// The files that the arguments name.
    #[arg(skip)]
    pub files: NamedFiles,
}

/// All commands. `help` decides how they are grouped in `--help`.
#[derive(Subcommand)]
pub(crate) enum Command<E: Extension> {
    /// Show the role, height, lag and health of every member.
    #[command(after_help = "Example:  consortium status -o json")]
    Status(status::StatusArgs),
    /// Show the evidence of misbehaviour that members have collected.
    ///
    /// Check exported evidence with `consortium verify --evidence`.
    #[command(after_help = "Example:  consortium faults -o json > evidence.json")]
    Faults,

    /// Print a block with its transactions.
    #[command(after_help = "Example:  consortium block 3 -o json")]
    Block(BlockArgs),
    /// Print the certified answer to a query of your own application.
    #[command(after_help = r#"Example:  consortium query '{"balance": "ada"}'"#)]
    Query(QueryArgs),
    #[command(flatten)]
    Own(E::Command),
    /// Run a test ledger on this machine, with one process per member.
    ///
    /// Its members also accept unsigned JSON operations over HTTP. They sign them with one shared
    /// key, so an operation's id means the same on every member.
    #[command(after_help = "Example:  consortium dev --names alice,bob,carol,dave --dir ledger")]
    Dev(DevArgs<E::DevOptions>),
    /// Bring back a member that lost its data or its consensus key.
    #[command(after_help = REJOIN_HELP)]
    Rejoin(RejoinArgs),
    /// Copy a member's certified blocks to a directory or an object store.
    #[command(after_help = ARCHIVE_HELP)]
    Archive(ArchiveArgs),
    /// Create a new ledger from the state of one that has permanently stopped.
    #[command(after_help = RESTORE_HELP)]
    Restore(RestoreArgs),
    /// Create, show or rotate a member's keys.
    #[command(
        after_help = "Examples:\n  consortium key generate --dir alpha > alpha.json\n  \
        consortium key rotate --dir ledger/member-0"
    )]
    Key(KeyArgs),
    /// Create a genesis file from the founders' public files.
    #[command(
        after_help = "Examples:\n  consortium init --founder alpha.json --founder beta.json \
        --out genesis.json\n  consortium init --members 4 --dir ledger"
    )]
    Init(InitArgs),
    /// Run one member until it receives SIGINT or SIGTERM.
    #[command(after_help = "Example:  consortium start --dir ledger/member-2")]
    Start(StartArgs),
    /// List, add and remove members, and propose other changes.
    #[command(subcommand, after_help = MEMBER_HELP)]
    Member(MemberCommand),
    /// List the changes that members have proposed, and vote on them.
    #[command(
        subcommand,
        after_help = "Example:  consortium ballot approve ID --dir ledger/alice"
    )]
    Ballot(BallotCommand),
    /// Give names to a member's client keys.
    #[command(
        subcommand,
        after_help = "Example:  consortium client add billing --dir ledger/alice"
    )]
    Client(ClientCommand<E::ClientCommand>),
    /// Move a running ledger to a newer format or application revision.
    #[command(
        subcommand,
        after_help = "Example:  consortium upgrade consent --dir ledger/alice"
    )]
    Upgrade(UpgradeCommand),
    /// List, create or verify snapshots of the ledger's state.
    #[command(
        subcommand,
        after_help = "Example:  consortium checkpoint list --dir ledger"
    )]
    Checkpoint(CheckpointCommand),
    /// Print or check a member's settings.
    #[command(after_help = "Example:  consortium config check --dir ledger/member-0")]
    Config(ConfigArgs),
    /// Test both ports of every other member, and say why one cannot be reached.
    #[command(after_help = "Example:  consortium ping --dir ledger/alice")]
    Ping,
    /// Create, list or revoke the credentials that a member's API accepts.
    #[command(
        subcommand,
        after_help = "Example:  consortium token add billing --may read,submit --dir alice"
    )]
    Token(TokenCommand),
    /// Create a TLS certificate for a member's API.
    #[command(
        subcommand,
        after_help = "Example:  consortium certificate create --dir alice --host alice.example"
    )]
    Certificate(CertificateCommand),
    #[command(flatten)]
    Overlay(OverlayCommand),
    /// Verify a proof, a member's directory or an archive against the genesis file.
    #[command(
        after_help = "Examples:\n  consortium verify --genesis genesis.json --proof paid.proof\n  \
        consortium verify --genesis genesis.json --proof paid.proof --proof other.proof\n  \
        consortium verify --genesis genesis.json --archive s3://bucket/ledger"
    )]
    Verify(VerifyArgs<E::VerifyOptions>),
    /// Measure throughput and latency under load.
    #[cfg(feature = "lab")]
    #[command(after_help = BENCH_HELP)]
    Bench(BenchArgs),
    /// Test the protocols in a deterministic simulation with injected faults.
    #[cfg(feature = "simulator")]
    #[command(after_help = "Example:  consortium simulate --seeds 100 --members 4 --shrink")]
    Simulate(SimulateArgs),
    /// List the consensus engines with their assumptions, guarantees and costs.
    #[command(after_help = "Example:  consortium engines -o json")]
    Engines(EnginesArgs),
    /// List the overlays (membership and gossip protocols) and their parameters.
    #[command(after_help = "Example:  consortium overlays -o json")]
    Overlays,
    /// List the applications that a ledger can run.
    #[command(after_help = "Example:  consortium applications -o json")]
    Applications,
    /// Print a shell completion script.
    #[command(after_help = "Example:  consortium completions bash > \
                            /etc/bash_completion.d/consortium")]
    Completions(CompletionsArgs),
    /// Print the manual page of the program or of one command.
    #[command(after_help = "Example:  consortium man | man -l -")]
    Man(ManArgs),
    /// Reproduce experiments from the papers that the ledger builds on.
    #[cfg(feature = "lab")]
    #[command(
        subcommand,
        after_help = "Example:  consortium lab committee --members 1000"
    )]
    Lab(LabCommand),
}

const REJOIN_HELP: &str = "\
Examples:
  consortium rejoin --dir ledger/member-3 --api http://host:7200 --start
  consortium rejoin --dir ledger/member-3 --api http://host:7200 --replace-data --start
--api names other members that are running. Use the second form if data/ exists but is damaged.";

const RESTORE_HELP: &str = "\
Use this only if `status` reports that the view is dead (its committee cannot continue), or if more
than f members are permanently lost.
It starts a new chain that refers to the last block of the old one and inherits its state.

Example, in which each founder keeps its identity key, so that it can still read its private data:
  mkdir -m 700 new-0 && cp ledger/member-0/identity.key new-0/
  consortium key generate --dir new-0 > new-0.json
  consortium restore --dir ledger/member-0 --founder new-0.json new-1.json --out genesis.json
  cp -r genesis.* new-0/ && consortium start --dir new-0
Example for when only an archive is left, with new-0 as the only founder:
  consortium restore --archive s3://bucket/ledger --genesis genesis.json --dir new-0
  consortium start --dir new-0";

const ARCHIVE_HELP: &str = "\
The member can keep running, and several members can write to the same archive at once.
Credentials come from the environment (docs/operate/archive.md lists all variables):
  s3://  AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; AWS_REGION, AWS_ENDPOINT,
         and AWS_ALLOW_HTTP=true for an endpoint without TLS
  gs://  GOOGLE_SERVICE_ACCOUNT
  az://  AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY

Examples:
  consortium archive s3://bucket/ledger --dir ledger/member-0 --follow
  consortium archive /mnt/archive/ledger --dir ledger/member-0
  consortium verify --genesis genesis.json --archive /mnt/archive/ledger";

const MEMBER_HELP: &str = "\
If --dir is a member's directory, that member signs. In a `dev` directory, its members vote in turn.

Examples that add and remove a member:
  consortium member join --dir delta --api http://127.0.0.1:7200
  consortium ballot approve ID --dir ledger
  consortium member remove delta --dir ledger";

#[cfg(feature = "lab")]
const BENCH_HELP: &str = "\
Examples:
  consortium bench --members 4 --clients 8 --seconds 10
  consortium bench --members 4,7,10 --beside etcd";

#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell to generate the script for.
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// The command to describe [default: the whole program].
    #[arg(id = "verb", value_name = "VERB")]
    pub(crate) command: Option<String>,
}

/// Parses `arguments`, which start with the program's name.
///
/// # Errors
///
/// Returns clap's error for invalid arguments, and also for `--help` and `--version`.
pub fn parse<E: Extension>(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<Cli<E>, clap::Error> {
    let arguments = spread_urls(arguments);
    let mut command = command_for::<E>(&arguments);
    let matches = command.try_get_matches_from_mut(&arguments);
    let matches = matches.map_err(|error| {
        help::complete(&arguments, self::command::<E>, &E::HELP).unwrap_or_else(|| {
            // The help and the suggestions for a mistake can mention any command.
            let complete = self::command::<E>().try_get_matches_from(&arguments);
            explain_missing_feature(complete.err().unwrap_or(error), &command)
        })
    })?;
    let mut cli =
        Cli::<E>::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;

    cli.common.application = E::application();
    cli.common.caller = key_option::chosen(&command, &matches);
    let mut notes = ignored_options::notes(&matches);
    notes.extend(variables::check(&command, &matches)?);
    let files = NamedFiles::of(&command, &matches);
    Ok(Cli {
        notes,
        files,
        ..cli
    })
}

/// Returns the output format that invalid `arguments` ask for. The parser cannot tell, because it
/// stops at the first mistake.
pub(crate) fn requested_format(arguments: &[OsString]) -> Format {
    let variable = std::env::var("CONSORTIUM_OUTPUT").unwrap_or_default();
    let mut format = variable.as_str();

    let words = arguments.iter().filter_map(|argument| argument.to_str());
    let mut words = words.take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        match word.strip_prefix("--output").or(word.strip_prefix("-o")) {
            Some("") => format = words.next().unwrap_or_default(),
            Some(value) => format = value.trim_start_matches('='),
            None => {}
        }
    }
    clap::ValueEnum::from_str(format, false).unwrap_or_default()
}

/// If `error` is about an unknown command that an optional feature provides, says which feature.
fn explain_missing_feature(error: clap::Error, grammar: &clap::Command) -> clap::Error {
    let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };

    let feature = match name.as_str() {
        _ if grammar.find_subcommand(name).is_some() => return error,
        "bench" | "lab" => "lab",
        "simulate" => "simulator",
        "share" | "apply" => "postgres",
        _ => return error,
    };

    let message = format!(
        "'{name}' is not available, because this program was built without the feature \
         '{feature}'\n  next: build it again with `--features {feature}`\n"
    );
    clap::Error::raw(ErrorKind::InvalidSubcommand, message)
}

/// Returns the complete grammar, including environment variables and the layout of `--help`.
pub fn command<E: Extension>() -> clap::Command {
    let command = key_option::add_option(Cli::<E>::command(), "");
    let default = format!(
        "Application that the ledger runs [default: {}]",
        E::application()
    );
    let command = command.mut_subcommands(|inner| {
        if !matches!(inner.get_name(), "dev" | "init") {
            return inner;
        }
        inner.mut_args(|arg| match arg.get_long() {
            Some("application") => arg.help(default.clone()),
            _ => arg,
        })
    });
    help::arrange(variables::attach(command, ""), &E::HELP)
}

/// Like [`command`], but completes only the commands whose names appear in `arguments`. Completing
/// all of them takes a tenth of the time of a short command.
fn command_for<E: Extension>(arguments: &[OsString]) -> clap::Command {
    let is_given = |name: &str| arguments.iter().any(|argument| argument == name);
    variables::attach_own(Cli::<E>::command(), "").mut_subcommands(|inner| {
        if !is_given(inner.get_name()) {
            return inner;
        }

        let name = inner.get_name().to_owned();
        let inner = key_option::add_option(inner, &format!("{name} "));
        variables::attach(inner, &name)
    })
}

/// Rewrites `--api A B C` to `--api A --api B --api C`. Only values that start with `http://` or
/// `https://` count, so that the command's own arguments are not taken for addresses.
fn spread_urls(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut spread: Vec<OsString> = Vec::new();
    let mut after_url = false;
    for argument in arguments {
        let text = argument.to_string_lossy();
        let is_url = text.starts_with("http://") || text.starts_with("https://");
        let is_after_flag = spread.last().is_some_and(|last| last == "--api");
        if is_url && after_url && !is_after_flag {
            spread.push("--api".into());
        }

        after_url = text.starts_with("--api=") || is_url && (is_after_flag || after_url);
        spread.push(argument);
    }

    spread
}

/// Fails if `--output` selects a format that the command cannot write.
pub(crate) fn check_format<E: Extension>(cli: &Cli<E>) -> Result<(), Failure> {
    if Output::new(&cli.common).is_csv() && !cli.conduct().writes_csv {
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            E::NO_CSV,
            "use -o table or -o json",
        ));
    }
    Ok(())
}

impl<E: Extension> Cli<E> {
    /// Returns how the command runs, if it is one of the extension.
    pub(crate) fn conduct(&self) -> Conduct<'_> {
        if let Command::Own(command) = &self.command {
            return E::conduct(command);
        }
        Conduct::default()
    }

    /// Returns whether the command only prints data of unbounded length, so that it should end
    /// successfully when a reader such as `head` has seen enough. Any other command must finish,
    /// because it has work to do or a verdict to give.
    pub fn is_listing(&self) -> bool {
        if self.files.has_outputs() {
            return false;
        }
        if let Command::Overlay(command) = &self.command {
            return command.lists_events();
        }

        self.conduct().is_listing
    }
}
