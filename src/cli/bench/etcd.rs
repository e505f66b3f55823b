//! Runs a local etcd cluster for `bench --beside etcd`.
//!
//! Its three members listen on loopback, use a temporary directory and keep etcd's default
//! settings. If `setpriv` is installed, they stop even when this process is killed.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command as Tool, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::etcd_client::{Connection, EtcdError};
use super::folder::Folder;
use super::load::{Records, Service};
use crate::cli::failure::{Exit, Failure};
use crate::cli::ports;

/// Three etcd members tolerate one failure, as four members of the ledger do.
pub(crate) const MEMBERS: usize = 3;
/// How long to wait for the etcd cluster to accept its first write.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// The interval between attempts at the first write to a new etcd cluster.
const READY_PAUSE: Duration = Duration::from_millis(50);
/// A command prefix that kills the child when its parent dies.
const TIED: [&str; 4] = ["setpriv", "--pdeathsig", "KILL", "--"];
const HOW_TO_GET_IT: &str =
    "install etcd with `apt-get install etcd-server`, or give its path with --etcd FILE";

/// A running etcd cluster.
pub(crate) struct Etcd {
    running: Vec<Child>,
    clients: Vec<SocketAddr>,
    connections: Vec<Connection>,
    records: Records,
    /// The timeout of each write.
    limit: Duration,
    // Declared last, so that the directory is removed after the processes are killed.
    folder: Folder,
}

/// Runs `program --version` and returns the etcd version.
pub(crate) fn version(program: &Path) -> Result<String, Failure> {
    let told = Tool::new(program).arg("--version").output();
    let told = told.map_err(|error| {
        let what = if error.kind() == io::ErrorKind::NotFound {
            format!("cannot find the program '{}'", program.display())
        } else {
            format!("{}: {error}", program.display())
        };
        Failure::refused(what, HOW_TO_GET_IT)
    })?;
    let text = String::from_utf8_lossy(&told.stdout);
    let version = text
        .lines()
        .find_map(|line| line.strip_prefix("etcd Version: "));
    version.map(str::to_owned).ok_or_else(|| {
        let what = format!(
            "'{} --version' did not print an etcd version",
            program.display()
        );
        Failure::refused(what, HOW_TO_GET_IT)
    })
}

impl Etcd {
    /// Starts the cluster for records of `size` bytes.
    pub(crate) fn start(program: &Path, size: usize, limit: Duration) -> Result<Self, Failure> {
        let records = Records::new(size)?;
        let folder = Folder::make("bench-etcd")?;
        let addresses = ports::free_pairs(MEMBERS, &Default::default())?;
        let names = addresses.iter().enumerate();
        let cluster: Vec<String> = names
            .map(|(number, (peers, _))| format!("m{number}=http://{peers}"))
            .collect();
        let cluster = cluster.join(",");
        let mut running = Vec::new();
        for (number, (peers, clients)) in addresses.iter().enumerate() {
            let name = format!("m{number}");
            let dir = folder.path().join(&name);
            let log = log_file(&dir);
            let log = File::create(&log).map_err(|error| Failure::file(&log, &error))?;
            let (peers, clients) = (format!("http://{peers}"), format!("http://{clients}"));
            let mut command = tied(program);
            command
                .args(["--name", &name, "--data-dir"])
                .arg(&dir)
                .args(["--listen-peer-urls", &peers])
                .args(["--initial-advertise-peer-urls", &peers])
                .args(["--listen-client-urls", &clients])
                .args(["--advertise-client-urls", &clients])
                .args(["--initial-cluster", &cluster])
                .args(["--initial-cluster-state", "new", "--logger", "zap"])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(log)
                .kill_on_drop(true);
            // Remove inherited etcd environment variables, because they would override this
            // cluster's settings.
            for (name, _) in std::env::vars_os() {
                let text = name.to_string_lossy();
                if text.starts_with("ETCD_") && text != "ETCD_UNSUPPORTED_ARCH" {
                    command.env_remove(name);
                }
            }
            let child = command.spawn().map_err(|error| {
                Failure::refused(format!("{}: {error}", program.display()), HOW_TO_GET_IT)
            })?;
            running.push(child);
        }
        Ok(Self {
            running,
            clients: addresses.into_iter().map(|(_, clients)| clients).collect(),
            connections: Vec::new(),
            records,
            limit,
            folder,
        })
    }

