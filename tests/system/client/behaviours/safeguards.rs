//! The check that every operation passes before it is signed (`docs/use/safeguards.md`).

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use consortium::application::{kv, records};
use serde_json::{Value, json};

use super::private_fields::exchange;
use crate::client::calls::{
    accept, create_space, propose, put, read, submit, transact, with, write,
};
use crate::client::liar::{Liar, fetch};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};
use crate::support::Running;

/// A name or value that must never reach a member.
const SECRET: &str = "zeppelin";
const BIDS: &str = "_private/alice/Bids/";

#[test]
fn all_clients_behave_alike() {
    let topic = Topic::new(&["--names", "alice,mallory"]);
    let topic = topic.prepare(create_spaces).prepare(stream_to_new_spaces);
    topic.check(rows![
        a_near_miss_is_refused_with_the_key_that_was_meant,
        an_option_allows_a_near_miss,
        a_look_alike_space_does_not_block_a_prefix_that_is_in_use,
        a_hidden_name_is_never_sent,
        a_space_that_was_just_created_gets_no_plain_value,
        a_replaced_space_is_noticed_whatever_its_prefix,
        an_agreement_fails_after_its_space_has_changed,
        an_acceptance_does_not_restore_an_erased_value,
        a_write_does_not_read_the_spaces_of_other_members,
    ]);
}

#[test]
fn all_clients_behave_alike_before_format_4() {
    let topic = Topic::new(&["--names", "alice,mallory", "--format", "3"]);
    let topic = topic.prepare(|scene| {
        scene.run("space create stock/ --writers everybody --as alice");
        scene.run("space create people/ --writers everybody --forgettable --as alice");
    });
    topic.check(rows![
        an_agreement_on_a_version_that_can_repeat_gets_a_warning,
        an_agreement_in_a_confidential_space_gets_a_warning,
        a_forgettable_write_is_repeated_with_its_id_after_the_upgrade,
    ]);
}

#[test]
fn all_clients_behave_alike_before_format_3() {
    let topic = Topic::new(&["--members", "1", "--format", "2"]);
    topic.check(rows![a_plain_value_under_private_gets_a_warning]);
}

fn creation(prefix: &str, settings: &Value) -> String {
    let space = json!({ "prefix": prefix, "writers": ["everybody"] });
    format!("{}\n", json!({ "create_space": with(space, settings) }))
}

fn create_spaces(scene: &mut Scene<'_>) {
    scene.run("space create people/ --writers everybody --forgettable --as alice");
    scene.run("space create stock/ --writers everybody --as alice");
    scene.run(&format!(
        "space create {BIDS} --writers alice --readers alice --hide-keys --as alice"
    ));
    scene.ok(&put("orders/0", "in use"));
    let many = (0..60).map(|number| format!("mallory/{number:02}/"));
    let prefixes = many.chain(["Orders/", "Stock/", "Alice/"].map(String::from));
    let lines = prefixes.map(|prefix| creation(&prefix, &json!({ "forgettable": true })));
    let lines = String::from_iter(lines.chain([creation("/_private/", &json!({}))]));
    let (place, words) = (scene.place, ["submit", "-", "--dir=ledger", "--as=mallory"]);
    fs::write(place.path("lines"), lines).expect("written");
    let input = File::open(place.path("lines")).expect("a file");
    let output = place.program(&words).stdin(input).output();
    assert!(output.expect("it runs").status.success());
    scene.settle();
}

/// `submit -` notices a new space before its next line, regardless of how it was created.
fn stream_to_new_spaces(scene: &mut Scene<'_>) {
    let mut command = scene
        .place
        .program(&["submit", "-", "--dir=ledger", "--as=alice"]);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = Running(command.spawn().expect("it starts"));
    let mut input = child.0.stdin.take().expect("piped");
    let mut results = BufReader::new(child.0.stdout.take().expect("piped")).lines();
    writeln!(input, "put first 1").expect("it reads");
    results.next().expect("a result").expect("text");
    scene.run("space create other/ --writers alice --forgettable --as alice");
    let mut lines = format!("put other/1 {SECRET}\n");
    let rules = json!([{ "message": "always", "expression": "true" }]);
    for (prefix, settings) in [
        ("ruled/", json!({ "forgettable": true, "rules": rules })),
        ("evicted/", json!({ "forgettable": true, "evict": true })),
    ] {
        lines += &format!("{}put {prefix}1 {SECRET}\n", creation(prefix, &settings));
    }
    input.write_all(lines.as_bytes()).expect("it reads");
    drop(input);
    assert_eq!(results.count(), 5);
    assert!(child.0.wait().expect("it ends").success());
    scene.settle();
    for key in ["other/1", "ruled/1", "evicted/1"] {
        assert_eq!(scene.ok(&read("get_forgettable", key)), SECRET);
    }
}

