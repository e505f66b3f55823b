//! One set of calls for entries in every kind of space (`docs/use/entries.md`).

use serde_json::{Value, json};

use super::private_fields::{assert_lacks, traffic};
use crate::client::calls::{create_space, read, with, write};
use crate::client::liar::fetch;
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};

/// A name or value that must never reach a member.
const SECRET: &str = "zeppelin";
/// The length of the keyed hash that the ledger stores in place of a hidden name.
const TAG_DIGITS: usize = 64;

#[test]
fn all_clients_behave_alike() {
    Topic::new("--names alice").quick_with(&[]).check(rows![
        one_program_handles_every_kind_of_space,
        a_confidential_entry_is_unreadable_for_others,
        a_forgettable_value_is_withheld_on_request,
        a_closed_key_is_neither_absent_nor_the_end_of_a_listing,
        a_rejected_write_is_an_error,
        a_write_with_an_id_executes_once,
        one_transaction_spans_every_kind_of_space,
        fields_are_set_once_in_every_kind_of_space,
        a_value_that_looks_like_a_digest_is_never_mistaken_for_one,
        a_mistyped_prefix_publishes_no_secret,
        a_running_writer_publishes_nothing_after_its_space_is_removed,
    ]);
}

struct Space {
    prefix: String,
    is_forgettable: bool,
    is_confidential: bool,
}

impl Space {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn hides_names(&self) -> bool {
        self.is_forgettable && self.is_confidential
    }

    /// Returns `name` as [`Space::summary`] shows it for an entry whose value is not opened.
    fn unopened<'a>(&self, name: &'a str) -> &'a str {
        if self.hides_names() { "?" } else { name }
    }

    /// Returns `NAME=VALUE` or `NAME is CONTENT` for each entry. An unknown hidden name is `?`.
    fn summary(&self, reply: &Value) -> Vec<String> {
        let entries = reply["entries"].as_array().expect("a list");
        entries.iter().map(|entry| self.line(entry)).collect()
    }

    fn line(&self, entry: &Value) -> String {
        let name = text(&entry["key"]).strip_prefix(&self.prefix);
        let name = name.unwrap_or_else(|| panic!("{entry} is not in {}", self.prefix));
        let name = if name.len() == TAG_DIGITS { "?" } else { name };

        if entry["content"] == "value" {
            return format!("{name}={}", text(&entry["value"]));
        }
        assert_eq!(entry["value"], Value::Null, "{entry}");
        format!("{name} is {}", text(&entry["content"]))
    }

    fn read(&self, scene: &mut Scene<'_>, name: &str) -> String {
        self.line(&scene.ok(&read("entries.read", &self.key(name))))
    }

    /// Lists in the order of the names, which a space that hides them does not have.
    fn list(&self, scene: &mut Scene<'_>, start: &str, options: &Value) -> Vec<String> {
        let call = with(read("entries.list", &self.key(start)), options);
        let mut lines = self.summary(&scene.ok(&call));
        lines.sort();
        lines
    }

    fn history(&self, scene: &mut Scene<'_>, name: &str) -> Vec<String> {
        self.summary(&scene.ok(&read("entries.history", &self.key(name))))
    }

    fn position(&self, scene: &mut Scene<'_>) -> Value {
        scene.ok(&read("entries.list", &self.prefix))["position"].take()
    }

    fn follow(&self, scene: &mut Scene<'_>, from: &Value, count: usize, reveal: bool) -> Value {
        let fields = json!({ "from": from, "count": count, "reveal": reveal });
        scene.ok(&with(read("entries.follow", &self.prefix), &fields))
    }
}

fn text(field: &Value) -> &str {
    field.as_str().expect("text")
}

