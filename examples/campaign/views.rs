//! Grows a ledger from four members to ten and shrinks it again, under load and while its views
//! rotate.
//!
//! Members join and leave through the commands that an operator would use. One member is wiped and
//! rejoins, and each removal takes out the current leader. At the end, every remaining member must
//! have each acknowledged transaction exactly once.

use std::collections::BTreeSet;
use std::fs;
use std::time::Instant;

use clap::Args;
use consortium::api::Role;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::history::check;
use super::members::Members;
use super::{Lacking, Plan, Run};

#[derive(Args)]
pub(crate) struct Words {
    /// Number of members to grow to
    #[arg(long, default_value_t = 10)]
    most: usize,
    /// Number of blocks per view
    #[arg(long, default_value_t = 64)]
    rotation_blocks: u32,
    /// Kill and restart another member at each step
    #[arg(long)]
    crashes: bool,
    /// Seed that selects the members to kill
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The running ledger, and the measurements so far.
struct Town {
    run: Run,
    /// The indexes of the current members.
    listed: BTreeSet<usize>,
    enough: usize,
    /// Selects the member to crash, or is `None` without `--crashes`.
    dice: Option<ChaCha8Rng>,
    facts: Vec<Value>,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let start = Instant::now();
    let rotation = words.rotation_blocks.to_string();
    let plan = Plan {
        init: vec!["--rotation-blocks".into(), rotation],
        ..plan.clone()
    };
    let newcomers = plan.members..words.most;
    let run = plan.start("views", |members, _| {
        newcomers
            .clone()
            .for_each(|number| members.add_member(number));
    });
    let mut town = Town {
        run,
        listed: (0..plan.members).collect(),
        enough: plan.enough(),
        dice: words.crashes.then(|| ChaCha8Rng::seed_from_u64(words.seed)),
        facts: Vec::new(),
    };
    town.run.load.wait_for(town.enough);
    for number in newcomers {
        town.step("join", number, Town::join);
    }
    let leader = town.leader();
    let victim = town.listed.iter().copied().find(|number| *number != leader);
    town.step("wipe", victim.expect("more than one"), Town::wipe);
    while town.listed.len() > plan.members {
        let leader = town.leader();
        town.step("remove", leader, Town::remove);
    }
    Ok(town.judge(start))
}

impl Town {
    /// Applies `act` to a member, and records how long it took and in which view it ended.
    fn step(&mut self, name: &str, number: usize, act: fn(&mut Self, usize)) {
        let start = Instant::now();
        self.crash(number);
        act(self, number);
        self.run.load.wait_for(self.enough);
        let seconds = start.elapsed().as_secs_f64();
        let view = self.list()["view"].clone();
        eprintln!("{name} {number}: {seconds:.1} s, view {view}");
        let fact = json!({ "step": name, "member": number, "seconds": seconds, "view": view });
        self.facts.push(fact);
    }

    /// Kills and restarts a random member other than `except`, if crashes are enabled.
    fn crash(&mut self, except: usize) {
        let others = self.listed.iter().copied().filter(|at| *at != except);
        let others: Vec<usize> = others.collect();
        let Some(dice) = &mut self.dice else { return };
        let number = others[dice.random_range(0..others.len())];
        eprintln!("crash {number}");
        self.run.members.kill(number);
        self.run.members.start(number);
    }

    /// Returns the API addresses of the current members that are running.
    fn apis(&self) -> String {
        let running = self.run.members.running().into_iter();
        let doors = running.filter(|number| self.listed.contains(number));
        let doors = doors.map(|number| self.run.members.at(number).api.clone());
        doors.collect::<Vec<_>>().join(",")
    }

    /// Runs the program with the arguments `words` in a member's directory, and returns its output.
    fn json(&self, words: &[&str], number: usize) -> Value {
        let (members, doors) = (&self.run.members, self.apis());
        let dir = members.at(number).dir.display().to_string();
        members.json(&[words, &["--dir", &dir, "--api", &doors]].concat())
    }

    /// Returns the membership list from the member with the highest block, because a restarted
    /// member may lag.
    fn list(&self) -> Value {
        let members = &self.run.members;
        let heights = self.listed.iter().filter_map(|number| {
            let status = members.status(*number)?;
            Some((status.tip.height, *number))
        });
        let (_, number) = heights.max().expect("some member responds");
        let door = members.at(number).api.clone();
        members.json(&["member", "list", "--api", &door])
    }

    /// Returns the ID of the member with this index.
    fn id(&self, number: usize) -> String {
        let dir = self.run.members.at(number).dir.display().to_string();
        let founder = self.run.members.json(&["key", "show", "--dir", &dir]);
        let identity = founder["identity"].as_str().expect("a key").to_owned();
        let list = self.list();
        let mut members = list["members"].as_array().expect("a list").iter();
        let found = members.find(|member| member["identity"] == *identity);
        found.expect("it is listed")["id"]
            .as_str()
            .expect("an id")
            .into()
    }

