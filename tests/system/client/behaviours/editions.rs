//! The declarations and erasures of a rulebook (`docs/reference/records.md`).

use consortium::application::records::unstable::erasure_count_key;
use consortium::blocks::proof::Proof;
use serde_json::{Value, json};

use super::private_fields::{SECRET, assert_lacks, set, traffic};
use crate::client::calls::{events, propose, read, with, write};
use crate::client::liar::fetch;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const RECORD: &str = r#"{"seller":"alice","price":"zeppelin"}"#;
const RULEBOOK: &str = "
edition = 2
members = ['alice', 'bob']

[spaces.orders]
owner = 'alice'
fields = { item = 'text', rows = { lines = { sku = 'text' }, optional = true } }

[spaces.people]
owner = 'alice'
forgettable = true
fields = { name = 'text' }

[spaces.invoices]
owner = 'alice'
writers = ['seller']

[spaces.invoices.fields]
seller = 'member'
price = { type = 'text', optional = true, readers = ['seller'] }
contact = { type = 'text', optional = true, readers = ['seller'], erasable = true }
";
/// A space that only the first rulebook has.
const RETIRED: &str = "
[spaces.notes]
owner = 'alice'
fields.text = { type = 'text', optional = true }
";

#[test]
fn all_clients_behave_alike() {
    let proposed = Topic::new("--names alice,bob")
        .quick_with(&[])
        .prepare(|scene| {
            scene
                .place
                .write("first.toml", [RULEBOOK, RETIRED].concat());
            scene.run("rulebook propose first.toml --as alice");
        });
    let proposed = proposed.then(rows![a_proposed_space_takes_no_value]);

    let first = proposed.prepare(|scene| {
        scene.run("rulebook approve first.toml --as bob");
    });
    let first = first.then(rows![one_note_is_written_and_one_is_rejected]);

    let adopted = first.prepare(|scene| {
        scene.place.write("second.toml", RULEBOOK);
        scene.run("rulebook propose second.toml --as alice");
        scene.run("rulebook approve second.toml --as bob");
    });
    adopted.check(rows![
        the_event_of_a_proposal_with_declarations_is_verified,
        an_undeclared_value_is_never_sent,
        an_erased_key_is_written_again_only_on_purpose,
        a_new_rulebook_refuses_new_writes_but_no_retry,
        a_retried_set_of_an_erased_record_is_not_denied,
        a_reused_id_conflicts_only_if_a_private_value_provably_differs,
    ]);
}

/// Asserts that each of `calls` is refused as `undeclared` before a member sees the write.
#[track_caller]
fn assert_undeclared(scene: &mut Scene<'_>, calls: &[Value]) {
    let traffic = traffic(scene, |scene| {
        for call in calls {
            assert_fails(scene, call, "failed", "undeclared");
        }
    });
    let digits = hex::encode(SECRET);
    assert_lacks(
        &traffic,
        &[SECRET, &digits, "/v1/transactions?", "/v1/dry-run"],
    );
}

#[track_caller]
pub(super) fn assert_fails(scene: &mut Scene<'_>, call: &Value, kind: &str, code: &str) {
    let reply = scene.call(call);
    assert_eq!(reply["error"], kind, "{call}: {reply}");
    assert_lacks(&reply.to_string(), &[SECRET]);

    // The driver of the command line has only the exit status and the text.
    if !scene.is_command_line() {
        assert_eq!(reply["code"], code, "{call}: {reply}");
    }
}

fn a_proposed_space_takes_no_value(scene: &mut Scene<'_>) {
    assert_undeclared(scene, &[write("entries.write", "invoices/1", RECORD)]);
    scene.ok(&write("entries.write", &scene.key("free"), "1"));
}

/// Returns a write to the retired space, whose key is also its id.
fn note(scene: &Scene<'_>, name: &str) -> Value {
    let key = format!("notes/{}-{name}", scene.name);
    with(write("entries.transact", &key, "{}"), &json!({ "id": key }))
}

fn unmet_note(scene: &Scene<'_>) -> Value {
    with(note(scene, "unmet"), &json!({ "if": [["orders/none", 7]] }))
}

fn one_note_is_written_and_one_is_rejected(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "clerk");
    scene.ok(&note(scene, "written"));
    scene.fails(&unmet_note(scene), "rejected");
}

fn a_new_rulebook_refuses_new_writes_but_no_retry(scene: &mut Scene<'_>) {
    scene.sign_as("clerk");
    scene.ok(&note(scene, "written"));
    scene.fails(&unmet_note(scene), "rejected");
    assert_fails(scene, &note(scene, "new"), "failed", "undeclared");

    scene.move_to_home("elsewhere");
    scene.ok(&note(scene, "written"));
}