/// Signs as the owner of a plain, a forgettable and a confidential space, and of one that is both
/// and hides names. The rows that give the same `group` share them.
fn spaces(scene: &mut Scene<'_>, group: &str) -> [Space; 4] {
    let owner = scene.sign_as_client_of("alice", "owner");
    let kinds = [
        ("plain", false, false),
        ("people", true, false),
        ("deals", false, true),
        ("patients", true, true),
    ];

    kinds.map(|(name, is_forgettable, is_confidential)| {
        let start = if is_confidential { "_private/" } else { "" };
        let space = Space {
            prefix: format!("{start}alice/{}/{group}/{name}/", scene.name),
            is_forgettable,
            is_confidential,
        };

        let path = format!("/v1/spaces?prefix={}", space.prefix);
        if fetch(&scene.members[0], &path)["spaces"] == json!([]) {
            let mut settings = json!({ "writers": [owner], "forgettable": is_forgettable });
            if is_confidential {
                settings["readers"] = json!([]);
                settings["hide_keys"] = space.hides_names().into();
            }
            scene.ok(&create_space(&space.prefix, &settings));
            scene.settle();
        }
        space
    })
}

/// Proves an entry, checks the file with `consortium verify`, and returns the reply.
fn prove(scene: &mut Scene<'_>, key: &str) -> Value {
    let proof = scene.ok(&read("entries.prove", key));
    scene.place.write("entry.proof", text(&proof["file"]));
    let genesis = "--genesis=ledger/genesis.json";
    scene
        .place
        .done(&format!("verify {genesis} --proof=entry.proof"));
    proof
}

fn one_program_handles_every_kind_of_space(scene: &mut Scene<'_>) {
    for space in spaces(scene, "program") {
        let start = space.position(scene);
        write_and_read(scene, &space);
        let position = follow(scene, &space, &start);
        prove_a_value_and_an_absence(scene, &space);
        delete_and_forget(scene, &space, &position);
    }
}

