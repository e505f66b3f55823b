//! A retry is recognised after a change of keys, a closing and a restore, or is refused safely.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::safeguards::refused;
use crate::client::calls::{create_space, propose, read, with, write};
use crate::client::liar::Liar;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

/// Parts of the messages of `already_executed`, `conflict` and `id_in_use`.
const SUCCEEDED: &str = "has already succeeded";
const CONFLICT: &str = "another operation";
const IN_USE: &str = "cannot tell whether";

#[test]
fn a_retry_survives_a_new_key_and_a_closing() {
    Topic::new("")
        .quick_with(&[])
        .prepare(set_up_member)
        .check(rows![
            a_retry_with_a_new_key_gets_the_first_result,
            a_write_that_was_denied_for_its_revoked_key_executes_with_the_new_one,
            a_forgettable_retry_succeeds_after_its_prefix_is_closed,
        ]);
}

#[test]
#[ignore = "long: restores a ledger three times"]
fn a_retry_survives_restores_and_a_new_key() {
    Topic::new("--members 1")
        .quick_with(&[])
        .prepare(set_up_member)
        .then(rows![
            each_kind_of_write_executes,
            one_of_two_agreements_executes,
        ])
        .restore("first")
        .then(rows![
            a_successor_recognises_every_retry,
            a_proposal_without_its_result_succeeds_only_while_its_agreement_is_open,
        ])
        .restore("second")
        .then(rows![
            a_second_successor_recognises_every_retry,
            the_owner_replaces_its_key,
        ])
        .restore("third")
        .check(rows![
            a_successor_recognises_the_retries_of_a_replaced_key,
            a_retry_that_cannot_be_compared_is_refused_safely,
        ]);
}

fn set_up_member(scene: &mut Scene<'_>) {
    scene.run("reading-key announce --as member-0");
    scene.run("space create plain/ --writers everybody --as member-0");
}

fn plain(scene: &Scene<'_>, rest: &str) -> String {
    format!("plain/{}", scene.key(rest))
}

/// Returns a call that sets `key` to "new", and has that key as its id.
fn named(call: &str, key: &str) -> Value {
    with(write(call, key, "new"), &json!({ "id": key }))
}

/// Returns a proposal that has its key as its id.
fn named_proposal(scene: &Scene<'_>, rest: &str) -> Value {
    let key = plain(scene, rest);
    let proposal = propose("member-0", &json!([[key, "1"]]));
    with(proposal, &json!({ "id": key }))
}

fn private(scene: &Scene<'_>, rest: &str) -> String {
    format!("_private/member-0/{}", scene.key(rest))
}

fn forgettable_write(scene: &Scene<'_>) -> Value {
    named("put_forgettable", &scene.key("people/1"))
}

/// Returns a plain write, and the confidential ones. A new epoch overtakes the last of them.
fn other_writes(scene: &Scene<'_>) -> Vec<Value> {
    let change = |rest| {
        with(
            named("cas", &private(scene, rest)),
            &json!({ "old": "old" }),
        )
    };
    vec![
        named("put", &plain(scene, "plain")),
        named("put", &private(scene, "prices/1")),
        change("prices/2"),
        named("put", &private(scene, "claims/1")),
        change("claims/2"),
        named("put", &private(scene, "prices/overtaken")),
    ]
}

fn all_writes(scene: &Scene<'_>) -> Vec<Value> {
    [vec![forgettable_write(scene)], other_writes(scene)].concat()
}

fn with_other_value(call: Value) -> Value {
    with(call, &json!({ "value": "other" }))
}

/// Checks that `call` gets its first result, or learns that it has succeeded.
#[track_caller]
fn is_recognised(scene: &mut Scene<'_>, call: &Value) {
    let reply = scene.call(call);
    let message = reply["message"].as_str();
    assert!(
        message.is_none_or(|message| message.contains(SUCCEEDED)),
        "{call}: {reply}"
    );
}

#[track_caller]
fn has_executed_once(scene: &mut Scene<'_>, call: &Value) {
    scene.settle();
    let history = scene.ok(&read("history", call["key"].as_str().expect("a key")));
    let expected = 1 + usize::from(call["old"].is_string());
    assert_eq!(history.as_array().map(Vec::len), Some(expected), "{call}");
}

fn each_kind_of_write_executes(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let people = scene.key("people/");
    scene.run(&format!(
        "space create {people} --writers everybody --forgettable"
    ));
    for (space, is_forgettable) in [("prices/", false), ("claims/", true)] {
        let space = private(scene, space);
        let settings = json!({ "readers": [], "forgettable": is_forgettable });
        scene.ok(&create_space(&space, &settings));
        scene.settle();
        scene.ok(&write("put", &format!("{space}2"), "old"));
    }

    let mut calls = all_writes(scene);
    let overtaken = calls.pop().expect("a write");
    for call in &calls {
        scene.ok(call);
    }

    // The space starts a new epoch while the last write is on its way.
    let change = format!(
        "space change {} --add-readers member-0 --from-now --key {} --dir ledger",
        private(scene, "prices/"),
        scene.signer
    );
    let change = scene.place.program(&change);
    let change = Arc::new(Mutex::new(Some(change)));
    let pending = Arc::clone(&change);
    let overtake = move |body: Vec<u8>| {
        let mut pending = pending.lock().expect("no thread panics");
        if String::from_utf8_lossy(&body).contains("overtaken")
            && let Some(mut change) = pending.take()
        {
            assert!(change.output().expect("it runs").status.success());
        }
        body
    };
    let relay = Liar::submitting(&scene.members[0], overtake, |_, line| line.to_owned());
    scene.settle();
    scene.connect_only_to(relay.url());
    scene.ok(&overtaken);
    assert!(change.lock().expect("no thread panics").is_none());
    scene.connect_to_all();
}

