//! Starts and stops the member processes of a ledger on this machine, for `dev` and `bench`.
//!
//! Each member runs `start --until-input-ends` with a pipe as its standard input. Closing the pipe
//! asks it to stop, so members also stop if this process is killed. A member that has not stopped
//! after [`STOP_LIMIT`] is killed.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::{Instant, sleep, timeout};

use consortium_committee::Sizes;
use consortium_datadir::config::{Config, default_cache_bytes};
use consortium_datadir::shell_quoting::word;
use consortium_engine_client::Api;

use crate::local_access::{LocalAccess, without_scheme};
use crate::{AdminError, Cluster, ClusterMember, FileError, LedgerOptions, ports};

/// How long to wait for members to stop before killing them.
const STOP_LIMIT: Duration = Duration::from_secs(8);
/// How long to wait for the ledger to become ready.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// The extra time per member process that is added to `STOP_LIMIT` and `READY_LIMIT`, because all
/// processes share this machine.
const PROCESS_LIMIT: Duration = Duration::from_secs(1);
/// The interval between readiness checks for up to four members. It grows in proportion for more.
const READY_PAUSE: Duration = Duration::from_millis(20);
/// How many processes start at once. With more, their thousands of TLS handshakes would time out.
const AT_ONCE: usize = 16;
/// After the first `AT_ONCE` processes, each start is followed by a pause for its TLS handshakes.
/// The pause is this duration times the number of running processes.
const HANDSHAKE_PAUSE: Duration = Duration::from_millis(5);
/// How long to wait for the remaining members once a quorum is ready.
const LATE_LIMIT: Duration = Duration::from_secs(3);
/// The `CONSORTIUM_*` variables that members inherit.
const INHERITED: [&str; 4] = [
    "CONSORTIUM_LOG_LEVEL",
    "CONSORTIUM_DATAGRAM_LOSS_PERCENT",
    "CONSORTIUM_API_HOSTS",
    "CONSORTIUM_KEEP_HOURS",
];
/// The file in a member's directory that receives its standard error.
pub const LOG_FILE: &str = "member.log";

/// The member processes of one ledger.
pub struct Processes {
    pub dir: PathBuf,
    pub cluster: Cluster,
    running: Vec<Process>,
    /// The program that the members run, or `None` for this one.
    program: Option<PathBuf>,
    /// Shows the user a message about a problem or event that does not stop the ledger.
    notify: fn(String),
}

struct Process {
    name: String,
    dir: PathBuf,
    child: Child,
    /// Dropping this pipe stops the member.
    input: Option<ChildStdin>,
    pid: Option<u32>,
    has_seat: bool,
    has_exited: bool,
}

impl Processes {
    /// Starts the first `AT_ONCE` members of the ledger in `dir`. The `ready` method starts any
    /// others later. The ledger is created if `dir` is missing or empty.
    ///
    /// The members run `program`, or this program if it is `None`.
    pub fn start(
        program: Option<&Path>,
        dir: &Path,
        options: &LedgerOptions,
        notify: fn(String),
    ) -> Result<Self, AdminError> {
        let cluster = match Cluster::find(dir)? {
            Some(cluster) => {
                let count = cluster.observers.len();
                if count != usize::from(options.observers) {
                    notify(format!(
                        "note: this ledger already exists, so it keeps its {count} observers"
                    ));
                }
                cluster
            }
            None => Cluster::create(dir, options)?,
        };

        for member in cluster.all() {
            for address in [&member.p2p, without_scheme(&member.api)] {
                if address.parse().is_ok_and(|parsed| !ports::is_free(parsed)) {
                    return Err(AdminError::AddressInUse {
                        member: member.name.clone(),
                        address: address.into(),
                    });
                }
            }
        }

        let mut processes = Self {
            dir: dir.to_owned(),
            cluster,
            running: Vec::new(),
            program: program.map(Path::to_owned),
            notify,
        };
        while processes.running.len() < AT_ONCE && processes.start_next()? {}
        Ok(processes)
    }

