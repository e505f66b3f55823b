//! The top-level grammar of the command line, and the options of the basic commands.
//!
//! The other commands declare their options in their own modules. Doc comments on fields and
//! variants are the text of `--help`. Every option may come before or after the positional
//! arguments and has an environment variable (see `variables`).

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use crate::cli::commands::access::{CertificateCommand, TokenCommand};
use crate::cli::commands::archive::ArchiveArgs;
#[cfg(feature = "lab")]
use crate::cli::commands::bench::args::BenchArgs;
use crate::cli::commands::checkpoint::{CheckpointCommand, CheckpointsOfGenesis};
use crate::cli::commands::client::ClientCommand;
use crate::cli::commands::engines::{EngineArgs, EnginesArgs};
#[cfg(feature = "lab")]
use crate::cli::commands::lab::LabCommand;
use crate::cli::commands::member::MemberCommand;
use crate::cli::commands::member::ballots::BallotCommand;
use crate::cli::commands::overlay::OverlayCommand;
use crate::cli::commands::process::rejoin::RejoinArgs;
use crate::cli::commands::process::start::StartArgs;
use crate::cli::commands::records::RecordsCommand;
use crate::cli::commands::restore::RestoreArgs;
use crate::cli::commands::rules::RulesCommand;
#[cfg(feature = "lab")]
use crate::cli::commands::simulate::SimulateArgs;
use crate::cli::commands::tables::TablesCommand;
use crate::cli::commands::tail::TailArgs;
use crate::cli::commands::upgrade::UpgradeCommand;
use crate::cli::commands::{agreements, confidential, deliver, file, import, status};
use crate::cli::shared::founding::{ClientPolicy, FoundingArgs};
use crate::cli::shared::value::GetArgs;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output_files::NamedFiles;
use crate::cli::shell::signing::{NearMiss, Signing};
use crate::cli::shell::{key_access, lists, packaged};
use crate::cli::{help, ignored_options, variables};

const TOP_HELP: &str = "\
To try it, run `consortium dev --dir ledger`, and then in a second terminal:
  consortium --dir ledger submit put greeting hello
  consortium --dir ledger get greeting

`consortium COMMAND --help` shows the options of a command and an example.
Every option can also be set in the environment variable that its help names.
Exit codes: 0 success, 1 rejected or not found, 2 usage error, 3 timeout, 4 verification failed.";

/// The parsed command line.
#[derive(Debug, Parser)]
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
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Notes about options that have no effect.
    #[arg(skip)]
    pub(crate) notes: Vec<String>,
    /// The files that the arguments name.
    #[arg(skip)]
    pub(crate) files: NamedFiles,
}

/// The global options, which every command accepts.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// HTTP addresses of members, separated by spaces or commas.
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    pub(crate) api: Vec<String>,
    /// Additional CA certificates (PEM or DER) to trust for https:// addresses.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// JSON file with the address, token and certificates of each member.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) credentials: Option<PathBuf>,
    /// File with the token for a single member (or set CONSORTIUM_TOKEN).
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Client certificate (PEM) to present to https:// addresses.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) client_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,
    /// With a key, use only the members in --api instead of finding the others.
    #[arg(long, global = true)]
    pub(crate) no_discovery: bool,
    /// The command's `--key` and `--as`, which also choose the key that authenticates it.
    #[arg(skip)]
    pub(crate) caller: Signing,
    /// Directory of one member, or of a `dev` ledger [default: the package's member].
    #[arg(long, global = true)]
    pub(crate) dir: Option<PathBuf>,
    /// Genesis file to verify responses against.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) genesis: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub(crate) output: Format,
    /// Progress reports (auto: a bar on a terminal, otherwise JSON).
    #[arg(long, global = true, value_enum, default_value_t)]
    pub(crate) progress: Progress,
    /// How long to wait for members to respond.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30.0)]
    pub(crate) timeout: f64,
    /// Whether `dir` was not given, and is that of the package's member.
    #[arg(skip)]
    pub(crate) is_packaged: bool,
}

impl Common {
    /// Returns whether `--api` or `--credentials` selects the members, instead of `--dir`.
    pub(crate) fn lists_members(&self) -> bool {
        !self.api.is_empty() || self.credentials.is_some()
    }

    /// Returns `--dir`, or a usage error with the message `what` and the advice `next`.
    pub(crate) fn need_dir(&self, what: &str, next: &str) -> Result<&Path, Failure> {
        self.dir
            .as_deref()
            .ok_or_else(|| Failure::usage(what, packaged::or_sudo(next)))
    }
}

/// The format of standard output. Its variants, like those of [`Progress`], have no doc comments,
/// because clap would then spread the global options of every `--help` over 45 lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[default]
    Table,

    Json,

    Csv,
}

