//! Spaces of every kind, transactions and agreements, with correct members.

use serde_json::{Value, json};

use crate::client::calls::{accept, create_space, propose, put, read, transact, with, write};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::of_two_or_more().quick_with(&[]).then(rows![
        rules_apply_to_writes_and_dry_runs,
        a_transaction_needs_all_its_conditions,
    ]);
    scratch_pad.check(rows![
        the_owner_erases_a_forgettable_value,
        two_readers_agree_on_a_confidential_value,
    ]);
}

fn rules_apply_to_writes_and_dry_runs(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let (space, key) = (scene.key("counts/"), scene.key("counts/1"));
    let settings = json!({ "rules": { "it is small": "new < 10" }, "mode": "once" });
    scene.ok(&create_space(&space, &settings));
    scene.settle();
    assert_eq!(scene.ok(&write("dry_run", &key, "9"))["code"], 0);
    let tried = scene.ok(&write("dry_run", &key, "10")).to_string();
    assert!(tried.contains("it is small"), "{tried}");
    let message = scene.fails(&put(&key, "10"), "rejected");
    assert!(message.contains("it is small"), "{message}");
    let first = with(write("put", &key, "9"), &json!({ "id": key }));
    scene.ok(&first);
    scene.ok(&first);
    let message = scene.fails(&read("delete", &key), "rejected");
    assert!(message.contains("fixed"), "{message}");
}

fn a_transaction_needs_all_its_conditions(scene: &mut Scene<'_>) {
    let (old, new) = (scene.key("old"), scene.key("new"));
    scene.ok(&write("cas", &old, "1"));
    scene.ok(&with(write("cas", &old, "2"), &json!({ "old": "1" })));
    let conditions = json!({ "if": [[old, "2"], [old, 2], [new, null]] });
    let rename = with(transact(&json!([[old, null], [new, "2"]])), &conditions);
    scene.ok(&rename);
    assert!(scene.fails(&rename, "rejected").contains("unmet"));
    assert_eq!(scene.ok(&read("get", &old)), Value::Null);
    assert_eq!(scene.ok(&read("get", &new)), "2");
}

fn the_owner_erases_a_forgettable_value(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let (space, key) = (scene.key("people/"), scene.key("people/1"));
    scene.ok(&create_space(&space, &json!({ "forgettable": true })));
    scene.settle();
    scene.ok(&write("put_forgettable", &key, "Ann"));
    scene.ok(&read("forget", &key));
    scene.settle();
    let message = scene.fails(&read("get_forgettable", &key), "failed");
    let says = |word| message.to_lowercase().contains(word);
    assert!(says("forgotten") || says("erased"), "{message}");
}

fn two_readers_agree_on_a_confidential_value(scene: &mut Scene<'_>) {
    let partner = scene.sign_as_client_of("member-1", "partner");
    scene.ok(&json!({ "call": "announce" }));
    let owner = scene.sign_as_client_of("member-0", "owner");
    let space = format!("_private/member-0/{}", scene.key("deals/"));
    let settings = json!({ "writers": [owner, partner], "readers": [partner], "hide_keys": true });
    scene.settle();
    scene.ok(&create_space(&space, &settings));
    scene.settle();
    let key = format!("{space}1");
    let id = scene.ok(&propose(&partner, &json!([[key, "120"]])));
    scene.settle();
    scene.sign_as("partner");
    scene.move_to_home("partner");
    scene.ok(&accept(&id));
    scene.settle();
    assert_eq!(scene.ok(&read("get", &key)), "120");
}
