//! The command line: every verb, every flag, an example each.
//!
//! Source: `docs/reference/command-line.md`. In: words. Out: [`Cli`].
//! Holds: a flag may stand before or after words; every flag has a variable `CONSORTIUM_*`.
//! Elsewhere: what the verbs do (the file of each), the experiments and their flags (`lab`), how
//! answers are printed (`output`).

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use super::archive::ArchiveArgs;
use super::checkpoint::{CheckpointVerb, CheckpointsOfGenesis};
use super::engines::{EngineArgs, EnginesArgs};
use super::founding::FoundingArgs;
use super::lab::LabVerb;
use super::member::MembersVerb;
use super::member::clients::ClientsVerb;
use super::member::rejoin::RejoinArgs;
use super::overlay::OverlayVerb;
use super::reads::TailArgs;
use super::records::RecordsVerb;
use super::restore::RestoreArgs;
use super::signing::Signing;
use super::simulate::SimulateArgs;
use super::start::StartArgs;
use super::tables::TablesVerb;
use crate::application::records::Moment;

const TOP_HELP: &str = "\
To try it, run `consortium dev --dir ledger`, and then in a second terminal:
  consortium --dir ledger submit put greeting hello
  consortium --dir ledger get greeting

`consortium COMMAND --help` shows the options of a command and an example.
Every option can also be set in an environment variable named CONSORTIUM_<OPTION>.
Exit codes: 0 success, 1 rejected or not found, 2 usage error, 3 timeout, 4 verification failed.";

/// The program's arguments.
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
    pub(crate) verb: Verb,
    /// Notes about options that have no effect.
    #[arg(skip)]
    pub(crate) notes: Vec<String>,
}

/// What every verb understands.
#[derive(Clone, Debug, Args)]
pub(crate) struct Common {
    /// Members' HTTP addresses: several after one flag, with commas, or the flag again.
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    pub(crate) api: Vec<String>,
    /// Certificates in PEM that vouch for https:// addresses, beside those of the system.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// A folder of `dev` or of one member.
    #[arg(long, global = true)]
    pub(crate) dir: Option<PathBuf>,
    /// The genesis document that answers are checked against.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) genesis: Option<PathBuf>,
    /// How data is printed.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub(crate) output: Format,
    /// How progress is shown on standard error.
    #[arg(long, global = true, value_enum, default_value_t)]
    pub(crate) progress: Progress,
    /// Seconds until an answer is given up.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30.0)]
    pub(crate) timeout: f64,
}

/// How data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    #[default]
    Table,
    /// For programs: one document, or one object a line where it never ends.
    Json,
}

/// How progress is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Progress {
    /// A bar on a terminal, else JSON lines.
    #[default]
    Auto,
    /// JSON lines.
    Json,
    /// None.
    None,
}

/// Every verb, by what it works on.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    #[command(flatten)]
    Ledger(LedgerVerb),
    #[command(flatten)]
    Records(RecordsVerb),
    #[command(flatten)]
    Tables(TablesVerb),
    #[command(flatten)]
    Member(MemberVerb),
    #[command(flatten)]
    Overlay(OverlayVerb),
    #[command(flatten)]
    Tool(ToolVerb),
    /// Repeats an experiment of the papers that the ledger is built on.
    #[command(
        subcommand,
        after_help = "Example:  consortium lab committee --members 1000"
    )]
    Lab(LabVerb),
}

