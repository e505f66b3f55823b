//! A real PostgreSQL in a folder of its own, as a child of this process.
//!
//! Source: the manuals of `initdb`, `postgres` and `psql`. In: settings, SQL. Out: what `psql`
//! prints. Holds: it listens on a socket in its folder, and on loopback if asked; as root it runs
//! as `postgres`. `TEST_POSTGRES` names another folder of programs than the newest of Debian's.
//! Elsewhere: the ledger and the programs beside it (`tables.rs`).

use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// How long something is waited for; far above what it takes on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// What sharing needs.
pub(crate) const LOGICAL: &str = "wal_level = logical\nmax_slot_wal_keep_size = '10GB'";

/// One server.
pub(crate) struct Server {
    programs: PathBuf,
    folder: tempfile::TempDir,
    /// The user and the group that it runs as, where those are not ours.
    account: Option<(u32, u32)>,
    pub(crate) port: u16,
    child: Option<Child>,
}

/// The folder with PostgreSQL's programs.
fn programs() -> Option<PathBuf> {
    let debian = (13..40).rev();
    let debian = debian.map(|version| format!("/usr/lib/postgresql/{version}/bin").into());
    let path = std::env::var_os("PATH").unwrap_or_default();
    let named = std::env::var_os("TEST_POSTGRES").map(PathBuf::from);
    let mut all = named
        .into_iter()
        .chain(debian)
        .chain(std::env::split_paths(&path));
    all.find(|folder| folder.join("initdb").exists())
}

impl Server {
    /// A server with these lines of settings and these databases; none where none is installed.
    pub(crate) fn new(settings: &str, databases: &[&str]) -> Option<Self> {
        let Some(programs) = programs() else {
            // Past the capture of a test that passes.
            let told = writeln!(
                std::io::stderr(),
                "skipped: PostgreSQL is not installed (./test)"
            );
            told.expect("somebody listens");
            return None;
        };
        let folder = tempfile::tempdir().expect("a folder");
        let is_root = folder.path().metadata().expect("it is there").uid() == 0;
        let id = |flag| {
            let said = run(Command::new("id").args([flag, "postgres"]));
            said.expect("a user postgres").parse().expect("a number")
        };
        let mut server = Self {
            account: is_root.then(|| (id("-u"), id("-g"))),
            port: 5432,
            child: None,
            programs,
            folder,
        };
        server.give(server.socket());
        server.create_cluster();
        let socket = server.socket().display();
        server.add("postgresql.conf", &format!(
            "listen_addresses = ''\nunix_socket_directories = '{socket}'\nfsync = off\n{settings}"
        ));
        server.start();
        for database in databases {
            server.sql("postgres", &format!("CREATE DATABASE {database}"));
        }
        Some(server)
    }

    /// Creates the data directory. `initdb` takes longer than many tests, so only the first server
    /// of a process runs it, and the others get the same files.
    fn create_cluster(&self) {
        static FILES: OnceLock<Vec<(PathBuf, Option<Vec<u8>>)>> = OnceLock::new();
        let files = FILES.get_or_init(|| {
            let words = ["-D", "data", "-U", "postgres", "-E", "UTF8", "--no-locale"];
            let mut initdb = self.as_server("initdb");
            run(initdb.args(words).arg("-N")).expect("initdb");
            let (mut files, mut unread) = (Vec::new(), vec![PathBuf::from("data")]);
            while let Some(name) = unread.pop() {
                let path = self.socket().join(&name);
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                unread.extend(entries.map(|entry| name.join(entry.file_name())));
                files.push((name, fs::read(path).ok()));
            }
            files
        });
        for (name, contents) in files {
            let path = self.socket().join(name);
            let created = match contents {
                Some(contents) => fs::write(&path, contents),
                None => DirBuilder::new().recursive(true).mode(0o700).create(&path),
            };
            created.expect("the data directory can be written");
            self.give(&path);
        }
    }

