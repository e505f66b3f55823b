//! The `dev` command, which runs a test ledger on this machine until it receives a signal.
//!
//! A ledger that it founds is a scratch pad: it admits any key, its members require no credential,
//! and it takes keys outside every space until it has a rulebook or a protected space. It also runs
//! the members that `init` has created in one directory.
//!
//! It prints `CONSORTIUM_READY=1` once a transaction can be committed. A member that exits is not
//! restarted, so that users can try out failures. The directory is kept afterwards.
//! `consortium-admin` manages the member processes.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use consortium_admin::{Cluster, LedgerOptions, MEMBERS_DEFAULT, Processes, temporary_path};
use consortium_blocks::{Clients, GENESIS_VERSION};
use consortium_datadir::member_dir::read_genesis;
use consortium_datadir::shell_quoting::word;
use tokio::time::sleep;

use crate::shared::founders::{print_created, say_how_to_start};
use crate::shared::founding::{ClientPolicy, FoundingArgs, Tables};
use crate::shared::plugins;
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, say, short, table};
use crate::shell::program;
use crate::shell::signals::Signals;
use crate::shell::values::seconds;

/// Options of `dev` that can set an example up on the ledger. `()` has none.
pub trait Example {
    /// Returns the names of the example's members, if the options ask for an example.
    fn names(&self) -> Option<Vec<String>> {
        None
    }

    /// Sets the ledger in `dir` up, and serves the example until `keep_running` ends.
    async fn run(
        &self,
        _common: &Common,
        _dir: &Path,
        keep_running: impl AsyncFnOnce(Option<Invitation>),
    ) -> Result<(), Failure> {
        keep_running(None).await;
        Ok(())
    }
}

impl Example for () {}

/// Tells the user where an example begins.
pub struct Invitation {
    /// A table of links.
    pub links: String,
    /// The first thing to try.
    pub hint: &'static str,
}

pub(crate) async fn run<X: Args + Example>(
    common: &Common,
    args: &DevArgs<X>,
) -> Result<(), Failure> {
    let mut founding = args.founding.clone();
    let companies = args.example.names();
    if let Some(names) = &companies {
        founding.names.clone_from(names);
    }
    let options = ledger_options(common, args, &founding)?;
    if args.no_start {
        return found(common, &options);
    }

    let limit = args
        .seconds
        .map(|given| seconds(given, "--seconds"))
        .transpose()?;
    let mut signals = Signals::listen()?;

    let dir = match &common.dir {
        Some(dir) => dir.clone(),
        None => temporary_path("dev")?,
    };
    match read_genesis(&dir.join("genesis.json")) {
        Ok(founded) => founding.check_against(&founded, args.members)?,
        Err(_) if companies.is_some() => {}
        Err(_) => note_scratch_pad(&options),
    }

    let mut processes = Processes::start(None, &dir, &options, say)?;
    let ready = tokio::select! {
        ready = processes.ready() => ready,
        () = signals.any() => {
            processes.stop().await;
            note_temporary_dir(common, &dir);
            return Ok(());
        }
    };
    let ready = ready.and_then(|()| processes.write());
    if let Err(error) = ready {
        processes.stop().await;
        return Err(error.into());
    }

    let place = processes.dir.clone();
    let keep_running = async |invitation: Option<Invitation>| {
        print_ready(common, &processes, invitation);
        supervise(&mut processes, limit).await;
    };
    let outcome = tokio::select! {
        outcome = args.example.run(common, &place, keep_running) => outcome,
        () = signals.any() => Ok(()),
    };
    processes.stop().await;
    note_temporary_dir(common, &dir);
    outcome
}

/// Founds a ledger in `--dir` without starting it.
fn found(common: &Common, options: &LedgerOptions) -> Result<(), Failure> {
    let what = "--no-start needs a directory to create the members in";
    let next = "add --dir, as in `consortium dev --no-start --dir ledger`";
    let dir = common.need_dir(what, next)?;

    let genesis = options.create(dir)?;
    note_scratch_pad(options);
    print_created(common, &genesis, &dir.join("genesis.json"))?;
    say_how_to_start(dir);
    Ok(())
}

fn note_scratch_pad(options: &LedgerOptions) {
    if options.parameters.is_scratch_pad() {
        say(
            "note: this ledger is a scratch pad. Anyone on this machine can read it and write to \
             it, and it takes keys outside every space until it has a rulebook or a protected \
             space. For real data, found a ledger with `consortium init`",
        );
    }
}