/// The format of progress reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Progress {
    #[default]
    Auto,

    Json,

    None,
}

/// All commands. `help` decides how they are grouped in `--help`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the role, height, lag and health of every member.
    #[command(after_help = "Example:  consortium status -o json")]
    Status(status::StatusArgs),
    /// Show the evidence of misbehaviour that members have collected.
    ///
    /// Check exported evidence with `consortium verify --evidence`.
    #[command(after_help = "Example:  consortium faults -o json > evidence.json")]
    Faults,
    /// Submit a transaction and wait for its result.
    #[command(after_help = SUBMIT_HELP)]
    Submit(SubmitArgs),
    /// Write one entry for each row of a CSV or JSON Lines file.
    #[command(after_help = import::HELP)]
    Import(import::ImportArgs),
    /// Record and fetch documents, whose bytes are kept outside the ledger.
    #[command(subcommand, after_help = file::HELP)]
    File(file::FileCommand),
    /// Print the value of a key.
    ///
    /// Exits with 1 if the key does not exist. Control characters are escaped on a terminal, but
    /// not in a file or a pipe.
    #[command(after_help = "Example:  consortium get greeting --certified --proof value.proof")]
    Get(GetArgs),
    /// Print a block with its transactions.
    #[command(after_help = "Example:  consortium block 3 -o json")]
    Block(BlockArgs),
    /// Print executed transactions in ledger order.
    #[command(after_help = "Example:  consortium tail --from 0 --follow -o json")]
    Tail(TailArgs),
    /// Send changes to a webhook or a program, in order and at least once.
    #[command(after_help = deliver::HELP)]
    Deliver(deliver::DeliverArgs),
    #[command(flatten)]
    Records(RecordsCommand),
    /// Try and test a file of rules for a space, without a ledger.
    #[command(
        subcommand,
        after_help = "Example:  consortium rules try orders.toml --new order.json --signed bob"
    )]
    Rules(RulesCommand),
    #[command(flatten)]
    Agreements(agreements::AgreementCommand),
    #[command(flatten)]
    Confidential(confidential::ConfidentialCommand),
    #[command(flatten)]
    Tables(TablesCommand),
    /// Run a test ledger on this machine, with one process per member.
    ///
    /// Its members also accept unsigned JSON operations over HTTP. They sign them with one shared
    /// key, so an operation's id means the same on every member.
    #[command(after_help = "Example:  consortium dev --names alice,bob,carol,dave --dir ledger")]
    Dev(DevArgs),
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
    Client(ClientCommand),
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
        consortium verify --genesis genesis.json --archive s3://bucket/ledger"
    )]
    Verify(VerifyArgs),
    /// Measure throughput and latency under load.
    #[cfg(feature = "lab")]
    #[command(after_help = BENCH_HELP)]
    Bench(BenchArgs),
    /// Test the protocols in a deterministic simulation with injected faults.
    #[cfg(feature = "lab")]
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

const SUBMIT_HELP: &str = "\
Operations:
  put KEY VALUE          Set a key
  del KEY                Delete a key
  cas KEY OLD NEW        Set a key only if its current value is OLD (compare-and-set)
  cas --absent KEY NEW   Set a key only if it does not exist
  raw HEX                Submit uninterpreted bytes
  JSON                   Submit any operation in the JSON form of the ledger's application
  -                      Read one operation per line from standard input

Examples:
  consortium submit put greeting hello
  consortium submit put order/17 --value-file order.json
  consortium submit --id order-17 --wait durable --proof paid.proof put order/17 paid
  printf 'put a 1\\nput b 2\\n' | consortium submit -";

const REJOIN_HELP: &str = "\
Examples:
  consortium rejoin --dir ledger/member-3 --api http://host:7200 --start
  consortium rejoin --dir ledger/member-3 --api http://host:7200 --replace-data --start
--api names other members that are running. Use the second form if data/ exists but is damaged.";

const RESTORE_HELP: &str = "\
Use this only if `status` reports that the view is dead (its committee cannot continue), or if more
than f members are permanently lost.
It starts a new chain that refers to the last block of the old one and inherits its state.

Example, in which each founder first creates keys in a new directory:
  consortium key generate --dir new-0 > new-0.json
  consortium restore --dir ledger/member-0 --founder new-0.json new-1.json --out genesis.json
  cp genesis.json genesis.state new-0/ && consortium start --dir new-0
Example for when only an archive is left, with new-0 as the only founder:
  consortium restore --archive s3://bucket/ledger --genesis genesis.json --dir new-0
  consortium start --dir new-0";

const ARCHIVE_HELP: &str = "\
The member can keep running, and several members can write to the same archive at once.
Credentials come from the environment (docs/operate/archive.md lists all variables):
  s3://  AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; AWS_REGION, AWS_ENDPOINT,
         and AWS_ALLOW_HTTP=true for an endpoint without TLS
  gs://  GOOGLE_SERVICE_ACCOUNT
  az://  AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY

Examples:
  consortium archive s3://bucket/ledger --dir ledger/member-0 --follow
  consortium archive /mnt/backup/ledger --dir ledger/member-0
  consortium verify --genesis genesis.json --archive /mnt/backup/ledger";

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

/// The guarantee that a submission waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum WaitFor {
    /// A quorum has fixed its position, which survives a power loss of all members.
    Ordered,
    /// f + 1 members returned the same signed result.
    Executed,
    /// Its block is certified, so the result can be proved to anyone.
    #[default]
    Durable,
}

#[derive(Debug, Args)]
pub(crate) struct SubmitArgs {
    /// Guarantee to wait for before returning.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) wait: WaitFor,
    #[command(flatten)]
    pub(crate) signing: Signing,
    /// Idempotency id: the same key, id and operation execute at most once.
    #[arg(long, value_name = "TEXT")]
    pub(crate) id: Option<String>,
    /// Write a proof that can be verified offline to FILE.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// Discard the transaction if it has not executed within this many blocks.
    #[arg(long, value_name = "BLOCKS", default_value_t = crate::client::EXPIRY_BLOCKS)]
    pub(crate) expiry: u64,
    /// Read the keys and values of put, del and cas as hexadecimal.
    #[arg(long)]
    pub(crate) hex: bool,
    /// With cas: set the key only if it does not exist.
    #[arg(long)]
    pub(crate) absent: bool,
    /// With put or cas: read the new value from FILE, or from standard input if FILE is -.
    #[arg(long, value_name = "FILE")]
    pub(crate) value_file: Option<PathBuf>,
    /// Only tell whether the write would pass now, without signing or submitting it.
    #[arg(long, conflicts_with = "proof")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) near_miss: NearMiss,
    /// The operation to submit (see below).
    #[arg(value_name = "OPERATION", required = true, num_args = 1.., allow_negative_numbers = true)]
    pub(crate) words: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct BlockArgs {
    /// The height of the block. The genesis block is 0.
    pub(crate) height: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// Number of voting members.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=128))]
    pub(crate) members: u16,
    /// Number of observers, which serve reads and forward transactions but do not vote.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=64))]
    pub(crate) observers: u16,
    #[command(flatten)]
    pub(crate) founding: FoundingArgs,
    /// Stop this many seconds after the ledger is ready.
    #[arg(long)]
    pub(crate) seconds: Option<f64>,
    #[command(flatten)]
    pub(crate) engines: EngineArgs,
    /// Overlay that connects the members (see `consortium overlays`).
    #[arg(long, default_value = "full-gossip")]
    pub(crate) overlay: String,
    /// Storage engine for each member's local database.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) tables: Tables,
    #[command(flatten)]
    pub(crate) views: ViewsOfGenesis,
    #[command(flatten)]
    pub(crate) checkpoints: CheckpointsOfGenesis,
}

/// The options that set the initial rules for views.
#[derive(Clone, Debug, Args)]
pub(crate) struct ViewsOfGenesis {
    /// Start a new view (epoch) every N blocks. N is at least 8, or 0 to disable this.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) rotation_blocks: u32,
    /// Draw the committee at random if there are N or more eligible members (N is at most 256).
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) everyone_below: u32,
}

/// The storage engine of a member's local database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tables {
    /// The sled engine, synced after every flush.
    Sled,
    /// The redb engine.
    #[default]
    Redb,
}

