//! Counts the links that members keep in a large ledger whose committee is a random sample.
//!
//! The first committee of a ledger consists of all its founders, and a hundred committee members
//! would overload a small machine. The ledger therefore starts with a few founders, who invite the
//! other members. The links are counted while the ledger is idle. Afterwards, a member outside the
//! committee submits a transaction, which must reach every member.

use std::fs;
use std::thread::park_timeout;
use std::time::Duration;

use clap::Args;
use consortium::api::{Role, Status};
use serde_json::{Value, json};

use super::large::{timed, until};
use super::members::Members;
use super::{Plan, run_dir};

/// The most links that a member outside the committee may keep (the default of `links_target`).
const LINKS_MAX: f64 = 25.0;
/// How long to wait before each count. Unneeded links close after about ten seconds.
const REST: Duration = Duration::from_secs(20);
/// How often the links are counted. The counts span more than the minute after which a member
/// outside the committee replaces its contacts in the committee.
const COUNTS: usize = 4;
/// Settings for members that share one machine's processors.
const PATIENT: [(&str, u32); 3] = [
    ("progress_timeout_first_ms", 60_000),
    ("progress_timeout_least_ms", 20_000),
    ("resend_ms", 2_500),
];

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of members to grow to
    #[arg(long, default_value_t = 100)]
    most: usize,
    /// Overlay to use
    #[arg(long, default_value = "hyparview")]
    overlay: String,
}

struct Ledger {
    members: Members,
    founders: usize,
}

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let folder = run_dir("links");
    let plan = Plan {
        init: vec!["--everyone-below".into(), (plan.members + 1).to_string()],
        ..plan.clone()
    };
    let mut ledger = Ledger {
        members: plan.members(&folder.path().join("ledger")),
        founders: plan.members,
    };
    let newcomers = plan.members..arguments.most;
    newcomers
        .clone()
        .for_each(|at| ledger.members.add_member(at));
    (0..arguments.most).for_each(|at| ledger.configure(at, &arguments.overlay));
    (0..plan.members).for_each(|at| ledger.members.start(at));
    for at in 0..plan.members {
        until("readiness", || ledger.members.is_ready(at).then_some(()));
    }
    timed("all are invited", || {
        newcomers.clone().for_each(|at| ledger.invite(at));
    });
    timed("all have joined", || {
        newcomers.clone().for_each(|at| ledger.join(at));
        newcomers.for_each(|at| ledger.members.start(at));
        ledger.write_until("all to catch up", Ledger::have_all_caught_up);
    });
    timed("the committee is drawn from all", || {
        ledger.write_until("the last view change", Ledger::is_view_settled);
    });

    let (committee, outside) = ledger.count_links();
    let facts = json!({
        "overlay": arguments.overlay,
        "members": arguments.most,
        "seats": committee.len() / COUNTS,
        "links": { "committee": summary(&committee), "outside": summary(&outside) },
    });
    eprintln!("{facts}");
    timed("a write has reached all", || ledger.write_from_outside());

    let too_many = outside.last().filter(|most| **most > LINKS_MAX);
    let too_many = too_many.map(|most| format!("a member outside the committee had {most} links"));
    let codes = ledger.members.end().into_iter();
    let failed = codes.filter(|code| *code != Some(0));
    let failed = failed.map(|code| format!("a member exited with {code:?}"));
    let violations: Vec<String> = too_many.into_iter().chain(failed).collect();
    if violations.is_empty() {
        fs::remove_dir_all(folder.path()).expect("the run's directory can be removed");
    }
    json!({ "campaign": "links", "facts": facts, "violations": violations })
}

fn summary(sorted: &[f64]) -> Value {
    json!({ "median": sorted.get(sorted.len() / 2), "most": sorted.last() })
}