    fn is_seated(&self, id: &str) -> bool {
        let list = self.list();
        let mut members = list["members"].as_array().expect("a list").iter();
        members.any(|member| member["id"] == id && member["seated"] == true)
    }

    /// Casts a vote with each member in turn, until the ballot has passed.
    fn vote(&self, words: &[&str], except: usize) {
        for number in self.listed.iter().filter(|number| **number != except) {
            if self.json(words, *number)["result"] == "done" {
                return;
            }
        }
        panic!("{words:?} needs more votes than there are");
    }

    fn until_seated(&self, id: &str, is_seated: bool) {
        let what = format!("member {id} with seat: {is_seated}");
        self.run
            .members
            .until(&what, |_| (self.is_seated(id) == is_seated).then_some(()));
    }

    fn join(&mut self, number: usize) {
        let genesis = self.run.members.genesis().display().to_string();
        let told = self.json(&["member", "join", "--genesis", &genesis], number);
        let ballot = told["ballot"].as_str().expect("a ballot").to_owned();
        self.vote(&["ballot", "approve", &ballot], number);
        self.run.members.start(number);
        let id = self.id(number);
        self.until_seated(&id, true);
        self.listed.insert(number);
    }

    /// Deletes a member's data, and has it rejoin with a new key.
    fn wipe(&mut self, number: usize) {
        let id = self.id(number);
        self.run.members.kill(number);
        let data = self.run.members.at(number).dir.join("data");
        fs::remove_dir_all(data).expect("the data directory exists");
        self.json(&["rejoin"], number);
        self.until_seated(&id, false);
        self.run.members.start(number);
        self.until_seated(&id, true);
    }

    fn remove(&mut self, number: usize) {
        let id = self.id(number);
        self.vote(&["member", "remove", &id], number);
        self.until_seated(&id, false);
        self.listed.remove(&number);
        self.run.members.kill(number);
    }

    /// Returns the leader of the newest view.
    fn leader(&self) -> usize {
        self.run.members.until("a leader", |members| {
            let told = self.listed.iter().filter_map(|number| {
                let status = members.status(*number)?;
                Some((
                    status.order.view,
                    status.order.regency,
                    *number,
                    status.order.role,
                ))
            });
            let newest = told.max_by_key(|(view, regency, number, role)| {
                let leads = matches!(role, Role::Leader);
                (*view, *regency, leads, *number)
            });
            newest.and_then(|(.., number, role)| matches!(role, Role::Leader).then_some(number))
        })
    }

    /// Checks the history, the view chain and the directories of the remaining members, and returns
    /// the report.
    fn judge(self, start: Instant) -> Value {
        let doors = self.apis();
        let Self {
            run, listed, facts, ..
        } = self;
        let Run {
            folder,
            mut members,
            load,
        } = run;
        let history = load.finish();
        let executed = members.settle();
        let orders = listed.iter().map(|number| members.order(*number, executed));
        let found = check(&history, &orders.collect::<Vec<_>>());
        let mut violations: Vec<String> = found.iter().map(ToString::to_string).collect();
        let genesis = members.genesis().display().to_string();
        let views = ["verify", "--views", "--genesis", &genesis, "--api", &doors];
        let walked = members.json(&views);
        let heights = listed.iter().filter_map(|number| members.status(*number));
        let height = heights.map(|status| status.tip.height.0).max();
        violations.extend(folders(&mut members, &listed));
        let told = history
            .puts
            .iter()
            .filter(|put| put.acknowledged.is_some())
            .count();
        if violations.is_empty() {
            fs::remove_dir_all(folder.path()).expect("the run's directory can be removed")
        } else {
            eprintln!(
                "found violations, so the directory is kept: {}",
                folder.path().display()
            )
        }
        let seconds = start.elapsed().as_secs_f64();
        json!({
            "campaign": "views",
            "facts": {
                "seconds": seconds,
                "views": walked["views"],
                "height": height,
                "signatures": walked["signatures"],
                "acknowledged_per_second": told as f64 / seconds,
                "steps": facts,
            },
            "history": {
                "sent": history.puts.len(),
                "acknowledged": told,
                "executed": executed,
                "reads": history.reads.len(),
            },
            "violations": violations,
        })
    }
}

/// Stops the members, verifies their directories, and returns the problems found.
fn folders(members: &mut Members, listed: &BTreeSet<usize>) -> Vec<String> {
    let mut wrong = Vec::new();
    for ended in members.end() {
        if ended != Some(0) {
            wrong.push(format!("a member exited with {ended:?}"));
        }
    }
    let mut digests = BTreeSet::new();
    for number in listed {
        match members.verify(*number) {
            Ok(digest) => drop(digests.insert(digest)),
            Err(said) => wrong.push(format!("directory of member {number}: {said}")),
        }
    }
    if digests.len() > 1 {
        wrong.push(format!("the members' directories differ: {digests:?}"));
    }
    wrong
}
