//! Runs a local etcd cluster for `bench --beside etcd`.
//!
//! Its three members listen on loopback, use a temporary directory and keep etcd's default
//! settings. If `setpriv` is installed, they stop even when this process is killed.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command as Tool, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use consortium_admin::{FileError, ports};
use consortium_api::Role;
use futures_util::future::{LocalBoxFuture, join_all};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::etcd_client::{Connection, EtcdError};
use crate::load::{Service, fill, measure};
use crate::report::Figures;
use crate::resource_usage::Gauge;
use crate::workload::Workload;
use crate::{BenchError, Load, Progress, Relay, SubmitTo, TempDir};

/// Three etcd members tolerate one failure, as four members of the ledger do.
pub const MEMBERS: usize = 3;
/// How long to wait for the etcd cluster to accept its first write.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// The interval between attempts at the first write to a new etcd cluster.
const READY_PAUSE: Duration = Duration::from_millis(50);
/// A command prefix that kills the child when its parent dies.
const DIE_WITH_PARENT: [&str; 4] = ["setpriv", "--pdeathsig", "KILL", "--"];

/// A running etcd cluster.
pub struct Etcd {
    running: Vec<Child>,
    clients: Vec<SocketAddr>,
    workload: Workload,
    load: Load,
    _relays: Vec<Relay>,
    // Declared last, so that the directory is removed after the processes are killed.
    dir: TempDir,
}

/// Runs `program --version` and returns the etcd version.
pub fn version(program: &Path) -> Result<String, BenchError> {
    let output = Tool::new(program).arg("--version").output();
    let output = output.map_err(|source| BenchError::EtcdUnavailable {
        program: program.into(),
        source,
    })?;

    let text = String::from_utf8_lossy(&output.stdout);
    let mut lines = text.lines();
    match lines.find_map(|line| line.strip_prefix("etcd Version: ")) {
        Some(version) => Ok(version.to_owned()),
        None => Err(BenchError::NotEtcd {
            program: program.into(),
        }),
    }
}

impl Etcd {
    /// Starts the cluster that will receive `load`, with `round_trip` between its members.
    pub fn start(
        program: &Path,
        load: Load,
        round_trip: Option<Duration>,
    ) -> Result<Self, BenchError> {
        let workload = Workload::new(&load)?;
        let dir = TempDir::create("bench-etcd")?;
        let addresses = ports::free_pairs(MEMBERS, &Default::default())?;

        // Members know each other only by the advertised addresses, so nothing bypasses a relay.
        let mut advertised: Vec<SocketAddr> = addresses.iter().map(|(peers, _)| *peers).collect();
        let mut relays = Vec::new();
        if let Some(round_trip) = round_trip {
            for address in &mut advertised {
                let relay = Relay::bind().map_err(BenchError::System)?;
                let started = relay.forward_to(address.to_string(), round_trip);
                started.map_err(BenchError::System)?;
                *address = relay.address();
                relays.push(relay);
            }
        }

        let names = advertised.iter().enumerate();
        let cluster: Vec<String> = names
            .map(|(number, peers)| format!("m{number}=http://{peers}"))
            .collect();
        let cluster = cluster.join(",");

        let mut running = Vec::new();
        for (number, (peers, clients)) in addresses.iter().enumerate() {
            let name = format!("m{number}");
            let data = dir.path().join(&name);
            let log = log_file(&data);
            let log = File::create(&log).map_err(FileError::at(&log))?;
            let peers = format!("http://{peers}");
            let advertised = format!("http://{}", advertised[number]);
            let clients = format!("http://{clients}");

            let mut command = dying_with_parent(program);
            command
                .args(["--name", &name, "--data-dir"])
                .arg(&data)
                .args(["--listen-peer-urls", &peers])
                .args(["--initial-advertise-peer-urls", &advertised])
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

            let child = command
                .spawn()
                .map_err(|source| BenchError::EtcdUnavailable {
                    program: program.into(),
                    source,
                })?;
            running.push(child);
        }

        Ok(Self {
            running,
            clients: addresses.into_iter().map(|(_, clients)| clients).collect(),
            workload,
            load,
            _relays: relays,
            dir,
        })
    }

    /// Waits until the cluster is ready, and applies the load to the members in `submit_to`.
    pub fn measure<'a>(
        &'a mut self,
        submit_to: SubmitTo,
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<Figures, BenchError>> {
        Box::pin(async move {
            let mut writers = self.ready().await?;
            fill(&writers, &self.load).await?;

            if let SubmitTo::First(role) = submit_to {
                let member = self.first_in_role(role).await?;
                writers.connections = vec![writers.connections.swap_remove(member)];
            }

            let writers = Arc::new(writers);
            let gauge = Gauge {
                pids: self.pids(),
                dirs: vec![self.dir.path().into()],
                ..Gauge::default()
            };
            let measured = measure(&writers, &self.load, &gauge, None, progress).await?;
            Ok(Figures::of(&measured))
        })
    }

    /// Returns the number of the first member that has `role`.
    async fn first_in_role(&self, role: Role) -> Result<usize, BenchError> {
        let is_leader = u8::from(role == Role::Leader);
        let wanted = format!("etcd_server_is_leader {is_leader}");
        for (member, address) in self.clients.iter().enumerate() {
            if let Ok(Ok(text)) = timeout(READY_LIMIT, metrics(*address)).await
                && text.lines().any(|line| line == wanted)
            {
                return Ok(member);
            }
        }
        Err(BenchError::NoMemberInRole)
    }

