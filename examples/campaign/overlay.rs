//! Runs `consortium dev` with many observers on one overlay, with simulated datagram loss.
//!
//! The ledger is first idle, and no running process may be declared dead. It then runs under load
//! while a third of the observers are killed, and all survivors must reach the same last block. The
//! report includes the idle processor use and the number of redundant broadcast messages.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::num::NonZeroU32;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::park_timeout;
use std::time::{Duration, Instant};

use clap::Args;
use consortium::client::Api;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::load::{Load, Size};
use super::members::{LIMIT, processor_seconds};
use super::{Plan, run_dir};

/// The default rate of puts. It is low because every process on the machine executes each one.
const PER_SECOND: u32 = 50;
/// How long the overlay has to form before the measurement starts.
const SETTLE: Duration = Duration::from_secs(10);
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct Words {
    /// Overlay to use, with optional parameters
    #[arg(long, default_value = "hyparview")]
    overlay: String,
    /// Number of observers
    #[arg(long, default_value_t = 60)]
    observers: usize,
    /// Percentage of datagrams to drop throughout the run
    #[arg(long, default_value_t = 10, value_name = "PERCENT")]
    loss: u8,
    /// Duration of the idle phase in minutes
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
}

/// A member or observer process.
struct Process {
    name: String,
    api: String,
    pid: u32,
}