impl Ledger {
    fn configure(&self, number: usize, overlay: &str) {
        let file = self.members.folder(number).join("member.toml");
        let before = fs::read_to_string(&file).expect("the member's settings");
        let patient = PATIENT.map(|(name, value)| (name, value.to_string()));
        let settings = [&patient[..], &[("overlay", format!("{overlay:?}"))]].concat();
        let is_replaced = |line: &str| {
            let name = line.split(' ').next();
            settings.iter().any(|(ours, _)| name == Some(ours))
        };
        let ours = settings
            .iter()
            .map(|(name, value)| format!("{name} = {value}"));
        let others = before.lines().filter(|line| !is_replaced(line));
        let lines: Vec<String> = ours.chain(others.map(String::from)).collect();
        fs::write(file, lines.join("\n")).expect("the settings can be written");
    }

    /// Runs the program with the keys of member `signer`, against the API of member `server`.
    fn run(&self, arguments: &[&str], signer: usize, server: usize) -> Value {
        let dir = self.members.folder(signer).display().to_string();
        let api = &self.members.at(server).api;
        let common = ["--dir", &dir, "--api", api, "--timeout", "600"];
        self.members.json(&[arguments, &common].concat())
    }

    fn status(&self, number: usize) -> Status {
        until("a status response", || self.members.status(number))
    }

    fn is_outside(&self, number: usize) -> bool {
        self.status(number).order.role == Role::Observer
    }

    /// Has the founders invite a newcomer. Invited members have no vote until they join.
    fn invite(&self, number: usize) {
        let dir = self.members.folder(number).display().to_string();
        let keys = self.members.json(&["key", "show", "--dir", &dir]);
        let invite = [
            "member",
            "invite",
            keys["identity"].as_str().expect("a key"),
        ];
        let has_passed = |founder| self.run(&invite, founder, 0)["result"] == "done";
        assert!((0..self.founders).any(has_passed), "the ballot must pass");
    }

    fn join(&self, number: usize) {
        let genesis = self.members.genesis().display().to_string();
        self.run(&["member", "join", "--genesis", &genesis], number, 0);
    }

    fn have_all_caught_up(&self) -> bool {
        let list = self.run(&["member", "list"], 0, 0);
        let members = list["members"].as_array().expect("a list").iter();
        let is_eligible = |it: &&Value| it["status"] == "caught_up" || it["status"] == "seated";
        let count = members.filter(is_eligible).count();
        eprintln!("view {}: {count} members have caught up", list["view"]);
        count == self.members.count()
    }

    /// Writes until `is_done`, because a view ends only while blocks are being ordered.
    fn write_until(&self, what: &str, is_done: impl Fn(&Self) -> bool) {
        until(what, || {
            self.run(&["submit", "put", "key", "value"], 0, 0);
            is_done(self).then_some(())
        });
    }

    /// Returns whether no change of the membership is still waiting for a new view.
    fn is_view_settled(&self) -> bool {
        let view = self.status(0).views;
        eprintln!("{} seats, {}", view.committee.len(), view.state);
        view.committee.len() > self.founders && view.state == "serving" && !view.due
    }

    /// Returns the sorted link counts of the members inside and outside the committee.
    fn count_links(&self) -> (Vec<f64>, Vec<f64>) {
        let (mut committee, mut outside) = (Vec::new(), Vec::new());
        for _ in 0..COUNTS {
            park_timeout(REST);
            for at in 0..self.members.count() {
                let links = until("metrics", || self.members.metric(at, "consortium_peer_up"));
                if self.is_outside(at) {
                    outside.push(links);
                } else {
                    committee.push(links);
                }
            }
        }
        committee.sort_by(f64::total_cmp);
        outside.sort_by(f64::total_cmp);
        (committee, outside)
    }

    fn write_from_outside(&self) {
        let all = 0..self.members.count();
        let server = all.clone().find(|at| self.is_outside(*at));
        let server = server.expect("a sample needs more members; raise --most");
        self.run(&["submit", "put", "last", "value"], 0, server);
        let height = self.status(server).tip.height;
        for at in all {
            let has_block = || (self.status(at).tip.height >= height).then_some(());
            until("the last block", has_block);
        }
    }
}