    /// Connects to every member and waits until each accepts a write.
    async fn ready(&mut self) -> Result<Writers, BenchError> {
        let mut connections = Vec::new();
        let deadline = Instant::now() + READY_LIMIT;
        for number in 0..MEMBERS {
            loop {
                let error = match first_put(self.clients[number]).await {
                    Ok(connection) => {
                        connections.push(connection);
                        break;
                    }
                    Err(error) => error,
                };

                if let Some(exited) = self.exited() {
                    return Err(exited);
                }
                if Instant::now() > deadline {
                    return Err(BenchError::EtcdNotReady(error));
                }
                sleep(READY_PAUSE).await;
            }
        }

        Ok(Writers {
            connections,
            workload: self.workload.clone(),
            limit: self.load.timeout,
            turn: AtomicUsize::new(0),
        })
    }

    /// If an etcd member has exited, returns an error that contains its last log line.
    fn exited(&mut self) -> Option<BenchError> {
        let mut members = self.running.iter_mut().enumerate();
        let (number, status) = members.find_map(|(number, child)| {
            let status = child.try_wait().ok().flatten()?;
            Some((number, status))
        })?;

        let log = log_file(&self.dir.path().join(format!("m{number}")));
        let log = fs::read_to_string(log).unwrap_or_default();
        let logged = log.lines().last().unwrap_or("nothing").to_owned();
        Some(BenchError::EtcdExited { status, logged })
    }

    fn pids(&self) -> Vec<u32> {
        self.running.iter().filter_map(Child::id).collect()
    }

    /// Kills all members. Their data is not needed again.
    pub async fn stop(mut self) {
        join_all(self.running.iter_mut().map(Child::kill)).await;
    }
}

/// The connections over which the load is sent.
struct Writers {
    connections: Vec<Connection>,
    workload: Workload,
    limit: Duration,
    turn: AtomicUsize,
}

impl Writers {
    /// Returns the members' connections in turn, as etcd's own client uses them.
    fn connection(&self) -> &Connection {
        &self.connections[self.turn.fetch_add(1, Ordering::Relaxed) % self.connections.len()]
    }

    async fn wait(&self, call: impl Future<Output = Result<(), EtcdError>>) -> Result<(), String> {
        match timeout(self.limit, call).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("etcd: no answer within {:?}", self.limit)),
        }
    }
}

impl Service for Writers {
    type Id = ();

    async fn put(&self, _: usize) -> Result<(), String> {
        let (key, value) = self.workload.next();
        self.wait(self.connection().put(&key, value)).await
    }

    async fn fill(&self, _: usize, numbers: Range<u64>) -> Result<(), String> {
        let keys: Vec<_> = numbers
            .map(|number| self.workload.fill_key(number))
            .collect();
        self.wait(self.connection().put_all(&keys, self.workload.fill_value()))
            .await
    }
}

async fn first_put(address: SocketAddr) -> Result<Connection, EtcdError> {
    let connection = Connection::open(address).await?;
    connection
        .put(b"ready", address.to_string().as_bytes())
        .await?;
    Ok(connection)
}

/// Returns a member's whole response for `/metrics`. With HTTP/1.0, it is not split into chunks.
async fn metrics(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

fn log_file(dir: &Path) -> PathBuf {
    dir.with_extension("log")
}

/// Returns a command for `program` that dies with this process, if `setpriv` is available.
fn dying_with_parent(program: &Path) -> Command {
    let [tool, arguments @ ..] = DIE_WITH_PARENT;
    let has_tool = Tool::new(tool).args(arguments).arg("true").status();
    if !has_tool.is_ok_and(|status| status.success()) {
        return Command::new(program);
    }

    let mut command = Command::new(tool);
    command.args(arguments).arg(program);
    command
}

#[cfg(test)]
mod tests {
    use super::super::load::drive;
    use super::*;

    #[tokio::test]
    async fn a_cluster_takes_records_and_is_gone_afterwards() {
        let program = Path::new("etcd");
        if version(program).is_err() {
            return consortium_testing::skip("etcd is not installed");
        }
        let load = Load {
            fill_keys: 300,
            ..Load::for_tests()
        };
        let started = Etcd::start(program, load, Some(Duration::from_millis(10)));
        let mut etcd = started.expect("it starts");
        let (pids, dir) = (etcd.pids(), etcd.dir.path().to_owned());
        let writers = Arc::new(etcd.ready().await.expect("it is ready"));
        for role in [Role::Leader, Role::Follower] {
            let member = etcd.first_in_role(role).await;
            assert!(member.is_ok(), "{role:?}");
        }
        fill(&*writers, &load).await.expect("it is filled");
        let outcome = drive(&writers, load.pace, load.length).await;
        let outcome = outcome.expect("it is loaded");
        assert_eq!(outcome.first_failure, None);
        assert!(outcome.committed.len() >= 4);
        // The relays never deliver early, however fast the members are.
        assert!(outcome.latencies_us.iter().all(|us| *us >= 10_000));
        etcd.stop().await;
        assert_eq!(pids.len(), MEMBERS);
        for path in pids.iter().map(|pid| format!("/proc/{pid}")) {
            assert!(!Path::new(&path).exists(), "{path}");
        }
        assert!(!dir.exists());
    }
}
