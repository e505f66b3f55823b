//! Runs the members of a ledger as child processes, which a test or campaign can start, kill, pause
//! and compare. Dropping [`Members`] kills those that still run.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use consortium::api::{Event, Role, Status};
use consortium::client::{Api, EventStream};
use consortium_testing::until;
use serde_json::Value;

use super::history::{Executed, Place};

/// The deadline of a wait, which is far above what a busy machine needs.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);
/// The timeout of a request. It is short because the member may be paused.
const ASK_LIMIT: Duration = Duration::from_millis(500);

/// One member's directory and process.
pub(crate) struct Member {
    pub(crate) dir: PathBuf,
    /// The address at which other members reach it.
    pub(crate) p2p: String,
    pub(crate) api: String,
    /// The program of this member, if it differs from [`Members::program`].
    program: Option<PathBuf>,
    client: Api,
    child: Option<Child>,
}

/// All members of one ledger.
pub(crate) struct Members {
    /// The program that runs the members and verifies their directories.
    pub(crate) program: PathBuf,
    dir: PathBuf,
    log_file_mib: u32,
    /// The storage engine, if it is not the default.
    pub(crate) tables: Option<String>,
    /// Whether operations other than puts are expected, which `order` then leaves out.
    pub(crate) has_other_writers: bool,
    runtime: tokio::runtime::Runtime,
    all: Vec<Member>,
}

impl Members {
    /// Founds a scratch pad of `count` members in `dir`, unless `dir` already has a ledger.
    pub(crate) fn make(program: &Path, dir: &Path, count: usize, log_file_mib: u32) -> Self {
        Self::make_with(program, dir, count, log_file_mib, &[])
    }

    /// Like [`Members::make`], with more arguments for `dev --no-start`.
    pub(crate) fn make_with(
        program: &Path,
        dir: &Path,
        count: usize,
        log_file_mib: u32,
        more: &[String],
    ) -> Self {
        let mut made = command(program);
        let count = count.to_string();
        made.args(["dev", "--no-start", "--members", &count, "--dir"]);
        made.arg(dir).args(more);
        if !dir.join("genesis.json").exists() {
            done(&mut made);
        }
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let numbers = 0..count.parse().expect("a count");
        let mut members = Self {
            program: program.into(),
            dir: dir.into(),
            log_file_mib,
            tables: None,
            has_other_writers: false,
            runtime: runtime.expect("a runtime"),
            all: Vec::new(),
        };
        members.all = numbers.map(|number| members.member(number)).collect();
        members
    }

    /// Creates the directory of a new member, which must have the next free number.
    pub(crate) fn add_member(&mut self, number: usize) {
        assert_eq!(number, self.count(), "numbers follow each other");
        let mut made = command(&self.program);
        made.args(["key", "generate", "--dir"])
            .arg(self.folder(number));
        done(&mut made);

        // The members of a scratch pad serve plain HTTP, and so does this one.
        let path = self.folder(number).join("member.toml");
        let text = fs::read_to_string(&path).expect("the member's settings");
        fs::write(&path, text.replace("api_ledger_keys = true", "")).expect("written");
        let member = self.member(number);
        self.all.push(member);
    }

