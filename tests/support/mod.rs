//! Runs the built program for the system tests.
//!
//! Each test has a [`Place`], which is a temporary directory with its own home directory and
//! environment, so that tests can run side by side. A process is killed when its handle is dropped.

mod arguments;
mod errors;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Seek, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use consortium_books::locations;
use consortium_datadir::keys;
use consortium_storage::write_sealed;
use serde_json::Value;

pub(crate) use self::arguments::Arguments;
pub(crate) use self::errors::assert_error;

/// How long a command that must exit by itself may run.
const EXIT_LIMIT: Duration = Duration::from_secs(60);

/// One of Debian's root certificates. It stands in for all of them, because they vouch for no
/// server of a test, and every command that uses TLS would decode them.
const ONE_ROOT: &str = "/etc/ssl/certs/ISRG_Root_X1.pem";

/// A failed test prints this many of the last lines of each member's log.
const LOG_LINES: usize = 60;

/// Returns the number of members for a test that needs two companies, but no faulty member.
pub(crate) fn two_or_more() -> usize {
    consortium_testing::members().max(2)
}

/// The temporary directory in which a test runs the program.
pub(crate) struct Place(tempfile::TempDir);

impl Place {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    #[track_caller]
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    #[track_caller]
    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path(name), contents).expect(name);
    }

    /// Returns the genesis file in the directory `ledger`.
    pub(crate) fn genesis(&self) -> Genesis {
        self.genesis_in("ledger")
    }

    pub(crate) fn genesis_in(&self, dir: &str) -> Genesis {
        Genesis::from_json(&self.read(&format!("{dir}/genesis.json"))).expect("a genesis file")
    }

    /// Returns the identity key of the member `name` in `ledger`.
    pub(crate) fn identity(&self, name: &str) -> SecretKey {
        keys::identity(&self.path("ledger").join(name)).expect("an identity key")
    }

    /// Returns a client that lists all members of `dev`, and signs as the member `name`.
    pub(crate) fn client_of(&self, name: &str) -> Client {
        connect(&self.genesis(), apis(&self.urls()), self.identity(name))
    }

    /// Makes the members forget their archives, so that they no longer serve the books there.
    pub(crate) fn forget_archives(&self) {
        let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
        for member in entries(self.path("ledger")) {
            for file in entries(member.path()).chain(entries(member.path().join("databases"))) {
                let name = file.file_name().to_string_lossy().into_owned();
                if name.starts_with("books.") || name.starts_with("archive-") {
                    fs::remove_file(file.path()).expect("removed");
                }
            }
        }
    }

    /// Returns a command for the program, with a clean environment, small log files, and the JSON
    /// errors that [`assert_error`] reads.
    pub(crate) fn program(&self, args: &(impl Arguments + ?Sized)) -> Command {
        let mut command = self.other(Path::new(env!("CARGO_BIN_EXE_consortium")), args);
        command.env("CONSORTIUM_JSON_ERRORS", "1");
        if consortium_testing::tiered(Path::new(ONE_ROOT).exists(), false) {
            command.env("SSL_CERT_FILE", ONE_ROOT);
        }
        command
    }

    /// Like [`Place::program`], for another program that has the same commands.
    pub(crate) fn other(&self, program: &Path, args: &(impl Arguments + ?Sized)) -> Command {
        let mut command = Command::new(program);
        command
            .args(args.to_list())
            .current_dir(self.0.path())
            .env_clear()
            .env("CONSORTIUM_HOME", self.path("home"))
            .env("CONSORTIUM_LOG_FILE_MIB", "8")
            .env("CONSORTIUM_KEEP_HOURS", "0")
            .envs(std::env::var_os("TMPDIR").map(|dir| ("TMPDIR", dir)))
            .stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, args: &(impl Arguments + ?Sized)) -> Output {
        self.program(args).output().expect("the program runs")
    }

    /// Runs a command that should exit soon, and returns its exit code and standard error. The code
    /// is `None` if the command had to be killed.
    pub(crate) fn ends(&self, args: &(impl Arguments + ?Sized)) -> (Option<i32>, String) {
        let mut command = self.program(args);
        let started = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut child = started.expect("the process starts");
        let stderr = child.stderr.take().expect("piped");
        let (sender, receiver) = mpsc::sync_channel(1);
        let reader = thread::spawn(move || {
            let mut errors = String::new();
            let lines = BufReader::new(stderr).lines().map_while(Result::ok);
            lines.for_each(|line| errors += &(line + "\n"));
            sender.send(()).ok(); // The receiver may have timed out.
            errors
        });
        let is_over = receiver.recv_timeout(EXIT_LIMIT).is_ok();
        if !is_over {
            child.kill().expect("the process runs");
        }
        let ended = child.wait().expect("the process exits");
        let errors = reader.join().expect("a reader of lines does not fail");
        (ended.code(), errors)
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) fn done(&self, args: &(impl Arguments + ?Sized)) -> String {
        let output = self.run(args);
        assert_eq!(code(&output), 0, "{:?}: {}", args.to_list(), err(&output));
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs a command that must fail with `exit`. See [`assert_error`] for `expected`.
    #[track_caller]
    pub(crate) fn fails(&self, args: &(impl Arguments + ?Sized), exit: i32, expected: &str) {
        let output = self.run(args);
        let said = err(&output);
        assert_eq!(code(&output), exit, "{:?}: {said}", args.to_list());
        assert_error(&said, expected);
    }

    /// Like [`Place::fails`], for any exit code except 0.
    #[track_caller]
    pub(crate) fn refuses(&self, args: &(impl Arguments + ?Sized), expected: &str) {
        let output = self.run(args);
        assert_ne!(code(&output), 0, "{:?}", args.to_list());
        assert_error(&err(&output), expected);
    }

    /// Runs a command that must end with `exit`, checks its messages with [`assert_messages`], and
    /// returns them.
    #[track_caller]
    pub(crate) fn says(
        &self,
        args: &(impl Arguments + ?Sized),
        exit: i32,
        expected: &str,
    ) -> String {
        let output = self.run(args);
        let said = err(&output);
        assert_eq!(code(&output), exit, "{:?}: {said}", args.to_list());
        assert_messages(&said, exit, expected);
        said
    }

    /// Runs a command that reads `input` and must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn feed(&self, args: &(impl Arguments + ?Sized), input: &str) -> String {
        let output = with_input(&mut self.program(args), input);
        assert_eq!(code(&output), 0, "{:?}: {}", args.to_list(), err(&output));
        out(&output).to_owned()
    }

    /// Founds a stopped scratch pad in the directory `ledger`, with the options `more`.
    pub(crate) fn found(&self, more: &(impl Arguments + ?Sized)) {
        self.done(
            &[
                &["dev", "--no-start", "--dir", "ledger"],
                &more.to_list()[..],
            ]
            .concat(),
        );
    }

    /// Makes `archive` an archive of the member in `dir`, as its job would, but copies no blocks.
    pub(crate) fn give_archive(&self, dir: &str, archive: &str) {
        let chain = self.genesis_in(dir).chain();
        let archive = self.path(archive).display().to_string();
        locations::remember(&self.path(dir), &chain, &archive).expect("written");
    }

    /// Makes the member in `dir` serve plain HTTP without a credential. It must never have started.
    pub(crate) fn open_api(&self, dir: &str) {
        let path = self.path(dir).join("member.toml");
        let settings = fs::read_to_string(&path).expect("a member");
        fs::write(&path, settings.replace("api_ledger_keys = true", "")).expect("written");
    }

    /// Returns the URLs of the members that `dev` runs in `ledger`.
    pub(crate) fn urls(&self) -> Vec<String> {
        let text = fs::read_to_string(self.path("ledger/cluster.json")).expect("a ledger");
        let cluster: Value = serde_json::from_str(&text).expect("JSON");
        let members = cluster["members"].as_array().expect("a list").iter();
        members
            .map(|member| member["api"].as_str().expect("a URL").to_owned())
            .collect()
    }

    /// Returns the URL of the member in `dir`, which must serve plain HTTP.
    pub(crate) fn url(&self, dir: &str) -> String {
        format!("http://{}", self.api_address(dir))
    }

    /// Returns the host and port of the API of the member in `dir`.
    pub(crate) fn api_address(&self, dir: &str) -> String {
        // Reading the file is much cheaper than `config print`.
        let settings = fs::read_to_string(self.path(dir).join("member.toml"));
        let settings: toml::Table = settings.expect("a member").parse().expect("valid settings");
        settings["listen_api"].as_str().expect("an address").into()
    }

    /// Posts an operation as JSON to the member in `dir`, which signs it. Returns the status and
    /// the body of the response.
    pub(crate) fn post(&self, dir: &str, operation: &Value) -> (u16, Value) {
        self.post_bytes(
            dir,
            "",
            "application/json",
            operation.to_string().as_bytes(),
        )
    }

    /// Like [`Place::post`], for any body. `query` is empty or starts with `?`.
    pub(crate) fn post_bytes(
        &self,
        dir: &str,
        query: &str,
        media: &str,
        body: &[u8],
    ) -> (u16, Value) {
        self.post_to(dir, &format!("/v1/transactions{query}"), media, body)
    }

    /// Like [`Place::post_bytes`], for any route.
    pub(crate) fn post_to(&self, dir: &str, path: &str, media: &str, body: &[u8]) -> (u16, Value) {
        let headers = format!(
            "content-type: {media}\r\ncontent-length: {}\r\n",
            body.len()
        );
        let response = exchange(
            &self.api_address(dir),
            &format!("POST {path}"),
            &headers,
            body,
        );
        let (status, body) = status_and_body(&response);
        (status, serde_json::from_str(body).expect("JSON"))
    }

    /// Runs a command that must succeed, and returns its JSON output.
    pub(crate) fn json(&self, args: &(impl Arguments + ?Sized)) -> Value {
        let text = self.done(&[args.to_list(), vec!["-o", "json"]].concat());
        serde_json::from_str(&text).expect("a document")
    }

    /// Calls `poll` until it returns a value, with a pause between the calls.
    #[track_caller]
    pub(crate) fn until<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> T {
        consortium_testing::until(what, poll)
    }

    /// Waits until exactly `count` of the members that `args` selects are reachable and have the
    /// same height and digest, and returns both.
    pub(crate) fn agree(&self, args: &(impl Arguments + ?Sized), count: usize) -> (u64, String) {
        self.until("members that agree", || {
            let status = self.json(&[args.to_list(), vec!["status"]].concat());
            let members = status["members"].as_array().expect("a list").iter();
            let up: Vec<&Value> = members.filter(|m| m["reachable"] == true).collect();
            let tips: BTreeSet<(u64, String)> = up.iter().map(|member| tip(member)).collect();
            let is_one = up.len() == count && tips.len() == 1;
            tips.into_iter().next().filter(|_| is_one)
        })
    }

    /// Waits until the members in `ledger` have converted their records after a move to format 7.
    pub(crate) fn until_converted(&self) {
        self.until("the end of the conversion", || {
            let status = self.json("status --dir ledger").to_string();
            (!status.contains(r#""conversion""#)).then_some(())
        });
    }

    /// Starts the member in `dir`, and waits until it responds.
    pub(crate) fn start(&self, dir: &str) -> Running {
        let mut member = self.launch(dir, &[]);
        self.until("a member that serves", || {
            let ended = member.0.try_wait().expect("a process");
            assert_eq!(ended, None, "the member in {dir} ended");
            let status = self.run(&["status", "--dir", dir, "-o", "json"]);
            let status: Value = serde_json::from_slice(&status.stdout).ok()?;
            (status["members"][0]["reachable"] == true).then_some(())
        });
        member
    }

    /// Starts the member in `dir` with more arguments, without waiting until it responds.
    pub(crate) fn launch(&self, dir: &str, more: &(impl Arguments + ?Sized)) -> Running {
        let log = File::create(self.log_file(dir));
        let started = self
            .program(&[&["start", "--dir", dir], &more.to_list()[..]].concat())
            .stderr(log.expect("a file"))
            .stdout(Stdio::null())
            .spawn();
        Running(started.expect("the process starts"))
    }

    /// Returns the file with the log output of the member in `dir`.
    pub(crate) fn log_file(&self, dir: &str) -> PathBuf {
        self.path(&format!("{}.log", dir.replace('/', "-")))
    }
}

impl Drop for Place {
    /// Prints the end of each log if the test failed, because the directory is about to be deleted.
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for file in fs::read_dir(self.0.path()).into_iter().flatten().flatten() {
            let path = file.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                let text = fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                let last = lines.len().saturating_sub(LOG_LINES);
                eprintln!("{}:\n{}", path.display(), lines[last..].join("\n"));
            }
        }
    }
}

