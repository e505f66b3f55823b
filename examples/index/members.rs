//! Starts `consortium dev`, and freezes, stops, kills and restarts its member processes.
//!
//! If this program cannot stop `dev`, for example because it is killed itself, `dev` exits after
//! [`DEV_SECONDS`].

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use consortium::api::{Role, Status};
use consortium::client::Api;
use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::Failed;
use super::ledger::program;

/// The number of seconds after which `dev` exits by itself.
const DEV_SECONDS: &str = "14400";
/// The timeout for a leader to appear, a member to exit, or the ledger to make progress.
const LIMIT: Duration = Duration::from_secs(60);
/// The timeout for a member to catch up while the load continues.
const LEVEL_LIMIT: Duration = Duration::from_secs(900);
/// A member within this many blocks of the highest has caught up, since that many can be in
/// progress.
const LEVEL_BLOCKS: u64 = 32;
/// The timeout for a status request. It is short because the member may be frozen.
const ASK_LIMIT: Duration = Duration::from_millis(500);
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(50);

/// The member processes of one ledger.
pub(crate) struct Members {
    dev: Child,
    all: Vec<Member>,
}

struct Member {
    dir: PathBuf,
    door: Api,
    pid: Pid,
    /// The process, if we restarted it ourselves. `dev` does not restart members.
    own: Option<Child>,
}

