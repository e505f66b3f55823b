//! Records with private fields (`docs/reference/private-fields.md`).
//!
//! The command line, Rust's entries and the bindings encrypt such fields. Every call that takes an
//! encoded operation must refuse them.

use std::sync::{Arc, Mutex};

use consortium::application::records::{FieldSet, Operation};
use serde_json::{Value, json};

use crate::access::keys::{command, found, start_all, url};
use crate::client::calls::{accept, propose, put, read, transact, with, write};
use crate::client::liar::Liar;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

pub(super) const SECRET: &str = "zeppelin";
const PUBLIC: &str = r#"{"seller":"alice","status":"due","_private":{}}"#;
const WHOLE: &str = r#"{"seller":"alice","status":"due","price":"zeppelin"}"#;
/// Words that only a member says, if a client has sent it a private field.
const REFUSED_BY_MEMBER: &str = "a key of this write was refused";
const RULEBOOK: &str = "
edition = 2

[spaces.other]
owner = 'alice'
fields.n = { type = 'integer', optional = true }

[spaces.invoices]
owner = 'alice'

[spaces.invoices.fields]
seller = 'member'
status = { one_of = ['due', 'paid'] }
price = { type = 'text', optional = true, readers = ['seller'] }
";

#[test]
fn all_clients_behave_alike() {
    let topic = Topic::new("--names alice").quick_with(&[]);
    let topic = topic.then(rows![nothing_is_sent_without_the_list_of_public_fields]);
    let topic = topic.prepare(|scene| {
        scene.place.write("rulebook.toml", RULEBOOK);
        scene.run("rulebook propose rulebook.toml --as alice");
    });
    topic.check(rows![
        a_private_field_is_encrypted_or_refused,
        an_unknown_field_and_broken_json_are_refused,
        a_key_that_is_no_reader_changes_only_the_public_part,
        an_agreement_on_private_fields_is_checked_and_accepted,
    ]);
}

#[test]
fn all_clients_behave_alike_with_a_key_for_a_prefix() {
    let place = found("alice");
    let members = start_all(&place, "alice");
    place.write("rulebook.toml", RULEBOOK);
    command(&place, "rulebook propose rulebook.toml", "alice");
    Topic::of(place, members)
        .quick_with(&["python"])
        .check(rows![a_narrow_scope_does_not_hide_the_private_fields]);
}

fn invoice(scene: &Scene<'_>, name: &str) -> String {
    format!("invoices/{}-{name}", scene.name)
}

/// Returns a record without a price. Only Rust's `put` does not add the field `_private` itself.
fn public(scene: &Scene<'_>) -> &'static str {
    if scene.name == "rust" {
        PUBLIC
    } else {
        r#"{"seller":"alice","status":"due"}"#
    }
}

/// Describes a response for a log of traffic. A probe, with which a client looks up an id, does not
/// count as a submission, because it has expired before it was signed.
pub(super) fn exchange(path: &str, line: &str) -> String {
    if line.contains("expired: expiry height 0 ") {
        return format!("probe {line}\n");
    }
    format!("{path} {line}\n")
}

/// Runs `calls` through proxies, and returns all paths, submissions and responses.
pub(super) fn traffic(scene: &mut Scene<'_>, calls: impl FnOnce(&mut Scene<'_>)) -> String {
    let log = Arc::new(Mutex::new(String::new()));
    let submissions = Arc::clone(&log);
    let submit = move |body: Vec<u8>| {
        let mut log = submissions.lock().expect("no thread panics");
        log.push_str(&String::from_utf8_lossy(&body));
        body
    };
    let responses = Arc::clone(&log);
    let tell = move |path: &str, line: &str| {
        let mut log = responses.lock().expect("no thread panics");
        log.push_str(&exchange(path, line));
        line.to_owned()
    };

    let start = |member: &String| Liar::submitting(member, submit.clone(), tell.clone());
    let proxies = Vec::from_iter(scene.members.iter().map(start));
    scene.connect_within(&Vec::from_iter(proxies.iter().map(Liar::url)), 60);
    calls(scene);
    scene.connect_to_all();
    log.lock().expect("no thread panics").clone()
}

