//! Runs as many members as the machine can handle, all of them on the committee.
//!
//! The ledger changes its view, idles, and recovers a member whose data was wiped. That member must
//! bootstrap from a checkpoint, regain its seat, reach the same last block as the others, and prove
//! every value that was written.

use std::fs;
use std::thread::park_timeout;
use std::time::{Duration, Instant};

use clap::Args;
use consortium::api::Status;
use consortium::committee::ViewId;
use serde_json::{Value, json};

use super::members::Members;
use super::{Plan, run_dir};

/// The timeout for each step. It is long because all members share one machine's processors.
const LIMIT: Duration = Duration::from_secs(600);
/// How long to wait after a view change before the idle measurement.
const REST: Duration = Duration::from_secs(15);
/// The number of members that the client connects to.
const DOORS: usize = 4;

#[derive(Args)]
pub(crate) struct Words {
    /// Overlay to use, with optional parameters
    #[arg(long, default_value = "swim")]
    overlay: String,
    /// Number of blocks per view and between checkpoints
    #[arg(long, default_value_t = 12)]
    blocks: u32,
    /// Duration of the idle measurement in seconds
    #[arg(long, default_value_t = 30)]
    idle_seconds: u64,
}

/// The running members, and the latency of each put so far.
struct Ledger {
    members: Members,
    put_seconds: Vec<f64>,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Value {
    let folder = run_dir("large");
    let Words {
        overlay, blocks, ..
    } = words;
    let init = format!(
        "--overlay {overlay} --everyone-below 256 --rotation-blocks {blocks} \
         --checkpoint-blocks {blocks}"
    );
    let init = init.split(' ').map(String::from).collect();
    let plan = Plan {
        init,
        ..plan.clone()
    };
    let mut ledger = Ledger {
        members: plan.members(&folder.path().join("ledger")),
        put_seconds: Vec::new(),
    };
    let ready = timed("all are ready", || ledger.start());
    let rotated = timed("a view has ended", || ledger.rotate());
    let idle = ledger.idle(Duration::from_secs(words.idle_seconds));
    let lost_in = ledger.status(0).order.view;
    let level = timed("the wiped member has caught up", || ledger.wipe());
    let seated = timed("it has a seat again", || ledger.seat(lost_in));
    ledger.level();
    let order = ledger.status(0).order;
    let violations = ledger.judge();
    if violations.is_empty() {
        fs::remove_dir_all(folder.path()).expect("the run's directory can be removed")
    } else {
        eprintln!(
            "found violations, so the directory is kept: {}",
            folder.path().display()
        )
    }
    let puts = &mut ledger.put_seconds;
    puts.sort_by(f64::total_cmp);
    let facts = json!({
        "overlay": overlay,
        "members": plan.members,
        "views": order.view.0 + 1,
        "seconds": { "ready": ready, "rotated": rotated, "level": level, "seated": seated },
        "puts": puts.len(),
        "put_seconds": { "median": puts[puts.len() / 2], "most": puts.last() },
        "idle": idle,
    });
    json!({ "campaign": "large", "facts": facts, "violations": violations })
}

/// Runs `step`, and prints and returns its duration in seconds.
pub(crate) fn timed(what: &str, step: impl FnOnce()) -> f64 {
    let start = Instant::now();
    step();
    let seconds = start.elapsed().as_secs_f64();
    eprintln!("{what}: {seconds:.1} s");
    seconds
}

/// Polls `look` until it returns a value.
pub(crate) fn until<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    consortium_testing::until_within(LIMIT, what, look)
}

impl Ledger {
    /// Returns the index of the member that is wiped.
    fn last(&self) -> usize {
        self.members.count() - 1
    }

    fn status(&self, number: usize) -> Status {
        until("a status response", || self.members.status(number))
    }

    /// Runs the program with the arguments `words` against the first few members, and returns its
    /// output.
    fn json(&self, words: &[&str]) -> Value {
        let doors = self.members.apis()[..DOORS.min(self.last())].join(",");
        let limit = LIMIT.as_secs().to_string();
        let common = ["--api", &doors, "--timeout", &limit];
        self.members.json(&[words, &common].concat())
    }