    /// Runs a command that must succeed, and returns its JSON output.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let mut request = command(&self.program);
        request.args(args).args(["-o", "json"]);
        serde_json::from_str(&done(&mut request)).expect("JSON")
    }

    pub(crate) fn folder(&self, number: usize) -> PathBuf {
        self.dir.join(format!("member-{number}"))
    }

    fn member(&self, number: usize) -> Member {
        let dir = self.folder(number);
        let mut ask = command(&self.program);
        ask.args(["config", "print", "-o", "json", "--dir"])
            .arg(&dir);
        let settings: Value = serde_json::from_str(&done(&mut ask)).expect("JSON");
        let address = |name: &str| settings[name].as_str().expect("an address").to_owned();
        let api = format!("http://{}", address("listen_api"));
        Member {
            client: Api::new(&api).expect("an address"),
            dir,
            p2p: address("listen_p2p"),
            api,
            program: None,
            child: None,
        }
    }

    pub(crate) fn genesis(&self) -> PathBuf {
        self.dir.join("genesis.json")
    }

    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns the member with this number.
    pub(crate) fn at(&self, number: usize) -> &Member {
        &self.all[number]
    }

    /// Returns the API addresses of all members.
    pub(crate) fn apis(&self) -> Vec<String> {
        self.all.iter().map(|member| member.api.clone()).collect()
    }

    /// Makes `from` connect to `to` at `address`, from its next start on.
    pub(crate) fn redirect(&self, from: usize, to: usize, address: &str) {
        // The settings end with the table of peers.
        let file = OpenOptions::new()
            .append(true)
            .open(self.all[from].dir.join("member.toml"));
        let line = format!("member-{to} = \"{address}\"\n");
        let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
        written.expect("the member's settings");
    }

    /// Makes a member store its log and database in `folder`, from its next start on.
    pub(crate) fn keep_data_in(&self, number: usize, folder: &Path) {
        let path = self.all[number].dir.join("member.toml");
        let text = fs::read_to_string(&path).expect("the member's settings");
        let data = format!("data = \"{}\"", folder.display());
        let changed = text.replace("data = \"data\"", &data);
        assert_ne!(text, changed, "the member's settings name its data");
        fs::write(&path, changed).expect("the member's settings");
    }

    /// Sets the program for a member's next start. `None` selects [`Members::program`].
    pub(crate) fn set_program(&mut self, number: usize, program: Option<&Path>) {
        self.all[number].program = program.map(Path::to_owned);
    }

    pub(crate) fn start_all(&mut self) {
        (0..self.count()).for_each(|number| self.start(number));
    }

    /// Starts a member without waiting until it responds.
    pub(crate) fn start(&mut self, number: usize) {
        self.start_under::<&str>(number, &[]);
    }

    /// Starts a member under `tracer`, which is a command such as `strace` with its arguments.
    pub(crate) fn start_under<W: AsRef<OsStr>>(&mut self, number: usize, tracer: &[W]) {
        let settings = self.settings();
        let member = &mut self.all[number];
        assert!(member.child.is_none(), "member {number} runs");
        let program = member.program.as_ref().unwrap_or(&self.program);
        let mut started = match tracer {
            [] => command(program),
            [first, rest @ ..] => {
                let mut tracer = command(first.as_ref());
                tracer.args(rest).arg(program);
                tracer
            }
        };
        let log = File::options()
            .create(true)
            .append(true)
            .open(member.dir.join("output.log"));
        started
            .args(["start", "--until-input-ends", "--dir"])
            .arg(&member.dir)
            .envs(settings)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log.expect("a file"));
        member.child = Some(started.spawn().expect("the process starts"));
    }

    /// Starts a member, and returns its log output as a stream.
    pub(crate) fn start_with_log(
        &mut self,
        number: usize,
        level: &str,
    ) -> std::process::ChildStderr {
        let settings = self.settings();
        let member = &mut self.all[number];
        assert!(member.child.is_none(), "member {number} runs");
        let mut started = command(member.program.as_ref().unwrap_or(&self.program));
        started
            .args(["start", "--until-input-ends", "--dir"])
            .arg(&member.dir)
            .envs(settings)
            .env("CONSORTIUM_LOG_LEVEL", level)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = started.spawn().expect("the process starts");
        let log = child.stderr.take().expect("piped");
        member.child = Some(child);
        log
    }

    /// Returns the environment variables that override a member's settings.
    fn settings(&self) -> Vec<(&'static str, String)> {
        let file = ("CONSORTIUM_LOG_FILE_MIB", self.log_file_mib.to_string());
        let tables = self.tables.clone();
        let tables = tables.map(|engine| ("CONSORTIUM_TABLES", engine));
        [file, ("CONSORTIUM_KEEP_HOURS", "0".into())]
            .into_iter()
            .chain(tables)
            .collect()
    }

    /// Returns the processor time that a member has used since it started.
    pub(crate) fn processor_seconds(&self, number: usize) -> f64 {
        let child = self.all[number].child.as_ref().expect("the process runs");
        processor_seconds(child.id())
    }

    /// Returns a member's resident memory.
    pub(crate) fn resident_mib(&self, number: usize) -> Option<u64> {
        self.memory_mib(number, "VmRSS:")
    }

    /// Returns the highest [`Members::resident_mib`] since the member started.
    pub(crate) fn peak_resident_mib(&self, number: usize) -> Option<u64> {
        self.memory_mib(number, "VmHWM:")
    }

    /// Returns the MiB of writable memory that a member has mapped, which `ulimit -d` limits.
    pub(crate) fn data_mib(&self, number: usize) -> Option<u64> {
        self.memory_mib(number, "VmData:")
    }

    fn memory_mib(&self, number: usize, field: &str) -> Option<u64> {
        let child = self.all[number].child.as_ref()?;
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some(line.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
    }

    pub(crate) fn is_running(&self, number: usize) -> bool {
        self.all[number].child.is_some()
    }

    /// Returns the numbers of the running members.
    pub(crate) fn running(&self) -> Vec<usize> {
        let numbers = 0..self.count();
        numbers.filter(|number| self.is_running(*number)).collect()
    }

    /// Kills a member with SIGKILL, and waits until it has exited.
    pub(crate) fn kill(&mut self, number: usize) {
        self.kill_without_waiting(number);
        self.ended(number);
    }

    /// Kills a member without waiting. Call [`Members::ended`] afterwards.
    pub(crate) fn kill_without_waiting(&mut self, number: usize) {
        let child = self.all[number].child.as_mut().expect("the process runs");
        child.kill().expect("the process can be killed");
    }

    /// Waits until a member exits. Returns its exit code, or `None` if a signal ended it.
    pub(crate) fn ended(&mut self, number: usize) -> Option<i32> {
        let mut child = self.all[number].child.take().expect("the process runs");
        // `wait` would close the member's standard input, which would stop the member.
        let input = child.stdin.take();
        let ended = child.wait().expect("the process exits");
        drop(input);
        ended.code()
    }

    /// Waits until a member exits by itself. After [`LIMIT`], kills it and returns `None`.
    pub(crate) fn ended_in_time(&mut self, number: usize) -> Option<ExitStatus> {
        let mut child = self.all[number].child.take().expect("the process runs");
        let (input, id) = (child.stdin.take(), child.id());
        let (sender, receiver) = sync_channel(1);
        let waiter = thread::spawn(move || {
            let ended = child.wait().expect("the process exits");
            sender.send(ended).ok(); // The receiver may have timed out.
        });
        let ended = receiver.recv_timeout(LIMIT).ok();
        if ended.is_none() {
            send("KILL", id);
        }
        waiter.join().expect("a wait does not fail");
        drop(input);
        ended
    }

    pub(crate) fn pause(&self, number: usize) {
        self.signal(number, "STOP");
    }

    pub(crate) fn resume(&self, number: usize) {
        self.signal(number, "CONT");
    }

    fn signal(&self, number: usize, name: &str) {
        let child = self.all[number].child.as_ref().expect("the process runs");
        send(name, child.id());
    }

    /// Stops a member cleanly, and returns its exit code.
    pub(crate) fn end_one(&mut self, number: usize) -> Option<i32> {
        let child = self.all[number].child.as_mut().expect("the process runs");
        drop(child.stdin.take()); // Closing it stops the member.
        self.ended(number)
    }

    /// Stops all members cleanly, and returns their exit codes.
    pub(crate) fn end(&mut self) -> Vec<Option<i32>> {
        for member in &mut self.all {
            // A member stops when its standard input is closed.
            member.child.as_mut().map(|child| child.stdin.take());
        }
        let running = self.running();
        running.into_iter().map(|at| self.ended(at)).collect()
    }

    /// Returns a member's status, or `None` if it does not respond.
    pub(crate) fn status(&self, number: usize) -> Option<Status> {
        let request = self.all[number].client.status(ASK_LIMIT);
        self.runtime.block_on(request).ok()
    }

    /// Returns whether a member reports that it is ready.
    pub(crate) fn is_ready(&self, number: usize) -> bool {
        let request = self.all[number].client.is_ready(ASK_LIMIT);
        self.runtime.block_on(request)
    }

    /// Returns whether a member reports a snapshot that is due and not yet certified.
    pub(crate) fn has_open_snapshot(&self, number: usize) -> bool {
        let request = self.all[number].client.checkpoints(LIMIT);
        let list = self.runtime.block_on(request);
        list.is_ok_and(|list| list.next.open.is_some())
    }

    /// Returns the sum of all series of a metric.
    pub(crate) fn metric(&self, number: usize, name: &str) -> Option<f64> {
        self.metric_of(number, name, &[])
    }

    /// Returns the sum of those series of a metric that have all of `labels`.
    pub(crate) fn metric_of(&self, number: usize, name: &str, labels: &[&str]) -> Option<f64> {
        let request = self.all[number].client.metrics(ASK_LIMIT);
        let text = self.runtime.block_on(request).ok()?;
        let is_it = |line: &&str| {
            line.split([' ', '{']).next() == Some(name)
                && labels.iter().all(|label| line.contains(label))
        };
        let values = text.lines().filter(is_it);
        let values = values.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        Some(values.sum())
    }

    /// Calls `poll` until it returns a value, with a pause between the calls.
    #[track_caller]
    pub(crate) fn until<T>(&self, what: &str, mut poll: impl FnMut(&Self) -> Option<T>) -> T {
        until(what, || poll(self))
    }

    /// Waits until a majority is in the newest regency, and returns the number of its leader.
    pub(crate) fn leader(&self) -> usize {
        self.until("a leader", |members| {
            let running = members.running();
            let statuses: Vec<Status> = running.iter().flat_map(|at| members.status(*at)).collect();
            let newest = statuses.iter().max_by_key(|status| status.order.regency)?;
            let (leader, regency) = (newest.order.leader?, newest.order.regency);
            let agree = statuses
                .iter()
                .filter(|status| status.order.regency == regency);
            let is_led = agree.count() * 2 > members.count();
            let number = statuses.iter().position(|status| {
                status.member.id == leader && matches!(status.order.role, Role::Leader)
            });
            number.filter(|_| is_led).map(|number| running[number])
        })
    }

    /// Waits until a member has executed `sequence` transactions.
    pub(crate) fn reach(&self, number: usize, sequence: u64) {
        let Some(last) = sequence.checked_sub(1) else {
            return;
        };
        until(&format!("member {number} to reach {sequence}"), || {
            // The member delivers the event when it has it, so this repeats only after an error.
            self.runtime.block_on(async {
                let client = &self.all[number].client;
                let first = async { client.events(last).await.ok()?.next().await.ok() };
                tokio::time::timeout(LIMIT, first).await.ok().flatten()
            })
        });
    }

    /// Waits until all running members have the same height and digests, and returns the number of
    /// executed transactions.
    pub(crate) fn settle(&self) -> u64 {
        self.until("members that agree", |members| {
            let running = members.running();
            let statuses = running.iter().map(|at| members.status(*at));
            let statuses: Vec<Status> = statuses.collect::<Option<_>>()?;
            let sequence = statuses.iter().map(|status| status.tip.sequence).max()?;
            let tips = statuses.iter().map(|status| {
                let tip = &status.tip;
                (tip.height, tip.digest, tip.state_digest, tip.sequence)
            });
            let is_one = tips.collect::<BTreeSet<_>>().len() == 1;
            if !is_one {
                running.iter().for_each(|at| members.reach(*at, sequence));
            }
            is_one.then_some(sequence)
        })
    }

    /// Returns the clients' puts among the first `sequence` transactions in a member's event
    /// stream. The ledger's own operations are left out.
    pub(crate) fn order(&self, number: usize, sequence: u64) -> Vec<Executed> {
        let events = self.runtime.block_on(async {
            let mut events = Vec::new();
            let mut stream = self.events(number, 0).await;
            while events.len() < usize::try_from(sequence).expect("it fits memory") {
                events.push(stream.next().await.expect("an event"));
            }
            events
        });
        let of_clients = events
            .iter()
            .filter(|event| event.operation.get("ledger").is_none())
            .filter(|event| !self.has_other_writers || event.operation.get("put").is_some());
        of_clients.map(executed).collect()
    }

    async fn events(&self, number: usize, from: u64) -> EventStream {
        let opened = self.all[number].client.events(from).await;
        opened.unwrap_or_else(|error| panic!("member {number}: {error}"))
    }

    /// Runs `verify` on a member's directory, and returns the digest of its newest block.
    pub(crate) fn verify(&self, number: usize) -> Result<String, String> {
        let mut verify = command(&self.program);
        verify.args(["verify", "-o", "json", "--genesis"]);
        verify.arg(self.genesis()).arg("--dir");
        verify.arg(&self.all[number].dir);
        let output = verify.output().expect("the program runs");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        Ok(report["digest"].as_str().expect("a digest").to_owned())
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for member in &mut self.all {
            if let Some(mut child) = member.child.take() {
                child.kill().ok();
                child.wait().ok();
            }
        }
    }
}