fn tip(member: &Value) -> (u64, String) {
    let height = member["height"].as_u64().expect("a height");
    (height, member["digest"].as_str().expect("a digest").into())
}

/// Marks a member's directory as needing a checkpoint. A member does this itself when no other
/// member has the blocks that it lacks.
pub(crate) fn want_checkpoint(place: &Place, member: &str, local: u64) {
    let folder = place.path(member).join("data/bootstrap");
    write_sealed(&folder, "wanted", &local.to_le_bytes()).expect("written");
}

pub(crate) fn code(output: &Output) -> i32 {
    output.status.code().expect("no signal ended the process")
}

pub(crate) fn out(output: &Output) -> &str {
    str::from_utf8(&output.stdout).expect("text")
}

/// Runs `command` to its end, with `input` as its standard input.
pub(crate) fn with_input(command: &mut Command, input: &str) -> Output {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(input.as_bytes()).expect("written");
    file.rewind().expect("a file");
    command.stdin(file).output().expect("the program runs")
}

pub(crate) fn err(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("text")
}

/// Checks the messages of a command that has ended with `exit`. After a success, `expected` is a
/// part of a note or warning. After a failure, it is an error as in [`assert_error`].
#[track_caller]
pub(crate) fn assert_messages(messages: &str, exit: i32, expected: &str) {
    if exit == 0 {
        errors::assert_parts(messages, expected);
    } else {
        assert_error(messages, expected);
    }
}