/// Verbs that ask a running ledger.
#[derive(Debug, Subcommand)]
pub(crate) enum LedgerVerb {
    /// Asks every member now: role, height, view, regency, lag, version, state.
    #[command(after_help = "Example:  consortium status -o json")]
    Status,
    /// Prints the misbehaviour that members keep evidence of; `verify --evidence` checks it.
    #[command(after_help = "Example:  consortium faults -o json > evidence.json")]
    Faults,
    /// Submits operations and waits for the promise asked for.
    #[command(after_help = SUBMIT_HELP)]
    Submit(SubmitArgs),
    /// Prints the value of a key and nothing else; exit 1 where the key is absent.
    #[command(after_help = "Example:  consortium get greeting --certified --proof value.proof")]
    Get(GetArgs),
    /// Prints one block.
    #[command(after_help = "Example:  consortium block 3 -o json")]
    Block(BlockArgs),
    /// Prints executed transactions in the order of the ledger.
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

Examples:
  consortium submit put greeting hello
  consortium submit --id order-17 --wait durable --proof paid.proof put order/17 paid
  printf 'put a 1\\nput b 2\\n' | consortium submit -";

const REJOIN_HELP: &str = "\
Examples:
  consortium rejoin --dir ledger/member-3 --api http://host:7200 --start
  consortium rejoin --dir ledger/member-3 --api http://host:7200 --replace-data --start
--api names other members that are running. Use the second form if data/ exists but is damaged.";

/// Verbs that make or run members.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberVerb {
    /// Runs a whole ledger on this machine: N member processes on loopback.
    ///
    /// Its members sign operations that are posted as JSON, all with one key, so that an id beside
    /// an operation means the same at each.
    #[command(after_help = "Example:  consortium dev --names alice,bob,carol,dave --dir ledger")]
    Dev(DevArgs),
    /// Brings a member back that lost its log, or has another state than the others, with a fresh
    /// consensus key.
    #[command(after_help = REJOIN_HELP)]
    Rejoin(RejoinArgs),
    /// Copies a member's chain, as far as it is certified, to a folder or an object store.
    #[command(after_help = ARCHIVE_HELP)]
    Archive(ArchiveArgs),
    /// Makes the successor of a ledger whose view is dead, from a surviving member's folder or an
    /// archive.
    #[command(after_help = RESTORE_HELP)]
    Restore(RestoreArgs),
    /// Makes or shows a member's keys, or asks for a fresh consensus key.
    #[command(
        after_help = "Examples:\n  consortium key generate --dir alpha > alpha.json\n  \
        consortium key rotate --dir ledger/member-0"
    )]
    Key(KeyArgs),
    /// Joins founders' public files into a genesis document, or makes a test ledger's folders.
    #[command(
        after_help = "Examples:\n  consortium init --founder alpha.json --founder beta.json \
        --out genesis.json\n  consortium init --members 4 --dir ledger"
    )]
    Init(InitArgs),
    /// Runs one member until SIGINT or SIGTERM.
    #[command(after_help = "Example:  consortium start --dir ledger/member-2")]
    Start(StartArgs),
    /// Lists the members and changes who is one, by transactions that their identity keys sign.
    #[command(subcommand, after_help = MEMBER_HELP)]
    Member(MembersVerb),
    /// Gives names to a member's own client keys, by which the application knows them.
    #[command(
        subcommand,
        after_help = "Example:  consortium client add billing --dir ledger/alice"
    )]
    Client(ClientsVerb),
    /// Shows which snapshots members hold, takes one now, or checks them.
    #[command(
        subcommand,
        after_help = "Example:  consortium checkpoint list --dir ledger"
    )]
    Checkpoint(CheckpointVerb),
    /// Prints every setting of a member with its default, or checks a member's file.
    #[command(after_help = "Example:  consortium config check --dir ledger/member-0")]
    Config(ConfigArgs),
}

const RESTORE_HELP: &str = "\
Use this only if `status` reports that the view is dead, or if more than f members are permanently
lost. It starts a new chain that refers to the last block of the old one and inherits its state.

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
  consortium member approve ID --dir ledger
  consortium member remove ID --dir ledger";

