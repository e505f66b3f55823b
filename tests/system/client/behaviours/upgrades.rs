//! What a client does on a ledger that cannot protect its writes yet (`docs/use/safeguards.md`).
//!
//! One ledger passes through all the stages, from format 5 to format 7 with edition 2.

use consortium::application::records::{
    OpenRulebook, Operation, Query, RULEBOOK_PROPOSALS, RulebookAnswer, RulebookProposal,
};
use consortium::blocks::proof::Proof;
use consortium::client::Client;
use consortium_rulebook::Rulebook;
use serde_json::{Value, json};

use super::private_fields::{SECRET, assert_refused, set};
use super::updates::{as_member, submit_as_member};
use crate::client::calls::{create_space, propose, put, read, with, write};
use crate::client::drivers::NAMES;
use crate::client::liar::fetch;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const RULEBOOK: &str = "
[spaces.notes]
owner = 'alice'
writers = ['everybody']
";
const CONSENT: &str = "consortium upgrade consent";
const EXPORT: &str = "consortium rulebook export";

#[test]
fn all_clients_behave_alike() {
    Topic::new("--names alice --format 5")
        .quick_with(&["python", "javascript"])
        .prepare(store_old_values)
        .then(rows![
            before_format_7_a_proof_with_neighbours_is_made_only_on_request,
            an_absence_from_the_map_proves_nothing,
            below_format_6_a_client_only_reads_and_deletes,
        ])
        .prepare(upgrade)
        .then(rows![without_a_rulebook_format_6_takes_no_erasable_value])
        .prepare(adopt_first_edition)
        .prepare(upgrade)
        .then(rows![under_edition_1_a_client_only_reads_and_deletes])
        .prepare(adopt_second_edition)
        .check(rows![under_edition_2_a_client_writes_again]);
}

/// No client writes on this format, but the member still signs for its own HTTP callers.
fn store_old_values(scene: &mut Scene<'_>) {
    for name in NAMES {
        for number in [1, 2] {
            let put = json!({ "key": format!("{name}/old-{number}"), "value": "{}" });
            let request = json!({ "operation": { "put": put } });
            assert_eq!(scene.place.post("ledger/alice", &request).0, 200);
        }
    }
}

fn upgrade(scene: &mut Scene<'_>) {
    let format = || fetch(&scene.members[0], "/v1/upgrade")["rules"]["format"].as_u64();
    let next = format().expect("a format") + 1;
    let consent = format!("format = {next}\nrevision = 0\n");
    scene.place.write("ledger/alice/upgrade.toml", consent);
    scene
        .place
        .until("the next format", || (format() == Some(next)).then_some(()));
}

fn adopt_first_edition(scene: &mut Scene<'_>) {
    let rulebook = Rulebook::parse(RULEBOOK).expect("a rulebook");
    let spaces = vec![rulebook.spaces()[0].terms()];
    let basis = RulebookProposal::basis_of(0, []);
    let proposal = RulebookProposal::new(basis, RULEBOOK.into(), spaces);
    submit_as_member(scene, &Operation::ProposeRulebook(Box::new(proposal)));

    let query = Query::Get(format!("{RULEBOOK_PROPOSALS}alice").into(), None);
    let page = as_member(scene, async |client: Client| client.query(query).await);
    let entry = page.expect("it is proved").answer.entries.remove(0);
    let open = OpenRulebook::from_version(&entry.version.expect("a version"));
    let approval = RulebookAnswer::approval(&open.expect("valid").expect("open"));
    submit_as_member(scene, &Operation::AnswerRulebook(Box::new(approval)));
}

fn adopt_second_edition(scene: &mut Scene<'_>) {
    let text = format!("edition = 2\n{RULEBOOK}");
    scene.place.write("rulebook.toml", text);
    scene.run("rulebook propose rulebook.toml --as alice");
}