pub(crate) fn apis(urls: &[String]) -> Vec<Api> {
    urls.iter()
        .map(|url| Api::new(url).expect("a URL"))
        .collect()
}

/// Returns a client with the default options.
pub(crate) fn connect(genesis: &Genesis, apis: Vec<Api>, key: SecretKey) -> Client {
    let trust = TrustRoot::of(genesis).expect("a valid genesis file");
    let members = Arc::new(HttpTransport(apis));
    Client::new(members, trust, &genesis.parameters, key, Options::default())
}

/// Sends one HTTP request, such as `GET /livez`, and returns the whole response. Each of the
/// `headers` ends with a line break.
pub(crate) fn exchange(address: &str, request: &str, headers: &str, body: &[u8]) -> String {
    let head =
        format!("{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{headers}\r\n");
    let mut stream = TcpStream::connect(address).expect("a member listens");
    stream
        .write_all(&[head.as_bytes(), body].concat())
        .expect("sent");
    std::io::read_to_string(stream).expect("a response")
}

pub(crate) fn status_and_body(response: &str) -> (u16, &str) {
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|word| word.parse().ok());
    (status.expect("a status"), body)
}

/// Returns the body at `url`, which is empty if nobody responds.
pub(crate) fn curl(url: &str) -> String {
    let output = Command::new("curl")
        .args(["--silent", "--noproxy", "*", url])
        .output();
    out(&output.expect("curl runs")).to_owned()
}