fn one_of_two_agreements_executes(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    scene.ok(&named_proposal(scene, "open"));
    let agreement = scene.ok(&named_proposal(scene, "executed"));
    let agreement = agreement.as_str().expect("an id");
    scene.run(&format!("agreement accept {agreement} --as member-0"));
}

fn the_owner_replaces_its_key(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    let name = scene.signer.clone();
    scene.sign_as("heir");
    let client = |words: &[&str]| {
        let start = ["--dir", "ledger/member-0", "client"];
        scene.place.done(&[&start[..], words].concat())
    };

    let consent = client(&["consent", &format!("member-0/{name}"), &scene.signer]);
    client(&["replace", &name, consent.trim()]);
    scene.settle();
}

fn a_retry_with_a_new_key_gets_the_first_result(scene: &mut Scene<'_>) {
    each_kind_of_write_executes(scene);
    let proposal = named_proposal(scene, "deal");
    let agreement = scene.ok(&proposal);

    the_owner_replaces_its_key(scene);
    scene.move_to_home("heir");
    assert_eq!(scene.ok(&proposal), agreement);
    for call in all_writes(scene) {
        scene.ok(&call);
        refused(scene, &with_other_value(call.clone()), CONFLICT);
        has_executed_once(scene, &call);
    }

    // A forgotten value cannot be compared, and must not come back.
    let key = scene.key("people/1");
    scene.run(&format!("forget {key} --as member-0"));
    scene.ok(&forgettable_write(scene));
    scene.fails(&read("get_forgettable", &key), "failed");
    let unused = named("put", &plain(scene, "unused"));
    scene.ok(&unused);
    has_executed_once(scene, &unused);
}

fn a_write_that_was_denied_for_its_revoked_key_executes_with_the_new_one(scene: &mut Scene<'_>) {
    let writer = scene.sign_as_client_of("member-0", "leaked");
    let name = scene.signer.clone();
    let space = scene.key("orders/");
    scene.run(&format!("space create {space} --writers {writer}"));
    let [early, late] = ["early", "late"].map(|key| named("put", &format!("{space}{key}")));
    scene.ok(&early);
    scene.run(&format!("client revoke {name} --as member-0"));
    scene.fails(&late, "rejected");

    scene.sign_as("fresh");
    scene.run(&format!("client add {name} {} --as member-0", scene.signer));
    for call in [early, late] {
        scene.ok(&call);
        has_executed_once(scene, &call);
    }
}

fn a_forgettable_retry_succeeds_after_its_prefix_is_closed(scene: &mut Scene<'_>) {
    let space = scene.key("year/");
    scene.run(&format!(
        "space create {space} --writers everybody --forgettable"
    ));
    let call = named("put_forgettable", &format!("{space}1"));
    scene.ok(&call);
    scene.run(&format!("space close {space} --archive books"));

    is_recognised(scene, &call);
    scene.move_to_home("later");
    is_recognised(scene, &call);

    scene.run(&format!("forget {space}1 --as member-0"));
    is_recognised(scene, &call);
}

fn a_successor_recognises_every_retry(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    for call in all_writes(scene) {
        is_recognised(scene, &call);
    }
    for call in all_writes(scene) {
        refused(scene, &with_other_value(call), CONFLICT);
    }

    scene.move_to_home("first");
    for call in all_writes(scene) {
        is_recognised(scene, &call);
        has_executed_once(scene, &call);
    }
}

fn a_proposal_without_its_result_succeeds_only_while_its_agreement_is_open(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    let executed = named_proposal(scene, "executed");
    if scene.is_command_line() {
        refused(scene, &executed, "agreement_not_open");
    } else {
        let reply = scene.call(&executed);
        assert_eq!(reply["code"], "already_executed", "{reply}");
    }

    // The Rust driver only submits the operation, and does not look for the agreement.
    if scene.name != "rust" {
        let agreement = scene.ok(&named_proposal(scene, "open"));
        let agreement = agreement.as_str().expect("an id");
        scene.run(&format!("agreement reject {agreement} --as member-0"));
    }
}

/// The genesis file names only the last predecessor, so the client cannot derive the first salt.
fn a_second_successor_recognises_every_retry(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    is_recognised(scene, &forgettable_write(scene));

    scene.move_to_home("second");
    for call in all_writes(scene) {
        is_recognised(scene, &call);
        has_executed_once(scene, &call);
    }
}

fn a_successor_recognises_the_retries_of_a_replaced_key(scene: &mut Scene<'_>) {
    scene.sign_as("heir");
    scene.move_to_home("third");
    for call in all_writes(scene) {
        is_recognised(scene, &call);
        refused(scene, &with_other_value(call.clone()), CONFLICT);
        has_executed_once(scene, &call);
    }

    let unused = named("put", &plain(scene, "unused"));
    scene.ok(&unused);
    has_executed_once(scene, &unused);
}

/// The client looks for the first attempt only among the eight newest versions of the key.
fn a_retry_that_cannot_be_compared_is_refused_safely(scene: &mut Scene<'_>) {
    scene.sign_as("heir");
    let key = scene.key("people/1");
    for _ in 0..8 {
        scene.ok(&write("put_forgettable", &key, "later"));
    }
    scene.settle();

    let history = scene.ok(&read("history", &key));
    refused(scene, &forgettable_write(scene), IN_USE);
    assert_eq!(scene.ok(&read("history", &key)), history);
}