/// Runs `calls` through a proxy, and returns the paths of their requests with the responses.
fn traffic(scene: &mut Scene<'_>, calls: impl FnOnce(&mut Scene<'_>)) -> String {
    let log = Arc::new(Mutex::new(String::new()));
    let written = Arc::clone(&log);
    let proxy = Liar::new(&scene.members[0], str::to_owned, move |path, line| {
        *written.lock().expect("no thread panics") += &exchange(path, line);
        line.to_owned()
    });
    scene.connect_only_to(proxy.url());
    calls(scene);
    scene.connect_to_all();
    log.lock().expect("no thread panics").clone()
}

/// Asserts that `calls` submit nothing, and ask for nothing that contains the secret.
fn assert_nothing_is_sent(scene: &mut Scene<'_>, calls: impl FnOnce(&mut Scene<'_>)) {
    let traffic = traffic(scene, calls);
    for text in [
        SECRET,
        &hex::encode(SECRET),
        "/v1/transactions?",
        "/v1/dry-run",
    ] {
        assert!(!traffic.contains(text), "{text}");
    }
}

#[track_caller]
fn refused(scene: &mut Scene<'_>, call: &Value, reason: &str) {
    let message = scene.fails(call, "failed");
    assert!(message.contains(reason), "{call}: {message}");
}

/// Makes a call that must succeed with this warning or with none, and returns its value.
#[track_caller]
fn warns(scene: &mut Scene<'_>, call: &Value, warning: Option<&str>) -> Value {
    let reply = scene.call(call);
    let stderr = reply["stderr"].as_str().expect("text");
    let is_found = stderr.contains(warning.unwrap_or("warning"));
    assert_eq!(is_found, warning.is_some(), "{call}: {reply}");
    assert!(reply.get("ok").is_some(), "{call}: {reply}");
    scene.settle();
    reply["ok"].clone()
}

fn a_near_miss_is_refused_with_the_key_that_was_meant(scene: &mut Scene<'_>) {
    assert_nothing_is_sent(scene, |scene| {
        for (typed, meant) in [
            ("People/", "people/"),
            ("/people/", "people/"),
            ("\u{feff} peo\u{200d}ple /", "people/"),
            ("/_private/alice/Bids/", BIDS),
            ("/_private/alice/other/", "_private/alice/other/"),
            ("Private/alice/bids/", BIDS),
            ("_private/Alice/Bids/", BIDS),
        ] {
            let call = write("put", &format!("{typed}{SECRET}"), SECRET);
            refused(scene, &call, &format!("did you mean '{meant}{SECRET}'?"));
        }
        let key = format!("_Private/alice/Bids/{SECRET}");
        let removal = records::Operation::RemoveSpace(key.clone().into()).to_bytes();
        for call in [
            with(put(&key, "1"), &json!({ "id": scene.key("near") })),
            write("cas", &key, "1"),
            write("dry_run", &key, "1"),
            read("delete", &key),
            read("forget", &key),
            json!({ "call": "submit", "operation": hex::encode(removal.expect("in bounds")) }),
            with(write("transact", "a", "1"), &json!({ "if": [[key, 1]] })),
            propose("mallory", &json!([[key, "1"]])),
        ] {
            refused(scene, &call, "nearly matches the confidential space");
        }
    });
    warns(scene, &write("put", "peoples/1", "public"), None);
}

fn an_option_allows_a_near_miss(scene: &mut Scene<'_>) {
    let key = format!("private/alice/Bids/{}", scene.name);
    refused(scene, &write("put", &key, "public"), "nearly matches");
    scene.allows_near_misses = true;
    scene.connect_to_all();
    let flags = json!({ "flags": ["--allow-near-miss"] });
    warns(scene, &with(write("put", &key, "public"), &flags), None);
    assert_eq!(scene.ok(&read("get", &key)), "public");
}

