//! Starts and stops the member processes of a ledger on this machine, for `dev` and `bench`.
//!
//! Each member runs `start --until-input-ends` with a pipe as its standard input. Closing the pipe
//! asks it to stop, so members also stop if this process is killed. A member that has not stopped
//! after [`END_LIMIT`] is killed.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::{Instant, sleep, timeout};

use super::args::{DevArgs, Tables};
use super::failure::{Exit, Failure};
use super::next_step::{next, on_ledger};
use super::output::say;
use super::target::{Cluster, ClusterMember, read_genesis};
use super::tools;
use super::{node_access, ports};
use crate::blocks::Parameters;
use crate::client::Api;
use crate::committee::Sizes;
use crate::node::init::Founding;
use crate::node::shell_quoting::word;

/// How long to wait for members to stop before killing them.
const END_LIMIT: Duration = Duration::from_secs(8);
/// How long to wait for the ledger to become ready.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// The extra time per member process that is added to `END_LIMIT` and `READY_LIMIT`, because all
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
/// The default number of members.
pub(crate) const MEMBERS_USUAL: usize = 4;
/// The `CONSORTIUM_*` variables that members inherit.
const PASSED_ON: [&str; 3] = [
    "CONSORTIUM_LOG_LEVEL",
    "CONSORTIUM_DATAGRAM_LOSS_PERCENT",
    "CONSORTIUM_API_HOSTS",
];
/// The file in a member's directory that receives its standard error.
const LOG_FILE: &str = "member.log";

/// The settings of a new local ledger.
#[derive(Clone, Debug)]
pub(crate) struct LedgerOptions {
    pub(crate) members: u16,
    pub(crate) observers: u16,
    pub(crate) parameters: Parameters,
    pub(crate) overlay: String,
    pub(crate) tables: Tables,
    pub(crate) founding: Founding,
}

impl LedgerOptions {
    /// Returns the default settings for a ledger of `members`.
    pub(crate) fn plain(members: u16, tables: Tables) -> Self {
        Self {
            members,
            observers: 0,
            parameters: Parameters::of_new_ledgers(),
            overlay: node_access::default_overlay(),
            tables,
            founding: Founding::default(),
        }
    }

    /// Validates the options of `dev` and returns them as settings.
    pub(crate) fn of(args: &DevArgs) -> Result<Self, Failure> {
        let founding = args.founding.founding()?;
        let given = Some(args.members).filter(|given| usize::from(*given) != MEMBERS_USUAL);
        let members = args.founding.members(given)?.unwrap_or(args.members);
        let mut parameters = Parameters {
            application: args.founding.application()?,
            views: tools::view_rules(&args.views)?,
            checkpoints: args.checkpoints.rules()?,
            ..Parameters::of_new_ledgers()
        };
        args.engines.settle(&mut parameters, members.into())?;
        Ok(Self {
            observers: args.observers,
            parameters,
            overlay: tools::known_overlay(&args.overlay)?,
            founding,
            ..Self::plain(members, args.tables)
        })
    }
}

/// The member processes of one ledger.
pub(crate) struct Processes {
    pub(crate) dir: PathBuf,
    pub(crate) cluster: Cluster,
    running: Vec<Process>,
}

struct Process {
    name: String,
    dir: PathBuf,
    child: Child,
    /// Dropping this pipe stops the member.
    input: Option<ChildStdin>,
    pid: Option<u32>,
    has_seat: bool,
    has_ended: bool,
}