/// Verbs that need no running member of ours.
#[derive(Debug, Subcommand)]
pub(crate) enum ToolVerb {
    /// Checks a member's folder, an archive or a proof file against a genesis document; nothing
    /// else is asked.
    #[command(
        after_help = "Examples:\n  consortium verify --genesis genesis.json --proof paid.proof\n  \
        consortium verify --genesis genesis.json --archive s3://bucket/ledger"
    )]
    Verify(VerifyArgs),
    /// Measures a ledger under load.
    #[command(after_help = BENCH_HELP)]
    Bench(BenchArgs),
    /// Runs members in one process under a seed: a fault found is a seed that replays it.
    #[command(after_help = "Example:  consortium simulate --seeds 100 --members 4 --shrink")]
    Simulate(SimulateArgs),
    /// Lists the engines that can order or gate: what each needs, gives and costs.
    #[command(after_help = "Example:  consortium engines -o json")]
    Engines(EnginesArgs),
    /// Lists the membership protocols.
    #[command(after_help = "Example:  consortium overlays -o json")]
    Overlays,
    /// Lists the state machines that a ledger can run.
    #[command(after_help = "Example:  consortium applications -o json")]
    Applications,
    /// Prints completions for a shell.
    #[command(after_help = "Example:  consortium completions bash > \
                            /etc/bash_completion.d/consortium")]
    Completions(CompletionsArgs),
    /// Prints the manual page, of one verb where it is named.
    #[command(after_help = "Example:  consortium man | man -l -")]
    Man(ManArgs),
}

const BENCH_HELP: &str = "\
Examples:
  consortium bench --members 4 --clients 8 --seconds 10
  consortium bench --members 4,7,10 --beside etcd";

/// How far a submission must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum WaitFor {
    /// A quorum accepted its place; survives power loss of all members.
    Ordered,
    /// f + 1 members gave the same signed result.
    Executed,
    /// Under a block certificate: one answer proves it to anybody.
    #[default]
    Durable,
}

/// `submit`.
#[derive(Debug, Args)]
pub(crate) struct SubmitArgs {
    /// How far the submission must be before it is answered.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) wait: WaitFor,
    #[command(flatten)]
    pub(crate) signing: Signing,
    /// Makes it idempotent: the same key, id and operation executes once, whoever sends it again.
    #[arg(long, value_name = "TEXT")]
    pub(crate) id: Option<String>,
    /// Writes the offline proof there.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// Blocks from now after which it must not execute any more.
    #[arg(long, value_name = "BLOCKS", default_value_t = crate::client::EXPIRY_BLOCKS)]
    pub(crate) expiry: u64,
    /// Keys and values of put, del and cas are given in hex digits.
    #[arg(long)]
    pub(crate) hex: bool,
    /// `cas`: the key must be absent.
    #[arg(long)]
    pub(crate) absent: bool,
    /// The operation.
    #[arg(value_name = "OPERATION", required = true, num_args = 1.., allow_negative_numbers = true)]
    pub(crate) words: Vec<String>,
}

/// `get`.
#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// The key.
    pub(crate) key: String,
    /// The key is given in hex digits.
    #[arg(long)]
    pub(crate) hex: bool,
    /// The value as it was then; a time is UTC unless it has an offset.
    #[arg(long, value_name = "HEIGHT|TIME")]
    pub(crate) at: Option<Moment>,
    /// Asks for a proof and checks it; of absence too.
    #[arg(long)]
    pub(crate) certified: bool,
    /// Writes the offline proof there; implies --certified.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
}

/// `block`.
#[derive(Debug, Args)]
pub(crate) struct BlockArgs {
    /// Its height; genesis is 0.
    pub(crate) height: u64,
}

/// `dev`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DevArgs {
    /// Members with a seat.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=128))]
    pub(crate) members: u16,
    /// Members without a seat: they follow, serve reads and pass submissions on.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=64))]
    pub(crate) observers: u16,
    #[command(flatten)]
    pub(crate) founding: FoundingArgs,
    /// Ends by itself so many seconds after it is ready.
    #[arg(long)]
    pub(crate) seconds: Option<f64>,
    #[command(flatten)]
    pub(crate) engines: EngineArgs,
    /// The membership protocol.
    #[arg(long, default_value = "full-gossip")]
    pub(crate) overlay: String,
    /// What keeps tables.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) tables: Tables,
    #[command(flatten)]
    pub(crate) views: ViewsOfGenesis,
    #[command(flatten)]
    pub(crate) checkpoints: CheckpointsOfGenesis,
}

