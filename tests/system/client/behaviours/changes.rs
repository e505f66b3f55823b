//! The feed of changes.

use consortium::application::kv;
use serde_json::{Value, json};

use crate::client::calls::{
    accept, changes, create_space, propose, put, read, submit, transact, with, write,
};
use crate::client::drivers::Rust;
use crate::client::liar::{Liar, fetch};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::of_two_or_more().quick_with(&["python"]).then(rows![
        only_successful_writes_are_changes,
        a_feed_resumes_inside_a_transaction,
        a_damaged_or_foreign_position_is_rejected,
        an_eviction_and_a_vote_cause_a_reload,
    ]);
    scratch_pad.check(rows![
        a_forgettable_value_stays_a_digest,
        confidential_changes_are_decrypted_or_unreadable,
    ]);
}

#[test]
#[ignore = "long: variations with a faulty member"]
fn all_clients_behave_alike_with_four_members() {
    Topic::of_four("").quick_with(&[]).check(rows![
        an_agreement_writes_when_it_executes,
        a_member_cannot_omit_a_change,
        the_end_of_a_removal_causes_another_reload,
    ]);
}

/// Checks the next changes against `KIND [KEY] [VALUE] [CAUSE]`, with `~` for the prefix, and
/// returns them. Every field that does not depend on timing must equal that of the Rust client.
#[track_caller]
fn expect(scene: &mut Scene<'_>, from: impl Into<Value>, prefix: &str, lines: &[&str]) -> Value {
    let call = changes(&from.into(), lines.len(), prefix);
    let all = scene.ok(&call);
    let line = |change: &Value| {
        let words = ["kind", "key", "value", "cause"].map(|name| change[name].as_str());
        let words = words.into_iter().flatten().filter(|it| !it.is_empty());
        Vec::from_iter(words).join(" ").replace(prefix, "~")
    };
    let list = all.as_array().expect("a list");
    assert_eq!(Vec::from_iter(list.iter().map(line)), lines);
    if scene.name == "rust" || list.iter().any(|it| it["kind"] == "reload") {
        return all;
    }
    let mut rust = Rust::new(scene.place);
    let mut reference = Scene::new(scene.place, "rust", &mut rust);
    reference.signer.clone_from(&scene.signer);
    reference.connect_to_all();
    let truth = reference.ok(&call);
    for (index, change) in list.iter().enumerate() {
        let fields = truth[index].as_object().expect("an object").iter();
        for (name, value) in fields.filter(|it| it.0 != "problem" && !it.0.ends_with("encoding")) {
            assert_eq!(change[name], *value, "{name} of {change}");
        }
    }
    all
}

fn only_successful_writes_are_changes(scene: &mut Scene<'_>) {
    let owner = scene.sign_as_client_of("member-0", "owner");
    let (from, space, key) = (scene.settle(), scene.key("small/"), scene.key("small/a"));
    let rules = json!({ "rules": { "it is small": "new == null || new < 10" } });
    scene.ok(&create_space(&space, &rules));
    scene.fails(&put(&key, "10"), "rejected");
    scene.ok(&put(&key, "1"));
    scene.fails(&write("cas", &key, "3"), "rejected");
    scene.ok(&submit(&kv::Operation::Get {
        key: key.as_bytes(),
    }));
    let conditional = json!({ "if": [[key, "1"]] });
    scene.ok(&with(write("transact", "elsewhere", "4"), &conditional));
    scene.ok(&with(write("cas", &key, "2"), &json!({ "old": "1" })));
    scene.ok(&read("delete", &key));
    let all = expect(scene, from, &space, &["put ~a 1", "put ~a 2", "delete ~a"]);
    assert_eq!(all[0]["signers"], json!([owner]));
    assert_eq!(all[0]["sequence"], from + 2);
}