impl Processes {
    /// Starts the first `AT_ONCE` members of the ledger in `dir`. The `ready` method starts any
    /// others later. The ledger is created if `dir` is missing or empty.
    pub(crate) fn start(dir: &Path, ledger_options: &LedgerOptions) -> Result<Self, Failure> {
        let cluster = match known(dir)? {
            Some(cluster) => {
                let (here, wanted) = (cluster.members.len(), usize::from(ledger_options.members));
                if here != wanted && wanted != MEMBERS_USUAL {
                    return Err(Failure::usage(
                        format!(
                            "--members {wanted}: the ledger in {} has {here} members, and this \
                             option cannot change an existing ledger",
                            dir.display()
                        ),
                        "omit --members, or create a new ledger in a different --dir",
                    ));
                }
                if cluster.observers.len() != usize::from(ledger_options.observers) {
                    let count = cluster.observers.len();
                    say(format!(
                        "note: this ledger already exists, so it keeps its {count} observers"
                    ));
                }
                cluster
            }
            None => make(dir, ledger_options)?,
        };
        for member in cluster.all() {
            for address in [&member.p2p, member.api.trim_start_matches("http://")] {
                let parsed = address.parse();
                if parsed.is_ok_and(|address| !ports::is_free(address)) {
                    return Err(Failure::refused(
                        format!("the address {address} of {} is in use", member.name),
                        next![
                            "check whether this ledger is already running with ",
                            on_ledger("status")
                        ],
                    ));
                }
            }
        }
        let mut processes = Self {
            dir: dir.to_owned(),
            cluster,
            running: Vec::new(),
        };
        while processes.running.len() < AT_ONCE && processes.start_next()? {}
        Ok(processes)
    }

    /// Starts the next member, and returns whether there was one.
    fn start_next(&mut self) -> Result<bool, Failure> {
        let (number, seats) = (self.running.len(), self.cluster.members.len());
        let Some(member) = self.cluster.all_mut().nth(number) else {
            return Ok(false);
        };
        let process = spawn(member, number < seats)?;
        member.pid = process.pid;
        self.running.push(process);
        Ok(true)
    }

    /// Starts the remaining members and waits until a quorum is ready, then briefly for the others.
    pub(crate) async fn ready(&mut self) -> Result<(), Failure> {
        while self.start_next()? {
            sleep(HANDSHAKE_PAUSE * self.count()).await;
        }
        let start = Instant::now();
        let doors = self.cluster.all().map(|member| Api::new(&member.api));
        let doors: Vec<Api> = doors.collect::<Result<_, _>>()?;
        let seats = self.cluster.members.len();
        let quorum = Sizes::of(seats.max(1)).q;
        let mut since_quorum = None;
        let count = self.count();
        loop {
            let asks = doors
                .iter()
                .map(|door| door.is_ready(Duration::from_secs(1)));
            let answers = join_all(asks).await;
            let ready = answers.iter().filter(|is| **is).count();
            if ready == doors.len() {
                return Ok(());
            }
            if answers.iter().take(seats).filter(|is| **is).count() >= quorum {
                let since = *since_quorum.get_or_insert_with(Instant::now);
                if since.elapsed() > LATE_LIMIT {
                    say(format!(
                        "note: only {ready} of {} members are ready so far",
                        doors.len()
                    ));
                    return Ok(());
                }
            }
            self.look_for_ended();
            let alive = self.running.iter().filter(|p| p.has_seat && !p.has_ended);
            let alive = alive.count();
            if alive < quorum {
                return Err(self.too_few(alive, quorum));
            }
            if start.elapsed() > READY_LIMIT + PROCESS_LIMIT * count {
                let what = format!(
                    "only {ready} of {} members became ready in time",
                    doors.len()
                );
                let next = format!(
                    "read the members' logs with `tail {}/*/{LOG_FILE}`",
                    word(&self.dir)
                );
                return Err(Failure::new(Exit::TimedOut, what, next));
            }
            sleep(READY_PAUSE * count.div_ceil(4)).await;
        }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.running.len()).unwrap_or(u32::MAX)
    }

    fn too_few(&self, alive: usize, quorum: usize) -> Failure {
        let ended = self.running.iter().find(|process| process.has_ended);
        let said = ended
            .map(|process| last_words(&process.dir))
            .unwrap_or_default();
        let what = format!(
            "only {alive} members are running and {quorum} are needed. A member that exited \
             logged: {said}"
        );
        let next = format!(
            "read the members' logs with `tail {}/*/{LOG_FILE}`",
            word(&self.dir)
        );
        Failure::refused(what, next)
    }

    /// Reports the members that have exited since the last call.
    pub(crate) fn look_for_ended(&mut self) {
        for process in self.running.iter_mut().filter(|process| !process.has_ended) {
            if let Ok(Some(status)) = process.child.try_wait() {
                process.has_ended = true;
                process.note_end(&self.dir);
                say(format!(
                    "{} exited ({status}). Restart it with `consortium start --dir {}`",
                    process.name,
                    word(&process.dir)
                ));
            }
        }
    }

    /// Waits until any running member exits.
    pub(crate) async fn one_ends(&mut self) {
        let running = self.running.iter_mut().filter(|p| !p.has_ended);
        let waits: Vec<_> = running
            .map(|process| Box::pin(process.child.wait()))
            .collect();
        if waits.is_empty() {
            return std::future::pending().await;
        }
        let _which = futures_util::future::select_all(waits).await;
    }

    /// Writes `cluster.json`, with the process ids of the members that are still running.
    pub(crate) fn write(&mut self) -> Result<(), Failure> {
        for (member, process) in self.cluster.all_mut().zip(&self.running) {
            member.pid = process.pid.filter(|_| !process.has_ended);
        }
        self.cluster.write(&self.dir)
    }

    /// Stops every member, and kills those that do not stop in time.
    pub(crate) async fn end(mut self) {
        self.running
            .iter_mut()
            .for_each(|process| process.input = None);
        let limit = END_LIMIT + PROCESS_LIMIT * self.count();
        let waits = self.running.iter_mut().map(|process| process.child.wait());
        let has_timed_out = timeout(limit, join_all(waits)).await.is_err();
        for process in &mut self.running {
            process.note_end(&self.dir);
            if !has_timed_out {
                continue;
            }
            if let Ok(None) = process.child.try_wait() {
                say(format!(
                    "warning: {} did not stop in time and is being killed",
                    process.name
                ));
            }
            if let Err(error) = process.child.kill().await {
                say(format!("{}: {error}", process.name));
            }
        }
    }
}

