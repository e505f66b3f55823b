//! Retries that only the command line makes: with a member's identity key, and with conditions on
//! forgettable values. The rules for all clients are in `client/behaviours`.

use serde_json::Value;

use crate::support::{Dev, Place};

/// Runs commands on a ledger of one member that prunes no blocks.
struct Ledger {
    _dev: Dev,
    place: Place,
}

impl Ledger {
    fn start() -> Self {
        let place = Place::new();
        let mut dev = place.program("dev --dir ledger --names alice");
        dev.env("CONSORTIUM_KEEP_HOURS", "24");
        Self {
            _dev: Dev::run(dev),
            place,
        }
    }

    fn json(&self, line: &str) -> Value {
        let line = format!("{line} --dir ledger/alice");
        self.place.json(&line)
    }

    /// Checks the exit status of a command, and that its messages contain `text`.
    fn says(&self, line: &str, exit: i32, text: &str) {
        let line = format!("{line} --dir ledger/alice --timeout 120");
        self.place.says(&line, exit, text);
    }

    /// Checks that `line` gets the result of the block in which it `first` executed.
    fn repeats(&self, line: &str, first: &Value) {
        let again = self.json(line);
        for field in ["client", "height", "result"] {
            assert_eq!(again[field], first[field], "{line}: {field}");
        }
    }
}

#[test]
fn a_retry_with_a_replaced_key_file_or_identity_gets_the_first_result() {
    let ledger = Ledger::start();
    ledger.json("client add billing");
    for (signer, replace) in [
        ("--key billing", "client replace billing"),
        ("--as alice", "member identity"),
    ] {
        let write = format!("submit {signer} --id payment-17 put payments/17 500");
        let first = ledger.json(&write);
        for _ in 0..2 {
            ledger.json(replace);
            ledger.repeats(&write, &first);
        }
        ledger.says(&write.replace("500", "600"), 1, "conflict");
    }

    let history = ledger.json("history payments/17");
    assert_eq!(history["entries"].as_array().map(Vec::len), Some(2));
}

#[test]
#[ignore = "long: replaces a key 65 times"]
fn a_retry_does_not_execute_again_after_very_many_changes_of_its_key() {
    let ledger = Ledger::start();
    ledger.json("client add billing");
    let write = "submit --key billing --id payment-17 put payments/17 500";
    let first = ledger.json(write);
    for _ in 0..65 {
        ledger.json("client replace billing");
    }

    // The ledger cannot recognise other bytes as a retry, so only the client can stop them.
    ledger.says(&write.replace("500", "600"), 1, "conflict");
    ledger.repeats(write, &first);
    let history = ledger.json("history payments/17");
    assert_eq!(history["entries"].as_array().map(Vec::len), Some(1));
}

#[test]
fn a_retry_is_recognised_after_the_value_in_its_condition_has_changed_or_gone() {
    let ledger = Ledger::start();
    ledger.json("space create people/ --writers everybody --forgettable --as alice");
    ledger.json("submit put people/status open");
    let write = |expected: &str| {
        let condition = format!(r#"{{"value":{{"key":"people/status","value":"{expected}"}}}}"#);
        let change = r#"{"put":{"key":"people/1","value":"Ann"}}"#;
        format!(r#"submit --id hire {{"transact":{{"if":[{condition}],"do":[{change}]}}}}"#)
    };
    let first = ledger.json(&write("open"));

    ledger.json("submit put people/status filled");
    ledger.says(&write("filled-otherwise"), 1, "conflict");
    ledger.repeats(&write("open"), &first);
    for step in [
        "forget people/status --as alice",
        "space close people/ --archive books --as alice",
    ] {
        ledger.says(step, 0, "");
        ledger.repeats(&write("open"), &first);
    }
}

#[test]
fn a_retry_is_not_denied_after_its_prefix_or_its_rulebook_has_changed() {
    let ledger = Ledger::start();
    let adopt = |field: &str| {
        let space = format!("[spaces.notes]\nowner = 'alice'\nfields.{field} = 'text'");
        let rulebook = format!("edition = 2\n{space}\n[spaces.items]\nowner = 'alice'");
        ledger.place.write("rulebook.toml", rulebook);
        ledger.says("rulebook propose rulebook.toml --as alice", 0, "");
    };
    adopt("text");
    ledger.json("client add clerk");

    let set = "submit --as alice --id all set --under items/ state=sold";
    ledger.json("submit --as alice put items/1 {}");
    ledger.json(set);
    ledger.json("submit --as alice put items/2 {}");
    ledger.says(set, 1, "id_in_use");
    for key in ["items/1", "items/2"] {
        ledger.json(&format!("submit --as alice del {key}"));
    }
    ledger.says(set, 1, "id_in_use");
    ledger.says(&set.replace("all", "unused"), 1, "no_records");

    let propose =
        r#"agreement propose --as alice --with alice/clerk --id deal put notes/1 {"text":"a"}"#;
    let first = ledger.json(propose);
    adopt("memo");
    assert_eq!(ledger.json(propose)["id"], first["id"]);
    ledger.says(&propose.replace("deal", "unused"), 1, "undeclared");
}