#[track_caller]
pub(super) fn assert_lacks(text: &str, parts: &[&str]) {
    for part in parts {
        assert_eq!(text.lines().find(|line| line.contains(part)), None);
    }
}

/// Asserts that each of `calls` fails with `reason` before a member sees the write.
#[track_caller]
pub(super) fn assert_refused(scene: &mut Scene<'_>, calls: &[Value], reason: &str) {
    let traffic = traffic(scene, |scene| {
        for call in calls {
            let message = scene.fails(call, "failed");
            assert!(message.contains(reason), "{call}: {message}");
            assert_lacks(&message, &[SECRET]);
        }
    });
    assert_lacks(&traffic, &[SECRET, "/v1/transactions?", "/v1/dry-run"]);
}

/// Asserts that no member and no reply sees the secret, whether or not `calls` succeed.
#[track_caller]
fn assert_kept_secret(scene: &mut Scene<'_>, calls: &[Value]) {
    let traffic = traffic(scene, |scene| {
        for call in calls {
            assert_lacks(&scene.call(call).to_string(), &[SECRET]);
        }
    });
    assert_lacks(&traffic, &[SECRET, &hex::encode(SECRET), REFUSED_BY_MEMBER]);
}

/// Returns every low-level call that would write `value` to `key`.
fn writes(key: &str, value: &str) -> Vec<Value> {
    vec![
        put(key, value),
        write("put", key, value),
        with(write("put", key, value), &json!({ "id": key })),
        write("cas", key, value),
        transact(&json!([["other/1", "{}"], [key, value]])),
        propose("alice", &json!([[key, value]])),
        write("dry_run", key, value),
    ]
}

/// Returns every low-level call that would compare `key` with `value`.
fn conditions(key: &str, value: &str) -> Vec<Value> {
    let condition = json!({ "if": [[key, value]] });
    vec![
        with(write("cas", key, PUBLIC), &json!({ "old": value })),
        with(write("transact", "other/1", "{}"), &condition),
        with(write("dry_run", "other/1", "{}"), &condition),
    ]
}