    fn start(&mut self) {
        self.members.start_all();
        for number in 0..self.members.count() {
            until("readiness", || self.members.is_ready(number).then_some(()));
        }
    }

    /// Puts one key after another until `is_done` returns true.
    fn put_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        until(what, || {
            let (number, start) = (self.put_seconds.len().to_string(), Instant::now());
            self.json(&["submit", "put", &format!("key-{number}"), &number]);
            self.put_seconds.push(start.elapsed().as_secs_f64());
            is_done(self).then_some(())
        });
    }

    /// Writes until a view has ended and the first blocks are pruned.
    fn rotate(&mut self) {
        self.put_until("a new view and a checkpoint", |ledger| {
            let first = ledger.members.metric(0, "consortium_first_block");
            ledger.status(0).order.view.0 > 0 && first > Some(1.0)
        });
    }

    fn idle(&self, span: Duration) -> Value {
        park_timeout(REST);
        let numbers = 0..self.members.count();
        let spent = || numbers.clone().map(|at| self.members.processor_seconds(at));
        let (start, before) = (Instant::now(), spent().collect::<Vec<_>>());
        park_timeout(span);
        let seconds = start.elapsed().as_secs_f64();
        let percent = |(after, before): (f64, f64)| 100.0 * (after - before) / seconds;
        let percents: Vec<f64> = spent().zip(before).map(percent).collect();
        let resident = numbers
            .clone()
            .filter_map(|at| self.members.resident_mib(at));
        json!({
            "percent_of_a_core_mean": percents.iter().sum::<f64>() / percents.len() as f64,
            "percent_of_a_core_most": percents.iter().copied().fold(0.0, f64::max),
            "resident_mib_most": resident.max(),
        })
    }

    /// Wipes the last member's data, rejoins it with a new key, and waits until it has caught up.
    fn wipe(&mut self) {
        let last = self.last();
        self.members.kill(last);
        let dir = self.members.folder(last);
        fs::remove_dir_all(dir.join("data")).expect("the data directory exists");
        self.json(&["rejoin", "--dir", &dir.display().to_string()]);
        let height = self.status(0).tip.height;
        self.members.start(last);
        until("the wiped member to catch up", || {
            (self.members.status(last)?.tip.height >= height).then_some(())
        });
    }

    /// Writes until the last member has a seat in a view after `lost_in`.
    fn seat(&mut self, lost_in: ViewId) {
        let id = self.status(self.last()).member.id.to_string();
        self.put_until("the wiped member's seat", |ledger| {
            if ledger.status(0).order.view <= lost_in {
                return false; // In that view, its seat belongs to the lost key.
            }
            let list = ledger.json(&["member", "list"]);
            let mut members = list["members"].as_array().expect("a list").iter();
            members.any(|member| member["id"] == id && member["seated"] == true)
        });
    }

    /// Waits until all members have the same last block.
    fn level(&self) {
        until("the same last block everywhere", || {
            let mut tips = (0..self.members.count()).map(|at| self.status(at).tip.digest);
            let first = tips.next();
            tips.all(|tip| Some(tip) == first).then_some(())
        });
    }

    /// Checks the recovered member, stops all members, and returns the violations.
    fn judge(&mut self) -> Vec<String> {
        let (wiped, genesis) = (self.members.at(self.last()), self.members.genesis());
        let genesis = genesis.display().to_string();
        let mut violations = Vec::new();
        for number in 0..self.put_seconds.len() {
            let key = format!("key-{number}");
            let asked = ["--api", &wiped.api, "--genesis", &genesis, "--certified"];
            let got = self.members.json(&[&["get", &key][..], &asked].concat());
            if got["value"].as_str() != Some(&number.to_string()) {
                violations.push(format!("{key} is {}", got["value"]));
            }
        }
        let talk =
            fs::read_to_string(wiped.dir.join("output.log")).expect("the member's log output");
        if !talk.contains("fetched the checkpoint") {
            violations.push("the wiped member fetched no checkpoint".into());
        }
        let failed = self
            .members
            .end()
            .into_iter()
            .filter(|code| *code != Some(0));
        violations.extend(failed.map(|code| format!("a member exited with {code:?}")));
        violations.extend(self.members.verify(self.last()).err());
        violations
    }
}