    /// Starts the next member, and returns whether there was one.
    fn start_next(&mut self) -> Result<bool, AdminError> {
        let number = self.running.len();
        let seats = self.cluster.members.len();
        let processes = self.cluster.all().count();
        let Some(member) = self.cluster.all_mut().nth(number) else {
            return Ok(false);
        };

        let process = spawn(self.program.as_deref(), member, number < seats, processes)?;
        member.pid = process.pid;
        self.running.push(process);
        Ok(true)
    }

    /// Starts the remaining members and waits until a quorum is ready, then briefly for the others.
    pub async fn ready(&mut self) -> Result<(), AdminError> {
        while self.start_next()? {
            sleep(HANDSHAKE_PAUSE * self.count()).await;
        }

        let start = Instant::now();
        let apis = self.cluster.all().map(|member| {
            let access = LocalAccess::new(&member.dir, &member.api);
            Api::with_credentials(&access.url, &access.trust()?)
        });
        let apis: Vec<Api> = apis.collect::<Result<_, _>>()?;

        let seats = self.cluster.members.len();
        let quorum = Sizes::of(seats.max(1)).q;
        let mut since_quorum = None;
        let count = self.count();

        loop {
            let asks = apis.iter().map(|api| api.is_ready(Duration::from_secs(1)));
            let answers = join_all(asks).await;
            let ready = answers.iter().filter(|is_ready| **is_ready).count();
            if ready == apis.len() {
                return Ok(());
            }

            let seats_ready = answers
                .iter()
                .take(seats)
                .filter(|is_ready| **is_ready)
                .count();
            if seats_ready >= quorum {
                let since = *since_quorum.get_or_insert_with(Instant::now);
                if since.elapsed() > LATE_LIMIT {
                    (self.notify)(format!(
                        "note: only {ready} of {} members are ready so far",
                        apis.len()
                    ));
                    return Ok(());
                }
            }

            self.report_exits();
            let alive = self
                .running
                .iter()
                .filter(|process| process.has_seat && !process.has_exited);
            let alive = alive.count();
            if alive < quorum {
                let exited = self.running.iter().find(|process| process.has_exited);
                let logged = exited.map(|process| last_error(&process.dir));
                return Err(AdminError::NoQuorum {
                    dir: self.dir.clone(),
                    alive,
                    quorum,
                    logged: logged.unwrap_or_default(),
                });
            }

            if start.elapsed() > READY_LIMIT + PROCESS_LIMIT * count {
                return Err(AdminError::NotReady {
                    dir: self.dir.clone(),
                    ready,
                    count: apis.len(),
                });
            }

            sleep(READY_PAUSE * count.div_ceil(4)).await;
        }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.running.len()).unwrap_or(u32::MAX)
    }

    /// Reports the members that have exited since the last call.
    pub fn report_exits(&mut self) {
        for process in &mut self.running {
            if process.has_exited {
                continue;
            }

            if let Ok(Some(status)) = process.child.try_wait() {
                process.has_exited = true;
                process.clear_pid(&self.dir, self.notify);
                (self.notify)(format!(
                    "{} exited ({status}). Restart it with `consortium start --dir {}`",
                    process.name,
                    word(&process.dir)
                ));
            }
        }
    }

    /// Waits until any running member exits.
    pub async fn wait_for_exit(&mut self) {
        let running = self
            .running
            .iter_mut()
            .filter(|process| !process.has_exited);
        let waits: Vec<_> = running
            .map(|process| Box::pin(process.child.wait()))
            .collect();
        if waits.is_empty() {
            return std::future::pending().await;
        }

        let _which = futures_util::future::select_all(waits).await;
    }

    /// Writes `cluster.json`, with the process ids of the members that are still running.
    pub fn write(&mut self) -> Result<(), AdminError> {
        for (member, process) in self.cluster.all_mut().zip(&self.running) {
            member.pid = if process.has_exited {
                None
            } else {
                process.pid
            };
        }
        self.cluster.write(&self.dir)
    }

    /// Stops every member, and kills those that do not stop in time.
    pub async fn stop(mut self) {
        for process in &mut self.running {
            process.input = None;
        }

        let limit = STOP_LIMIT + PROCESS_LIMIT * self.count();
        let waits = self.running.iter_mut().map(|process| process.child.wait());
        let has_timed_out = timeout(limit, join_all(waits)).await.is_err();

        for process in &mut self.running {
            process.clear_pid(&self.dir, self.notify);
            if !has_timed_out {
                continue;
            }

            if let Ok(None) = process.child.try_wait() {
                (self.notify)(format!(
                    "warning: {} did not stop in time and is being killed",
                    process.name
                ));
            }
            if let Err(error) = process.child.kill().await {
                (self.notify)(format!("{}: {error}", process.name));
            }
        }
    }
}

