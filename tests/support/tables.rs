//! Four members, two servers, `share` at alice's and `apply` at bob's, and faults for all of them.
//!
//! Source: `docs/use/postgres.md`. In: the built program. Out: running programs, what they say.
//! Holds: every process is a child of this one and ends with it; a wait is for something observed.
//! Elsewhere: the servers (`postgres.rs`), the tests (`tests/postgres.rs`), the campaigns.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use serde_json::Value;

use super::postgres::{LIMIT, LOGICAL, Server, run};

pub(crate) const MEMBERS: [&str; 4] = ["alice", "bob", "carol", "dave"];

/// The ledger and the databases `alice` and `bob`.
pub(crate) struct Rig {
    program: PathBuf,
    /// By a name of the caller's: the process, and its words.
    running: BTreeMap<String, (Child, Vec<String>)>,
    pub(crate) alice: Server,
    pub(crate) bob: Server,
    folder: tempfile::TempDir,
}

impl Rig {
    /// Starts all of `MEMBERS`. Returns `None` if PostgreSQL is not installed.
    pub(crate) fn new(program: &Path, init: &[&str]) -> Option<Self> {
        let mut rig = Self::without_ledger(program)?;
        rig.new_ledger(&MEMBERS, init);
        Some(rig)
    }

    /// Starts only the two servers. Returns `None` if PostgreSQL is not installed.
    pub(crate) fn without_ledger(program: &Path) -> Option<Self> {
        Some(Self {
            alice: Server::new(LOGICAL, &["alice"])?,
            bob: Server::new(LOGICAL, &["bob"])?,
            program: program.into(),
            running: BTreeMap::new(),
            folder: tempfile::tempdir().expect("a folder"),
        })
    }

