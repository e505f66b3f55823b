//! Writing and reading values that can be erased.

use consortium::application::kv;

use crate::client::calls::{events, put, read, submit, write};
use crate::client::drivers::Rust;
use crate::client::liar::Liar;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    Topic::new(&[]).check(rows![
        a_plain_value_stays_out_of_a_recreated_space,
        the_stated_size_limits_are_the_real_ones,
        an_interrupted_forgettable_write_can_be_repeated,
        a_forgettable_value_is_checked_against_its_digest,
    ]);
}

fn a_plain_value_stays_out_of_a_recreated_space(scene: &mut Scene<'_>) {
    let (space, key) = (scene.key("people/"), scene.key("people/1"));
    let stale = Liar::stale(&scene.members[0]);
    scene.run(&format!("space create {space} --writers member-0"));
    scene.connect_first_to(stale.url());
    scene.fails(&write("transact", &key, "nothing personal"), "rejected");
    scene.run(&format!("space remove {space}"));
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    let count = scene.settle();
    let value = "Ann Example";
    let cas = kv::Operation::CompareAndSet {
        key: key.as_bytes(),
        old: None,
        new: value.as_bytes(),
    };
    let calls = [
        submit(&cas),
        write("transact", &key, value),
        put(&key, value),
    ];
    if scene.is_command_line() {
        // It has no separate command for forgettable values, and salts them by itself.
        for call in &calls {
            scene.ok(call);
        }
        let sent = scene.ok(&events(count, 3, "")).to_string();
        assert_eq!(sent.matches("forgettable:").count(), 3, "{sent}");
        assert!(!sent.contains(value), "{sent}");
        return;
    }
    for call in calls {
        let message = scene.fails(&call, "failed");
        assert!(message.contains("nothing was sent"), "{message}");
    }
    assert_eq!(scene.settle(), count);
}

fn the_stated_size_limits_are_the_real_ones(scene: &mut Scene<'_>) {
    const LIMIT_BYTES: usize = 128 << 10;
    /// The tag of a put, and the lengths of its key and value.
    const OVERHEAD_BYTES: usize = 9;
    let (space, secret) = (scene.key("scans/"), scene.key("scans/1"));
    let plain = scene.key("large");
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    let room = LIMIT_BYTES - OVERHEAD_BYTES - plain.len();
    let writes = |extra: usize| {
        let forgettable = write("put_forgettable", &secret, &"x".repeat(LIMIT_BYTES + extra));
        [forgettable, put(&plain, &"x".repeat(room + extra))]
    };
    for largest in writes(0) {
        scene.ok(&largest);
    }
    let count = scene.settle();
    for too_long in writes(1) {
        let message = scene.fails(&too_long, "failed");
        assert!(message.contains(&LIMIT_BYTES.to_string()), "{message}");
    }
    assert_eq!(scene.settle(), count);
    let value = scene.ok(&read("get_forgettable", &secret));
    assert_eq!(value.as_str().map(str::len), Some(LIMIT_BYTES));
}

fn an_interrupted_forgettable_write_can_be_repeated(scene: &mut Scene<'_>) {
    let place = scene.place;
    let losing = Liar::asking(&scene.members[0], "/v1/forgettable", "/v1/unknown");
    for (name, flag, id) in [
        ("id/", "", Some(scene.key("id"))),
        ("once/", " --once", None),
    ] {
        let space = scene.key(name);
        let rules = "--writers everybody --forgettable";
        scene.run(&format!("space create {space} {rules}{flag}"));
        let key = format!("{space}1");
        let mut call = write("put_forgettable", &key, "Ann");
        call["id"] = id.clone().into();
        place.until("a stand-in without its value", || {
            let count = scene.settle();
            // Some clients try to deliver the value until their timeout, so it is short.
            scene.connect_within(&[losing.url()], 2);
            assert!(scene.call(&call).get("error").is_some());
            (scene.settle() > count).then_some(())
        });

        // In a `once` space the ledger rejects the second put, but the value is delivered.
        let expected = if id.is_some() { None } else { Some("rejected") };
        scene.connect_to_all();
        assert_eq!(scene.call(&call)["error"].as_str(), expected);
        assert_eq!(scene.ok(&read("get_forgettable", &key)), "Ann");
        let history = scene.ok(&read("history", &key));
        assert_eq!(history.as_array().map(Vec::len), Some(1));

        // Another client derives the same salt, so it can repeat the write too.
        let mut rust = Rust::new(place);
        let mut other = Scene::new(place, "rust", &mut rust);
        assert_eq!(other.call(&call)["error"].as_str(), expected);
    }
}

fn a_forgettable_value_is_checked_against_its_digest(scene: &mut Scene<'_>) {
    let (space, key) = (scene.key("notes/"), scene.key("notes/1"));
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    scene.connect_only_to(scene.members[0].clone());
    scene.ok(&write("put_forgettable", &key, "Grace"));
    scene.settle();
    let liar = Liar::replacing(&scene.members[0], "Grace".into(), "Edith".into());
    scene.connect_only_to(liar.url());
    scene.fails(&read("get_forgettable", &key), "unproved");
    scene.connect_first_to(liar.url());
    let place = scene.place;
    let reply = place.until("a member that has fetched the value", || {
        scene
            .call(&read("get_forgettable", &key))
            .get("ok")
            .cloned()
    });
    assert_eq!(reply, "Grace");
}
