//! The set-up for tests of shared tables: a ledger, two PostgreSQL servers, `share` for Alice's
//! database and `apply` for Bob's. [`Rig::storm`] kills each of them under load.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use consortium_testing::{try_until, until};
use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use serde_json::Value;

use super::postgres::{LIMIT, LOGICAL, Server, run};

pub(crate) const MEMBERS: [&str; 4] = ["alice", "bob", "carol", "dave"];

/// The ledger and the databases `alice` and `bob`.
pub(crate) struct Rig {
    program: PathBuf,
    /// The running processes with their arguments, by the name that the test gave them.
    running: BTreeMap<String, (Child, Vec<String>)>,
    /// The members that [`Rig::new_ledger`] has started.
    members: Vec<String>,
    pub(crate) alice: Server,
    pub(crate) bob: Server,
    folder: tempfile::TempDir,
}

/// The settings with which a test sees the rows of a copy in every state.
pub(crate) const ALL_ROWS: &str = "consortium.allow_old = on\nconsortium.allow_partial = on";

impl Rig {
    /// Starts all of `MEMBERS`. Returns `None` if PostgreSQL is not installed.
    pub(crate) fn new(program: &Path, init: &[&str]) -> Option<Self> {
        let mut rig = Self::without_ledger(program)?;
        rig.new_ledger(&MEMBERS, init);
        Some(rig)
    }

    /// Starts only the two servers. Returns `None` if PostgreSQL is not installed.
    pub(crate) fn without_ledger(program: &Path) -> Option<Self> {
        let alice = Server::new(LOGICAL, &["alice"])?;
        let bob = Server::new(&format!("{LOGICAL}\n{ALL_ROWS}"), &["bob"])?;
        Some(Self::with_servers(program, alice, bob))
    }

