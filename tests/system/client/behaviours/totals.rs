//! Totals and their limits (`docs/use/computed.md`).

use serde_json::json;

use super::private_fields::{assert_refused, set};
use crate::client::calls::read;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

const RULEBOOK: &str = "
edition = 2

[spaces.orders]
owner = 'alice'
fields.limit = { type = 'integer', readers = ['alice'] }
totals.owed = { sum = 'bills.net', where = { status = 'due' } }
rules.within = 'owed <= limit'

[spaces.bills]
owner = 'alice'
key = '{order}/{number}'
deletable = false
fields.order.refers_to = 'orders'
fields.number = { type = 'integer', default = 'next' }
fields.net = { type = 'integer', readers = ['alice'] }
fields.status.one_of = ['due', 'paid']
";

#[test]
fn all_clients_behave_alike() {
    let topic = Topic::new("--names alice")
        .quick_with(&["python"])
        .prepare(|scene| {
            scene.place.write("rulebook.toml", RULEBOOK);
            scene.run("rulebook propose rulebook.toml --as alice");
            scene.run(r#"submit --as alice put orders/1 {"limit":10}"#);
            for _ in 0..2 {
                scene.run(r#"submit --as alice put bills/ {"order":"1","net":6,"status":"paid"}"#);
            }
        });
    topic.check(rows![
        a_listing_has_totals_only_if_it_asks_for_them,
        a_public_field_cannot_pass_a_private_limit,
    ]);
}

fn a_listing_has_totals_only_if_it_asks_for_them(scene: &mut Scene<'_>) {
    for (prefix, count) in [("_tables/t", 0), ("_tables/total,", 2)] {
        let listed = scene.ok(&read("entries.list", prefix));
        assert_eq!(listed["entries"].as_array().expect("a list").len(), count);
    }
}

fn a_public_field_cannot_pass_a_private_limit(scene: &mut Scene<'_>) {
    let party = scene.sign_as_client_of("alice", "reader");
    scene.ok(&json!({ "call": "announce" }));
    scene.run(&format!("client readers --add {party} --as alice"));

    // The agreement fits when it is proposed, but no longer once the other bill is due.
    scene.run("submit --as alice set bills/1/2 status=paid");
    let line = format!("agreement propose --with {party} set bills/1/1 status=due --as=alice");
    let words = Vec::from_iter(line.split(' ').chain(["--dir=ledger"]));
    let id = scene.place.json(&words)["id"].take();
    scene.run("submit --as alice set bills/1/2 status=due");
    scene.settle();

    let mut calls = vec![set("bills/1/1", &json!({ "status": "due" }), &json!({}))];
    // The Rust driver accepts below `Entries`, whose acceptances `private_fields::derived` tests.
    if scene.name != "rust" {
        calls.push(json!({ "call": "accept_update", "agreement": id }));
    }
    assert_refused(scene, &calls, "within");
}