    /// Kills all programs, and starts a ledger of `members` in a new directory.
    pub(crate) fn new_ledger(&mut self, members: &[&str], init: &[&str]) {
        self.kill_all();
        self.folder = tempfile::tempdir().expect("a folder");
        let (count, names) = (members.len().to_string(), members.join(","));
        let words = ["init", "--members", &count, "--names", &names, "--dir", "."];
        self.done(&[&words, init].concat());
        for member in members {
            self.start(member, &["start", "--dir", member]);
        }
        for member in members {
            let asked = ["submit", "--dir", member, "put", "ready", member];
            self.until("a member that orders", |rig| {
                run(&mut rig.command(&asked)).is_ok()
            });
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

    /// The program with nothing of this process's settings.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(words).env_clear().env("HOME", self.path(""));
        command.current_dir(self.path("")).stdin(Stdio::null());
        command
    }

    /// Runs what must succeed; gives what it prints.
    pub(crate) fn done(&self, words: &[&str]) -> String {
        run(&mut self.command(words)).unwrap_or_else(|why| panic!("{words:?}: {why}"))
    }

    pub(crate) fn json(&self, words: &[&str]) -> Value {
        serde_json::from_str(&self.done(&[words, &["-o", "json"]].concat())).expect("JSON")
    }

    /// Runs `words` beside the caller under `name`, instead of what ran under it.
    pub(crate) fn start(&mut self, name: &str, words: &[&str]) {
        self.kill(name);
        let talk = File::create(self.path(&format!("{name}.log"))).expect("a file");
        let started = self
            .command(words)
            .stdout(Stdio::null())
            .stderr(talk)
            .spawn();
        let words = words.iter().map(ToString::to_string).collect();
        self.running
            .insert(name.into(), (started.expect("it starts"), words));
    }

    pub(crate) fn share(&mut self, more: &[&str]) {
        let url = self.alice.url("alice");
        self.start(
            "share",
            &[&["share", &url, "--dir", "alice"], more].concat(),
        );
    }

    pub(crate) fn apply(&mut self, more: &[&str]) {
        let url = self.bob.url("bob");
        self.start("apply", &[&["apply", &url, "--dir", "bob"], more].concat());
    }

    /// Returns arguments with which `apply` copies to `database` on bob's server, if alice is the
    /// only member. With her directory as `--dir`, it would skip her tables.
    pub(crate) fn apply_without_member(&self, database: &str) -> [String; 3] {
        let settings = fs::read_to_string(self.path("alice/member.toml")).expect("a member");
        let settings: toml::Table = settings.parse().expect("valid settings");
        let address = settings["listen_api"].as_str().expect("an address");
        [
            self.bob.url(database),
            format!("--api=http://{address}"),
            "--genesis=genesis.json".into(),
        ]
    }

    /// Ends it as `kill -9` does, if it runs; gives its words.
    pub(crate) fn kill(&mut self, name: &str) -> Vec<String> {
        let Some((mut child, words)) = self.running.remove(name) else {
            return Vec::new();
        };
        child.kill().ok(); // it may have ended
        child.wait().expect("it ends");
        words
    }

    pub(crate) fn kill_all(&mut self) {
        for name in Vec::from_iter(self.running.keys().cloned()) {
            self.kill(&name);
        }
    }

    /// Returns the name of a program that has ended by itself, if there is one.
    pub(crate) fn ended(&mut self) -> Option<String> {
        let mut all = self.running.iter_mut();
        all.find_map(|(name, (child, _))| child.try_wait().expect("ours").map(|_| name.clone()))
    }

    pub(crate) fn restart(&mut self, name: &str) {
        let words = self.kill(name);
        self.start(name, &words.iter().map(String::as_str).collect::<Vec<_>>());
    }

    pub(crate) fn id(&self, name: &str) -> u32 {
        self.running[name].0.id()
    }

    pub(crate) fn said(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// Waits until it has said `what`.
    pub(crate) fn hear(&mut self, name: &str, what: &str) {
        self.until(what, |rig| rig.said(name).contains(what));
    }

    /// Waits until it stops with exit code 1; gives what it said.
    pub(crate) fn stopped(&mut self, name: &str) -> String {
        let (mut child, _) = self.running.remove(name).expect("it was started");
        let start = Instant::now();
        while child.try_wait().expect("ours").is_none() && start.elapsed() < LIMIT {
            self.rest();
        }
        child.kill().ok(); // it has ended, unless the test fails
        assert_eq!(child.wait().expect("it ends").code(), Some(1), "{name}");
        self.said(name)
    }

    /// Asks again until `look` sees it; whatever runs must go on running meanwhile.
    pub(crate) fn until(&mut self, what: &str, mut look: impl FnMut(&Self) -> bool) {
        let start = Instant::now();
        while !look(self) {
            if let Some(name) = self.ended() {
                panic!("{name} has ended: {}", self.said(&name));
            }
            assert!(start.elapsed() < LIMIT, "not seen in time: {what}");
            self.rest();
        }
    }

    /// Leaves the processor to those who are waited for.
    fn rest(&self) {
        self.bob.try_sql("bob", "SELECT pg_sleep(0.03)").ok(); // it may be away
    }

    /// Waits until `condition` holds at bob's.
    pub(crate) fn arrives(&mut self, condition: &str) {
        self.until(condition, |rig| rig.bob.comes_true("bob", condition, 1));
    }

    /// Waits until bob's copy of `table` reads as alice's table does.
    pub(crate) fn equal(&mut self, table: &str) {
        let digest = "SELECT md5(coalesce(string_agg(t::text, ',' ORDER BY t::text), '')) FROM";
        let want = self.alice.sql("alice", &format!("{digest} {table} t"));
        self.arrives(&format!("({digest} alice.{table} t) = '{want}'"));
    }

    /// What `apply --check` finds at bob's, and its exit code.
    pub(crate) fn check(&mut self) -> (Value, Option<i32>) {
        let words = [
            "apply",
            &self.bob.url("bob"),
            "--dir",
            "bob",
            "--check",
            "-o",
            "json",
        ];
        let mut told = None;
        self.until("a check that its member answers", |rig| {
            let output = rig.command(&words).output().expect("it runs");
            let said = String::from_utf8_lossy(&output.stderr);
            let found = serde_json::from_slice(&output.stdout).ok();
            assert!(found.is_some() || said.contains("try again"), "{said}");
            told = found.map(|found| (found, output.status.code()));
            told.is_some()
        });
        told.expect("it was waited for")
    }
}

impl Drop for Rig {
    /// A run that fails shows what its programs said last: the folder goes with it.
    fn drop(&mut self) {
        self.kill_all();
        for name in ["alice", "share", "apply"]
            .iter()
            .filter(|_| std::thread::panicking())
        {
            let said = self.said(name);
            let last: Vec<&str> = said.lines().rev().take(20).collect();
            eprintln!(
                "{name}:\n{}",
                Vec::from_iter(last.into_iter().rev()).join("\n")
            );
        }
    }
}

/// Accounts whose sum is 0, a counter of transactions, and the last thousand numbers that it gave.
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
    ("a member", |rig, dice| {
        rig.restart(MEMBERS[dice.random_range(0..4)])
    }),
    ("the leader", |rig, _| rig.restart(rig.leader())),
    ("alice's database", |rig, _| crash(&mut rig.alice)),
    ("bob's database", |rig, _| crash(&mut rig.bob)),
];

fn crash(server: &mut Server) {
    server.stop("KILL");
    server.start();
}

/// `pgbench` at alice's, until it is dropped.
struct Load(Child);

impl Drop for Load {
    fn drop(&mut self) {
        self.0.kill().ok(); // it ends with its server
        self.0.wait().ok();
    }
}

impl Rig {
    /// Who says that it leads; alice while nobody does.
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
        Load(command.spawn().expect("it starts"))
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

    /// Shares a bank under load, from the first copy on, and kills one thing after the other for
    /// as long as `goes_on` says, each kind first. Then the tables must be equal, and each
    /// transaction applied once. Gives the faults by kind, and the transactions.
    pub(crate) fn storm(
        &mut self,
        (dice, per_second): (&mut ChaCha8Rng, u32),
        mut goes_on: impl FnMut(usize) -> bool,
    ) -> (BTreeMap<&'static str, usize>, u64) {
        self.alice.sql("alice", BANK);
        let (mut load, mut counts) = (self.load(per_second), BTreeMap::new());
        self.share(&["--tables", "account,counter,journal"]);
        self.apply(&["--history"]);
        let permitted = PERMITTED_SECONDS * per_second;
        for round in (0..).take_while(|round| goes_on(*round)) {
            // Two faults may follow each other before anything has recovered.
            if round % 2 == 0 || dice.random() {
                let ahead = self.permit(permitted) + dice.random_range(1..u64::from(per_second));
                self.catch_up(ahead);
                let whole = "SELECT sum(balance), (SELECT count(*) FROM alice.journal) \
                    = (SELECT least(count, 1000) FROM alice.counter) FROM alice.account";
                assert_eq!(self.bob.sql("bob", whole), "0|t", "whole transactions");
            }
            self.permit(permitted);
            let any = FAULTS[dice.random_range(0..FAULTS.len())];
            let (name, fault) = FAULTS.get(round).copied().unwrap_or(any);
            fault(self, dice);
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