impl Process {
    /// Removes this process id from `cluster.json`, unless the member was restarted and has a new
    /// one.
    fn note_end(&self, folder: &Path) {
        let ended = |pid: Option<u32>| pid.filter(|_| pid != self.pid);
        if let Err(failure) = Cluster::note_pid(folder, &self.dir, ended) {
            say(format!("note: {}", failure.what));
        }
    }
}

/// Returns the existing ledger in `dir`, or `None` if `dir` is missing or empty.
fn known(dir: &Path) -> Result<Option<Cluster>, Failure> {
    if let Some(cluster) = Cluster::read(dir)? {
        // If the directory is a copy, its `cluster.json` still lists the original members'
        // directories. We must not start those members.
        let place = dir.canonicalize();
        let place = place.map_err(|error| Failure::file(dir, &error))?;
        let is_here = |member: &ClusterMember| member.dir.parent() == Some(&place);
        let is_whole = cluster
            .all()
            .all(|member| is_here(member) && member.dir.is_dir());
        if is_whole {
            return Ok(Some(cluster));
        }
    }
    if dir.join("genesis.json").exists() {
        return describe(dir).map(Some);
    }
    let is_empty = match fs::read_dir(dir) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
        Err(error) => return Err(Failure::file(dir, &error)),
    };
    if is_empty {
        return Ok(None);
    }
    Err(Failure::refused(
        format!(
            "{} is not empty and does not contain a ledger",
            dir.display()
        ),
        "choose a new or empty directory with --dir",
    ))
}

fn make(dir: &Path, ledger_options: &LedgerOptions) -> Result<Cluster, Failure> {
    let mut addresses = ports::free_pairs(
        usize::from(ledger_options.members + ledger_options.observers),
        &node_access::ports_beside(dir),
    )?;
    let plan = node_access::Plan {
        name: "dev".into(),
        observers: addresses.split_off(ledger_options.members.into()),
        addresses,
        parameters: ledger_options.parameters.clone(),
        overlay: ledger_options.overlay.clone(),
        tables: ledger_options.tables.name(),
        signs_operations: true,
        founding: ledger_options.founding.clone(),
    };
    fs::create_dir_all(dir).map_err(|error| Failure::file(dir, &error))?;
    node_access::make_cluster(dir, &plan)?;
    describe(dir)
}