fn a_feed_resumes_inside_a_transaction(scene: &mut Scene<'_>) {
    let (from, prefix) = (scene.settle(), scene.key("batch/"));
    let [a, b, c] = ["a", "b", "c"].map(|name| format!("{prefix}{name}"));
    let writes = json!([["first", "0"], [a, "1"], [b, null], [c, ""], ["last", "0"]]);
    scene.ok(&transact(&writes));
    scene.ok(&put(&a, "2"));
    let lines = ["put ~a 1", "delete ~b", "put ~c", "put ~a 2"];
    let all = expect(scene, from, &prefix, &lines);
    for index in 0..3 {
        assert_eq!(all[index]["is_last"], index == 2);
        expect(
            scene,
            all[index]["position"].clone(),
            &prefix,
            &lines[index + 1..],
        );
    }
}

fn a_damaged_or_foreign_position_is_rejected(scene: &mut Scene<'_>) {
    let message = scene.fails(&changes(&json!("0.0@00000000"), 1, ""), "failed");
    assert!(message.contains("another ledger"), "{message}");
    for damaged in ["1.2", "1.2@0000", "1.2rr@00000000", "1@00000000", "\u{661}"] {
        let message = scene.fails(&changes(&json!(damaged), 1, ""), "failed");
        assert!(message.contains("the position of a change"), "{message}");
    }
}

fn an_agreement_writes_when_it_executes(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("member-1", "partner");
    let owner = scene.sign_as_client_of("member-0", "owner");
    let (from, key) = (scene.settle(), scene.key("contract"));
    let answer = |scene: &Scene<'_>, answer: &str, id: &Value| {
        scene.settle();
        let id = id.as_str().expect("an id");
        scene.run(&format!("agreement {answer} {id} --as member-2"));
    };
    scene.ok(&propose(&partner, &json!([["elsewhere", "0"]])));
    let rejected = scene.ok(&propose("member-2", &json!([[key, "1"]])));
    answer(scene, "reject", &rejected);
    let parties = json!({ "parties": [partner, "member-2"] });
    let id = scene.ok(&with(propose("", &json!([[key, "2"]])), &parties));
    answer(scene, "accept", &id);
    scene.sign_as("partner");
    scene.ok(&accept(&id));
    let lines = [
        "proposed", "rejected", "proposed", "accepted", "put ~ 2", "executed",
    ];
    let all = expect(scene, from, &key, &lines);
    assert_eq!(all[1]["agreement"], rejected);
    assert_eq!(all[2]["waiting_for"], parties["parties"]);
    assert_eq!(all[3]["waiting_for"], json!([partner]));
    assert_eq!(all[4]["agreement"], id);
    assert_eq!(all[4]["client"], all[2]["client"]);
    let mut signers = all[4]["signers"].as_array().expect("a list").clone();
    signers.sort_by_key(Value::to_string);
    assert_eq!(signers, [&owner, &partner, "member-2"]);
}

fn a_forgettable_value_stays_a_digest(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let (space, key) = (scene.key("people/"), scene.key("people/1"));
    scene.ok(&create_space(&space, &json!({ "forgettable": true })));
    let from = scene.settle();
    scene.ok(&write("put_forgettable", &key, "Ann"));
    let history = scene.ok(&read("history", &key));
    scene.ok(&read("forget", &key));
    let put = format!("put ~1 {}", history[0].as_str().expect("a digest"));
    assert!(put.contains("forgettable:"), "{put}");
    expect(scene, from, &space, &[&put, "forget ~1"]);
}

fn a_member_cannot_omit_a_change(scene: &mut Scene<'_>) {
    let (from, key) = (scene.settle(), scene.key("complete"));
    scene.ok(&put(&key, "1"));
    scene.ok(&put(&key, "2"));
    scene.settle();
    // Without its data, the first event looks like one that a filter has skipped.
    let liar = Liar::new(&scene.members[0], str::to_owned, move |_, line| {
        let event = line.strip_prefix("data: ").unwrap_or_default();
        let event: Value = serde_json::from_str(event).unwrap_or_default();
        let is_omitted = event["sequence"] == from;
        if is_omitted { "retry: 1" } else { line }.to_owned()
    });
    scene.connect_first_to(liar.url());
    expect(scene, from, &key, &["put ~ 1", "put ~ 2"]);
}