impl Members {
    /// Starts a new ledger in `dir`.
    pub(crate) async fn start(dir: &Path) -> Result<Self, Failed> {
        if dir.exists() {
            return Err(format!("{} already exists: choose a new directory", dir.display()).into());
        }
        fs::create_dir_all(dir)?;
        let mut dev = Command::new(program()?)
            .args(["dev", "--members", "4", "--seconds", DEV_SECONDS, "--dir"])
            .arg(dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.with_extension("log"))?)
            .kill_on_drop(true)
            .spawn()?;
        let talk = dev.stdout.take().ok_or("dev has no output")?;
        let mut lines = BufReader::new(talk).lines();
        while lines.next_line().await?.ok_or("dev did not start")? != "CONSORTIUM_READY=1" {}
        let cluster: Value = serde_json::from_slice(&fs::read(dir.join("cluster.json"))?)?;
        let all = cluster["members"].as_array().ok_or("no members")?;
        let member = |member: &Value| -> Result<Member, Failed> {
            let pid = member["pid"].as_i64().and_then(|pid| pid.try_into().ok());
            let text = |name: &str| {
                member[name]
                    .as_str()
                    .ok_or("a member in cluster.json lacks a field")
            };
            Ok(Member {
                dir: text("dir")?.into(),
                door: Api::new(text("api")?)?,
                pid: pid
                    .and_then(Pid::from_raw)
                    .ok_or("a member is not running")?,
                own: None,
            })
        };
        let all = all.iter().map(member).collect::<Result<_, _>>()?;
        Ok(Self { dev, all })
    }

    /// Returns the index of the leader.
    pub(crate) async fn leader(&self) -> Result<usize, Failed> {
        let start = Instant::now();
        while start.elapsed() < LIMIT {
            let told = self.told().await;
            let of = |status: &Option<Status>| status.as_ref().map(|status| status.order.regency);
            let newest = told.iter().filter_map(of).max();
            let leads = |status: &Option<Status>| {
                let status = status.as_ref();
                status.is_some_and(|status| {
                    status.order.role == Role::Leader && Some(status.order.regency) == newest
                })
            };
            if let Some(leader) = told.iter().position(leads) {
                return Ok(leader);
            }
            sleep(PAUSE).await;
        }
        Err("no member became the leader".into())
    }

    /// Returns the index of a member that is neither the leader nor `other`.
    pub(crate) async fn follower(&self, other: Option<usize>) -> Result<usize, Failed> {
        let leader = self.leader().await?;
        let mut numbers = 0..self.all.len();
        let follower = numbers.find(|number| *number != leader && Some(*number) != other);
        follower.ok_or_else(|| "too few members".into())
    }

    /// Suspends a member for `time`, which resembles heavy swapping or a paused virtual machine.
    pub(crate) async fn freeze(&self, number: usize, time: Duration) -> Result<(), Failed> {
        let pid = self.all[number].pid;
        kill_process(pid, Signal::STOP)?;
        sleep(time).await;
        Ok(kill_process(pid, Signal::CONT)?)
    }

    /// Sends `signal` to a member, and waits until it has exited.
    pub(crate) async fn end_one(&mut self, number: usize, signal: Signal) -> Result<(), Failed> {
        let member = &mut self.all[number];
        kill_process(member.pid, signal)?;
        if let Some(mut own) = member.own.take() {
            timeout(LIMIT, own.wait()).await??;
            return Ok(());
        }
        let start = Instant::now();
        while test_kill_process(member.pid).is_ok() {
            if start.elapsed() > LIMIT {
                return Err(format!("member-{number} did not exit").into());
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Restarts a member with `consortium start`.
    pub(crate) fn start_one(&mut self, number: usize) -> Result<(), Failed> {
        let member = &mut self.all[number];
        let log = File::options()
            .append(true)
            .open(member.dir.join("member.log"))?;
        let own = Command::new(program()?)
            .args(["start", "--until-input-ends", "--dir"])
            .arg(&member.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let pid = own.id().and_then(|pid| pid.try_into().ok());
        member.pid = pid
            .and_then(Pid::from_raw)
            .ok_or("the member exited at once")?;
        member.own = Some(own);
        Ok(())
    }

    /// Waits until a member is ready and has caught up, and returns how long that took.
    pub(crate) async fn level(&self, number: usize) -> Result<Duration, Failed> {
        let start = Instant::now();
        while start.elapsed() < LEVEL_LIMIT {
            let told = self.told().await;
            let height = |status: &Option<Status>| Some(status.as_ref()?.tip.height.0);
            let highest = told.iter().filter_map(height).max().unwrap_or_default();
            let own = height(&told[number]);
            if own.is_some_and(|own| own + LEVEL_BLOCKS >= highest)
                && self.all[number].door.is_ready(ASK_LIMIT).await
            {
                return Ok(start.elapsed());
            }
            sleep(PAUSE).await;
        }
        Err(format!("member-{number} did not catch up in {LEVEL_LIMIT:?}").into())
    }

    /// Waits until `more` further transactions have executed, and returns how long that took.
    pub(crate) async fn go_on(&self, more: u64) -> Result<Duration, Failed> {
        let start = Instant::now();
        let mut first = None;
        while start.elapsed() < LIMIT {
            let told = self.told().await;
            let executed = told.iter().flatten().map(|status| status.tip.sequence);
            if let Some(executed) = executed.max()
                && executed >= *first.get_or_insert(executed) + more
            {
                return Ok(start.elapsed());
            }
            sleep(PAUSE).await;
        }
        Err(format!("too little was committed within {LIMIT:?}").into())
    }

    /// Returns each member's status, or `None` for a member that does not respond.
    async fn told(&self) -> Vec<Option<Status>> {
        let asks = self.all.iter().map(|member| member.door.status(ASK_LIMIT));
        join_all(asks).await.into_iter().map(Result::ok).collect()
    }

    /// Shuts down all members cleanly.
    pub(crate) async fn end(mut self) -> Result<(), Failed> {
        for member in &mut self.all {
            if let Some(mut own) = member.own.take() {
                drop(own.stdin.take()); // The member exits when its input is closed.
                timeout(LIMIT, own.wait()).await??;
            }
        }
        let dev = self.dev.id().and_then(|pid| pid.try_into().ok());
        let dev = dev
            .and_then(Pid::from_raw)
            .ok_or("dev has already exited")?;
        kill_process(dev, Signal::INT)?;
        timeout(LIMIT, self.dev.wait()).await??;
        Ok(())
    }
}

impl Drop for Members {
    /// Resumes any frozen member, which would otherwise not notice that `dev` has exited.
    fn drop(&mut self) {
        for member in &self.all {
            kill_process(member.pid, Signal::CONT).ok(); // It may already have exited.
        }
    }
}