fn a_look_alike_space_does_not_block_a_prefix_that_is_in_use(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    warns(scene, &write("put", "stock/1", "1"), Some("'Stock/'"));
    warns(scene, &write("put", "orders/1", "1"), Some("'Orders/'"));
    warns(scene, &write("put", "alice/1", "1"), Some("'Alice/'"));
    // The next client must find the member's prefix empty too.
    warns(scene, &read("delete", "alice/1"), None);
}

fn a_hidden_name_is_never_sent(scene: &mut Scene<'_>) {
    assert_nothing_is_sent(scene, |scene| {
        let key = format!("{BIDS}{SECRET}");
        refused(scene, &read("forget", &key), "not in a forgettable space");
        scene.fails(&write("put_forgettable", &key, "1"), "failed");
        // The command line has no way to send an encoded operation as it is.
        if !scene.is_command_line() {
            for key in [key.clone(), key.replace("Bids", "Bid")] {
                let key = key.as_bytes();
                refused(
                    scene,
                    &submit(&kv::Operation::Delete { key }),
                    "hidden name",
                );
                refused(scene, &submit(&kv::Operation::Get { key }), "hidden name");
            }
        }
    });
}

fn a_space_that_was_just_created_gets_no_plain_value(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    let settings = json!({ "forgettable": true, "rules": { "always": "true" } });
    let (new, taken) = (scene.key("new/1"), scene.key("taken/1"));
    scene.ok(&put(&taken, "public"));
    scene.ok(&create_space(&scene.key("new/"), &settings));
    if scene.is_command_line() {
        scene.ok(&write("put", &new, SECRET));
        return;
    }
    let named = with(put(&new, SECRET), &json!({ "id": new }));
    refused(scene, &named, "forgettable");
    scene.fails(&create_space(&scene.key("taken/"), &settings), "rejected");
    refused(scene, &put(&taken, SECRET), "does not exist yet");
}

fn a_replaced_space_is_noticed_whatever_its_prefix(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    // The commands below use another home, so the client remembers only what it has seen itself.
    scene.move_to_home("writer");
    for (old, new) in [("a/", "a/x/"), ("b/x/", "b/")] {
        let [old, new] = [old, new].map(|it| format!("_private/alice/{}", scene.key(it)));
        let (key, signer) = (
            format!("{}{SECRET}", (&old).max(&new)),
            scene.signer.clone(),
        );
        let hidden = json!({ "readers": [], "hide_keys": true });
        scene.ok(&create_space(&old, &hidden));
        scene.run(&format!("space remove {old} --key {signer}"));
        scene.run(&format!(
            "space create {new} --writers alice --readers mallory --key {signer}"
        ));
        scene.connect_to_all();
        if old.starts_with(&new) {
            // A first contact through another key does not vouch for the keys of the old space.
            scene.ok(&write("put", &format!("{new}other"), "1"));
        }
        for call in [write("put", &key, "1"), read("delete", &key)] {
            refused(scene, &call, "has replaced the space");
        }
        let mut trust = scene
            .place
            .program(&["space", "trust", &new, "--dir=ledger"]);
        trust.env("CONSORTIUM_HOME", scene.place.path(&scene.home));
        assert!(trust.output().expect("it runs").status.success());
        scene.connect_to_all();
        scene.ok(&write("put", &key.replace(SECRET, "public"), "1"));
    }
}