    /// The folder of its socket.
    pub(crate) fn socket(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn url(&self, database: &str) -> String {
        let (socket, port) = (self.socket().display(), self.port);
        format!("postgres://postgres@/{database}?host={socket}&port={port}")
    }

    /// Adds lines to a file of its data folder.
    pub(crate) fn add(&self, file: &str, lines: &str) {
        let before = fs::read_to_string(self.socket().join("data").join(file));
        self.put(file, &format!("{}\n{lines}\n", before.unwrap_or_default()));
    }

    /// Writes a file of its data folder, which only it reads.
    pub(crate) fn put(&self, file: &str, text: &str) {
        use std::os::unix::fs::PermissionsExt;
        let path = self.socket().join("data").join(file);
        fs::write(&path, text).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("ours");
        self.give(&path);
    }

    fn give(&self, path: &Path) {
        let (user, group) = self.account.unzip();
        chown(path, user, group).expect("ours to give");
    }

    /// One of PostgreSQL's programs, with nothing of this process's settings.
    pub(crate) fn tool(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        command
            .env_clear()
            .current_dir(self.socket())
            .stdin(Stdio::null());
        command
            .env("PGHOST", self.socket())
            .env("PGUSER", "postgres");
        command
            .env("PGPORT", self.port.to_string())
            .env("PGCLIENTENCODING", "UTF8");
        command
    }

    fn as_server(&self, name: &str) -> Command {
        let mut command = self.tool(name);
        if let Some((user, group)) = self.account {
            command.uid(user).gid(group);
        }
        command
    }

    /// Starts it, and waits until it answers. It ends at once while sessions of the last one live.
    pub(crate) fn start(&mut self) {
        let (start, log) = (Instant::now(), self.socket().join("log"));
        while self.try_sql("postgres", "").is_err() || self.child.is_none() {
            let said = || fs::read_to_string(&log).unwrap_or_default();
            assert!(start.elapsed() < LIMIT, "it does not start: {}", said());
            self.child
                .take_if(|it| it.try_wait().expect("ours").is_some());
            if self.child.is_none() {
                let mut command = self.as_server("postgres");
                let log = File::create(&log).expect("a file");
                let started = command.args(["-D", "data"]).stderr(log).spawn();
                self.child = Some(started.expect("it starts"));
            }
        }
    }

    /// Ends it by the signal called `name`: `INT` in order, `QUIT` or `KILL` as a crash.
    pub(crate) fn stop(&mut self, name: &str) {
        if let Some(mut child) = self.child.take() {
            let words = [format!("-{name}"), child.id().to_string()];
            run(Command::new("kill").args(words)).expect("a signal");
            child.wait().expect("it ends");
        }
    }

    /// The process that all its others descend from.
    pub(crate) fn id(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// What `psql` prints of a script, or what it says of the first statement that fails.
    pub(crate) fn try_sql(&self, database: &str, script: &str) -> Result<String, String> {
        let mut input = tempfile::tempfile().expect("a file");
        input.write_all(script.as_bytes()).expect("written");
        std::io::Seek::rewind(&mut input).expect("a file");
        let words = ["-XAtq", "-v", "ON_ERROR_STOP=1", database];
        run(self.tool("psql").args(words).stdin(input))
    }

    pub(crate) fn sql(&self, database: &str, script: &str) -> String {
        let said = self.try_sql(database, script);
        said.unwrap_or_else(|why| panic!("{script}: {why}"))
    }

    /// Whether `condition` comes to hold within so many seconds; it may name what is not there yet.
    pub(crate) fn comes_true(&self, database: &str, condition: &str, seconds: u64) -> bool {
        let wait = format!(
            "SET statement_timeout = '{seconds}s'; DO $wait$ BEGIN LOOP
                BEGIN EXIT WHEN {condition};
                EXCEPTION WHEN undefined_table OR undefined_column OR invalid_schema_name THEN END;
                COMMIT; PERFORM pg_sleep(0.02);
            END LOOP; END $wait$"
        );
        match self.try_sql(database, &wait) {
            Ok(_) => true,
            Err(why) if why.contains("statement timeout") => false,
            Err(why) => panic!("{condition}: {why}"),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop("QUIT");
    }
}

/// What a program prints, or what it says where it fails.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}
