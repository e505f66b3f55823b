//! Puts that a program makes at the same time. The command line has no such calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use consortium::blocks::{SignedGroup, codec};
use serde_json::{Value, json};

use crate::client::calls::{create_space, put, read};
use crate::client::liar::{Liar, fetch};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const PUTS: usize = 64;

#[test]
fn all_clients_behave_alike() {
    Topic::new(&["--members", "1"]).check(rows![
        concurrent_puts_share_requests,
        a_rejected_put_does_not_fail_its_neighbours,
        the_proof_of_a_put_does_not_show_its_neighbours,
        a_member_that_takes_one_signature_in_a_request_executes_each_put_once,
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
    // The Rust client signs concurrent calls together, as its documentation says.
    if scene.is_command_line() || scene.name == "rust" {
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

fn a_member_that_takes_one_signature_in_a_request_executes_each_put_once(scene: &mut Scene<'_>) {
    if scene.is_command_line() {
        return;
    }
    // Like an earlier release, this member calls anything but one signed group malformed.
    let spoil = |mut body: Vec<u8>| {
        if codec::decode::<SignedGroup>(&body, body.len()).is_err() {
            body.pop();
        }
        body
    };
    let member = Liar::submitting(&scene.members[0], spoil, |_, line| line.to_owned());
    scene.connect_only_to(member.url());
    let before = scene.settle();
    // The second bundle is still in flight when the first is refused.
    let keys = keys(scene, "old", PUTS + 2);
    assert_eq!(put_all(scene, &keys), successes(keys.len()));
    assert_eq!(scene.settle() - before, keys.len() as u64);
}