fn a_forgettable_write_is_repeated_with_its_id_after_the_upgrade(scene: &mut Scene<'_>) {
    let key = format!("people/{}", scene.name);
    let call = write("put_forgettable", &key, "Ann");
    let named = with(call.clone(), &json!({ "id": scene.key("id") }));
    scene.ok(&named);
    let count = scene.settle();
    let (old, new) = (r#""format":3"#.into(), r#""format":4"#.into());
    let upgraded = Liar::replacing(&scene.members[0], old, new);
    scene.connect_only_to(upgraded.url());
    scene.ok(&named);
    assert_eq!(scene.settle(), count);

    // A new write declares its class, which format 3 takes for an ordinary condition.
    scene.ok(&call);
    scene.settle();
    let tail = ["tail", "--dir=ledger", "--from", &count.to_string()];
    assert!(scene.place.done(&tail).contains("_size/4k/kv"));
}

fn an_agreement_fails_after_its_space_has_changed(scene: &mut Scene<'_>) {
    let key = scene.key("offers/1");
    scene.sign_as_client_of("alice", "owner");
    scene.ok(&put(&key, "price 100"));
    let order = propose("mallory", &json!([[scene.key("order"), "as offered"]]));
    let id = warns(scene, &with(order, &json!({ "if": [[key, 1]] })), None);
    scene.ok(&read("delete", &key));
    scene.ok(&create_space(&scene.key("offers/"), &json!({})));
    scene.ok(&put(&scene.key("offers/2"), "price 200"));
    scene.settle();
    let before = fetch(&scene.members[0], "/v1/status")["height"].clone();
    scene.ok(&put(&key, "price 900"));
    scene.settle();
    // The key begins at version 3, and is absent before that instead of `not_kept`.
    let listed = with(
        read("list_at", &scene.key("offers/")),
        &json!({ "at": before }),
    );
    assert_eq!(scene.ok(&listed), json!(["present"]));
    scene.sign_as_client_of("mallory", "partner");
    let message = scene.fails(&accept(&id), "rejected");
    assert!(message.contains("created after the proposal"), "{message}");
}

fn an_acceptance_does_not_restore_an_erased_value(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("mallory", "partner");
    scene.ok(&json!({ "call": "announce" }));
    scene.settle();
    scene.sign_as_client_of("alice", "owner");
    let space = format!("_private/alice/{}", scene.key("claims/"));
    let settings = json!({ "readers": [partner], "forgettable": true });
    scene.ok(&create_space(&space, &settings));

    let (kept, erased) = (format!("{space}kept"), format!("{space}erased"));
    let ids = [&kept, &erased].map(|key| {
        scene.ok(&write("put", key, SECRET));
        let copy = propose(&partner, &json!([[key, SECRET]]));
        scene.ok(&with(copy, &json!({ "if": [[key, 1]] })))
    });
    scene.ok(&read("forget", &erased));
    scene.settle();

    scene.sign_as("partner");
    scene.ok(&accept(&ids[0]));
    refused(scene, &accept(&ids[1]), "has been erased");
}

fn an_agreement_on_a_version_that_can_repeat_gets_a_warning(scene: &mut Scene<'_>) {
    let (loose, reset) = (scene.key("loose"), scene.key("offers/1"));
    let (safe, warning) = (format!("stock/{}", scene.name), Some("can start again"));
    for (key, warning) in [(&safe, None), (&loose, warning), (&reset, warning)] {
        scene.sign_as_client_of("alice", "owner");
        scene.ok(&put(key, "price 100"));
        let order = propose("mallory", &json!([[scene.key("order"), "as offered"]]));
        let id = warns(scene, &with(order, &json!({ "if": [[key, 1]] })), warning);
        if *key == reset {
            scene.ok(&read("delete", key));
            scene.ok(&create_space(&scene.key("offers/"), &json!({})));
            warns(scene, &put(key, "price 900"), None);
        }
        scene.sign_as_client_of("mallory", "partner");
        warns(scene, &accept(&id), warning);
    }
}

fn an_agreement_in_a_confidential_space_gets_a_warning(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("mallory", "partner");
    warns(scene, &json!({ "call": "announce" }), None);
    scene.sign_as_client_of("alice", "owner");
    let space = format!("_private/alice/{}", scene.key("deals/"));
    scene.ok(&create_space(&space, &json!({ "readers": [partner] })));
    let deal = propose(&partner, &json!([[format!("{space}1"), SECRET]]));
    let id = warns(scene, &deal, Some("space is replaced"));
    scene.sign_as("partner");
    warns(scene, &accept(&id), Some("space is replaced"));
}

fn a_write_does_not_read_the_spaces_of_other_members(scene: &mut Scene<'_>) {
    let traffic = traffic(scene, |scene| {
        scene.ok(&transact(&json!([
            ["b/1", "1"],
            ["maps/1", "1"],
            ["z/1", "1"]
        ])));
    });
    assert!(traffic.contains("\"Orders/\"") && !traffic.contains("\"mallory/40/\""));
    let last = write("put", "Mallory/59/1", SECRET);
    refused(scene, &last, "did you mean 'mallory/59/1'?");
    scene.ok(&write("put_forgettable", "mallory/59/1", SECRET));
}

fn a_plain_value_under_private_gets_a_warning(scene: &mut Scene<'_>) {
    let call = with(
        write("put", "_private/1", "1"),
        &json!({ "keyring": false }),
    );
    warns(scene, &call, Some("not encrypted"));
}
