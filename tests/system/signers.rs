//! Names and ballots on operations of the application, with real members.
//!
//! Source: `docs/operate/members.md`. In: verbs. Out: who may write, before and after a restart.
//! Elsewhere: the rules in detail (`membership::register`, `consortium::ledger`).

use std::fs;

use crate::support::{Dev, Place, err};
use serde_json::{Value, json};

const NAMES: [&str; 4] = ["alice", "bob", "carol", "dave"];
const DENIED: u64 = 6;
const NEEDS_VOTE: u64 = 10;

/// The code of what `line` submits.
fn submit(place: &Place, line: &str) -> u64 {
    let output = place.run(&format!("submit --dir ledger -o json {line}"));
    let told: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let code = told["result"]["code"].as_u64();
    code.unwrap_or_else(|| panic!("{line}: {}", err(&output)))
}

fn genesis(place: &Place, dir: &str) -> (Value, Value) {
    let text = fs::read_to_string(place.path(dir).join("genesis.json")).expect("is there");
    let mut genesis: Value = serde_json::from_str(&text).expect("JSON");
    let application = genesis["parameters"]["application"].take();
    (genesis["version"].take(), application)
}

#[test]
fn names_and_a_ballot_outlast_a_checkpoint_and_a_restart_and_a_vote_loosens_a_space() {
    let place = Place::new();
    let json = |line: &str| place.json(line);
    let dev = Dev::start(&place, &["--names", &NAMES.join(",")]);
    assert_eq!(genesis(&place, "ledger"), (json!(4), json!("records")));
    assert_eq!(
        json("client add billing --dir ledger/alice")["name"],
        "alice/billing"
    );
    let far = json("client consent bob/shop far --dir ledger");
    let (key, consent) = (far["key"].as_str(), far["consent"].as_str());
    let (key, consent) = key.zip(consent).expect("a key and its consent");
    place.refuses(
        &format!("client add shop {key} --dir ledger/bob"),
        "no_consent: client consent bob/shop",
    );
    place.refuses(
        &format!("client add shop {consent} --dir ledger/carol"),
        "no_consent",
    );
    json(&format!("client add shop {consent} --dir ledger --as bob"));

    let space = json!({"create_space": {"prefix": "i/", "writers": ["alice"], "mode": "once"}});
    assert_eq!(submit(&place, &format!("--as alice {space}")), 0);
    assert_eq!(submit(&place, "--key billing put i/1 ten"), 0);
    assert_eq!(submit(&place, "--key far put i/2 two"), DENIED);
    let looser = json!({"change_space": {"prefix": "i/", "mode": "change"}});
    assert_eq!(submit(&place, &format!("--as alice {looser}")), NEEDS_VOTE);
    let moved = json("space change i/ --changeable --vote --dir ledger/alice");
    let ballot = moved["ballot"].as_str().expect("it is open");
    let listed = &json("member list --dir ledger")["ballots"][0];
    assert_eq!(listed["id"], ballot);
    assert_eq!(listed["what"], format!("application {looser}"));

    json("checkpoint now --dir ledger/alice");
    place.agree("--dir ledger", NAMES.len());
    assert_eq!(dev.0.end("INT"), Some(0));
    // One starts from its tables, the other from the snapshot.
    fs::remove_dir_all(place.path("ledger/bob/data/tables")).expect("removed");
    let dev = Dev::start(&place, &[]);
    for member in ["alice", "bob"] {
        let found = json(&format!("client list --dir ledger/{member}"));
        let names = found["signers"].as_array().expect("a list").iter();
        let names: Vec<&Value> = names.map(|signer| &signer["name"]).collect();
        assert_eq!(
            names,
            ["alice", "alice/billing", "bob", "bob/shop", "carol", "dave"]
        );
    }
    let approve = |member: &str| json(&format!("ballot approve {ballot} --dir ledger/{member}"));
    assert_eq!(approve("bob")["approvals"], 2);
    assert_ne!(submit(&place, "--key billing put i/1 eleven"), 0);
    assert_eq!(approve("carol")["result"], "done");
    assert_eq!(submit(&place, "--key billing put i/1 eleven"), 0);
    json("client revoke billing --dir ledger/alice");
    assert_eq!(submit(&place, "--key billing put i/1 twelve"), DENIED);
    let in_vain = "space change i/ --add-writers nobody --vote --dir ledger";
    place.refuses(in_vain, "bad_rules");

    place.agree("--dir ledger", NAMES.len());
    assert_eq!(dev.0.end("INT"), Some(0));
    for member in NAMES {
        json(&format!(
            "verify --genesis ledger/genesis.json --dir ledger/{member}"
        ));
    }
}

#[test]
fn format_1_has_no_named_clients_and_its_successor_stays_so() {
    let place = Place::new();
    let dev = Dev::start(&place, "--format 1 --members 1");
    assert_eq!(genesis(&place, "ledger"), (json!(1), json!("kv")));
    place.refuses(
        "client add billing --dir ledger",
        "needs_newer_format: format 1",
    );
    // Without the document it is the member that says so.
    let settings = place.json("config print --dir ledger/member-0");
    let api = settings["listen_api"].as_str().expect("an address");
    let blind = format!("client add billing --dir ledger/member-0 --api http://{api}");
    place.refuses(&blind, "invalid: format 1");
    assert_eq!(dev.0.end("INT"), Some(0));
    let dev = Dev::start(&place, &[]);
    assert_eq!(submit(&place, "put a b"), 0);
    assert_eq!(dev.0.end("INT"), Some(0));
    let founder = place.done("key generate --dir new");
    place.write("new.json", founder);
    place.done("restore --dir ledger/member-0 --founder new.json --out new/genesis.json");
    assert_eq!(genesis(&place, "new"), (json!(1), json!("kv")));
}

#[test]
fn members_are_called_as_asked_or_nothing_is_made() {
    let place = Place::new();
    for (flags, says) in [
        ("--names alice,Alice", "invalid_name: two members"),
        (
            "--names alice,../bob",
            "invalid_name: not a valid member name",
        ),
        ("--names everybody", "invalid_name: not a valid member name"),
        (
            "--names genesis.json",
            "invalid_name: not a valid member name",
        ),
        (
            "--names alice,bob --members 3",
            "conflicting_options: --names has 2",
        ),
    ] {
        place.refuses(&format!("init --dir ledger {flags}"), says);
        assert!(!place.path("ledger").exists(), "{flags}");
    }
    place.done("init --dir ledger --names alice,bob --application kv");
    assert_eq!(genesis(&place, "ledger"), (json!(4), json!("kv")));
    assert!(place.path("ledger/bob/member.toml").exists());
    place.refuses("start --dir ledger", "whole_ledger: ledger/alice");
    place.refuses(
        "dev --dir ledger --names carol,dave",
        "fixed_at_founding: alice,bob",
    );
}
