//! Clients that submit while the leader is frozen, whatever its place in their list.
//!
//! Source: `docs/use/write-a-client.md`. In: signals, words. Out: what is answered.
//! Holds: each submission is a process of its own, which knows nothing of the one before.
//! Elsewhere: faults under load (`chaos.rs`), how long it takes, on a paused clock
//! (`client::tests::slow`).

use std::thread;

use crate::support::{Dev, Frozen, Place};

/// Each member's part, in the order of the list.
fn roles(place: &Place) -> Vec<String> {
    let status = place.json("status --dir ledger");
    let members = status["members"].as_array().expect("a list").iter();
    let roles = members.map(|member| member["role"].as_str().unwrap_or("-").to_owned());
    roles.collect()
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
            scope.spawn(move || place.done(&format!("submit --dir ledger --key {key} put a b")));
        }
    });
}