/// Returns the encoded updates that would send `fields` for `key`.
fn updates(key: &str, fields: &str) -> [Value; 2] {
    let sets = [
        FieldSet::new([key.to_owned()], fields),
        FieldSet::new([key.to_owned()], r#"{"status":"paid"}"#).only_if(fields),
    ];
    sets.map(|set| {
        let bytes = Operation::Update(set.into()).to_bytes().expect("in bounds");
        json!({ "call": "submit", "operation": hex::encode(bytes) })
    })
}

pub(super) fn set(key: &str, fields: &Value, expected: &Value) -> Value {
    let objects = json!({ "fields": fields, "expected": expected });
    with(read("entries.set", key), &objects)
}

/// Returns every call on entries that would send the field `name` for `key`.
fn entry_writes(key: &str, name: &str) -> Vec<Value> {
    let record = json!({ "seller": "alice", "status": "due", name: SECRET }).to_string();
    let field = json!({ name: SECRET });
    vec![
        write("entries.write", key, &record),
        write("entries.transact", key, &record),
        set(key, &field, &json!({})),
        set(key, &json!({ "status": "paid" }), &field),
    ]
}

fn a_private_field_is_encrypted_or_refused(scene: &mut Scene<'_>) {
    let reader = scene.sign_as_client_of("alice", "reader");
    let key = invoice(scene, "1");
    let mut encoded = writes(&key, WHOLE);
    encoded.extend(conditions(&key, WHOLE));
    encoded.extend(updates(&key, r#"{"price":"zeppelin"}"#));
    let mut entries = entry_writes(&key, "price");

    if scene.is_command_line() {
        entries.append(&mut encoded);
    } else if scene.name != "rust" {
        entries.extend(encoded.extract_if(.., |call| call["call"] != "submit"));
    }
    assert_refused(scene, &encoded, "public fields");

    scene.ok(&json!({ "call": "announce" }));
    scene.run(&format!("client readers --add {reader} --as alice"));
    scene.ok(&entries[0]);
    assert_kept_secret(scene, &entries);
}

fn an_unknown_field_and_broken_json_are_refused(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    let key = invoice(scene, "2");
    scene.ok(&write("put", &key, public(scene)));

    let misspelt = WHOLE.replace("price", "Price");
    let mut calls = writes(&key, &misspelt);
    let values = [
        SECRET,
        WHOLE.trim_end_matches('}'),
        r#"["zeppelin"]"#,
        r#"{"status":"due"} zeppelin"#,
        r#"{"status":"zeppelin","status":"due"}"#,
        r#"{"status":"due","_private":{"seller":"zeppelin"}}"#,
        r#"{"status":"due","_private":"zeppelin"}"#,
    ];
    calls.extend(values.map(|value| write("put", &key, value)));
    assert_refused(scene, &calls, "");

    // A client that encrypts compares a record itself, and may then send a false condition.
    let mut calls = conditions(&key, &misspelt);
    calls.extend(updates(&key, r#"{"pirce":"zeppelin"}"#));
    calls.extend(entry_writes(&key, "pirce"));
    assert_kept_secret(scene, &calls);
}

fn nothing_is_sent_without_the_list_of_public_fields(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    let prefix = scene.key("marked/");
    let space = json!({ "prefix": prefix, "writers": ["alice", "#private-fields"] });
    scene.run(&format!(
        "submit {} --as alice",
        json!({ "create_space": space })
    ));

    let calls = [write("put", &format!("{prefix}1"), "{}")];
    assert_refused(scene, &calls, "private field");
}

fn a_key_that_is_no_reader_changes_only_the_public_part(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "owner");
    let key = invoice(scene, "3");
    scene.run(&format!("submit put {key} {WHOLE} --as alice"));

    scene.ok(&set(&key, &json!({ "status": "paid" }), &json!({})));
    let mut record = scene.ok(&read("entries.read_json", &key));
    assert_eq!(record["status"], "paid");
    assert_lacks(&record.to_string(), &[SECRET]);

    record["status"] = "due".into();
    scene.ok(&write("entries.write", &key, &record.to_string()));
    scene.settle();
    let whole = scene
        .place
        .done(&format!("get {key} --dir=ledger --as=alice"));
    assert!(whole.contains(SECRET) && whole.contains("due"), "{whole}");
}

fn an_agreement_on_private_fields_is_checked_and_accepted(scene: &mut Scene<'_>) {
    let party = scene.sign_as_client_of("alice", "reader");
    scene.ok(&json!({ "call": "announce" }));
    scene.run(&format!("client readers --add {party} --as alice"));
    let key = invoice(scene, "4");
    let proposal = ["agreement", "propose", "--with", &party, "put", &key, WHOLE];
    let options = ["--dir=ledger", "--as=alice"];
    let id = scene.place.json(&[&proposal[..], &options].concat())["id"].take();
    scene.settle();

    // The Rust driver accepts below `Entries`, whose acceptances `private_fields::derived` tests.
    if scene.name != "rust" {
        scene.ok(&accept(&id));
    }
}

fn a_narrow_scope_does_not_hide_the_private_fields(scene: &mut Scene<'_>) {
    let key = invoice(scene, "1");
    for (role, prefix) in [("blind", "other/"), ("narrow", "invoices/")] {
        scene.sign_as(role);
        scene.store_key();
        let line = format!("client add {} --may read:{prefix},submit", scene.signer);
        command(scene.place, &line, "alice");
        scene.connect_only_to(url(scene.place, "alice"));

        let message = scene.fails(&write("put", &key, WHOLE), "failed");
        assert_lacks(&message, &[SECRET, REFUSED_BY_MEMBER]);
    }
}