fn write_and_read(scene: &mut Scene<'_>, space: &Space) {
    let ada = space.key("ada");
    let bob = space.key("bob");
    assert_eq!(space.read(scene, "ada"), "ada is absent");
    scene.ok(&write("entries.write", &ada, "first"));
    scene.ok(&write("entries.write", &ada, "second"));
    scene.ok(&json!({ "call": "entries.write_json", "key": bob, "json": { "age": 36 } }));

    assert_eq!(space.read(scene, "ada"), "ada=second");
    let parsed = scene.ok(&read("entries.read_json", &bob));
    assert_eq!(parsed, json!({ "age": 36 }));
    let all = space.list(scene, "", &json!({}));
    assert_eq!(all, ["ada=second", r#"bob={"age":36}"#]);
    assert_eq!(space.list(scene, "a", &json!({})), ["ada=second"]);

    let history = scene.ok(&read("entries.history", &ada));
    assert_eq!(space.summary(&history), ["ada=second", "ada=first"]);
    let first = &history["entries"][1];
    assert_eq!(first["version"], 1);
    assert_eq!(first["signers"], json!([format!("alice/{}", scene.signer)]));
    let then = json!({ "at": first["height"] });
    assert_eq!(space.list(scene, "", &then), ["ada=first"]);
}

/// Follows the writes of [`write_and_read`], and returns the position after them.
fn follow(scene: &mut Scene<'_>, space: &Space, start: &Value) -> Value {
    let values = ["ada=first", "ada=second", r#"bob={"age":36}"#];
    let mut revealed = space.follow(scene, start, 3, true);
    assert_eq!(space.summary(&revealed), values);

    let by_default = space.summary(&space.follow(scene, start, 3, false));
    if space.is_forgettable {
        let names = ["ada", "ada", "bob"].map(|name| space.unopened(name));
        assert_eq!(by_default, names.map(|name| format!("{name} is withheld")));
    } else {
        assert_eq!(by_default, values);
    }
    revealed["position"].take()
}

fn prove_a_value_and_an_absence(scene: &mut Scene<'_>, space: &Space) {
    let proof = prove(scene, &space.key("ada"));
    assert_eq!(space.line(&proof["entry"]), "ada=second");

    // No command adds a forgettable value to its proof, unless it is also confidential.
    let is_only_digest = scene.is_command_line() && space.is_forgettable && !space.is_confidential;
    let has_value = text(&proof["file"]).contains(&hex::encode("second"));
    assert_eq!(has_value, !is_only_digest, "{}", space.prefix);
    let is_secret = space.is_forgettable || space.is_confidential;
    assert_eq!(proof["reveals_secret"], is_secret && has_value);

    let proof = prove(scene, &space.key("nobody"));
    assert_eq!(space.line(&proof["entry"]), "nobody is absent");
    assert_eq!(proof["reveals_secret"], false);
}

fn delete_and_forget(scene: &mut Scene<'_>, space: &Space, position: &Value) {
    scene.ok(&read("entries.delete", &space.key("bob")));
    assert_eq!(space.read(scene, "bob"), "bob is absent");
    let history = space.history(scene, "bob");
    assert_eq!(history, ["bob is absent", r#"bob={"age":36}"#]);
    let deletion = space.follow(scene, position, 1, false);
    assert_eq!(space.summary(&deletion), ["bob is absent"]);

    let forget = read("entries.forget", &space.key("ada"));
    if !space.is_forgettable {
        // A confidential key is not sent in an operation that must fail.
        let kind = if space.is_confidential {
            "failed"
        } else {
            "rejected"
        };
        assert!(scene.fails(&forget, kind).contains("forgettable"));
        assert_eq!(space.read(scene, "ada"), "ada=second");
        return;
    }

    scene.ok(&forget);
    assert_eq!(space.read(scene, "ada"), "ada is forgotten");
    assert_eq!(space.history(scene, "ada"), ["ada is forgotten"; 2]);
    let forgotten = format!("{} is forgotten", space.unopened("ada"));
    assert_eq!(space.list(scene, "", &json!({})), [forgotten]);

    // A hidden name is erased with its value, so the follower must list the whole space again.
    let erasure = space.follow(scene, &deletion["position"], 1, false);
    let expected = if space.hides_names() {
        " is reload"
    } else {
        "ada is forgotten"
    };
    assert_eq!(space.summary(&erasure), [expected]);
}

fn a_confidential_entry_is_unreadable_for_others(scene: &mut Scene<'_>) {
    let [_, _, deals, patients] = spaces(scene, "others");
    for space in [deals, patients] {
        scene.sign_as("owner");
        let start = space.position(scene);
        scene.ok(&write("entries.write", &space.key("ada"), "private"));

        scene.sign_as("outsider");
        assert_eq!(space.read(scene, "ada"), "ada is unreadable");
        let expected = [format!("{} is unreadable", space.unopened("ada"))];
        assert_eq!(space.list(scene, "", &json!({})), expected);
        assert_eq!(
            space.summary(&space.follow(scene, &start, 1, true)),
            expected
        );
    }
}

fn a_forgettable_value_is_withheld_on_request(scene: &mut Scene<'_>) {
    // The command line has no such request.
    if scene.is_command_line() {
        return;
    }

    for space in spaces(scene, "shared") {
        let key = space.key("copied");
        scene.ok(&write("entries.write", &key, "1"));
        let call = with(read("entries.read", &key), &json!({ "withholding": true }));
        let expected = if space.is_forgettable {
            "copied is withheld"
        } else {
            "copied=1"
        };
        assert_eq!(space.line(&scene.ok(&call)), expected);
    }
}

fn a_closed_key_is_neither_absent_nor_the_end_of_a_listing(scene: &mut Scene<'_>) {
    let space = Space {
        prefix: scene.key("years/"),
        is_forgettable: false,
        is_confidential: false,
    };
    scene.run(&format!(
        "space create {} --writers everybody",
        space.prefix
    ));
    for name in ["25", "26/1", "27"] {
        scene.ok(&write("entries.write", &space.key(name), "paid"));
    }
    scene.run(&format!("space close {} --archive books", space.key("26/")));
    assert_eq!(space.read(scene, "26/1"), "26/1=paid");
    scene.place.forget_archives();

    assert_eq!(space.read(scene, "26/1"), "26/1 is closed");
    let listed = space.list(scene, "", &json!({}));
    assert_eq!(listed, ["25=paid", "26/ is closed", "27=paid"]);
}

fn a_rejected_write_is_an_error(scene: &mut Scene<'_>) {
    let spaces = spaces(scene, "shared");
    for space in &spaces {
        let message = scene.fails(&read("entries.delete", &space.key("never")), "rejected");
        assert!(message.contains("absent"), "{message}");
    }

    scene.sign_as("outsider");
    for space in spaces.iter().filter(|space| !space.is_confidential) {
        let call = write("entries.write", &space.key("denied"), "1");
        let message = scene.fails(&call, "rejected");
        assert!(message.contains("denied"), "{message}");
        assert_eq!(space.read(scene, "denied"), "denied is absent");
    }
}

fn a_write_with_an_id_executes_once(scene: &mut Scene<'_>) {
    for space in spaces(scene, "shared") {
        let key = space.key("once");
        let call = with(write("entries.write", &key, "1"), &json!({ "id": key }));
        scene.ok(&call);
        scene.ok(&call);
        assert_eq!(space.history(scene, "once"), ["once=1"]);

        let message = scene.fails(&with(call, &json!({ "value": "2" })), "failed");
        assert!(message.contains("another operation"), "{message}");
        assert_eq!(space.read(scene, "once"), "once=1");
    }
}

fn one_transaction_spans_every_kind_of_space(scene: &mut Scene<'_>) {
    let spaces = spaces(scene, "shared");
    let each = |value: &str| {
        let pairs = spaces
            .iter()
            .map(|space| json!([space.key("mixed"), value]));
        Value::from_iter(pairs)
    };
    scene.ok(&json!({ "call": "entries.transact", "do": each("old") }));

    let change = json!({ "call": "entries.transact", "if": each("old"), "do": each("new") });
    let named = with(change.clone(), &json!({ "id": scene.key("mixed") }));
    scene.ok(&named);
    scene.ok(&named);
    assert!(scene.fails(&change, "rejected").contains("unmet"));
    for space in &spaces {
        assert_eq!(space.history(scene, "mixed"), ["mixed=new", "mixed=old"]);
    }

    // Neither the expected nor the new value of a failing transaction may be signed.
    let secrets = spaces[1..].iter();
    let secrets = Value::from_iter(secrets.map(|space| json!([space.key("mixed"), SECRET])));
    let failing = json!({ "call": "entries.transact", "if": secrets, "do": secrets });
    assert_nothing_leaks(scene, |scene| {
        assert!(scene.fails(&failing, "rejected").contains("unmet"));
    });
}

fn a_value_that_looks_like_a_digest_is_never_mistaken_for_one(scene: &mut Scene<'_>) {
    let [_, people, deals, patients] = spaces(scene, "shared");
    let digest = format!("forgettable:{}", "7".repeat(64));
    for space in [deals, patients] {
        scene.ok(&write("entries.write", &space.key("odd"), &digest));
        assert_eq!(space.read(scene, "odd"), format!("odd={digest}"));
    }

    // `submit` takes such a value for a digest that its caller has salted.
    if !scene.is_command_line() {
        let call = write("entries.write", &people.key("odd"), &digest);
        let message = scene.fails(&call, "failed");
        assert!(message.contains("form of a salted digest"), "{message}");
        assert_eq!(people.read(scene, "odd"), "odd is absent");
    }
}

fn a_mistyped_prefix_publishes_no_secret(scene: &mut Scene<'_>) {
    let [_, people, _, patients] = spaces(scene, "shared");
    // A search that sent the key up to each slash would reveal this name.
    let name = format!("{SECRET}/1");
    let key = patients.key(&name);
    let unknown = key.replace("patients/", "patient/");

    assert_nothing_leaks(scene, |scene| {
        scene.ok(&write("entries.write", &key, SECRET));
        for typed in [&unknown, &key.replace("_private/", "_Private/")] {
            for call in [
                write("entries.write", typed, SECRET),
                write("entries.transact", typed, SECRET),
                read("entries.delete", typed),
                read("entries.forget", typed),
            ] {
                scene.fails(&call, "failed");
            }
        }

        let typed = people.key("1").replace("people/", "People/");
        let message = scene.fails(&write("entries.write", &typed, SECRET), "failed");
        assert!(message.contains("lies in no space"), "{message}");

        let entry = scene.ok(&read("entries.read", &unknown));
        assert_eq!(entry["content"], "absent");
        let listing = scene.ok(&read("entries.list", &unknown));
        assert_eq!(listing["entries"], json!([]));
        scene.fails(&read("entries.prove", &unknown), "failed");
    });
}

fn a_running_writer_publishes_nothing_after_its_space_is_removed(scene: &mut Scene<'_>) {
    // With another protected space, the ledger does not become a scratch pad again.
    spaces(scene, "shared");
    let prefix = scene.key("removed/");
    let key = format!("{prefix}2");
    scene.run(&format!(
        "space create {prefix} --writers everybody --forgettable"
    ));
    scene.ok(&write("entries.write", &format!("{prefix}1"), "salted"));
    scene.run(&format!("space remove {prefix} --entries --vote"));

    let count = scene.settle();
    for call in ["entries.write", "entries.transact"] {
        let message = scene.fails(&write(call, &key, SECRET), "failed");
        assert!(message.contains("lies in no space"), "{message}");
    }
    assert_eq!(scene.settle(), count, "nothing was sent");
}

/// Runs `calls` through a proxy, and asserts that the secret is in no path, no response and no
/// submission. Blocks are made only of submissions.
fn assert_nothing_leaks(scene: &mut Scene<'_>, calls: impl FnOnce(&mut Scene<'_>)) {
    let log = traffic(scene, calls);
    assert!(log.contains("/v1/transactions"), "the proxy was not used");
    assert_lacks(&log, &[SECRET, &hex::encode(SECRET)]);
}

fn fields_are_set_once_in_every_kind_of_space(scene: &mut Scene<'_>) {
    const NAME: &str = "Lovelace";

    for space in spaces(scene, "fields") {
        let key = space.key("1");
        let set = |fields: Value, expected: Value| {
            let objects = json!({ "fields": fields, "expected": expected });
            with(read("entries.set", &key), &objects)
        };
        let assert_fails = |scene: &mut Scene<'_>, expected: Value, why: &str| {
            let reply = scene.call(&set(json!({ "n": 0 }), expected));
            assert!(text(&reply["message"]).contains(why), "{reply}");
        };

        assert_fails(scene, json!({}), "the record does not exist");
        scene.ok(&write("entries.write", &key, r#"{"a":{"b":1,"b":2}}"#));
        assert_fails(scene, json!({}), "not a JSON object");

        let record = r#" { "kg": 1.50, "\u006e" : 1, "to":"\u0061", "in": {"n": [1, "},"]} } "#;
        scene.ok(&write("entries.write", &key, record));
        assert_fails(
            scene,
            json!({ "kg": 1.5 }),
            "does not have the expected value",
        );

        let from = scene.settle();
        let fields = json!({ "n": 2, "name": NAME });
        let first = set(fields, json!({ "n": 1, "to": "a", "lot": null }));
        let first = with(first, &json!({ "id": space.key("first") }));
        scene.ok(&first);
        scene.ok(&set(json!({ "n": 3 }), json!({})));
        scene.ok(&first);

        let changed = record.replace(": 1,", ": 3,");
        let changed = changed.replace("]} }", &format!(r#"]}},"name":"{NAME}" }}"#));
        assert_eq!(space.read(scene, "1"), format!("1={changed}"));
        assert_eq!(space.history(scene, "1").len(), 4);

        let tail = [
            "tail",
            "--dir",
            "ledger",
            "-o",
            "json",
            "--from",
            &from.to_string(),
        ];
        let events = scene.place.done(&tail);
        let is_published = events.contains(NAME) || events.contains(&hex::encode(NAME));
        assert_eq!(
            is_published,
            !space.is_forgettable && !space.is_confidential
        );
    }
}
