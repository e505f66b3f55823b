//! Runs a real PostgreSQL server in a temporary directory, as a child process.
//!
//! The server listens on a socket in that directory, and on loopback only if a test asks for it. If
//! the tests run as root, it runs as the user `postgres`. By default, its programs are those of
//! Debian's newest version. Set `TEST_POSTGRES` to use another directory of programs.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub(crate) use consortium_testing::LIMIT;
use consortium_testing::{skip, try_until};

/// The settings that `share` needs.
pub(crate) const LOGICAL: &str = "wal_level = logical\nmax_slot_wal_keep_size = '10GB'";

/// A server, which is stopped when this value is dropped.
pub(crate) struct Server {
    programs: PathBuf,
    folder: tempfile::TempDir,
    /// The user and group of the server, if they differ from ours.
    account: Option<(u32, u32)>,
    pub(crate) port: u16,
    child: Option<Child>,
}

/// Returns the directory with PostgreSQL's programs.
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
    /// Starts a server with these settings and databases. Returns `None` if PostgreSQL is not
    /// installed.
    pub(crate) fn new(settings: &str, databases: &[&str]) -> Option<Self> {
        let mut server = Self::without_cluster()?;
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

    /// Returns a server that has no data and does not run, until [`Self::follow`] makes it a
    /// standby. Returns `None` if PostgreSQL is not installed.
    pub(crate) fn without_cluster() -> Option<Self> {
        let Some(programs) = programs() else {
            skip("PostgreSQL is not installed");
            return None;
        };
        let folder = tempfile::tempdir().expect("a temporary directory");
        let is_root = folder
            .path()
            .metadata()
            .expect("the directory exists")
            .uid()
            == 0;
        let id = |flag| {
            let text = run(Command::new("id").args([flag, "postgres"]));
            text.expect("a user postgres").parse().expect("a number")
        };
        let server = Self {
            account: is_root.then(|| (id("-u"), id("-g"))),
            port: 5432,
            child: None,
            programs,
            folder,
        };
        server.set_owner(server.socket());
        Some(server)
    }

    /// Creates the data directory. `initdb` takes longer than many tests, so its result is kept
    /// next to the test program, and later servers of the same version get a copy.
    fn create_cluster(&self) {
        let installed = fs::metadata(self.programs.join("initdb")).expect("initdb exists");
        let program = std::env::current_exe().expect("this program has a path");
        let cache = program.parent().expect("a directory");
        let template = cache.join(format!(
            "initdb-{}-{}.tar",
            installed.ino(),
            installed.mtime()
        ));
        let tar = |mode: &str, archive: &Path| {
            let mut tar = Command::new("tar");
            tar.current_dir(self.socket()).arg(mode).arg(archive);
            run(tar.arg("data")).expect("tar succeeds");
        };
        if template.exists() {
            return tar("-xpf", &template);
        }
        let args = ["-D", "data", "-U", "postgres", "-E", "UTF8", "--no-locale"];
        run(self.as_server("initdb").args(args).arg("-N")).expect("initdb succeeds");
        // Other tests run at the same time, and must not see a partial file.
        let partial = tempfile::NamedTempFile::new_in(cache).expect("a temporary file");
        tar("-cf", partial.path());
        partial.persist(template).expect("the file can be renamed");
    }

    /// Returns the directory of the server's socket.
    pub(crate) fn socket(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn url(&self, database: &str) -> String {
        let (socket, port) = (self.socket().display(), self.port);
        format!("postgres://postgres@/{database}?host={socket}&port={port}")
    }

    /// Appends lines to a file in the data directory.
    pub(crate) fn add(&self, file: &str, lines: &str) {
        let before = fs::read_to_string(self.socket().join("data").join(file));
        self.put(file, &format!("{}\n{lines}\n", before.unwrap_or_default()));
    }

    /// Writes a file in the data directory that only the server can read.
    pub(crate) fn put(&self, file: &str, text: &str) {
        use std::os::unix::fs::PermissionsExt;
        let path = self.socket().join("data").join(file);
        fs::write(&path, text).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("we own it");
        self.set_owner(&path);
    }

    fn set_owner(&self, path: &Path) {
        let (user, group) = self.account.unzip();
        chown(path, user, group).expect("the owner can be changed");
    }

    /// Returns a command for one of PostgreSQL's programs, which connects to this server.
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

    /// Starts the server, and waits until it responds. After a crash this can take several
    /// attempts, because a new server exits while sessions of the old one remain.
    pub(crate) fn start(&mut self) {
        let log = self.socket().join("log");
        let ready = try_until(LIMIT, || {
            self.child
                .take_if(|it| it.try_wait().expect("we own it").is_some());
            if self.child.is_none() {
                let mut command = self.as_server("postgres");
                let log = File::create(&log).expect("a file");
                let started = command.args(["-D", "data"]).stderr(log).spawn();
                self.child = Some(started.expect("the process starts"));
            }
            self.try_sql("postgres", "").ok()
        });
        let log = fs::read_to_string(&log).unwrap_or_default();
        assert!(ready.is_some(), "PostgreSQL did not start: {log}");
    }

    /// Stops the server with a signal: `INT` for a clean shutdown, or `QUIT` or `KILL` for a crash.
    pub(crate) fn stop(&mut self, name: &str) {
        if let Some(mut child) = self.child.take() {
            let args = [format!("-{name}"), child.id().to_string()];
            run(Command::new("kill").args(args)).expect("a signal");
            child.wait().expect("the process exits");
        }
    }

    /// Replaces this server by a standby of `primary`, and waits until it streams. `name` is that
    /// of its connection and of its physical slot.
    pub(crate) fn follow(&mut self, primary: &Self, name: &str) {
        self.stop("QUIT");
        let data = self.socket().join("data");
        if data.exists() {
            fs::remove_dir_all(&data).expect("the directory is ours");
        }
        let source = format!("dbname=postgres application_name={name}");
        let mut backup = primary.as_server("pg_basebackup");
        backup.args(["-RNC", "-cfast", "-d", &source, "-S", name, "-D"]);
        run(backup.arg(&data)).expect("a base backup");
        let socket = self.socket().display();
        let settings = format!("unix_socket_directories = '{socket}'\nhot_standby_feedback = on");
        self.add("postgresql.conf", &settings);
        self.start();
        let streams = "EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')";
        assert!(self.comes_true("postgres", streams, LIMIT.as_secs()));
    }

    /// Returns the id of the server's main process.
    pub(crate) fn id(&self) -> u32 {
        self.child.as_ref().expect("the process runs").id()
    }

    /// Runs a script in `psql`, and returns its output or the error of the first failed statement.
    pub(crate) fn try_sql(&self, database: &str, script: &str) -> Result<String, String> {
        let mut input = tempfile::tempfile().expect("a file");
        input.write_all(script.as_bytes()).expect("written");
        std::io::Seek::rewind(&mut input).expect("a file");
        let args = ["-XAtq", "-v", "ON_ERROR_STOP=1", database];
        run(self.tool("psql").args(args).stdin(input))
    }

    pub(crate) fn sql(&self, database: &str, script: &str) -> String {
        let text = self.try_sql(database, script);
        text.unwrap_or_else(|why| panic!("{script}: {why}"))
    }

    /// Returns whether `condition` becomes true within `seconds`. It may refer to tables and
    /// columns that do not exist yet.
    pub(crate) fn comes_true(&self, database: &str, condition: &str, seconds: u64) -> bool {
        // Some conditions read a whole table, so the pause grows with the duration of a poll.
        let wait = format!(
            "SET statement_timeout = '{seconds}s';
            DO $wait$ DECLARE poll_began timestamptz; BEGIN LOOP
                poll_began := clock_timestamp();
                BEGIN EXIT WHEN {condition};
                EXCEPTION WHEN undefined_table OR undefined_column OR invalid_schema_name THEN END;
                COMMIT; PERFORM pg_sleep_for(
                    least(interval '20 ms' + 4 * (clock_timestamp() - poll_began), '200 ms'));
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

/// Runs a command, and returns its standard output or, if it fails, its standard error.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}
