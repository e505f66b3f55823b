//! Clients that submit while a member is frozen, whatever its place in their list.
//!
//! Source: `docs/use/write-a-client.md`. In: signals, words. Out: what is answered.
//! Holds: each submission is a process of its own, which knows nothing of the one before.
//! Elsewhere: faults under load (`chaos.rs`), how long it takes, on a paused clock
//! (`client::tests::slow`).

use std::thread;

use crate::support::{Dev, Frozen, Place};
use consortium_testing::tiered;
use serde_json::Value;

/// Submits by a process of its own, which must be answered.
fn submit(place: &Place, words: &[&str]) {
    place.done(&[&["submit"], words, &["put", "a", "b"]].concat());
}

/// Each member's part, in the order of the list.
fn roles(place: &Place) -> Vec<String> {
    let status = place.json(&["status", "--dir", "ledger"]);
    let members = status["members"].as_array().expect("a list").iter();
    let roles = members.map(|member| member["role"].as_str().unwrap_or("-").to_owned());
    roles.collect()
}

#[test]
#[ignore = "long: a variation of a frozen leader"]
fn a_submission_is_answered_whichever_follower_is_frozen() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    for (pid, role) in Dev::members(&place).into_iter().zip(roles(&place)) {
        if role == "leader" {
            continue;
        }
        let _frozen = Frozen::new(pid);
        for &wait in tiered(&["durable"][..], &["ordered", "executed", "durable"]) {
            submit(&place, &["--dir", "ledger", "--wait", wait]);
        }
    }
}

#[test]
fn submissions_are_answered_while_the_leader_is_frozen() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    let leader = place.until("a leader", || {
        roles(&place).iter().position(|role| role == "leader")
    });
    let _frozen = Frozen::new(Dev::members(&place)[leader]);
    thread::scope(|scope| {
        // Keys differ in the member that they begin with.
        for key in ["a", "b", "c", "d"] {
            let place = &place;
            scope.spawn(move || submit(place, &["--dir", "ledger", "--key", key]));
        }
    });
}

#[test]
#[ignore = "long: a variation of a frozen leader"]
fn executed_at_one_member_ends_with_one_copy_on_the_chain() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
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