    /// Uses these two servers, and starts no ledger.
    pub(crate) fn with_servers(program: &Path, alice: Server, bob: Server) -> Self {
        Self {
            alice,
            bob,
            program: program.into(),
            running: BTreeMap::new(),
            members: Vec::new(),
            folder: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    /// Kills all programs, and starts a ledger of `members` in a new directory.
    pub(crate) fn new_ledger(&mut self, members: &[&str], init: &[&str]) {
        self.kill_all();
        self.folder = tempfile::tempdir().expect("a temporary directory");
        self.members = members.iter().map(ToString::to_string).collect();
        let names = members.join(",");
        let args = ["dev", "--no-start", "--names", &names, "--dir", "."];
        self.done(&[&args, init].concat());
        for member in members {
            self.start(member, &["start", "--dir", member]);
        }
        for member in members {
            let request = ["submit", "--dir", member, "put", "ready", member];
            self.until("a member that orders", |rig| {
                let done = run(&mut rig.command(&request));
                done.map_or_else(|why| why.contains("consortium upgrade"), |_| true)
            });
        }
    }

    /// Returns those of `names` that are members of the ledger.
    pub(crate) fn members_among(&self, names: &[&'static str]) -> Vec<&'static str> {
        let is_member = |name: &&str| self.members.iter().any(|member| member == name);
        names.iter().copied().filter(is_member).collect()
    }

    /// Returns the member that serves Bob's reads, which is his own unless he is not a member.
    pub(crate) fn reader(&self) -> &str {
        match self.members.first() {
            Some(first) if self.members_among(&["bob"]).is_empty() => first,
            Some(_) | None => "bob",
        }
    }

    /// Keeps the current directory, which has the ledger and the logs, and returns its path.
    pub(crate) fn keep_folder(&mut self) -> PathBuf {
        self.folder.disable_cleanup(true);
        self.folder.path().into()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns a command for the program, with a clean environment.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).env_clear().env("HOME", self.path(""));
        command.env("CONSORTIUM_KEEP_HOURS", "0");
        command.current_dir(self.path("")).stdin(Stdio::null());
        command
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) fn done(&self, args: &[&str]) -> String {
        run(&mut self.command(args)).unwrap_or_else(|why| panic!("{args:?}: {why}"))
    }

    pub(crate) fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.done(&[args, &["-o", "json"]].concat())).expect("JSON")
    }

    /// Starts a command in the background, and first kills any earlier process with this name.
    pub(crate) fn start(&mut self, name: &str, args: &[&str]) {
        self.start_command(name, self.command(args));
    }

    /// Like [`Rig::start`], for a command with an environment of its own.
    pub(crate) fn start_command(&mut self, name: &str, mut command: Command) {
        self.kill(name);
        let log = File::create(self.path(&format!("{name}.log"))).expect("a file");
        let started = command.stdout(Stdio::null()).stderr(log).spawn();
        let args = command.get_args();
        let args = args.map(|arg| arg.to_string_lossy().into()).collect();
        self.running
            .insert(name.into(), (started.expect("the process starts"), args));
    }

    pub(crate) fn share(&mut self, more: &[&str]) {
        let url = self.alice.url("alice");
        self.start(
            "share",
            &[&["share", &url, "--dir", "alice"], more].concat(),
        );
    }

    /// Waits until `share` holds back an item whose description starts with `what`, and returns its
    /// code.
    pub(crate) fn code_of(&mut self, what: &str) -> String {
        let mut code = None;
        self.until(what, |rig| {
            code = rig.held_codes(what).pop();
            code.is_some()
        });
        code.expect("it was waited for")
    }

    fn held_codes(&self, what: &str) -> Vec<String> {
        let start = format!("note: {what}");
        let log = self.log("share");
        let lines = log.split_inclusive('\n');
        let lines = lines.filter(|line| line.starts_with(&start) && line.ends_with('\n'));
        let codes = lines.filter_map(|line| line.split_once("share it with --widen "));
        codes.map(|(_, code)| code.trim().to_owned()).collect()
    }

    /// Restarts `share` with the codes of the items that it holds back, which start with `items`.
    pub(crate) fn confirm(&mut self, items: &[&str]) {
        let codes = Vec::from_iter(items.iter().map(|what| self.code_of(what)));
        self.restart_with_codes(&codes);
    }

    /// Restarts `share`, so that it shares all tables and columns that it would hold back now.
    pub(crate) fn confirm_all(&mut self) {
        self.restart("share");
        self.wait_for_log("share", " shares: ");
        self.restart_with_codes(&self.held_codes(""));
    }

    fn restart_with_codes(&mut self, codes: &[String]) {
        let mut args = self.kill("share");
        args.extend(codes.iter().map(|code| format!("--widen={code}")));
        self.start("share", &Vec::from_iter(args.iter().map(String::as_str)));
    }

    pub(crate) fn apply(&mut self, more: &[&str]) {
        self.apply_as("apply", &self.bob.url("bob"), more);
    }

    /// Starts Bob's `apply` for the database at `url`, under the name `name`.
    pub(crate) fn apply_as(&mut self, name: &str, url: &str, more: &[&str]) {
        let [place, trust] = self.bobs_access();
        self.start(name, &[&["apply", url, &place, &trust], more].concat());
    }

    /// Returns the command `apply --check` for Bob's database, with a report in JSON.
    pub(crate) fn check_command(&self) -> Command {
        let url = self.bob.url("bob");
        let [place, trust] = self.bobs_access();
        self.command(&["apply", &url, &place, &trust, "--check", "-o", "json"])
    }

    /// Returns the arguments with which Bob's `apply` reaches the ledger. If he is not a member, it
    /// uses another member's API, because with that member's directory it would skip its tables.
    fn bobs_access(&self) -> [String; 2] {
        match self.reader() {
            "bob" => ["--dir".into(), "bob".into()],
            other => self.api_of(other),
        }
    }

    fn api_of(&self, member: &str) -> [String; 2] {
        let settings = fs::read_to_string(self.path(member).join("member.toml")).expect("a member");
        let settings: toml::Table = settings.parse().expect("valid settings");
        let address = settings["listen_api"].as_str().expect("an address");
        [
            format!("--api=http://{address}"),
            "--genesis=genesis.json".into(),
        ]
    }

    /// Returns arguments with which `apply` copies to `database` on bob's server, if alice is the
    /// only member. With her directory as `--dir`, it would skip her tables.
    pub(crate) fn apply_without_member(&self, database: &str) -> [String; 3] {
        let [api, genesis] = self.api_of("alice");
        [self.bob.url(database), api, genesis]
    }

    /// Kills the process with SIGKILL if it is running, and returns its arguments.
    pub(crate) fn kill(&mut self, name: &str) -> Vec<String> {
        let Some((mut child, args)) = self.running.remove(name) else {
            return Vec::new();
        };
        child.kill().ok(); // It may already have exited.
        child.wait().expect("the process exits");
        args
    }

    pub(crate) fn kill_all(&mut self) {
        for name in Vec::from_iter(self.running.keys().cloned()) {
            self.kill(&name);
        }
    }

    /// Returns the name of a program that has ended by itself, if there is one.
    pub(crate) fn ended(&mut self) -> Option<String> {
        let mut all = self.running.iter_mut();
        all.find_map(|(name, (child, _))| {
            child.try_wait().expect("we own it").map(|_| name.clone())
        })
    }

    pub(crate) fn restart(&mut self, name: &str) {
        let args = self.kill(name);
        self.start(name, &args.iter().map(String::as_str).collect::<Vec<_>>());
    }

    pub(crate) fn id(&self, name: &str) -> u32 {
        self.running[name].0.id()
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// Waits until the log of the process contains `what`.
    pub(crate) fn wait_for_log(&mut self, name: &str, what: &str) {
        self.until(what, |rig| rig.log(name).contains(what));
    }

    /// Waits until the process exits with code 1, and returns its log.
    pub(crate) fn stopped(&mut self, name: &str) -> String {
        let (mut child, _) = self.running.remove(name).expect("it was started");
        try_until(LIMIT, || child.try_wait().expect("we own it"));
        child.kill().ok(); // It is only still running if the wait timed out.
        assert_eq!(
            child.wait().expect("the process exits").code(),
            Some(1),
            "{name}"
        );
        self.log(name)
    }

    /// Calls `poll` until it returns true. Fails if a background process exits in the meantime.
    pub(crate) fn until(&mut self, what: &str, mut poll: impl FnMut(&Self) -> bool) {
        until(what, || {
            if poll(self) {
                return Some(());
            }
            let name = self.ended()?;
            panic!("{name} has exited: {}", self.log(&name));
        });
    }

    /// Waits until `condition` is true in Bob's database.
    pub(crate) fn arrives(&mut self, condition: &str) {
        self.until(condition, |rig| rig.bob.comes_true("bob", condition, 1));
    }

    /// Waits until Bob's copy of `table` equals Alice's table.
    pub(crate) fn equal(&mut self, table: &str) {
        let digest = "SELECT md5(coalesce(string_agg(t::text, ',' ORDER BY t::text), '')) FROM";
        let want = self.alice.sql("alice", &format!("{digest} {table} t"));
        self.arrives(&format!("({digest} alice.{table} t) = '{want}'"));
    }

    /// Runs `apply --check` on Bob's database, and returns its report and exit code.
    pub(crate) fn check(&mut self) -> (Value, Option<i32>) {
        let mut report = None;
        self.until("a check that its member answers", |rig| {
            let output = rig.check_command().output().expect("the process runs");
            let text = String::from_utf8_lossy(&output.stderr);
            let found = serde_json::from_slice(&output.stdout).ok();
            assert!(found.is_some() || text.contains("try again"), "{text}");
            report = found.map(|found| (found, output.status.code()));
            report.is_some()
        });
        report.expect("it was waited for")
    }
}

impl Drop for Rig {
    /// Prints the end of each log if the test failed, because the directory is about to be deleted.
    fn drop(&mut self) {
        self.kill_all();
        for name in ["alice", "share", "apply"]
            .iter()
            .filter(|_| std::thread::panicking())
        {
            let text = self.log(name);
            let last: Vec<&str> = text.lines().rev().take(20).collect();
            eprintln!(
                "{name}:\n{}",
                Vec::from_iter(last.into_iter().rev()).join("\n")
            );
        }
    }
}

/// Accounts whose sum is 0, a counter of transactions, and a journal of its last thousand values.
const BANK: &str = "
    CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL, note text);
    INSERT INTO account SELECT id, 0, repeat('x', 40) FROM generate_series(1, 3000) id;
    CREATE TABLE counter (id int PRIMARY KEY, count bigint); INSERT INTO counter VALUES (1, 0);
    CREATE TABLE journal (number bigint PRIMARY KEY);
    CREATE TABLE permit AS SELECT 0::bigint AS count;";
/// How many seconds of load are permitted at a time. Without a limit, the load could outrun the
/// copy on a slow machine, so that each wait would take longer than the one before.
const PERMITTED_SECONDS: u32 = 3;
/// One of a hundred transactions is too large for one operation.
const TRANSFER: &str = r"
    \set from random(1, 3000)
    \set to random(1, 3000)
    SELECT counter.count < permit.count AS is_permitted FROM counter, permit \gset
    \if :is_permitted
    BEGIN;
    UPDATE counter SET count = count + 1 RETURNING count \gset
    UPDATE account SET balance = balance - :count WHERE id = :from;
    INSERT INTO journal VALUES (:count);
    DELETE FROM journal WHERE number = :count - 1000;
    UPDATE account SET balance = balance + 2 * id - 3001 WHERE :count % 100 = 0;
    UPDATE account SET balance = balance + :count WHERE id = :to;
    COMMIT;
    \endif";

type Fault = fn(&mut Rig, &mut ChaCha8Rng);

const FAULTS: [(&str, Fault); 6] = [
    ("share", |rig, _| rig.restart("share")),
    ("apply", |rig, _| rig.restart("apply")),
    ("a member", |rig, rng| {
        rig.restart(MEMBERS[rng.random_range(0..4)])
    }),
    ("the leader", |rig, _| rig.restart(rig.leader())),
    ("alice's database", |rig, _| crash(&mut rig.alice)),
    ("bob's database", |rig, _| crash(&mut rig.bob)),
];

fn crash(server: &mut Server) {
    server.stop("KILL");
    server.start();
}

/// A `pgbench` process that writes to Alice's database until it is dropped.
struct Load(Child);

impl Drop for Load {
    fn drop(&mut self) {
        self.0.kill().ok(); // It has already exited if its server crashed.
        self.0.wait().ok();
    }
}

impl Rig {
    /// Returns the member that reports being the leader, or Alice if none does.
    fn leader(&self) -> &'static str {
        let leads = |member: &&str| {
            let status = run(&mut self.command(&["status", "--dir", member, "-o", "json"]));
            status.is_ok_and(|status| status.contains(r#""role": "leader""#))
        };
        MEMBERS.into_iter().find(leads).unwrap_or("alice")
    }

    fn load(&self, per_second: u32) -> Load {
        let script = self.path("transfer.sql");
        fs::write(&script, TRANSFER).expect("written");
        let mut command = self.alice.tool("pgbench");
        command.args(["-n", "-c3", "-T86400", &format!("-R{per_second}"), "-f"]);
        command
            .arg(script)
            .arg("alice")
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Load(command.spawn().expect("the process starts"))
    }

    /// Lets the load run `more` transactions, and returns the number that it has run so far.
    fn permit(&self, more: u32) -> u64 {
        let update = format!("UPDATE permit SET count = c.count + {more} FROM counter c");
        let count = self.alice.sql("alice", &(update + " RETURNING c.count"));
        count.parse().expect("a number")
    }

    /// Waits until bob has `count` transactions, for as long as more of them keep arriving.
    fn catch_up(&mut self, count: u64) {
        let copied = "(SELECT count FROM alice.counter)";
        let mut seen = 0;
        while seen < count {
            self.arrives(&format!("{copied} >= {}", count.min(seen + 50)));
            seen = self.bob.sql("bob", copied).parse().expect("a number");
        }
    }

    /// Shares the bank's tables under load, and injects faults while `goes_on` returns true: first
    /// one of each kind, and then random ones. Afterwards, checks that the tables are equal and
    /// that each transaction was applied once. Returns the number of faults of each kind and the
    /// number of transactions.
    pub(crate) fn storm(
        &mut self,
        (rng, per_second): (&mut ChaCha8Rng, u32),
        mut goes_on: impl FnMut(usize) -> bool,
    ) -> (BTreeMap<&'static str, usize>, u64) {
        self.alice.sql("alice", BANK);
        let (mut load, mut counts) = (self.load(per_second), BTreeMap::new());
        self.share(&["--tables", "account,counter,journal"]);
        self.apply(&["--history"]);
        let permitted = PERMITTED_SECONDS * per_second;
        for round in (0..).take_while(|round| goes_on(*round)) {
            // Two faults may follow each other before anything has recovered.
            if round % 2 == 0 || rng.random() {
                let ahead = self.permit(permitted) + rng.random_range(1..u64::from(per_second));
                self.catch_up(ahead);
                let whole = "SELECT sum(balance), (SELECT count(*) FROM alice.journal) \
                    = (SELECT least(count, 1000) FROM alice.counter) FROM alice.account";
                assert_eq!(self.bob.sql("bob", whole), "0|t", "whole transactions");
            }
            self.permit(permitted);
            let any = FAULTS[rng.random_range(0..FAULTS.len())];
            let (name, fault) = FAULTS.get(round).copied().unwrap_or(any);
            fault(self, rng);
            *counts.entry(name).or_default() += 1;
            if name == "alice's database" {
                load = self.load(per_second);
            }
        }
        drop(load);
        let alone = "NOT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pgbench')";
        assert!(self.alice.comes_true("alice", alone, LIMIT.as_secs()));
        let count = self.permit(0);
        self.catch_up(count);
        for table in ["counter", "account", "journal"] {
            self.equal(table);
        }
        assert_eq!(self.check().1, Some(0));
        // The ledger gave the counter a version for each transaction, and bob has each version.
        let once = "SELECT count(DISTINCT (value ->> 'count')::int8 - version), \
            count(*) = max(version) FROM consortium.history WHERE name = 'counter'";
        assert_eq!(self.bob.sql("bob", once), "1|t", "each transaction once");
        (counts, count)
    }
}