/// Returns the processor time that the process `id` has used, as proc(5) reports it.
pub(crate) fn processor_seconds(id: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{id}/stat"));
    let stat = stat.expect("Linux says it of a process that runs");
    let (_, fields) = stat.rsplit_once(") ").expect("a name in brackets");
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks = |at: usize| fields[at].parse::<f64>().expect("a number");
    (ticks(11) + ticks(12)) / 100.0 // Linux reports 100 ticks a second.
}

/// Sends the signal called `name` to the process `id`.
fn send(name: &str, id: u32) {
    let mut kill = Command::new("kill");
    kill.args([format!("-{name}"), id.to_string()]);
    assert!(
        kill.status().expect("kill runs").success(),
        "{name} to {id}"
    );
}

/// Returns a command that does not inherit our `CONSORTIUM_` variables.
fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CONSORTIUM_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Runs a command that must succeed, and returns its standard output.
fn done(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}");
    String::from_utf8(output.stdout).expect("text")
}

fn executed(event: &Event) -> Executed {
    let put = &event.operation["put"];
    let text = |name: &str| put[name].as_str().unwrap_or_default().to_owned();
    Executed {
        place: Place {
            height: event.height.0,
            index: event.index.into(),
        },
        key: text("key"),
        value: text("value"),
    }
}

/// Returns the last lines of a member's log, for the message of a failure.
pub(crate) fn log_tail(dir: &Path) -> String {
    let text = fs::read_to_string(dir.join("output.log")).unwrap_or_default();
    let lines: Vec<&str> = text.lines().rev().take(20).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}