fn confidential_changes_are_decrypted_or_unreadable(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("member-1", "partner");
    scene.ok(&json!({ "call": "announce" }));
    let owner = scene.sign_as_client_of("member-0", "owner");
    let space = format!("_private/member-0/{}", scene.key("deals/"));
    let settings = json!({ "writers": [owner], "readers": [], "hide_keys": true });
    scene.ok(&create_space(&space, &settings));
    let from = scene.settle();
    let [prefix, key, other, absent] = ["a", "a1", "b", "c"].map(|it| format!("{space}{it}"));
    scene.ok(&transact(&json!([[other, "0"], [key, "1"]])));
    scene.ok(&transact(&json!([[key, null], [absent, null]])));
    // Only the client that deleted the absent key can know its name.
    scene.connect_to_all();
    let all = expect(
        scene,
        from,
        &prefix,
        &["put ~1 1", "delete ~1", "unreadable"],
    );
    assert_ne!(all[0]["stored_key"], key);
    assert_eq!(all[0]["stored_key"], all[1]["stored_key"]);
    // A new client has to find the name of the deleted key in its history.
    scene.connect_to_all();
    expect(scene, all[0]["position"].clone(), &prefix, &["delete ~1"]);

    let change = format!("space change {space} --key {}", scene.signer);
    scene.sign_as("partner");
    let all = expect(scene, from, &space, &["unreadable"; 4]);
    let problem = all[0]["problem"].to_string();
    assert!(problem.contains("not a reader"), "{problem}");
    let from = scene.settle();
    scene.run(&format!("{change} --add-readers {partner}"));
    scene.run(&format!("{change} --new-epoch"));
    scene.sign_as("owner");
    let id = scene.ok(&propose(&partner, &json!([[key, "2"]])));
    scene.settle();
    scene.sign_as("partner");
    scene.ok(&accept(&id));
    expect(
        scene,
        from,
        &prefix,
        &["reload ~ grant", "proposed", "put ~1 2"],
    );
}

fn an_eviction_and_a_vote_cause_a_reload(scene: &mut Scene<'_>) {
    let (from, prefix) = (scene.settle(), scene.key("land/"));
    let (space, key) = (format!("{prefix}a/"), format!("{prefix}a/1"));
    scene.ok(&put(&key, "1"));
    for space in [&scene.key("sea/"), &space] {
        scene.run(&format!("space create {space} --writers everybody --evict"));
    }
    scene.ok(&put(&key, "2"));
    scene.run(&format!("space remove {space} --entries --vote"));
    scene.ok(&put(&key, "3"));
    let lines = [
        "put ~a/1 1",
        "reload ~a/ eviction",
        "put ~a/1 2",
        "reload ~ vote",
        "put ~a/1 3",
    ];
    expect(scene, from, &prefix, &lines);
}

fn the_end_of_a_removal_causes_another_reload(scene: &mut Scene<'_>) {
    let (from, key) = (scene.settle(), scene.key("abuse"));
    scene.run("quota remove-data --unnamed");
    scene.ok(&put(&key, "1"));
    scene.settle();
    assert_eq!(fetch(&scene.members[0], "/v1/usage")["removals"], 0);
    let (ended, running) = ("\"removals\":0".into(), "\"removals\":1".into());
    let removing = Liar::replacing(&scene.members[0], ended, running);
    scene.connect_only_to(removing.url());
    let all = expect(scene, from, &key, &["reload ~ vote", "put ~ 1"]);
    assert_eq!(all[1]["is_last"], true);
    // The position remembers the removal, and one member cannot hide its end.
    scene.connect_first_to(removing.url());
    let lines = ["put ~ 1", "reload ~ removal"];
    expect(scene, all[0]["position"].clone(), &key, &lines);
}
