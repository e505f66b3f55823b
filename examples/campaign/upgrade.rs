//! Upgrades a ledger that the previous release founded, under load.
//!
//! The members are replaced one by one, and each consents at once, so the remaining old members
//! order and execute those consents. After each consent, a checkpoint must form and the old program
//! must refuse to start on that member's data. The old program also keeps working as a client.
//! Both programs write private fields until the switch. After it, the old one must be unable to
//! change a space behind the rulebook, and the invoice that it has closed must still count.
//!
//! ```text
//! git worktree add ../earlier 9f3af681
//! cargo build --release --bin consortium --manifest-path ../earlier/Cargo.toml
//! cargo run --release --example campaign -- upgrade --old ../earlier/target/release/consortium
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use consortium::blocks::Genesis;
use serde_json::{Value, json};

use super::neighbours::back;
use super::upgrade_invoices::Invoices;
use super::{Lacking, Plan, Run, report};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Path of the previous release, whose ledger moves to the next format
    #[arg(long, value_name = "FILE")]
    old: PathBuf,
}

pub(crate) fn run(plan: &Plan, Arguments { old }: &Arguments) -> Result<Value, Lacking> {
    if !old.is_file() {
        return Err(Lacking(format!("no such file: {}", old.display())));
    }
    let founder = Plan {
        program: old.clone(),
        application: "records".into(),
        ..plan.clone()
    };
    let mut invoices = None;
    let mut run = founder.start("upgrade", |members, dir| {
        members.program.clone_from(&plan.program);
        for number in 0..plan.members {
            members.set_program(number, Some(old));
            keep_all_blocks(&members.folder(number));
        }
        invoices = Some(Invoices::start(members, dir, old));
    });
    let mut invoices = invoices.expect("the members have started");
    run.load.wait_for(plan.enough());

    let from = u64::from(founding_format(&run.members.genesis()));
    let mut status = Value::Null;
    for number in 0..plan.members {
        eprintln!("member {number} gets the new release and consents");
        assert_eq!(run.members.end_one(number), Some(0));
        run.members.set_program(number, None);
        back(&mut run, plan, number);
        let is_last = number + 1 == plan.members;
        if is_last {
            invoices.stop_old_writer();
        }

        let to = (from + 1).to_string();
        status = of_member(&run, number, &["upgrade", "consent", "--format", &to]);
        if is_last {
            // A restart makes a member forget the others' consents until they repeat them, so its
            // own `consent` can return before the switch.
            status = run.members.until("the switch", |_| {
                let status = of_member(&run, number, &["upgrade", "status"]);
                (status["rules"]["format"] != from).then_some(status)
            });
        }
        assert_eq!(status["rules"]["format"], from + u64::from(is_last));
        // A member whose snapshot differs halts, which the final check of the history finds.
        of_member(&run, number, &["checkpoint", "now"]);
        assert_excluded(&mut run, old, number);
        back(&mut run, plan, number);
        assert_client_works(&run, old, number);
        invoices.note_upgraded(number + 1, &run.members);
        invoices.wait_for_progress(&run.members);
    }
    invoices.assert_spaces_are_governed();

    let leader = run.members.leader();
    eprintln!("killing the leader, member {leader}");
    run.members.kill(leader);
    run.load.wait_for(plan.enough());
    back(&mut run, plan, leader);

    let invoices = invoices.finish(&run.members);
    let facts = json!({ "rules": status["rules"], "since": status["since"], "invoices": invoices });
    Ok(report("upgrade", &run.finish(), facts))
}

fn founding_format(genesis: &Path) -> u8 {
    let text = fs::read_to_string(genesis).expect("the ledger has a genesis file");
    Genesis::from_json(&text).expect("it is valid").version
}

/// Turns pruning off for the member in `dir`, because the final check reads the whole history.
fn keep_all_blocks(dir: &Path) {
    let path = dir.join("member.toml");
    let text = fs::read_to_string(&path).expect("the member has settings");
    let changed = text.replace("prune = true", "prune = false");
    fs::write(&path, changed).expect("the settings can be written");
}

/// Runs a command of the new program for one member, and returns its output.
fn of_member(run: &Run, number: usize, command: &[&str]) -> Value {
    let dir = run.members.folder(number).display().to_string();
    let options = ["--dir", &dir, "--timeout", "120"];
    run.members.json(&[command, &options].concat())
}

/// Stops a member that has consented, and asserts that the old program refuses its data.
fn assert_excluded(run: &mut Run, old: &Path, number: usize) {
    assert_eq!(run.members.end_one(number), Some(0));
    run.members.set_program(number, Some(old));
    run.members.start(number);
    assert_eq!(run.members.ended(number), Some(1));
    run.members.set_program(number, None);
}

/// Asserts that the old program can read and verify the newest events of a member.
fn assert_client_works(run: &Run, old: &Path, number: usize) {
    let status = run.members.until("a status", |it| it.status(number));
    let from = status.tip.sequence.saturating_sub(100).to_string();
    let mut tail = Command::new(old);
    tail.args(["tail", "--from", &from, "--dir"]);
    let output = tail.arg(run.members.folder(number)).output();
    let output = output.expect("the old program runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "the old client fails: {said}");
}