/// Reports the members that exit, until `limit` has passed.
async fn supervise(processes: &mut Processes, limit: Option<Duration>) {
    let over = async {
        match limit {
            Some(limit) => sleep(limit).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(over);
    loop {
        tokio::select! {
            () = &mut over => break,
            () = processes.wait_for_exit() => processes.report_exits(),
        }
    }
}

/// Validates the options of `dev` and returns them as settings.
fn ledger_options<X: Args>(
    common: &Common,
    args: &DevArgs<X>,
    founding: &FoundingArgs,
) -> Result<LedgerOptions, Failure> {
    let names = founding.checked_names()?;
    let members = founding.members(args.members)?;
    let members = members.unwrap_or(MEMBERS_DEFAULT);
    let mut options = LedgerOptions {
        name: args.name.clone(),
        observers: args.observers,
        parameters: founding.parameters(common, args.format, members.into())?,
        ..LedgerOptions::new(members, args.tables.name())
    };

    options.founding.names = names;
    options.founding.version = args.format;
    options.config.neighbours.overlay = plugins::known_overlay(&args.overlay)?;
    if args.clients.is_some() {
        options.parameters.clients = Clients::members();
    }
    Ok(options)
}

/// Reminds the user of the temporary directory that was created because `--dir` was not given.
fn note_temporary_dir(common: &Common, dir: &Path) {
    if common.dir.is_none() {
        let dir = word(dir);
        say(format!(
            "note: the ledger is kept in {dir}. Resume it with `{} dev --dir {dir}`, or delete it \
             with `rm -r {dir}`",
            program::name()
        ));
    }
}

/// Prints the members, the example's `invitation` or the first commands to try, and the ready line.
/// The ledger keeps running even if standard output is closed.
fn print_ready(common: &Common, processes: &Processes, invitation: Option<Invitation>) {
    let output = Output::new(common);
    let cluster = &processes.cluster;
    let printed = output.document(cluster, |cluster| {
        let next = first_steps(cluster, &processes.dir);
        let table = members_table(cluster);
        let dir = word(&processes.dir);
        match &invitation {
            Some(Invitation { links, hint }) => {
                format!("{table}\n\n{links}\n\nledger in {dir}; {hint}\n")
            }
            None => format!("{table}\n\nledger in {dir}; try next:\n{next}"),
        }
    });
    if output.is_json()
        && let Some(Invitation { links, .. }) = &invitation
    {
        links.lines().for_each(say);
    }

    let printed = printed.and_then(|()| output.bytes(b"CONSORTIUM_READY=1\n"));
    if printed.is_err() {
        say("note: standard output is closed, but the ledger keeps running");
    }
}

/// Returns the commands to try first: the application's sample operation on a scratch pad, and
/// otherwise `status`.
fn first_steps(cluster: &Cluster, dir: &Path) -> String {
    let command = format!("  {} --dir {}", program::name(), word(dir));
    let genesis = read_genesis(&cluster.genesis).ok();
    let Some(genesis) = genesis.filter(|genesis| genesis.parameters.is_scratch_pad()) else {
        return format!("{command} status\n");
    };

    let application = plugins::application(genesis.parameters.application_name());
    match application.ok().and_then(|found| found.first_operation()) {
        Some(operation) => {
            let operation = operation.to_string();
            let operation = word(Path::new(&operation));
            format!("{command} submit {operation}\n{command} tail\n")
        }
        None => format!("{command} status\n"),
    }
}

fn members_table(cluster: &Cluster) -> String {
    let rows: Vec<Vec<String>> = cluster
        .all()
        .map(|member| {
            vec![
                member.name.clone(),
                or_dash(member.pid),
                member.api.clone(),
                member.metrics.clone(),
                member.p2p.clone(),
                short(member.id),
            ]
        })
        .collect();

    table(&["name", "pid", "api", "metrics", "p2p", "id"], &rows)
}

#[derive(Debug, Args)]
pub(crate) struct DevArgs<X: Args> {
    /// Number of voting members [default: 4].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=128))]
    pub(crate) members: Option<u16>,
    /// Name of the ledger.
    #[arg(long, default_value = "dev")]
    pub(crate) name: String,
    /// Only create the ledger in --dir, and do not start it.
    #[arg(long, conflicts_with = "seconds")]
    pub(crate) no_start: bool,
    #[command(flatten)]
    example: X,
    /// Number of observers, which serve reads and forward transactions but do not vote.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=64))]
    pub(crate) observers: u16,
    #[command(flatten)]
    pub(crate) founding: FoundingArgs,
    /// Stop this many seconds after the ledger is ready.
    #[arg(long)]
    pub(crate) seconds: Option<f64>,
    /// Overlay that connects the members (see `consortium overlays`).
    #[arg(long, default_value = "full-gossip")]
    pub(crate) overlay: String,
    /// Storage engine for each member's local database.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) tables: Tables,
    /// Format of the ledger, for tests of upgrades.
    #[arg(long, hide = true, default_value_t = GENESIS_VERSION)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(GENESIS_VERSION)))]
    pub(crate) format: u8,
    /// Who may submit, for tests of upgrades.
    #[arg(long, hide = true, value_enum, requires = "format")]
    pub(crate) clients: Option<ClientPolicy>,
}
