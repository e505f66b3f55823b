//! Reading from members that lie or lag.

use serde_json::json;

use crate::client::calls::{put, read};
use crate::client::liar::Liar;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, change_view, rows};

#[test]
fn all_clients_behave_alike() {
    Topic::new(&[]).prepare(change_view).check(rows![
        a_read_takes_no_invented_value,
        a_read_takes_the_newest_response,
    ]);
}

fn a_read_takes_no_invented_value(scene: &mut Scene<'_>) {
    let (key, member) = (scene.key("mine"), scene.members[0].clone());
    scene.ok(&put(&key, "true"));
    scene.settle();
    let other_key = |path: &str| path.replace(&hex::encode("mine"), &hex::encode("else"));
    for liar in [
        Liar::replacing(&member, hex::encode("true"), hex::encode("lies")),
        Liar::asking(&member, "certified=true", "certified=false"),
        Liar::new(&member, other_key, |_, line| line.to_owned()),
    ] {
        for (call, truth) in [("get", json!("true")), ("history", json!(["true"]))] {
            scene.connect_only_to(liar.url());
            scene.fails(&read(call, &key), "unproved");
            scene.connect_first_to(liar.url());
            assert_eq!(scene.ok(&read(call, &key)), truth);
        }
    }
}

fn a_read_takes_the_newest_response(scene: &mut Scene<'_>) {
    let (key, stale) = (scene.key("fresh"), Liar::stale(&scene.members[0]));
    let (get, history) = (read("get", &key), read("history", &key));
    for value in ["old", "new"] {
        scene.run(&format!("submit put {key} {value}"));
        scene.connect_only_to(stale.url());
        assert_eq!(scene.ok(&get), "old");
        assert_eq!(scene.ok(&history), json!(["old"]));
    }
    // Each read uses a new client, which has not seen the newer block yet.
    scene.connect_first_to(stale.url());
    assert_eq!(scene.ok(&get), "new");
    scene.connect_first_to(stale.url());
    assert_eq!(scene.ok(&history), json!(["new", "old"]));
}
