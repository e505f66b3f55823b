//! Long-running fault-injection tests and benchmarks, called *campaigns*, which run real member
//! processes.
//!
//! Most campaigns print one JSON report, and exit with status 1 if it lists violations, such as a
//! lost transaction that a client was told is durable. The fault campaigns keep the directory of a
//! failed run and print its path. `tests/system/chaos.rs` has short versions of them, and
//! `tests/support` has the history check.
//!
//! ```text
//! cargo build --release
//! cargo run --release --example campaign -- failover --kills 100
//! cargo run --release --example campaign -- kills --minutes 10 --seed 1
//! cargo run --release --example campaign -- full --cycles 5            # root, tmpfs
//! cargo run --release --example campaign -- power --cycles 20          # root, loop device, ext4
//! cargo run --release --example campaign -- syncs --last 60            # strace
//! cargo run --release --example campaign -- syncs --last 20 --error EIO
//! cargo run --release --example campaign -- views --most 10
//! cargo run --release --example campaign -- steady --minutes 60
//! cargo run --release --example campaign -- neighbours --old FILE      # the previous release
//! cargo run --release --example campaign -- upgrade --old FILE         # the previous release
//! cargo run --release --example campaign -- life --seed 1              # PostgreSQL, libfaketime
//! cargo run --release --example campaign -- overlay --overlay hyparview --minutes 10
//! cargo run --release --example campaign -- large --members 100
//! cargo run --release --example campaign -- links --most 100
//! cargo run --release --example campaign -- clients                    # Node.js, cryptography
//! cargo run --release --example campaign -- features                   # Node.js, PostgreSQL
//! cargo run --release --example campaign -- growth --transactions 10000000
//! cargo run --release --example campaign -- ages --members 1
//! cargo run --release --example campaign -- tables                     # PostgreSQL
//! cargo run --release --example campaign -- table-kills --minutes 30   # PostgreSQL
//! cargo run --release --example campaign -- table-changes --seeds 1000 # PostgreSQL
//! cargo run --release --example campaign -- table-migrations           # PostgreSQL, Django
//! cargo run --release --example campaign -- outbox --faults 200        # PostgreSQL
//! ```

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::{Parser, Subcommand};
use judge::{Verdict, judge};
use load::{Load, Size};
use members::Members;
use serde_json::{Value, json};

mod ages;
mod failover;
mod full;
mod growth;
mod kills;
mod large;
mod links;
mod neighbours;
mod overlay;
mod power;
mod python;
mod relay;
mod snapshot_cost;
mod steady;
mod syncs;
mod table_changes;
mod table_migrations;
mod tables;
mod upgrade;
mod upgrade_invoices;
mod views;

#[path = "../../tests/support/history.rs"]
mod history;
#[path = "../../tests/support/judge.rs"]
mod judge;
#[path = "../../tests/support/load.rs"]
mod load;
#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/support/members.rs"]
mod members;
#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/support/postgres.rs"]
mod postgres;
#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/support/tables.rs"]
mod rig;

/// The size of a member's log file in MiB, which is the same as the program's default.
const LOG_FILE_MIB: u32 = 64;

#[derive(Parser)]
#[command(about = "Long-running fault-injection tests and benchmarks")]
struct Words {
    /// Number of members
    #[arg(long, default_value_t = 4, global = true)]
    members: usize,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 4, global = true)]
    clients: usize,
    /// Number of outstanding puts per client
    #[arg(long, default_value_t = 8, global = true)]
    under_way: usize,
    /// Limit the total rate to N puts per second (default: unlimited)
    #[arg(long, value_name = "N", global = true)]
    per_second: Option<NonZeroU32>,
    /// Storage engine for the members' local database (default: the program's default)
    #[arg(long, value_name = "ENGINE", global = true)]
    tables: Option<String>,
    /// Application that the ledger runs
    #[arg(long, default_value = "kv", global = true)]
    application: String,
    /// Path of the `consortium` binary (default: the one in the same target directory)
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
    #[command(subcommand)]
    campaign: Campaign,
}