/// Rebuilds `cluster.json` from the members' directories.
fn describe(dir: &Path) -> Result<Cluster, Failure> {
    let dir = dir
        .canonicalize()
        .map_err(|error| Failure::file(dir, &error))?;
    let path = dir.join("genesis.json");
    let genesis = read_genesis(&path)?;
    let members = node_access::founder_dirs(&dir, &genesis).into_iter();
    let observers = (0..).map(|number| node_access::observer_dir(&dir, number));
    let observers = observers.take_while(|dir| dir.is_dir());
    Ok(Cluster {
        members: members.map(describe_one).collect::<Result<_, _>>()?,
        observers: observers.map(describe_one).collect::<Result<_, _>>()?,
        genesis: path,
    })
}

fn describe_one(dir: PathBuf) -> Result<ClusterMember, Failure> {
    let known = node_access::known_member(&dir)?;
    Ok(ClusterMember {
        id: known.member,
        name: known.name,
        dir,
        pid: None,
        p2p: known.p2p,
        metrics: format!("{}/metrics", known.api),
        api: known.api,
    })
}

fn spawn(member: &ClusterMember, has_seat: bool) -> Result<Process, Failure> {
    let program = std::env::current_exe();
    let program = program.map_err(|error| {
        Failure::refused(
            format!("cannot find this program's own executable: {error}"),
            "check that it was not moved or deleted",
        )
    })?;
    let log = open_log(&member.dir)?;
    let mut command = Command::new(program);
    command
        .args(["start", "--until-input-ends", "--dir"])
        .arg(&member.dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(log)
        .kill_on_drop(true);
    // Do not pass on our `CONSORTIUM_*` variables, because they would override each member's
    // settings.
    for (name, _) in std::env::vars_os() {
        let is_passed_on = PASSED_ON.iter().any(|passed| name == *passed);
        if name.to_string_lossy().starts_with("CONSORTIUM_") && !is_passed_on {
            command.env_remove(name);
        }
    }
    let mut child = command.spawn().map_err(|error| {
        Failure::refused(
            format!("cannot start {}: {error}", member.name),
            "raise the limit on processes (`ulimit -u`), or use fewer members",
        )
    })?;
    Ok(Process {
        name: member.name.clone(),
        dir: member.dir.clone(),
        input: child.stdin.take(),
        pid: child.id(),
        child,
        has_seat,
        has_ended: false,
    })
}

fn open_log(dir: &Path) -> Result<File, Failure> {
    let path = dir.join(LOG_FILE);
    let opened = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path);
    opened.map_err(|error| Failure::file(&path, &error))
}

fn last_words(dir: &Path) -> String {
    let text = fs::read_to_string(dir.join(LOG_FILE)).unwrap_or_default();
    let error = text.lines().rev().find(|line| line.starts_with("error:"));
    error
        .or(text.lines().last())
        .unwrap_or("nothing")
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_ledger_has_members_of_its_own() {
        let folder = tempfile::tempdir().expect("a folder");
        let [first, copy] = ["first", "copy"].map(|name| folder.path().join(name));
        let made = make(&first, &LedgerOptions::plain(1, Tables::default()));
        let made = made.expect("a ledger is made");
        made.write(&first).expect("written");
        let copied = std::process::Command::new("cp")
            .arg("-a")
            .args([&first, &copy])
            .status();
        assert!(copied.expect("cp runs").success());
        let known = |dir: &Path| known(dir).expect("readable").expect("a ledger");
        assert_eq!(known(&first), made);
        let place = copy.canonicalize().expect("it is there");
        assert_eq!(known(&copy).members[0].dir, place.join("member-0"));
    }
}
