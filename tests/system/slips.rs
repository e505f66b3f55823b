//! A member keeps a private field that arrives as plain text out of its blocks.

use consortium::application::kv;
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use crate::support::{Dev, Place};

const DIR: &str = "ledger/alice";
const SECRET: &str = "zeppelin";
const PUBLIC: &str = r#"{"status":"due","_private":{}}"#;
const SLIP: &str = r#"{"status":"due","price":"zeppelin"}"#;
const RULEBOOK: &str = "
edition = 2

[spaces.invoices]
owner = 'alice'
writers = ['everybody']
fields = { status = 'text', price = { type = 'text', optional = true, readers = ['alice'] } }
";

fn adopt_rulebook(place: &Place) {
    place.write("rulebook.toml", RULEBOOK);
    place.done(&format!("rulebook propose rulebook.toml --dir {DIR}"));
}

fn put(value: &str) -> Value {
    json!({ "put": { "key": "invoices/1", "value": value } })
}

/// Signs one put of each of `values`, with sequence numbers from `first`.
fn group(place: &Place, first: u64, values: &[&str]) -> Vec<u8> {
    let chain = place.genesis().chain();
    let transactions = values.iter().zip(first..).map(|(value, sequence)| {
        let put = kv::Operation::Put {
            key: b"invoices/1",
            value: value.as_bytes(),
        };
        Transaction {
            sequence,
            expiry: Height(999),
            operation: put.to_bytes().expect("in bounds").into(),
        }
    });

    let secret = SecretKey::from_seed([7; 32]);
    codec::encode(&SignedGroup::sign(
        &chain,
        &secret,
        &Vec::from_iter(transactions),
    ))
}

/// Submits signed bytes, and returns the code of each transaction's error or result.
fn submit(place: &Place, body: &[u8]) -> Vec<Value> {
    let (_, response) = place.post_bytes(DIR, "", "application/octet-stream", body);
    let code = |settled: &Value| match settled.get("error") {
        Some(error) => error["code"].clone(),
        None => settled["result"]["code_name"].clone(),
    };
    let transactions = response["transactions"].as_array();
    transactions.expect("a list").iter().map(code).collect()
}

#[test]
fn a_plain_private_field_gets_into_no_block() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice");
    adopt_rulebook(&place);

    let set = |fields, expected| {
        let set = json!({ "keys": ["invoices/1"], "fields": fields, "expected": expected });
        json!({ "update": { "set": [set] } })
    };
    let changes = json!({ "do": [put(SLIP)] });
    let condition = json!({ "value": { "key": "invoices/1", "value": SLIP } });
    for operation in [
        put(SLIP),
        put(SECRET),
        put(r#"{"zeppelin":1}"#),
        json!({ "cas": { "key": "invoices/1", "old": SLIP, "new": PUBLIC } }),
        json!({ "transact": changes }),
        json!({ "transact": { "if": [condition], "do": [put(PUBLIC)] } }),
        json!({ "propose": { "parties": ["alice"], "seconds": 60, "transact": changes } }),
        set(SLIP, "{}"),
        set(PUBLIC, SLIP),
    ] {
        let (status, problem) = place.post(DIR, &json!({ "operation": operation }));
        assert_eq!(problem["code"], "undeclared", "{operation}: {problem}");
        assert_eq!(status, 422);
        assert!(!problem.to_string().contains(SECRET), "{problem}");

        let request = json!({ "signer": "alice", "operation": operation }).to_string();
        let (_, tried) = place.post_to(DIR, "/v1/dry-run", "application/json", request.as_bytes());
        assert_eq!(tried, problem);
    }

    // The transactions of a group share a signature, whereas those of a bundle do not.
    let together = group(&place, 1, &[PUBLIC, SLIP]);
    assert_eq!(submit(&place, &together), ["undeclared"; 2]);
    let bundle = [group(&place, 3, &[SLIP]), group(&place, 4, &[PUBLIC])];
    assert_eq!(submit(&place, &bundle.concat()), ["undeclared", "done"]);

    let events = place.done(&format!("tail --from 0 --dir {DIR}"));
    assert!(events.contains("invoices/1"), "{events}");
    assert!(!events.contains(SECRET), "{events}");
}

#[test]
fn a_retry_is_answered_after_its_field_has_become_private() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice");
    let named = |value| json!({ "id": "first", "operation": put(value) });
    let (_, first) = place.post(DIR, &named(SLIP));
    let signed = group(&place, 1, &[SLIP]);
    assert_eq!(submit(&place, &signed), ["done"]);

    place.done(&format!("submit del invoices/1 --dir {DIR}"));
    adopt_rulebook(&place);

    let (status, again) = place.post(DIR, &named(SLIP));
    assert_eq!((status, &again["height"]), (200, &first["height"]));
    assert_eq!(submit(&place, &signed), ["done"]);

    // Another value under a known sequence number would be ordered with the rest of its group.
    let other = group(&place, 1, &[SECRET, PUBLIC]);
    assert_eq!(submit(&place, &other), ["undeclared"; 2]);
}

#[test]
fn a_write_before_the_last_approval_gets_into_no_block() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob");
    let rulebook = format!("members = ['alice', 'bob']\n{RULEBOOK}");
    place.write("rulebook.toml", rulebook);
    place.done(&format!("rulebook propose rulebook.toml --dir {DIR}"));

    // A member refuses nothing until it has executed the proposal.
    let request = json!({ "signer": "alice", "operation": put(SLIP) }).to_string();
    for dir in [DIR, "ledger/bob"] {
        place.until("a refused dry run", || {
            let (_, tried) =
                place.post_to(dir, "/v1/dry-run", "application/json", request.as_bytes());
            (tried["code"] == "undeclared").then_some(())
        });
    }
    assert_eq!(submit(&place, &group(&place, 1, &[SLIP])), ["undeclared"]);

    let events = place.done(&format!("tail --from 0 --dir {DIR}"));
    assert!(!events.contains(SECRET), "{events}");
}