#[derive(Subcommand)]
enum Campaign {
    /// Kill the leader repeatedly, and measure the time until commits resume
    Failover(failover::Words),
    /// Kill, pause and restart members at random
    Kills(kills::Words),
    /// Fill a member's disk
    Full(full::Words),
    /// Simulate power failures on a real file system
    Power(power::Words),
    /// Kill a member at its n-th sync, or make that sync fail
    Syncs(syncs::Words),
    /// Grow and shrink the membership while the views rotate
    Views(views::Words),
    /// Overwrite a state of fixed size, and check that disk usage stays constant
    Steady(steady::Words),
    /// Run the previous release and this one in the same committee
    Neighbours(neighbours::Words),
    /// Replace the previous release member by member under load, and move to the new format
    Upgrade(upgrade::Arguments),
    /// Take a production ledger through the manual's procedures in random order
    Life(python::Arguments),
    /// Measure the real clients, also with distant members and beside a flood
    Clients(python::Arguments),
    /// Time each main feature through each interface at two sizes, and print a Markdown table
    Features(python::Arguments),
    #[command(hide = true)]
    Relay(relay::Arguments),
    /// Check that requests from SQL execute once through faults
    Outbox(python::Arguments),
    /// Run many observers on an overlay with packet loss, and then kill a third of them
    Overlay(overlay::Words),
    /// Run a very large committee through a view change and the recovery of a wiped member
    Large(large::Words),
    /// Grow a ledger with a sampled committee, and count the links of each member
    Links(links::Arguments),
    /// Compare memory use, startup time and latency with a short and a long history
    Growth(growth::Words),
    /// Write ten times the ledger's capacity while closing the books, and check for wear
    Ages(ages::Arguments),
    /// Compare `share` and `apply` with PostgreSQL's own replication and with `pg_dump`
    Tables(tables::Words),
    /// Kill `share`, `apply`, members and both databases at random under load
    TableKills(tables::KillWords),
    /// Run random DDL and DML while `share` and `apply` are killed, and compare all copies
    TableChanges(table_changes::Arguments),
    /// Run Django migrations under load, and measure how long `share` makes queries wait
    TableMigrations(table_migrations::Arguments),
}

fn main() -> ExitCode {
    let words = Words::parse();
    let plan = Plan {
        program: words.program.unwrap_or_else(built),
        members: words.members,
        application: words.application,
        init: Vec::new(),
        tables: words.tables,
        size: Size {
            clients: words.clients,
            under_way: words.under_way,
            per_second: words.per_second,
        },
    };
    let report = match words.campaign {
        Campaign::Failover(words) => failover::run(&plan, &words),
        Campaign::Kills(words) => kills::run(&plan, &words),
        Campaign::Full(words) => full::run(&plan, &words),
        Campaign::Power(words) => power::run(&plan, &words),
        Campaign::Syncs(words) => syncs::run(&plan, &words),
        Campaign::Views(words) => views::run(&plan, &words),
        Campaign::Steady(words) => steady::run(&plan, &words),
        Campaign::Neighbours(words) => neighbours::run(&plan, &words),
        Campaign::Upgrade(arguments) => upgrade::run(&plan, &arguments),
        Campaign::Life(arguments) => return python::run("life", &plan, &arguments),
        Campaign::Clients(arguments) => return python::run("clients", &plan, &arguments),
        Campaign::Features(arguments) => return python::run("features", &plan, &arguments),
        Campaign::Relay(arguments) => return relay::run(&arguments),
        Campaign::Outbox(arguments) => return python::run("outbox", &plan, &arguments),
        Campaign::Overlay(words) => Ok(overlay::run(&plan, &words)),
        Campaign::Large(words) => Ok(large::run(&plan, &words)),
        Campaign::Links(arguments) => Ok(links::run(&plan, &arguments)),
        Campaign::Growth(words) => growth::run(&plan, &words),
        Campaign::Ages(arguments) => Ok(ages::run(&plan, &arguments)),
        Campaign::Tables(words) => tables::figures(&plan, &words),
        Campaign::TableKills(words) => tables::kills(&plan, &words),
        Campaign::TableChanges(arguments) => table_changes::campaign(&plan, &arguments),
        Campaign::TableMigrations(arguments) => table_migrations::campaign(&plan, &arguments),
    };
    match report {
        Ok(report) => {
            println!("{report:#}");
            ExitCode::from(u8::from(report["violations"] != json!([])))
        }
        Err(Lacking(what)) => {
            println!("{:#}", json!({ "skipped": what }));
            ExitCode::SUCCESS
        }
    }
}

/// A tool or privilege that a campaign needs is not available, so the campaign is skipped.
struct Lacking(String);

/// Returns the path of the `consortium` binary in the same target directory as this example.
fn built() -> PathBuf {
    let here = std::env::current_exe().expect("the path of this program");
    let folder = here.parent().and_then(Path::parent);
    let program = folder.expect("a target directory").join("consortium");
    assert!(program.exists(), "build it first: {}", program.display());
    program
}

/// The settings that all campaigns share.
#[derive(Clone)]
struct Plan {
    program: PathBuf,
    members: usize,
    application: String,
    /// Additional arguments for `consortium dev --no-start`.
    init: Vec<String>,
    tables: Option<String>,
    size: Size,
}

