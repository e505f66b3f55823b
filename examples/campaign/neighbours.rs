//! Runs the previous release and this one in one committee, as in a rolling upgrade or rollback.
//!
//! The previous release creates the members' directories. In each round, a different pair of
//! members runs it, and leaders are killed under load.
//!
//! ```text
//! git worktree add ../earlier 9f3af681
//! cargo build --release --bin consortium --manifest-path ../earlier/Cargo.toml
//! cargo run --release --example campaign -- neighbours --old ../earlier/target/release/consortium
//! ```

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::{Lacking, Plan, Run, report};

/// How many times the leader is killed in each round.
const KILLS: usize = 2;

#[derive(Args)]
pub(crate) struct Words {
    /// Path of the previous release's binary
    #[arg(long, value_name = "FILE")]
    old: PathBuf,
    /// Number of rounds, each with a different pair of members on the previous release
    #[arg(long, default_value_t = 4)]
    rounds: usize,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    if !words.old.is_file() {
        return Err(Lacking(format!("no such file: {}", words.old.display())));
    }
    let founder = Plan {
        program: words.old.clone(),
        ..plan.clone()
    };
    let mut run = founder.start("neighbours", |members, _| {
        members.program.clone_from(&plan.program);
        (0..plan.members).for_each(|number| members.set_program(number, Some(&words.old)));
    });
    let mut killed = Vec::new();
    for round in 0..words.rounds {
        let old = [round, round + 1].map(|number| number % plan.members);
        eprintln!("round {round}: members {old:?} run the previous release");
        for number in 0..plan.members {
            let is_old = old.contains(&number);
            run.members
                .set_program(number, is_old.then_some(words.old.as_path()));
            let ended = run.members.end_one(number);
            assert_eq!(ended, Some(0), "member {number} exits cleanly");
            back(&mut run, plan, number);
        }
        for _ in 0..KILLS {
            let leader = run.members.leader();
            let release = if old.contains(&leader) { "old" } else { "new" };
            eprintln!("killing the leader, member {leader} ({release} release)");
            run.members.kill(leader);
            run.load.wait_for(plan.enough());
            back(&mut run, plan, leader);
            killed.push(json!({"round": round, "member": leader, "release": release}));
        }
    }
    let facts = json!({ "rounds": words.rounds, "leaders_killed": killed });
    Ok(report("neighbours", &run.finish(), facts))
}

/// Starts a member, and waits until it is ready and the ledger has made progress.
pub(crate) fn back(run: &mut Run, plan: &Plan, number: usize) {
    run.members.start(number);
    run.members.until("a ready member", |members| {
        members.is_ready(number).then_some(())
    });
    run.load.wait_for(plan.enough());
}
