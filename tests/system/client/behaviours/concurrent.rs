//! Puts that a program makes at the same time. The command line has no such calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use crate::client::calls::{create_space, put, read};
use crate::client::liar::{Handling, Liar, fetch, submit_together};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const PUTS: usize = 64;

#[test]
fn all_clients_behave_alike() {
    Topic::new("--members 1")
        .quick_with(&["python"])
        .check(rows![
            concurrent_puts_share_requests,
            a_rejected_put_does_not_fail_its_neighbours,
            the_proof_of_a_put_does_not_show_its_neighbours,
            puts_that_an_overloaded_member_refuses_are_sent_again_and_execute_once,
            only_the_puts_that_a_member_had_no_room_for_are_sent_again,
        ]);
}

fn keys(scene: &Scene<'_>, directory: &str, count: usize) -> Vec<String> {
    let key = |number| scene.key(&format!("{directory}/{number}/name"));
    (0..count).map(key).collect()
}

/// Puts all `keys` at once, and returns the kind of each put's error, or null.
fn put_all(scene: &mut Scene<'_>, keys: &[String]) -> Value {
    scene.ok(&json!({ "call": "put_all", "keys": keys, "value": "1" }))
}

fn successes(count: usize) -> Value {
    vec![Value::Null; count].into()
}

fn concurrent_puts_share_requests(scene: &mut Scene<'_>) {
    if scene.is_command_line() {
        return;
    }
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let count = move |path: &str| {
        counted.fetch_add(1, Ordering::Relaxed);
        path.to_owned()
    };
    let member = Liar::new(&scene.members[0], count, |_, line| line.to_owned());
    scene.connect_only_to(member.url());
    let keys = keys(scene, "shared", PUTS);
    assert_eq!(put_all(scene, &keys), successes(PUTS));
    // Three are enough, but a client repeats slow requests on a busy machine.
    let requests = requests.load(Ordering::Relaxed);
    assert!(requests <= PUTS / 4, "{requests} requests");
}

fn a_rejected_put_does_not_fail_its_neighbours(scene: &mut Scene<'_>) {
    if scene.is_command_line() {
        return;
    }
    scene.sign_as_client_of("member-0", "owner");
    let mut keys = keys(scene, "mixed", 5);
    scene.ok(&create_space(&keys[1], &json!({ "mode": "once" })));
    scene.ok(&put(&keys[1], "first"));
    // This key is too long for the ledger.
    keys[3] += &"k".repeat(2000);
    let expected = json!([null, "rejected", null, "failed", null]);
    assert_eq!(put_all(scene, &keys), expected);
    for (at, value) in [(0, "1"), (1, "first"), (2, "1"), (4, "1")] {
        assert_eq!(scene.ok(&read("get", &keys[at])), value);
    }
}

fn the_proof_of_a_put_does_not_show_its_neighbours(scene: &mut Scene<'_>) {
    if scene.is_command_line() {
        return;
    }
    let (keys, first) = (keys(scene, "apart", 3), scene.settle());
    assert_eq!(put_all(scene, &keys), successes(3));
    for sequence in first..first + 3 {
        let path = format!("/v1/receipts?sequences={sequence}");
        let proof = fetch(&scene.members[0], &path).to_string();
        let shown = keys.iter().filter(|it| proof.contains(&hex::encode(it)));
        assert_eq!(shown.count(), 1, "{proof}");
    }
}

fn overload(status: u16, code: &str) -> Value {
    json!({ "status": status, "code": code, "message": "later", "help": "", "retry_after_ms": 10 })
}

fn puts_that_an_overloaded_member_refuses_are_sent_again_and_execute_once(scene: &mut Scene<'_>) {
    if scene.is_command_line() {
        return;
    }
    let submissions = Arc::new(AtomicUsize::new(0));
    let (counted, real) = (Arc::clone(&submissions), scene.members[0].clone());
    let refuse = move |body: Vec<u8>| match counted.fetch_add(1, Ordering::Relaxed) {
        0 => Handling::Respond(overload(429, "busy")),
        1 => Handling::Respond(overload(503, "not_ready")),
        // A member that shuts down can refuse transactions that it has already passed on.
        2 => {
            submit_together(&real, &[body]);
            Handling::Respond(overload(503, "closing"))
        }
        _ => Handling::Forward(body),
    };
    let member = Liar::intercepting(&scene.members[0], refuse);
    scene.connect_only_to(member.url());
    let (keys, before) = (keys(scene, "refused", 8), scene.settle());
    assert_eq!(put_all(scene, &keys), successes(keys.len()));
    assert!(submissions.load(Ordering::Relaxed) > 3);
    assert_eq!(scene.settle() - before, keys.len() as u64);
}

/// Splits the body of a submission into its encoded groups.
fn groups_in(mut body: &[u8]) -> Vec<&[u8]> {
    let mut groups = Vec::new();
    while !body.is_empty() {
        // A group consists of a key, a length, the transactions and a signature.
        let length = u64::from_le_bytes(body[32..40].try_into().expect("eight bytes"));
        let (group, rest) = body.split_at(32 + 8 + length as usize + 64);
        groups.push(group);
        body = rest;
    }
    groups
}

fn only_the_puts_that_a_member_had_no_room_for_are_sent_again(scene: &mut Scene<'_>) {
    /// The member takes only the first puts of a bundle. A client that repeated those would never
    /// get further.
    const ROOM: usize = 12;
    if scene.is_command_line() {
        return;
    }
    let refusals = Arc::new(AtomicUsize::new(0));
    let (counted, real) = (Arc::clone(&refusals), scene.members[0].clone());
    let accept_some = move |body: Vec<u8>| {
        let groups = groups_in(&body);
        let (accepted, refused) = groups.split_at(ROOM.min(groups.len()));
        counted.fetch_add(refused.len(), Ordering::Relaxed);
        let mut response = submit_together(&real, &[accepted.concat()]).remove(0);
        let entries = response["transactions"].as_array_mut().expect("a list");
        entries.extend(refused.iter().map(|group| {
            // The sequence number follows the key, the length and the number of transactions.
            let sequence = u64::from_le_bytes(group[48..56].try_into().expect("eight bytes"));
            let client = hex::encode(&group[..32]);
            json!({ "client": client, "sequence": sequence, "error": overload(429, "busy") })
        }));
        Handling::Respond(response)
    };
    let member = Liar::intercepting(&scene.members[0], accept_some);
    scene.connect_only_to(member.url());
    let (keys, before) = (keys(scene, "partly", 3 * ROOM), scene.settle());
    assert_eq!(put_all(scene, &keys), successes(keys.len()));
    assert!(refusals.load(Ordering::Relaxed) > 0);
    assert_eq!(scene.settle() - before, keys.len() as u64);
}
