//! The `dev` command, which runs a test ledger on this machine until it receives a signal.
//!
//! It prints `CONSORTIUM_READY=1` once a transaction can be committed. A member that exits is not
//! restarted, so that users can try out failures. The directory is kept afterwards. The `processes`
//! module manages the member processes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rand::TryRng;
use rand::rngs::SysRng;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use super::args::{Common, DevArgs};
use super::failure::Failure;
use super::output::{Output, say, short, table};
use super::processes::{LedgerOptions, Processes};
use super::target::{Cluster, read_genesis, seconds};
use crate::application::Registry;
use crate::node::shell_quoting::word;

pub(crate) async fn run(common: &Common, args: &DevArgs) -> Result<ExitCode, Failure> {
    let ledger_options = LedgerOptions::of(args)?;
    let limit = args.seconds.map(|s| seconds(s, "--seconds")).transpose()?;
    let mut signals = Signals::listen()?;
    let dir = match &common.dir {
        Some(dir) => dir.clone(),
        None => temporary("dev")?,
    };
    if let Ok(founded) = read_genesis(&dir.join("genesis.json")) {
        args.engines.check_against(&founded.parameters)?;
        args.founding.check_against(&founded)?;
    }
    let mut processes = Processes::start(&dir, &ledger_options)?;
    let ready = tokio::select! {
        ready = processes.ready() => ready,
        () = signals.any() => {
            processes.end().await;
            tell_where(common, &dir);
            return Ok(ExitCode::SUCCESS);
        }
    };
    let ready = ready.and_then(|()| processes.write());
    if let Err(failure) = ready {
        processes.end().await;
        return Err(failure);
    }
    greet(common, &processes);
    let over = async {
        match limit {
            Some(limit) => sleep(limit).await,
            None => std::future::pending().await,
        }
    };
    tokio::pin!(over);
    loop {
        tokio::select! {
            () = signals.any() => break,
            () = &mut over => break,
            () = processes.one_ends() => processes.look_for_ended(),
        }
    }
    processes.end().await;
    tell_where(common, &dir);
    Ok(ExitCode::SUCCESS)
}

/// Reminds the user of the temporary directory that was created because `--dir` was not given.
fn tell_where(common: &Common, dir: &Path) {
    if common.dir.is_none() {
        let dir = word(dir);
        say(format!(
            "note: the ledger is kept in {dir}. Resume it with `{} dev --dir {dir}`, or delete it \
             with `rm -r {dir}`",
            program()
        ));
    }
}

/// Prints the members, the first commands to try and the ready line. The ledger keeps running even
/// if standard output is closed.
fn greet(common: &Common, processes: &Processes) {
    let output = Output::new(common);
    let cluster = &processes.cluster;
    let told = output.document(cluster, |cluster| {
        let next = first_steps(cluster, &processes.dir);
        let (table, dir) = (members_table(cluster), word(&processes.dir));
        format!("{table}\n\nledger in {dir}; try next:\n{next}")
    });
    let told = told.and_then(|()| output.bytes(b"CONSORTIUM_READY=1\n"));
    if told.is_err() {
        say("note: standard output is closed, but the ledger keeps running");
    }
}

/// Returns the commands to try first: the application's sample operation, or else `status`.
fn first_steps(cluster: &Cluster, dir: &Path) -> String {
    let asked = format!("  {} --dir {}", program(), word(dir));
    let genesis = read_genesis(&cluster.genesis).ok();
    let operation = genesis.and_then(|genesis| {
        let plugin = Registry::standard()
            .ok()?
            .get(&genesis.parameters.application);
        (plugin.ok()?.make)().first_operation()
    });
    match operation {
        Some(operation) => {
            let operation = operation.to_string();
            let operation = word(Path::new(&operation));
            format!("{asked} submit {operation}\n{asked} tail\n")
        }
        None => format!("{asked} status\n"),
    }
}

/// Returns the program name to use in suggested commands. A binary with another name probably
/// contains a custom application, which the standard `consortium` binary would not know.
fn program() -> String {
    let called = std::env::args_os().next().map(PathBuf::from);
    let is_own = |path: &PathBuf| path.file_name().is_some_and(|name| name != "consortium");
    let called = called.filter(is_own);
    called.map_or_else(|| "consortium".to_owned(), |path| word(&path))
}

fn members_table(cluster: &Cluster) -> String {
    let rows: Vec<Vec<String>> = cluster
        .all()
        .map(|member| {
            vec![
                member.name.clone(),
                member.pid.map_or_else(|| "-".into(), |pid| pid.to_string()),
                member.api.clone(),
                member.metrics.clone(),
                member.p2p.clone(),
                short(member.id),
            ]
        })
        .collect();
    table(&["name", "pid", "api", "metrics", "p2p", "id"], &rows)
}

/// Returns an unused path in the system's temporary directory, without creating it.
pub(crate) fn temporary(what: &str) -> Result<PathBuf, Failure> {
    let mut bytes = [0; 6];
    let drawn = SysRng.try_fill_bytes(&mut bytes);
    drawn.map_err(Failure::no_randomness)?;
    let name = format!("consortium-{what}-{}", hex::encode(bytes));
    Ok(std::env::temp_dir().join(name))
}

/// Listeners for SIGINT and SIGTERM, which request a clean shutdown.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| {
                Failure::refused(format!("cannot install a signal handler: {error}"), "")
            })
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for either signal.
    pub(crate) async fn any(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
