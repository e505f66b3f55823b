//! Writing and reading values that can be erased.

use consortium::application::kv;
use consortium::application::records::{Operation, ReaderChange};
use serde_json::json;

use crate::client::calls::{
    accept, changes, create_space, events, propose, put, read, submit, with, write,
};
use crate::client::drivers::Rust;
use crate::client::liar::{Handling, Liar};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

#[test]
fn all_clients_behave_alike() {
    Topic::of_two_or_more().quick_with(&[]).check(rows![
        the_stated_size_limits_are_the_real_ones,
        a_short_value_is_charged_by_its_size_class,
        a_write_whose_upload_fails_sends_nothing,
        a_secret_value_is_agreed_disclosed_and_erased,
        a_secret_write_that_was_lost_after_its_upload_can_be_repeated,
        unsigned_readers_and_reading_keys_stop_a_client,
    ]);
}

#[test]
#[ignore = "long: variations with a faulty member"]
fn all_clients_behave_alike_with_four_members() {
    Topic::of_four("").quick_with(&["python"]).check(rows![
        a_plain_value_stays_out_of_a_recreated_space,
        a_forgettable_value_is_checked_against_its_digest,
    ]);
}

fn a_plain_value_stays_out_of_a_recreated_space(scene: &mut Scene<'_>) {
    let value = "Ann Example";
    // Each call has its own space, because the first one refreshes the client's list of spaces.
    for kind in ["cas", "transact", "put"] {
        let space = scene.key(&format!("people-{kind}/"));
        let key = format!("{space}1");
        let stale = Liar::stale(&scene.members[0]);
        scene.run(&format!("space create {space} --writers member-0"));
        scene.connect_first_to(stale.url());
        scene.fails(&write("transact", &key, "nothing personal"), "rejected");

        scene.run(&format!("space remove {space}"));
        let rules = "--writers everybody --forgettable";
        scene.run(&format!("space create {space} {rules}"));
        let count = scene.settle();

        let call = match kind {
            "cas" => submit(&kv::Operation::CompareAndSet {
                key: key.as_bytes(),
                old: None,
                new: value.as_bytes(),
            }),
            "transact" => write("transact", &key, value),
            _ => put(&key, value),
        };
        // The command line salts every value. In Python and JavaScript, `transact` is that of the
        // entries, which does so too.
        let is_salted = scene.is_command_line() || (kind == "transact" && scene.name != "rust");
        if is_salted {
            scene.ok(&call);
            assert_eq!(scene.settle(), count + 1);
            scene.connect_to_all();
            let sent = scene.ok(&events(count, 1, "")).to_string();
            assert_eq!(sent.matches("forgettable:").count(), 1, "{sent}");
            assert!(!sent.contains(value), "{sent}");
        } else {
            let message = scene.fails(&call, "failed");
            assert!(message.contains("nothing was sent"), "{message}");
            assert_eq!(scene.settle(), count);
        }
    }
}

