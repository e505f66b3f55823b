//! A frozen member, and what its place in the list costs clients that submit.
//!
//! Source: `docs/use/write-a-client.md`. In: signals, words. Out: how long a submission takes.
//! Holds: each submission is a process of its own, which knows nothing of the one before; figures
//! are compared with those of the same machine in the same minute.
//! Elsewhere: faults under load (`chaos.rs`), the rules on a paused clock (`client::tests::slow`).

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use support::{Dev, Place, signal};

#[expect(dead_code, reason = "each test file uses a part")]
mod support;

/// What one frozen member may cost.
const MOST: Duration = Duration::from_millis(500);
const WAITS: [&str; 3] = ["ordered", "executed", "durable"];

/// Submits by a process of its own; gives how long it took.
fn submit(place: &Place, words: &[&str]) -> Duration {
    let start = Instant::now();
    place.done(&[&["submit", "--timeout", "30"], words, &["put", "a", "b"]].concat());
    start.elapsed()
}

/// The middle of five.
fn usual(mut take: impl FnMut() -> Duration) -> Duration {
    let mut all: Vec<Duration> = (0..5).map(|_| take()).collect();
    all.sort();
    all[2]
}

/// Each member's part, in the order of the list.
fn roles(place: &Place) -> Vec<String> {
    let status = place.json(&["status", "--dir", "ledger"]);
    let members = status["members"].as_array().expect("a list").iter();
    let roles = members.map(|member| member["role"].as_str().unwrap_or("-").to_owned());
    roles.collect()
}

#[test]
fn a_frozen_follower_costs_a_submission_less_than_half_a_second() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let words = |wait| ["--dir", "ledger", "--wait", wait];
    let pids = Dev::members(&place);
    let well = WAITS.map(|wait| usual(|| submit(&place, &words(wait))));
    for (number, role) in roles(&place).iter().enumerate() {
        if role == "leader" {
            continue;
        }
        signal("STOP", pids[number]);
        for (wait, well) in WAITS.iter().zip(well) {
            let took = usual(|| submit(&place, &words(wait)));
            eprintln!("member {number} frozen, {wait}: {took:?}, with all well {well:?}");
            assert!(took <= well + MOST, "{wait}: {took:?}, else {well:?}");
        }
        signal("CONT", pids[number]);
    }
}

#[test]
fn a_frozen_leader_costs_a_submission_little_beyond_the_change_of_leader() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    submit(&place, &["--dir", "ledger"]);
    let leader = roles(&place).iter().position(|role| role == "leader");
    let leader = leader.expect("somebody leads");
    let frozen = Dev::members(&place)[leader];
    signal("STOP", frozen);
    // Who asks a member that is awake waits for the change of leader alone.
    let other = format!("ledger/member-{}", (leader + 1) % 4);
    let words = |key| ["--dir", "ledger", "--key", key];
    thread::scope(|scope| {
        // Keys differ in the member that they begin with.
        let keys = ["a", "b", "c", "d"].map(|key| {
            let (place, words) = (&place, words(key));
            scope.spawn(move || submit(place, &words))
        });
        let change = submit(&place, &["--dir", &other]);
        for key in keys {
            let took = key.join().expect("it is answered");
            eprintln!("leader frozen: {took:?}, at a member that is awake {change:?}");
            assert!(took <= change + MOST, "{took:?}, else {change:?}");
        }
    });
    // A member that stands still would not notice that `dev` ends.
    signal("CONT", frozen);
}

#[test]
fn executed_at_one_member_ends_with_one_copy_on_the_chain() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let words = ["submit", "--dir", "ledger/member-1", "--wait", "executed"];
    let genesis = ["--genesis", "ledger/genesis.json", "--timeout", "5"];
    let told = place.json(&[&words[..], &genesis, &["put", "a", "b"]].concat());
    assert_eq!(told["persistence"], "durable", "{told}");
    submit(&place, &["--dir", "ledger"]);
    let tip = place.agree(&["--dir", "ledger"], 4).0;
    let first = told["height"].as_u64().expect("a height");
    let mut copies = 0;
    for height in first..=tip {
        let block = place.json(&["block", &height.to_string(), "--dir", "ledger"]);
        let held = block["transactions"].as_array().expect("a list").iter();
        let is_it = |one: &&Value| {
            (&one["client"], &one["sequence"]) == (&told["client"], &told["sequence"])
        };
        copies += held.filter(is_it).count();
    }
    assert_eq!(copies, 1);
}