/// Asserts that no member sees any of `calls`, and that the help names the next `command`.
#[track_caller]
fn assert_need_upgrade(scene: &mut Scene<'_>, calls: &[Value], command: &str) {
    assert_refused(scene, calls, "");
    for call in calls {
        let reply = scene.call(call);
        if scene.is_command_line() {
            let message = reply["message"].as_str().expect("a message");
            assert!(message.contains(command), "{call}: {reply}");
        } else {
            assert_eq!(reply["code"], "needs_upgrade", "{call}: {reply}");
        }
    }
}

/// Returns the ways to send a value for `key`.
fn writes(key: &str) -> Vec<Value> {
    vec![
        put(key, SECRET),
        with(write("entries.write", key, SECRET), &json!({ "id": key })),
        write("entries.write", "_private/alice/deals/1", SECRET),
        write("dry_run", key, SECRET),
        propose("alice", &json!([[key, SECRET]])),
        set(key, &json!({ "name": SECRET }), &json!({})),
    ]
}

fn prove_with_neighbours(key: &str) -> Value {
    let option = json!({ "with_neighbours": true, "flags": ["--with-neighbours"] });
    with(read("entries.prove", key), &option)
}

fn before_format_7_a_proof_with_neighbours_is_made_only_on_request(scene: &mut Scene<'_>) {
    // The command line proves a present value with the map, which has no neighbours.
    if scene.is_command_line() {
        return;
    }

    let key = scene.key("old-1");
    let message = scene.fails(&read("entries.prove", &key), "failed");
    assert!(message.contains("other records"), "{message}");
    scene.ok(&prove_with_neighbours(&key));
}

/// The map would prove a closed key absent in the same way.
fn an_absence_from_the_map_proves_nothing(scene: &mut Scene<'_>) {
    let proof = fetch(&scene.members[0], "/v1/kv?certified=true&key=absent")["proof"].take();
    let proof: Proof = serde_json::from_value(proof).expect("a proof");
    let call = json!({ "call": "check", "file": proof.to_json() });
    let message = scene.fails(&call, "unproved");
    assert!(message.contains("may be closed"), "{message}");
}

fn read_and_delete(scene: &mut Scene<'_>, key: &str) {
    assert_eq!(scene.ok(&read("entries.read", key))["value"], "{}");
    scene.ok(&prove_with_neighbours(key));
    scene.ok(&read("entries.delete", key));
}

fn below_format_6_a_client_only_reads_and_deletes(scene: &mut Scene<'_>) {
    let key = scene.key("old-1");
    let mut calls = writes(&key);
    scene.sign_as_client_of("alice", "owner");
    calls.push(create_space(&scene.key("new/"), &json!({})));

    assert_need_upgrade(scene, &calls, CONSENT);
    read_and_delete(scene, &key);
}

fn without_a_rulebook_format_6_takes_no_erasable_value(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    let notes = scene.key("notes/");
    let people = scene.key("people/");
    let claims = format!("_private/alice/{}", scene.key("claims/"));
    scene.ok(&create_space(&notes, &json!({})));
    scene.ok(&create_space(&people, &json!({ "forgettable": true })));
    let settings = json!({ "forgettable": true, "readers": [] });
    scene.ok(&create_space(&claims, &settings));

    scene.ok(&write("entries.write", &format!("{notes}1"), "public"));
    let erasable =
        [people, claims].map(|space| write("entries.write", &format!("{space}1"), SECRET));
    assert_need_upgrade(scene, &erasable, CONSENT);

    // The members of this format would accept the key.
    let outside = write("entries.write", &scene.key("People/1"), SECRET);
    assert_refused(scene, &[outside], "lies in no space");
}

fn under_edition_1_a_client_only_reads_and_deletes(scene: &mut Scene<'_>) {
    scene.sign_as("owner");
    assert_need_upgrade(scene, &writes(&format!("notes/{}", scene.name)), EXPORT);
    read_and_delete(scene, &scene.key("old-2"));
}

fn under_edition_2_a_client_writes_again(scene: &mut Scene<'_>) {
    scene.ok(&write(
        "entries.write",
        &format!("notes/{}", scene.name),
        "1",
    ));
}