/// The rules of views that a genesis document starts with.
#[derive(Clone, Debug, Args)]
pub(crate) struct ViewsOfGenesis {
    /// Blocks after which a view gives way to the next, at least 8; 0 for none by count alone.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) rotation_blocks: u32,
    /// Where fewer members may be drawn all of them sit, at most 256; from as many on a sample.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) everyone_below: u32,
}

/// What keeps tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tables {
    /// sled, with a sync behind every flush.
    Sled,
    /// redb.
    #[default]
    Redb,
}

impl Tables {
    /// Its name in `member.toml`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Tables::Sled => "sled",
            Tables::Redb => "redb",
        }
    }
}

/// `key`.
#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// What to do; `generate` prints the public founder file.
    #[arg(value_enum)]
    pub(crate) action: KeyAction,
    /// The member's name in the founder file; the folder's name without it.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Where other members reach it, `host:port`; without it a free port of this machine.
    #[arg(long, default_value = "")]
    pub(crate) address: String,
}

/// What `key` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyAction {
    /// Makes both keys and prints the public founder file.
    Generate,
    /// Prints the public founder file of keys that are there.
    Show,
    /// Asks for another view, at which every seat brings a fresh key; once in each view.
    Rotate,
}

/// `init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// A founder's public file, as `key generate` printed it.
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with_all = ["members", "names"])]
    pub(crate) founder: Vec<PathBuf>,
    /// The document to write.
    #[arg(long, value_name = "FILE", default_value = "genesis.json")]
    pub(crate) out: PathBuf,
    /// Makes keys, folders and the document for a test of so many members below --dir.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=128))]
    pub(crate) members: Option<u16>,
    /// The overlay in the settings of the members that it makes; `full-gossip` without it.
    #[arg(long, value_name = "NAME", conflicts_with = "founder")]
    pub(crate) overlay: Option<String>,
    /// The ledger's name.
    #[arg(long, default_value = "consortium")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) founding: FoundingArgs,
    /// A client key that may submit, by its hex; without any, every key may.
    #[arg(long, value_name = "KEY")]
    pub(crate) client: Vec<String>,
    #[command(flatten)]
    pub(crate) engines: EngineArgs,
    #[command(flatten)]
    pub(crate) views: ViewsOfGenesis,
    #[command(flatten)]
    pub(crate) checkpoints: CheckpointsOfGenesis,
}

/// `config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// What to do.
    #[arg(value_enum)]
    pub(crate) action: ConfigAction,
}

/// What `config` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConfigAction {
    /// Prints every setting: those of the folder's `member.toml`, defaults for the rest.
    Print,
    /// Checks the folder's `member.toml`.
    Check,
}

/// `verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// A proof file.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// A file of evidence against a member: what `faults -o json` prints, or hex digits.
    #[arg(long, value_name = "FILE", conflicts_with = "proof")]
    pub(crate) evidence: Option<PathBuf>,
    /// An archive's address.
    #[arg(long, value_name = "URL")]
    pub(crate) archive: Option<String>,
    /// The view chain, fetched from members.
    #[arg(long)]
    pub(crate) views: bool,
    /// The genesis document of the ledger that this one succeeds: it must be the one it names.
    #[arg(long, value_name = "FILE")]
    pub(crate) predecessor: Option<PathBuf>,
    /// A member's folder of that ledger: read whole, it must lead to where this one goes on.
    #[arg(long, value_name = "DIR", requires = "predecessor")]
    pub(crate) predecessor_dir: Option<PathBuf>,
    /// As --predecessor-dir, an archive of that ledger.
    #[arg(
        long,
        value_name = "URL",
        requires = "predecessor",
        conflicts_with = "predecessor_dir"
    )]
    pub(crate) predecessor_archive: Option<String>,
}