/// A ledger under load. Its directory is removed only if there are no violations.
struct Run {
    folder: tempfile::TempDir,
    members: Members,
    load: Load,
}

impl Plan {
    /// Creates the members' directories in `dir`.
    fn members(&self, dir: &Path) -> Members {
        let (program, count) = (&self.program, self.members);
        let init = [
            &["--application".into(), self.application.clone()],
            &self.init[..],
        ]
        .concat();
        if lacks_no_start(program) {
            found_with_init(program, dir, count, &init);
        }
        let mut members = Members::make_with(program, dir, count, LOG_FILE_MIB, &init);
        members.tables.clone_from(&self.tables);
        members
    }

    /// Creates the members, lets `furnish` configure them, and starts them and the load.
    fn start(&self, name: &str, furnish: impl FnOnce(&mut Members, &Path)) -> Run {
        let folder = run_dir(name);
        let dir = folder.path().join("ledger");
        let mut members = self.members(&dir);
        furnish(&mut members, folder.path());
        let stopped = (0..self.members).filter(|number| !members.is_running(*number));
        let stopped: Vec<usize> = stopped.collect();
        stopped.into_iter().for_each(|number| members.start(number));
        let load = Load::start(name, &members.genesis(), &members.apis(), self.size);
        Run {
            folder,
            members,
            load,
        }
    }

    /// Returns how many acknowledgements show that the ledger is making progress. It is more than
    /// can have been in flight already.
    fn enough(&self) -> usize {
        let most = 4 * self.size.clients * self.size.under_way;
        let paced = self.size.per_second.map(|rate| 5 * rate.get() as usize);
        paced.map_or(most, |paced| paced.min(most))
    }
}

/// Returns whether `program` is release 0.6, which has no `dev --no-start`.
fn lacks_no_start(program: &Path) -> bool {
    let mut help = Command::new(program);
    let output = help.args(["dev", "--no-start", "--help"]).output();
    !output.expect("the program runs").status.success()
}

/// Founds a ledger with release 0.6, whose `init` admits any key and requires no credential.
fn found_with_init(program: &Path, dir: &Path, count: usize, options: &[String]) {
    let mut init = Command::new(program);
    init.args(["init", "--members", &count.to_string(), "--dir"]);
    let output = init.arg(dir).args(options).output();
    let output = output.expect("the program runs");
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "`init` fails: {messages}");
}

impl Run {
    /// Stops the load and the members, and checks the history.
    fn finish(self) -> Verdict {
        self.finish_with(Vec::new())
    }

    /// Like [`Run::finish`], with additional `puts` that were not part of the load.
    fn finish_with(mut self, puts: Vec<history::Put>) -> Verdict {
        let mut history = self.load.finish();
        history.puts.extend(puts);
        let verdict = judge(&mut self.members, &history);
        if verdict.violations.is_empty() {
            std::fs::remove_dir_all(self.folder.path()).expect("the run's directory can be removed")
        } else {
            eprintln!(
                "found violations, so the directory is kept: {}",
                self.folder.path().display()
            )
        }
        verdict
    }
}

/// Builds a campaign's report from its measurements and the result of the history check.
fn report(name: &str, verdict: &Verdict, facts: Value) -> Value {
    json!({
        "campaign": name,
        "facts": facts,
        "history": {
            "sent": verdict.sent,
            "acknowledged": verdict.acknowledged,
            "executed": verdict.executed,
            "reads": verdict.reads,
        },
        "violations": verdict.violations,
    })
}

/// Runs an external command and returns its standard output.
fn tool(words: &[&str]) -> Result<String, Lacking> {
    let [program, words @ ..] = words else {
        return Ok(String::new());
    };
    let lacking = |said: &str| Lacking(format!("{program} {}: {said}", words.join(" ")));
    let output = Command::new(program).args(words).output();
    let output = output.map_err(|error| lacking(&error.to_string()))?;
    if !output.status.success() {
        return Err(lacking(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Creates a directory that is removed when the value is dropped.
fn temporary_dir() -> tempfile::TempDir {
    tempfile::TempDir::with_prefix("campaign-").expect("a temporary directory")
}

/// Creates the directory for a run of the campaign `name`, and prints its path. The caller removes
/// it after a success, so that a failed run can be examined.
fn run_dir(name: &str) -> tempfile::TempDir {
    let mut dir = temporary_dir();
    dir.disable_cleanup(true);
    eprintln!("{name}: in {}", dir.path().display());
    dir
}