    /// Connects to every member and waits until each accepts a write.
    pub(crate) async fn ready(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + READY_LIMIT;
        for number in 0..MEMBERS {
            loop {
                let error = match first_put(self.clients[number]).await {
                    Ok(connection) => {
                        self.connections.push(connection);
                        break;
                    }
                    Err(error) => error,
                };
                if let Some(ended) = self.ended() {
                    return Err(ended);
                }
                if Instant::now() > deadline {
                    let next =
                        "check that the disk is not full and that the machine is not overloaded";
                    return Err(Failure::new(Exit::TimedOut, error, next));
                }
                sleep(READY_PAUSE).await;
            }
        }
        Ok(())
    }

    /// If an etcd member has exited, returns an error that contains its last log line.
    fn ended(&mut self) -> Option<Failure> {
        let mut members = self.running.iter_mut().enumerate();
        let (number, status) = members.find_map(|(number, child)| {
            let status = child.try_wait().ok().flatten()?;
            Some((number, status))
        })?;
        let log = log_file(&self.folder.path().join(format!("m{number}")));
        let said = fs::read_to_string(log).unwrap_or_default();
        let said = said.lines().last().unwrap_or("nothing").to_owned();
        let what = format!("an etcd member exited ({status}) and logged: {said}");
        Some(Failure::refused(
            what,
            "run the command again, which chooses different ports",
        ))
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.running.iter().filter_map(Child::id).collect()
    }

    /// Kills all members. Their data is not needed again.
    pub(crate) async fn end(mut self) {
        join_all(self.running.iter_mut().map(Child::kill)).await;
    }
}

impl Service for Etcd {
    const NAME: &'static str = "etcd";
    type Named = ();

    /// Sends the writes to the members in turn, as etcd's own client does.
    fn put(&self, number: u64) -> impl Future<Output = Result<(), String>> + Send + 'static {
        let index = usize::try_from(number).unwrap_or(0) % self.connections.len();
        let (connection, limit) = (self.connections[index].clone(), self.limit);
        let (key, value) = self.records.get(number);
        async move {
            match timeout(limit, connection.put(key.as_bytes(), &value)).await {
                Ok(told) => told.map_err(|error| error.to_string()),
                Err(_) => Err(format!("etcd: no answer within {limit:?}")),
            }
        }
    }
}

async fn first_put(address: SocketAddr) -> Result<Connection, EtcdError> {
    let connection = Connection::open(address).await?;
    connection
        .put(b"ready", address.to_string().as_bytes())
        .await?;
    Ok(connection)
}

fn log_file(dir: &Path) -> PathBuf {
    dir.with_extension("log")
}

/// Returns a command for `program` that dies with this process, if `setpriv` is available.
fn tied(program: &Path) -> Command {
    let [tool, words @ ..] = TIED;
    let has_tool = Tool::new(tool).args(words).arg("true").status();
    if !has_tool.is_ok_and(|status| status.success()) {
        return Command::new(program);
    }
    let mut command = Command::new(tool);
    command.args(words).arg(program);
    command
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::super::load::{Pace, drive};
    use super::*;
    use crate::cli::args::parse;

    #[tokio::test]
    async fn a_cluster_takes_records_and_is_gone_afterwards() {
        let program = Path::new("etcd");
        if version(program).is_err() {
            let told =
                format!("skipped: the load on etcd, which is not installed: {HOW_TO_GET_IT}");
            // The output that a test prints is kept back.
            return writeln!(io::stderr(), "{told}").expect("somebody listens");
        }
        let started = Etcd::start(program, 512, Duration::from_secs(30));
        let mut etcd = started.expect("it starts");
        let (pids, folder) = (etcd.pids(), etcd.folder.path().to_owned());
        etcd.ready().await.expect("it is ready");
        let words = ["consortium", "engines", "--progress", "none"];
        let common = parse(words.map(Into::into)).expect("a command").common;
        let length = Duration::from_millis(200);
        let outcome = drive(&etcd, &common, Pace::Closed(4), length, 0).await;
        let outcome = outcome.expect("it is loaded");
        assert_eq!(outcome.first_failure, None);
        assert!(outcome.committed.len() >= 4);
        etcd.end().await;
        assert_eq!(pids.len(), MEMBERS);
        for place in pids.iter().map(|pid| format!("/proc/{pid}")) {
            assert!(!Path::new(&place).exists(), "{place}");
        }
        assert!(!folder.exists());
    }

    #[test]
    fn a_missing_program_comes_with_how_to_get_it() {
        let failure = version(Path::new("no-etcd")).expect_err("there is none");
        assert_eq!(failure.what, "cannot find the program 'no-etcd'");
        assert!(
            failure
                .next
                .to_string()
                .contains("apt-get install etcd-server")
        );
    }
}