/// `bench`.
#[derive(Clone, Debug, Args)]
pub(crate) struct BenchArgs {
    /// Members of the ledger that it starts, where --api and --dir name none; several numbers with
    /// commas are several ledgers, one after the other.
    #[arg(
        long,
        value_name = "N",
        value_delimiter = ',',
        default_value = "4",
        value_parser = clap::value_parser!(u16).range(1..=64)
    )]
    pub(crate) members: Vec<u16>,
    /// The state machine of the ledger that it starts.
    #[arg(long, default_value = "kv")]
    pub(crate) application: String,
    /// Bytes of one operation.
    #[arg(long, default_value_t = 512)]
    pub(crate) size: usize,
    /// What is promised per answer; see `docs/reference/command-line.md`.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) mode: BenchMode,
    /// Transactions under one signature, at most.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) batch_signature: u16,
    /// Open loop: so many transactions a second, whatever the answers do.
    #[arg(long, conflicts_with = "clients")]
    pub(crate) rate: Option<f64>,
    /// Closed loop: so many transactions under way at once.
    #[arg(long)]
    pub(crate) clients: Option<u32>,
    /// How long it is measured.
    #[arg(long, default_value_t = 20.0)]
    pub(crate) seconds: f64,
    /// How far a submission must be.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) wait: WaitFor,
    /// What keeps tables.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) tables: Tables,
    #[command(flatten)]
    pub(crate) engines: EngineArgs,
    /// Starts another store on this machine afterwards, and puts the same load on it.
    #[arg(long, value_enum, value_name = "STORE")]
    pub(crate) beside: Option<Store>,
    /// The program of etcd.
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    pub(crate) etcd: PathBuf,
    /// Draws where members spend processor time, as a flame graph in SVG; needs perf and inferno.
    #[arg(long, value_name = "FILE")]
    pub(crate) profile: Option<PathBuf>,
}

/// What the ledger can be measured beside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Store {
    /// A cluster of three members.
    Etcd,
}

/// What is promised per answer, from least to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum BenchMode {
    /// Unsigned and in memory.
    U,
    /// On disk without signatures.
    D,
    /// Signed, in memory.
    S,
    /// Signed, on disk, under a certificate: what the ledger does.
    #[default]
    R,
}

/// `completions`.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell.
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// A verb; the whole program without one.
    pub(crate) verb: Option<String>,
}

/// Parses `words`, the program's name first.
///
/// Errors: what clap prints, help and version among them.
pub(crate) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut command = command();
    let matches = command.try_get_matches_from_mut(spread_urls(words))?;
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    let notes = super::ignored_options::notes(&matches);
    Ok(Cli { notes, ..cli })
}

/// The whole grammar, every flag with its variable.
pub(crate) fn command() -> clap::Command {
    super::help::arrange(with_variables(Cli::command()))
}

fn with_variables(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| match arg.get_long() {
        Some(long) => {
            let name = format!("CONSORTIUM_{}", long.to_uppercase().replace('-', "_"));
            // An empty variable is how compose files write one that is not set.
            let is_empty = std::env::var_os(&name).is_some_and(|given| given.is_empty());
            let named = |arg: clap::Arg| arg.env(clap::builder::Str::from(name));
            if is_empty { arg } else { named(arg) }.hide_env_values(true)
        }
        None => arg,
    });
    command.mut_subcommands(with_variables)
}

/// `--api A B C` means three addresses: every later word that is one gets the flag again, so that
/// the words of the verb are never taken for addresses.
fn spread_urls(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut spread: Vec<OsString> = Vec::new();
    let mut after_url = false;
    for word in words {
        let text = word.to_string_lossy();
        let is_url = text.starts_with("http://") || text.starts_with("https://");
        let is_after_flag = spread.last().is_some_and(|last| last == "--api");
        if is_url && after_url && !is_after_flag {
            spread.push("--api".into());
        }
        after_url = text.starts_with("--api=") || is_url && (is_after_flag || after_url);
        spread.push(word);
    }
    spread
}