fn a_retried_set_of_an_erased_record_is_not_denied(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "editor");
    let key = format!("people/{}-erased", scene.name);
    let rename = set(&key, &json!({ "name": "Grace" }), &json!({}));
    let rename = with(rename, &json!({ "id": key }));
    scene.ok(&write("entries.write", &key, r#"{"name":"Ada"}"#));
    scene.ok(&rename);

    scene.run(&format!("forget {key} --as alice"));
    assert_fails(scene, &rename, "failed", "id_in_use");
}

fn a_reused_id_conflicts_only_if_a_private_value_provably_differs(scene: &mut Scene<'_>) {
    let reader = scene.sign_as_client_of("alice", "seller");
    scene.ok(&json!({ "call": "announce" }));
    scene.run(&format!("client readers --add {reader} --as alice"));

    let key = format!("invoices/{}-reused", scene.name);
    let record = r#"{"seller":"alice","price":"1","contact":"Ada"}"#;
    scene.ok(&write("entries.write", &key, record));
    let seller = json!({ "seller": "alice" });
    let change = |fields: Value| with(set(&key, &fields, &seller), &json!({ "id": key }));
    let first = change(json!({ "price": "2", "contact": "Grace" }));
    scene.ok(&first);
    scene.ok(&first);
    let message = scene.fails(&change(json!({ "price": "3" })), "failed");
    assert!(message.contains("another operation"), "{message}");
    let other_record = write("entries.write", &format!("{key}-too"), record);
    let message = scene.fails(&with(other_record, &json!({ "id": key })), "failed");
    assert!(message.contains("another operation"), "{message}");

    // The erased value can no longer be compared, so this may be the first write.
    scene.run(&format!("forget {key} --as alice"));
    let message = scene.fails(&change(json!({ "contact": "Edith" })), "failed");
    assert!(message.contains("cannot tell whether"), "{message}");
}

fn the_event_of_a_proposal_with_declarations_is_verified(scene: &mut Scene<'_>) {
    let all = scene.ok(&events(0, scene.settle(), ""));
    let all = all.as_array().expect("a list").iter();
    let operations = all.filter_map(|event| event["operation"].as_str());
    assert_eq!(operations.filter(|hex| hex.starts_with("3c")).count(), 2);
}

fn an_undeclared_value_is_never_sent(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "writer");
    let order = r#"{"item":"gears","rows":[{"sku":"a"}]}"#;
    let price = json!({ "price": SECRET });
    let mut calls = vec![
        write("entries.write", "bills/1", RECORD),
        write("entries.write", "Invoices/1", RECORD),
        write("entries.write", "notes/1", RECORD),
        write("entries.write", "orders/1", RECORD),
        write("entries.write", "orders/1", r#"{"item":"zeppelin"#),
        write("entries.write", "people/1", r#"{"nmae":"zeppelin"}"#),
        write("entries.transact", "people/1", RECORD),
        write("dry_run", "orders/1", RECORD),
        with(write("cas", "orders/1", order), &json!({ "old": RECORD })),
        propose("bob", &json!([["orders/1", RECORD]])),
        set("orders/1", &price, &json!({})),
        set("orders/1", &json!({ "item": "gears" }), &price),
    ];
    for nested in [
        json!({ "item": price }),
        json!({ "item": "gears", "rows": [{ "sku": "a" }, price] }),
        json!({ "item": "gears", "rows": [["a", SECRET]] }),
        json!({ "item": "gears", "rows": json!([price]).to_string() }),
    ] {
        calls.push(write("entries.write", "orders/1", &nested.to_string()));
    }
    assert_undeclared(scene, &calls);

    let traffic = traffic(scene, |scene| {
        scene.ok(&write("entries.write", "orders/1", order));
        scene.ok(&set("orders/1", &json!({ "item": "bolts" }), &json!({})));
    });
    assert_lacks(&traffic, &["/v1/rules"]);
}

fn an_erased_key_is_written_again_only_on_purpose(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("alice", "writer");
    let key = format!("people/{}", scene.name);
    let put = write("entries.write", &key, r#"{"name":"Ada"}"#);
    scene.ok(&put);
    scene.run(&format!("forget {key} --as alice"));
    assert_fails(scene, &put, "rejected", "erased");

    let option = json!({ "rewriting_erased": true, "flags": ["--rewrite-erased"] });
    let rewrite = with(with(put, &option), &json!({ "id": key }));
    let renamed = json!({ "name": "Grace" });
    scene.ok(&rewrite);
    scene.ok(&with(set(&key, &renamed, &json!({})), &option));

    // A retry gets its first result, and does not write again.
    scene.ok(&rewrite);
    assert_eq!(scene.ok(&read("entries.read_json", &key)), renamed);

    // After another erasure, it must not be told to take a new id.
    scene.run(&format!("forget {key} --as alice"));
    assert_fails(scene, &rewrite, "failed", "id_in_use");

    let count_key = hex::encode(erasure_count_key(key.as_bytes()));
    let path = format!("/v1/record?certified=true&encoding=hex&key={count_key}");
    let proof = fetch(&scene.members[0], &path)["proof"].take();
    let proof: Proof = serde_json::from_value(proof).expect("a proof");
    scene.ok(&json!({ "call": "check", "file": proof.to_json() }));
}
