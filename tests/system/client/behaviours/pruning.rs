//! Following a `kv` ledger whose first blocks have been pruned.

use serde_json::json;

use crate::client::calls::{changes, put};
use crate::client::liar::{Liar, fetch};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    let topic = Topic::of_four("--application kv --checkpoint-blocks 16")
        .quick_with(&[])
        .prepare(prune);
    topic.check(rows![
        a_feed_reloads_after_pruned_events,
        one_member_cannot_make_a_feed_skip_changes,
    ]);
}

fn prune(scene: &mut Scene<'_>) {
    let place = scene.place;
    place.until("pruned events", || {
        scene.ok(&put("tick", "tock"));
        let first = |member: &String| fetch(member, "/v1/status")["first_sequence"].as_u64();
        let mut firsts = scene.members.iter().map(first);
        firsts.all(|it| it.expect("a number") > 0).then_some(())
    });
}

fn a_feed_reloads_after_pruned_events(scene: &mut Scene<'_>) {
    let key = scene.key("after");
    scene.ok(&put(&key, "skipped"));
    scene.settle();
    let reload = scene.ok(&changes(&json!(0), 1, &key))[0].take();
    assert_eq!(reload["cause"], "pruned");
    assert_eq!(reload["key"], key);
    scene.ok(&put(&key, "new"));
    let next = scene.ok(&changes(&reload["position"], 1, &key));
    assert_eq!(next[0]["value"], "new");
}

fn one_member_cannot_make_a_feed_skip_changes(scene: &mut Scene<'_>) {
    let (from, key) = (scene.settle(), scene.key("kept"));
    scene.ok(&put(&key, "value"));
    scene.settle();
    let pruned = move |path: &str| path.replace(&format!("events?from={from}"), "events?from=0");
    let liar = Liar::new(&scene.members[0], pruned, |_, line| line.to_owned());
    scene.connect_first_to(liar.url());
    assert_eq!(scene.ok(&changes(&json!(from), 1, &key))[0]["kind"], "put");
}