fn the_stated_size_limits_are_the_real_ones(scene: &mut Scene<'_>) {
    const LIMIT_BYTES: usize = 128 << 10;
    /// The tag of a put, and the lengths of its key and value.
    const OVERHEAD_BYTES: usize = 9;
    let (space, secret) = (scene.key("scans/"), scene.key("scans/1"));
    let plain = scene.key("large");
    scene.run(&format!("space create {plain} --writers everybody"));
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

fn a_short_value_is_charged_by_its_size_class(scene: &mut Scene<'_>) {
    let (space, key) = (scene.key("sized/"), scene.key("sized/1"));
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    let count = scene.settle();
    for bytes in [4096, 4097] {
        scene.ok(&write("put_forgettable", &key, &"x".repeat(bytes)));
    }
    scene.settle();
    let sent = scene
        .place
        .done(&["tail", "--dir=ledger", "--from", &count.to_string()]);
    assert!(sent.contains("_size/4k/kv"), "{sent}");
    assert!(sent.contains("_size/16k/kv"), "{sent}");
}

fn a_write_whose_upload_fails_sends_nothing(scene: &mut Scene<'_>) {
    let (space, key) = (scene.key("once/"), scene.key("once/1"));
    let rules = "--writers everybody --forgettable --once";
    scene.run(&format!("space create {space} {rules}"));
    let call = with(write("put_forgettable", &key, "Ann"), &json!({ "id": key }));

    let losing = Liar::asking(&scene.members[0], "/v1/forgettable", "/v1/unknown");
    scene.settle();
    scene.connect_within(&[losing.url()], 2);
    assert!(scene.call(&call).get("error").is_some());

    // The key can be written only once, so this would fail if the first attempt had left a version.
    scene.connect_to_all();
    scene.ok(&write("put_forgettable", &key, "Bea"));
    assert_eq!(scene.ok(&read("get_forgettable", &key)), "Bea");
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

fn a_secret_value_is_agreed_disclosed_and_erased(scene: &mut Scene<'_>) {
    let party = scene.sign_as_client_of("member-1", "party");
    scene.ok(&json!({ "call": "announce" }));
    scene.sign_as_client_of("member-0", "owner");
    let space = format!("_private/member-0/{}", scene.key("claims/"));
    let [first, second] = ["ann", "ben"].map(|name| format!("{space}{name}"));
    let settings = json!({ "readers": [party], "forgettable": true, "hide_keys": true });
    scene.settle();
    scene.ok(&create_space(&space, &settings));
    let count = scene.settle();
    let named = |value| with(write("put", &first, value), &json!({ "id": first }));
    scene.ok(&named("flu"));
    scene.settle();
    let sent = scene.ok(&events(count, 1, "")).to_string();
    assert!(sent.contains("_size/4k/kv"), "{sent}");
    // The nonce is gone, so a retry can only compare the value.
    scene.ok(&named("flu"));
    scene.fails(&named("gout"), "failed");
    assert_eq!(scene.ok(&write("dry_run", &first, "gout"))["code"], 0);
    scene.ok(&with(
        write("cas", &first, "cold"),
        &json!({ "old": "flu" }),
    ));
    assert_eq!(scene.ok(&read("history", &first)), json!(["cold", "flu"]));
    let agreement = scene.ok(&propose(&party, &json!([[second, "mumps"]])));
    scene.settle();

    scene.sign_as("party");
    let followed = scene.ok(&changes(&count.into(), 2, &space));
    // The feed makes no copy of the value or of its name.
    let (key, value) = (&followed[1]["key"], &followed[1]["value"]);
    assert!(
        *key == followed[1]["stored_key"] && *key != first,
        "{followed}"
    );
    assert_eq!(
        value.as_str().map(str::len),
        Some("forgettable:".len() + 64)
    );
    scene.ok(&accept(&agreement));
    assert_eq!(scene.ok(&read("get", &second)), "mumps");
    scene.run(&format!(
        "disclose {first} --proof claim.proof --key {}",
        scene.signer
    ));

    scene.sign_as("owner");
    scene.ok(&read("forget", &first));
    scene.settle();
    let message = scene.fails(&read("get", &first), "failed");
    assert!(message.contains("forgotten"), "{message}");
    assert_eq!(scene.ok(&read("get", &second)), "mumps");
    let file = scene.place.read("claim.proof");
    assert_eq!(scene.ok(&json!({ "call": "check", "file": file })), true);
    // The last byte of the envelope is not part of its commitment.
    let (start, last) = file.split_at(file.len() - "0\"\n}\n".len());
    let other = format!("{start}{}{}", u8::from(last.starts_with('0')), &last[1..]);
    assert!(
        scene
            .call(&json!({ "call": "check", "file": other }))
            .get("error")
            .is_some()
    );
}

fn a_secret_write_that_was_lost_after_its_upload_can_be_repeated(scene: &mut Scene<'_>) {
    scene.sign_as_client_of("member-0", "owner");
    let space = format!("_private/member-0/{}", scene.key("late/"));
    let settings = json!({ "readers": [], "forgettable": true });
    scene.ok(&create_space(&space, &settings));
    let key = format!("{space}1");
    scene.ok(&write("put", &key, "cold"));

    let call = with(write("put", &key, "flu"), &json!({ "id": key }));
    // A client may send another transaction first, to confirm the space's epoch.
    let losing = Liar::intercepting(&scene.members[0], |body| {
        if !String::from_utf8_lossy(&body).contains("forgettable:") {
            return Handling::Forward(body);
        }
        Handling::Respond(json!({ "status": 404, "code": "unknown_path", "message": "lost" }))
    });
    scene.settle();
    scene.connect_within(&[losing.url()], 2);
    assert!(scene.call(&call).get("error").is_some());

    scene.connect_to_all();
    assert_eq!(scene.ok(&read("history", &key)), json!(["cold"]));
    scene.ok(&call);
    assert_eq!(scene.ok(&read("history", &key)), json!(["flu", "cold"]));
}

/// The ledger still accepts unsigned operations, so they stand in for a quorum here.
fn unsigned_readers_and_reading_keys_stop_a_client(scene: &mut Scene<'_>) {
    // The command line cannot submit these operations.
    let unsigned = |scene: &Scene<'_>, operation: Operation| {
        let (bytes, mut rust) = (
            operation.to_bytes().expect("in bounds"),
            Rust::new(scene.place),
        );
        let mut other = Scene::new(scene.place, "rust", &mut rust);
        other.signer.clone_from(&scene.signer);
        other.connect_to_all();
        other.ok(&json!({ "call": "submit", "operation": hex::encode(bytes) }));
    };
    let other = scene.sign_as_client_of("member-1", "unsigned");
    let other_key = scene.store_key().public();
    let announcement = [&[0x1a, 1, 0, 0, 0, 0][..], &[9; 32]].concat();
    unsigned(scene, Operation::from_bytes(&announcement).expect("valid"));
    scene.sign_as_client_of("member-0", "owner");
    let space = format!("_private/member-0/{}", scene.key("signed/"));
    scene.settle();
    let message = scene.fails(
        &create_space(&space, &json!({ "readers": [other] })),
        "failed",
    );
    assert!(message.contains("has not signed"), "{message}");

    scene.ok(&create_space(&space, &json!({ "readers": [] })));
    let mut change = ReaderChange::new(0);
    change.add.insert(other_key, other.parse().expect("a name"));
    unsigned(
        scene,
        Operation::ChangeReaders(space.clone().into(), change),
    );
    scene.settle();
    let call = write("put", &format!("{space}1"), "120");
    for home in [None, Some("new")] {
        if let Some(home) = home {
            scene.move_to_home(home);
        }
        let message = scene.fails(&call, "failed");
        assert!(message.contains("has not signed"), "{message}");
    }
    scene.run(&format!("space trust {space} --key {}", scene.signer));
    "home".clone_into(&mut scene.home);
    scene.connect_to_all();
    scene.ok(&call);
}