/// Sends the signal called `name` to the process `id`.
pub(crate) fn signal(name: &str, id: u32) {
    let sent = Command::new("kill")
        .args([format!("-{name}"), id.to_string()])
        .status();
    assert!(sent.expect("kill runs").success(), "{name} to {id}");
}

/// A process that is suspended until this value is dropped.
pub(crate) struct Frozen(u32);

impl Frozen {
    pub(crate) fn new(id: u32) -> Self {
        signal("STOP", id);
        Self(id)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let thaw = Command::new("kill")
            .args(["-CONT", &self.0.to_string()])
            .status();
        thaw.ok(); // It may already have exited.
    }
}

/// A process that is killed when this value is dropped.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    /// Kills the process with SIGKILL.
    pub(crate) fn kill(mut self) {
        self.0.kill().expect("the process runs");
        self.0.wait().expect("the process exits");
    }

    /// Sends the signal called `name`, waits for the process, and returns its exit code.
    pub(crate) fn end(mut self, name: &str) -> Option<i32> {
        signal(name, self.0.id());
        self.0.wait().expect("the process exits").code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A running `consortium dev` in the directory `ledger`.
pub(crate) struct Dev(pub(crate) Running);

impl Dev {
    /// Resumes the ledger in `place`, or founds one. A new ledger has the default number of members
    /// for tests, unless `more` has `--members` or `--names`.
    pub(crate) fn start(place: &Place, more: &(impl Arguments + ?Sized)) -> Self {
        let options = more.to_list();
        let has_size = options.contains(&"--members") || options.contains(&"--names");
        if !has_size && !place.path("ledger").exists() {
            return Self::with_members(place, consortium_testing::members(), more);
        }
        Self::run(place.program(&[&["dev", "--dir", "ledger"], &more.to_list()[..]].concat()))
    }

    /// Founds a ledger of `count` members.
    pub(crate) fn with_members(
        place: &Place,
        count: usize,
        more: &(impl Arguments + ?Sized),
    ) -> Self {
        Self::start(
            place,
            &[&["--members", &count.to_string()], &more.to_list()[..]].concat(),
        )
    }

    /// Starts a `dev` command, and waits until the ledger is ready.
    pub(crate) fn run(mut command: Command) -> Self {
        let started = command.stdout(Stdio::piped()).spawn();
        let mut child = started.expect("the process starts");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let ready = lines
            .map_while(Result::ok)
            .any(|line| line == "CONSORTIUM_READY=1");
        let dev = Self(Running(child));
        assert!(ready, "it becomes ready");
        dev
    }

    /// Returns the process ids of the members.
    pub(crate) fn members(place: &Place) -> Vec<u32> {
        let text = fs::read_to_string(place.path("ledger/cluster.json")).expect("the file exists");
        let cluster: Value = serde_json::from_str(&text).expect("JSON");
        let members = cluster["members"].as_array().expect("a list").iter();
        let ids = members.map(|member| member["pid"].as_u64().expect("a pid"));
        ids.map(|id| u32::try_from(id).expect("a pid")).collect()
    }
}

/// Checks that all members have the same history, and that it contains each of `results` exactly
/// once, at the acknowledged position.
pub(crate) fn check_history(place: &Place, members: usize, results: &[Value]) {
    let tails = (0..members).map(|member| {
        let dir = format!("ledger/member-{member}");
        place.done(&format!("tail --from 0 -o json --dir {dir}"))
    });
    let tails: BTreeSet<String> = tails.collect();
    assert_eq!(tails.len(), 1, "one history");
    let mut places = BTreeMap::new();
    for (number, line) in tails.first().expect("one").lines().enumerate() {
        let line: Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(line["sequence"], number, "no gap");
        let name = (line["client"].to_string(), line["client_sequence"].as_u64());
        let at = (line["height"].as_u64(), line["index"].as_u64());
        assert_eq!(places.insert(name, at), None, "executed once: {line}");
    }
    for result in results {
        let name = (result["client"].to_string(), result["sequence"].as_u64());
        let at = (result["height"].as_u64(), result["index"].as_u64());
        assert_eq!(places.get(&name), Some(&at), "acknowledged: {result}");
    }
}

/// Applies `change` to the file at `path`, runs `then`, and restores the file.
pub(crate) fn with_changed<T>(
    path: &Path,
    change: impl FnOnce(&mut Vec<u8>),
    then: impl FnOnce() -> T,
) -> T {
    let before = fs::read(path).expect("the file exists");
    let mut bytes = before.clone();
    change(&mut bytes);
    fs::write(path, bytes).expect("written");
    let result = then();
    fs::write(path, before).expect("written");
    result
}
