//! The check that every operation passes before it is signed (`docs/use/safeguards.md`).

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use consortium::application::kv;
use serde_json::{Value, json};

use super::editions::assert_fails;
use super::private_fields::exchange;
use crate::client::calls::{accept, create_space, propose, put, read, submit, with, write};
use crate::client::liar::{Liar, fetch};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};
use crate::support::Running;

/// A name or value that must never reach a member.
const SECRET: &str = "zeppelin";
const BIDS: &str = "_private/alice/Bids/";

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::new("--names alice,mallory")
        .quick_with(&["python", "javascript"])
        .then(rows![
            an_agreement_fails_after_its_space_has_changed,
            a_key_outside_every_space_is_written_on_a_scratch_pad,
        ]);

    let protected = scratch_pad.prepare(create_spaces);
    protected.prepare(stream_to_new_spaces).check(rows![
        a_value_outside_every_space_is_never_sent,
        a_key_outside_every_space_is_named_only_if_it_is_stored,
        a_hidden_name_is_never_sent,
        a_space_that_was_just_created_gets_no_plain_value,
        a_replaced_space_is_noticed_whatever_its_prefix,
        an_acceptance_does_not_restore_an_erased_value,
        a_write_does_not_read_the_spaces_of_other_members,
    ]);
}

#[test]
fn only_a_ledger_that_admits_any_key_is_a_scratch_pad() {
    Topic::new("--names alice --format 7 --clients members")
        .quick_with(&["cli"])
        .check(rows![a_value_needs_a_space]);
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
    let many = (0..60).map(|number| format!("mallory/{number:02}/"));
    let lines = many.map(|prefix| creation(&prefix, &json!({ "forgettable": true })));
    scene.place.feed(
        "submit - --dir=ledger --as=mallory",
        &String::from_iter(lines),
    );
    scene.settle();
}

/// `submit -` notices a new space before its next line, regardless of how it was created.
fn stream_to_new_spaces(scene: &mut Scene<'_>) {
    let mut command = scene.place.program("submit - --dir=ledger --as=alice");
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = Running(command.spawn().expect("it starts"));
    let mut input = child.0.stdin.take().expect("piped");
    let mut results = BufReader::new(child.0.stdout.take().expect("piped")).lines();
    writeln!(input, "put stock/first 1").expect("it reads");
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
pub(super) fn refused(scene: &mut Scene<'_>, call: &Value, reason: &str) {
    let message = scene.fails(call, "failed");
    assert!(message.contains(reason), "{call}: {message}");
}

fn a_key_outside_every_space_is_written_on_a_scratch_pad(scene: &mut Scene<'_>) {
    scene.ok(&write("entries.write", &scene.key("loose"), "1"));
}

fn a_value_needs_a_space(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    let call = write("entries.write", &scene.key("notes/1"), SECRET);
    assert_nothing_is_sent(scene, |scene| {
        assert_fails(scene, &call, "failed", "undeclared");
    });

    // A client notices a space that is newer than its last refusal.
    scene.fails(&write("entries.write", &scene.key("more/1"), "1"), "failed");
    scene.ok(&create_space(&scene.key("more/"), &json!({})));
    scene.ok(&write("entries.write", &scene.key("more/1"), "1"));
}

fn a_value_outside_every_space_is_never_sent(scene: &mut Scene<'_>) {
    assert_nothing_is_sent(scene, |scene| {
        let key = format!("People/{SECRET}");
        let condition = json!({ "if": [[key, SECRET]] });
        for call in [
            write("put", &key, SECRET),
            write("put", &scene.key("loose"), SECRET),
            write("entries.write", &format!("/{BIDS}{SECRET}"), SECRET),
            with(put(&key, SECRET), &json!({ "id": scene.key("outside") })),
            write("cas", &key, SECRET),
            write("dry_run", &key, SECRET),
            with(write("transact", "stock/1", "1"), &condition),
            propose("mallory", &json!([[key, SECRET]])),
        ] {
            refused(scene, &call, "lies in no space");
        }
    });
}

fn a_key_outside_every_space_is_named_only_if_it_is_stored(scene: &mut Scene<'_>) {
    assert_nothing_is_sent(scene, |scene| {
        let key = format!("_Private/alice/Bids/{SECRET}");
        let condition = json!({ "if": [[format!("private/alice/Bids/{SECRET}"), 1]] });
        for call in [
            read("delete", &key),
            read("forget", &key),
            with(write("transact", "stock/1", "1"), &condition),
        ] {
            scene.fails(&call, "failed");
        }
    });

    // The key was written on the scratch pad, and a retry finds the entry of its deletion.
    let key = scene.key("loose");
    let deletion = with(read("entries.delete", &key), &json!({ "id": key }));
    scene.ok(&deletion);
    scene.ok(&deletion);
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
    let new = scene.key("new/1");
    scene.ok(&create_space(&scene.key("new/"), &settings));
    if scene.is_command_line() {
        scene.ok(&write("put", &new, SECRET));
        return;
    }
    let named = with(put(&new, SECRET), &json!({ "id": new }));
    refused(scene, &named, "forgettable");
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

fn an_agreement_fails_after_its_space_has_changed(scene: &mut Scene<'_>) {
    let key = scene.key("offers/1");
    scene.sign_as_client_of("alice", "owner");
    scene.ok(&put(&key, "price 100"));
    let order = propose("mallory", &json!([[scene.key("order"), "as offered"]]));
    let id = scene.ok(&with(order, &json!({ "if": [[key, 1]] })));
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

    // Some clients foresee the ledger's answer, and send nothing.
    let reply = scene.call(&accept(&ids[1]));
    let message = reply["message"].as_str().unwrap_or_default();
    assert!(message.contains("erased"), "{reply}");
    assert_eq!(
        scene.ok(&read("entries.read", &erased))["content"],
        "forgotten"
    );
}

fn a_write_does_not_read_the_spaces_of_other_members(scene: &mut Scene<'_>) {
    let traffic = traffic(scene, |scene| {
        scene.ok(&write("transact", "stock/1", "1"));
    });
    assert!(traffic.contains("\"stock/\"") && !traffic.contains("\"mallory/40/\""));
    scene.ok(&write("put_forgettable", "mallory/59/1", SECRET));
}