impl Process {
    /// Removes this process id from `cluster.json`, unless the member was restarted and has a new
    /// one.
    fn clear_pid(&self, folder: &Path, notify: fn(String)) {
        let ended = |pid: Option<u32>| if pid == self.pid { None } else { pid };
        if let Err(error) = Cluster::update_pid(folder, &self.dir, ended) {
            notify(format!("note: {error}"));
        }
    }
}

fn spawn(
    program: Option<&Path>,
    member: &ClusterMember,
    has_seat: bool,
    processes: usize,
) -> Result<Process, AdminError> {
    let log = open_log(&member.dir)?;

    let mut command = command_for(program)?;
    command
        .args(["start", "--until-input-ends", "--dir"])
        .arg(&member.dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(log);

    // A member cannot know how many others share this machine's memory. Another program may have
    // a smaller default, so it keeps that.
    let cache_bytes = default_cache_bytes(processes);
    if program.is_none()
        && cache_bytes < default_cache_bytes(1)
        && Config::load(&member.dir).is_ok_and(|settings| settings.state_cache_mib == 0)
    {
        command.env(
            "CONSORTIUM_STATE_CACHE_MIB",
            (cache_bytes >> 20).to_string(),
        );
    }

    let mut child = command.spawn().map_err(|source| AdminError::Spawn {
        member: member.name.clone(),
        source,
    })?;

    Ok(Process {
        name: member.name.clone(),
        dir: member.dir.clone(),
        input: child.stdin.take(),
        pid: child.id(),
        child,
        has_seat,
        has_exited: false,
    })
}

/// Gives the member a self-signed certificate and a token that may read and submit, as an operator
/// would. Returns the token.
pub async fn require_tls_and_token(member: &ClusterMember) -> Result<String, AdminError> {
    let run = async |arguments: &str| {
        let failed = |source| AdminError::Spawn {
            member: format!("`{arguments}` for {}", member.name),
            source,
        };
        let mut command = command_for(None)?;
        command.args(arguments.split(' ')).arg("--dir");
        let output = command.arg(&member.dir).output().await.map_err(failed)?;

        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(failed(std::io::Error::other(said.trim().to_owned())));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };

    run("certificate create --host 127.0.0.1").await?;
    run("token add bench --may read,submit --for 1day").await
}

/// Returns a command that runs `program`, or this program if it is `None`.
fn command_for(program: Option<&Path>) -> Result<Command, AdminError> {
    let mut command = match program {
        Some(program) => Command::new(program),
        None => Command::new(std::env::current_exe().map_err(AdminError::NoExecutable)?),
    };
    command.kill_on_drop(true);

    // Do not pass on our `CONSORTIUM_*` variables, because they would override each member's
    // settings.
    for (name, _) in std::env::vars_os() {
        let is_inherited = INHERITED.iter().any(|passed| name == *passed);
        if name.to_string_lossy().starts_with("CONSORTIUM_") && !is_inherited {
            command.env_remove(name);
        }
    }

    Ok(command)
}

fn open_log(dir: &Path) -> Result<File, FileError> {
    let path = dir.join(LOG_FILE);
    let opened = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path);
    opened.map_err(FileError::at(&path))
}

fn last_error(dir: &Path) -> String {
    let text = fs::read_to_string(dir.join(LOG_FILE)).unwrap_or_default();
    let error = text.lines().rev().find(|line| line.starts_with("error:"));
    error
        .or(text.lines().last())
        .unwrap_or("nothing")
        .to_owned()
}