impl Tables {
    /// Returns the value of the `tables` setting in `member.toml`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Tables::Sled => "sled",
            Tables::Redb => "redb",
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// What to do with the keys in --dir.
    #[arg(value_enum)]
    pub(crate) action: KeyAction,
    /// Protect or unprotect this client key instead of a member's keys.
    #[arg(long, value_name = "NAME")]
    pub(crate) key: Option<String>,
    /// The member's name [default: the name of its directory].
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// HOST:PORT at which other members reach it [default: a free loopback port].
    #[arg(long, default_value = "")]
    pub(crate) address: String,
    /// Serve the API on this port, with TLS, to the keys that the ledger knows [default: 7200 for
    /// the package's member, and otherwise plain HTTP on loopback].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) api_port: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyAction {
    /// Create the identity and consensus keys, and print the public file for `init`.
    Generate,
    /// Print the public file of existing keys.
    Show,
    /// Request a new view, in which every committee member gets a new consensus key.
    Rotate,
    /// Encrypt the identity and client keys with the program in CONSORTIUM_KEY_COMMAND.
    Protect,
    /// Store protected keys in plain text again.
    Unprotect,
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Public files of the founders, as printed by `key generate`.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["members", "names"])]
    pub(crate) founder: Vec<PathBuf>,
    /// Where to write the genesis file.
    #[arg(long, value_name = "FILE", default_value = "genesis.json")]
    pub(crate) out: PathBuf,
    /// Instead of --founder, create a test ledger with this many members in --dir.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=128))]
    pub(crate) members: Option<u16>,
    /// Overlay for the members of a test ledger [default: full-gossip].
    #[arg(long, value_name = "NAME", conflicts_with = "founder")]
    pub(crate) overlay: Option<String>,
    /// Name of the ledger.
    #[arg(long, default_value = "consortium")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) founding: FoundingArgs,
    /// Allow only this public key to submit (repeatable) [default: any key may submit].
    #[arg(long, value_name = "KEY")]
    pub(crate) client: Vec<String>,
    /// Who may submit, besides the keys in --client [default: open, unless --client is given].
    #[arg(long, value_enum, value_name = "POLICY")]
    pub(crate) clients: Option<ClientPolicy>,
    #[command(flatten)]
    pub(crate) engines: EngineArgs,
    #[command(flatten)]
    pub(crate) views: ViewsOfGenesis,
    #[command(flatten)]
    pub(crate) checkpoints: CheckpointsOfGenesis,
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// What to do with the settings.
    #[arg(value_enum)]
    pub(crate) action: ConfigAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConfigAction {
    /// Print every setting, from the member.toml in --dir or its default.
    Print,
    /// Check that the member can start, and that this machine meets its timeouts.
    Check,
}

#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// Verify this proof file.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// Also check that this file is a document that the proof shows.
    #[arg(long, value_name = "FILE", requires = "proof")]
    #[arg(conflicts_with_all = ["evidence", "views"], env = "CONSORTIUM_VERIFY_FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Verify evidence against a member, as JSON from `faults -o json` or as hexadecimal.
    #[arg(long, value_name = "FILE", conflicts_with = "proof")]
    pub(crate) evidence: Option<PathBuf>,
    /// Verify this archive.
    #[arg(long, value_name = "URL")]
    pub(crate) archive: Option<String>,
    /// Fetch the history of committees from the members and verify it.
    #[arg(long)]
    pub(crate) views: bool,
    /// Also check that this ledger was restored from the ledger with this genesis file.
    #[arg(long, value_name = "FILE")]
    pub(crate) predecessor: Option<PathBuf>,
    /// Replay the predecessor from this member directory, up to the block that was restored.
    #[arg(long, value_name = "DIR", requires = "predecessor")]
    pub(crate) predecessor_dir: Option<PathBuf>,
    /// Replay the predecessor from this archive, up to the block that was restored.
    #[arg(
        long,
        value_name = "URL",
        requires = "predecessor",
        conflicts_with = "predecessor_dir"
    )]
    pub(crate) predecessor_archive: Option<String>,
}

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
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut command = command();
    let arguments = spread_urls(arguments);
    let matches = command.try_get_matches_from_mut(&arguments);
    let matches = matches.map_err(|error| {
        help::complete(&arguments, self::command).unwrap_or_else(|| explain_missing_feature(error))
    })?;
    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;

    cli.common.caller = key_access::chosen(&command, &matches);
    let mut notes = ignored_options::notes(&matches);
    notes.extend(variables::notes(&command, &matches));
    let files = NamedFiles::of(&command, &matches);
    Ok(Cli {
        notes,
        files,
        ..cli
    })
}

/// Returns the grammar and the values of the innermost command in `arguments`, if they are valid.
pub(crate) fn innermost(arguments: &[OsString]) -> Option<(clap::Command, clap::ArgMatches)> {
    let mut command = command();
    let matches = command
        .clone()
        .try_get_matches_from(spread_urls(arguments.to_vec()));
    let mut matches = matches.ok()?;

    while let Some((name, inner)) = matches.remove_subcommand() {
        command = command.find_subcommand(name)?.clone();
        matches = inner;
    }
    Some((command, matches))
}

/// If `error` is about an unknown command that an optional feature provides, says which feature.
fn explain_missing_feature(error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };

    let feature = match name.as_str() {
        "bench" | "simulate" | "lab" if !cfg!(feature = "lab") => "lab",
        "share" | "apply" if !cfg!(feature = "postgres") => "postgres",
        _ => return error,
    };

    let message = format!(
        "'{name}' is not available, because this program was built without the feature \
         '{feature}'\n  next: build it again with `--features {feature}`\n"
    );
    clap::Error::raw(ErrorKind::InvalidSubcommand, message)
}

/// Returns the complete grammar, including environment variables and the layout of `--help`.
pub(crate) fn command() -> clap::Command {
    let command = key_access::add_option(Cli::command(), "");
    help::arrange(variables::attach(command, ""))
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