/// A running `consortium dev`, which is stopped with all its processes when this is dropped.
struct Dev {
    child: Child,
    /// The processes that have not been killed, with the members first.
    living: Vec<Process>,
    runtime: Runtime,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Value {
    let folder = run_dir("overlay");
    let dir = folder.path().join("ledger");
    let mut dev = Dev::start(plan, words, &dir);
    let mut violations = Vec::new();
    let idle = idle(&dev, words, &mut violations);
    let load = load(&mut dev, plan, &dir, &mut violations);
    drop(dev);
    if violations.is_empty() {
        fs::remove_dir_all(folder.path()).expect("the run's directory can be removed")
    } else {
        eprintln!(
            "found violations, so the directory is kept: {}",
            folder.path().display()
        )
    }
    let facts = json!({
        "overlay": words.overlay,
        "members": plan.members,
        "observers": words.observers,
        "loss_percent": words.loss,
        "idle": idle,
        "load": load,
    });
    json!({ "campaign": "overlay", "facts": facts, "violations": violations })
}

/// Measures the idle ledger, and checks that no process is declared dead.
fn idle(dev: &Dev, words: &Words, violations: &mut Vec<String>) -> Value {
    park_timeout(SETTLE);
    eprintln!("idle for {} minutes", words.minutes);
    let spent = || dev.living.iter().map(|one| processor_seconds(one.pid));
    let (start, before) = (Instant::now(), spent().collect::<Vec<_>>());
    let (counts, deaths) = ("consortium_overlay_counts_total", r#"name="deaths""#);
    let deaths_before = dev.sum(counts, deaths);
    park_timeout(Duration::from_secs_f64(words.minutes * 60.0));
    let seconds = start.elapsed().as_secs_f64();
    let percent = |(after, before): (f64, f64)| 100.0 * (after - before) / seconds;
    let percents: Vec<f64> = spent().zip(before).map(percent).collect();
    let called_dead = dev.sum(counts, deaths) - deaths_before;
    let held_dead = dev.sum("consortium_overlay_members", r#"state="dead""#);
    if called_dead + held_dead > 0 {
        violations.push(format!(
            "running processes were declared dead {called_dead} times ({held_dead} still are)"
        ));
    }
    let datagrams = |what: &str| dev.sum("consortium_datagrams_total", what);
    json!({
        "seconds": seconds,
        "percent_of_a_core_mean": percents.iter().sum::<f64>() / percents.len() as f64,
        "percent_of_a_core_most": percents.iter().copied().fold(0.0, f64::max),
        "datagrams_sent": datagrams(r#"what="sent""#),
        "datagrams_received": datagrams(r#"what="received""#),
        "datagrams_lost": datagrams(r#"what="lost""#),
        "called_dead": called_dead,
    })
}

/// Runs the load, kills every third observer, and checks that the others keep up.
fn load(dev: &mut Dev, plan: &Plan, dir: &Path, violations: &mut Vec<String>) -> Value {
    let size = Size {
        per_second: plan.size.per_second.or(NonZeroU32::new(PER_SECOND)),
        ..plan.size
    };
    let members = dev.living.iter().take(plan.members);
    let doors: Vec<String> = members.map(|member| member.api.clone()).collect();
    let load = Load::start("overlay", &dir.join("genesis.json"), &doors, size);
    load.wait_for(plan.enough());
    let before = dev.copies();
    load.wait_for(2 * plan.enough());
    let after = dev.copies();
    let doomed = (plan.members..dev.living.len()).rev().step_by(3);
    let killed: Vec<String> = doomed.map(|number| dev.kill(number)).collect();
    eprintln!("killed {} observers", killed.len());
    load.wait_for(4 * plan.enough());
    let puts = load.finish().puts.len();
    let ended = Instant::now();
    let (height, lagging) = dev.level();
    violations.extend(
        lagging
            .iter()
            .map(|name| format!("{name} lacks block {height}")),
    );
    json!({
        "puts": puts,
        "blocks": height,
        "killed": killed.len(),
        "all_level_after_seconds": ended.elapsed().as_secs_f64(),
        "before_the_kills": { "delivered": after.0 - before.0, "repeated": after.1 - before.1 },
    })
}

impl Dev {
    fn start(plan: &Plan, words: &Words, dir: &Path) -> Self {
        let mut dev = Command::new(&plan.program);
        dev.args(["dev", "--application", &plan.application])
            .args(["--members", &plan.members.to_string()])
            .args(["--observers", &words.observers.to_string()])
            .args(["--overlay", &words.overlay, "--dir"])
            .arg(dir)
            .env("CONSORTIUM_DATAGRAM_LOSS_PERCENT", words.loss.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.with_extension("log")).expect("a file"));
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let mut dev = Self {
            runtime: runtime.enable_all().build().expect("a runtime"),
            child: dev.spawn().expect("it starts"),
            living: Vec::new(),
        };
        let talk = BufReader::new(dev.child.stdout.take().expect("piped"));
        let mut lines = talk.lines().map_while(Result::ok);
        let is_ready = lines.any(|line| line == "CONSORTIUM_READY=1");
        assert!(is_ready, "dev did not start: read {}.log", dir.display());
        let cluster = fs::read(dir.join("cluster.json")).expect("dev writes it");
        let cluster: Value = serde_json::from_slice(&cluster).expect("JSON");
        let all = ["members", "observers"].map(|kind| cluster[kind].as_array());
        let all = all.into_iter().flatten().flatten();
        dev.living = all.map(|one| Process::of(one).expect("it runs")).collect();
        dev
    }

    /// Kills a process with SIGKILL, and returns its name.
    fn kill(&mut self, number: usize) -> String {
        let process = self.living.remove(number);
        signal(process.pid, Signal::KILL);
        process.name
    }

    /// Returns the sum of a metric with this label over all running processes.
    fn sum(&self, metric: &str, label: &str) -> u64 {
        let of = |process: &Process| -> u64 {
            let text = self.runtime.block_on(process.api().metrics(LIMIT));
            let text = text.expect("a running process responds");
            let is_meant = |line: &&str| line.starts_with(metric) && line.contains(label);
            let value = |line: &str| line.rsplit(' ').next()?.parse::<u64>().ok();
            text.lines().filter(is_meant).filter_map(value).sum()
        };
        self.living.iter().map(of).sum()
    }

    /// Returns how many broadcast messages were received for the first time, and how many were
    /// duplicates.
    fn copies(&self) -> (u64, u64) {
        let count = |what| self.sum("consortium_overlay_messages_total", what);
        (count(r#"what="delivered""#), count(r#"what="repeated""#))
    }

    /// Waits until all processes have the same last block. Returns its height, and the processes
    /// that still lag at the timeout.
    fn level(&self) -> (u64, Vec<&str>) {
        let start = Instant::now();
        loop {
            let tip = |process: &Process| {
                let tip = self.runtime.block_on(process.api().status(LIMIT)).ok()?.tip;
                Some((tip.height.0, tip.digest))
            };
            let tips: Vec<_> = self.living.iter().map(tip).collect();
            let last = tips.iter().flatten().max().copied();
            let lagging = self.living.iter().zip(tips).filter(|(_, tip)| *tip != last);
            let lagging: Vec<&str> = lagging.map(|(one, _)| one.name.as_str()).collect();
            if lagging.is_empty() || start.elapsed() > LIMIT {
                return (last.expect("some member responds").0, lagging);
            }
            park_timeout(PAUSE);
        }
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        signal(self.child.id(), Signal::TERM);
        self.child.wait().ok();
    }
}

impl Process {
    fn of(entry: &Value) -> Option<Self> {
        Some(Self {
            name: entry["name"].as_str()?.into(),
            api: entry["api"].as_str()?.into(),
            pid: entry["pid"].as_u64()?.try_into().ok()?,
        })
    }

    fn api(&self) -> Api {
        Api::new(&self.api).expect("an address")
    }
}

fn signal(pid: u32, signal: Signal) {
    let pid = pid.try_into().ok().and_then(Pid::from_raw);
    kill_process(pid.expect("a process"), signal).expect("it is ours");
}
