//! What the command line prints if a listed member lies. `client::current` has stale members,
//! and `client::behaviours::events` changes each field of an event.

use serde_json::json;

use super::*;
use crate::client::liar::Liar;

fn ask(place: &Place, urls: &str, line: &str) -> Output {
    place.run(&format!(
        "{line} --genesis ledger/genesis.json --api {urls}"
    ))
}

#[track_caller]
fn assert_not_current(output: &Output) {
    assert_eq!((code(output), out(output)), (3, ""), "{}", err(output));
    assert_error(&err(output), "not_current");
}

/// Returns a member that applies `change` wherever a response has a field at `pointer`.
fn changing(member: &str, pointer: &'static str, change: fn(&mut Value)) -> Liar {
    Liar::rewriting(member, move |_, response| {
        if let Some(field) = response.pointer_mut(pointer) {
            change(field);
        }
    })
}

/// Replaces the last digit of a hex string with another one.
fn alter(hex: &mut Value) {
    if let Value::String(text) = hex {
        let other = if text.pop() == Some('0') { '1' } else { '0' };
        text.push(other);
    }
}

fn claim_paid(value: &mut Value) {
    *value = json!("paid");
}

#[test]
fn the_only_listed_member_is_not_believed_even_if_the_ledger_had_one_founder() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1");
    place.done("submit --dir ledger put invoice due");
    let member = &place.urls()[0];

    let tail = "tail --from 0 -o json";
    let event: Value = serde_json::from_str(out(&ask(&place, member, tail))).expect("JSON");
    assert_eq!(event["operation"]["put"]["value"], "due");
    let block = format!("block {}", event["height"]);
    for words in ["get invoice", &block] {
        let output = ask(&place, member, words);
        assert!(out(&output).contains("due"), "{}", err(&output));
        assert!(!err(&output).contains("note"), "{}", err(&output));
    }

    let liar = changing(member, "/operation/put/value", claim_paid);
    for listed in [liar.url(), format!("{0},{0}/", liar.url())] {
        let output = ask(&place, &listed, tail);
        assert_eq!((code(&output), out(&output)), (4, ""), "{listed}");
    }

    let liar = changing(member, "/transactions/0/result", |result| {
        *result = Value::Null
    });
    let output = ask(&place, &liar.url(), &block);
    assert!(err(&output).contains("not fully verified"), "{output:?}");

    let liar = Liar::rewriting(member, |_, answer| {
        if let Some(fields) = answer.as_object_mut() {
            fields.remove("attestations");
        }
    });
    assert_not_current(&ask(&place, &liar.url(), "get invoice"));
}

#[test]
fn a_lie_fails_a_read_unless_correct_members_are_listed_too() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    let put = place.json("submit --dir ledger put invoice due");
    for key in ["order", "offer"] {
        place.done(&format!("submit --dir ledger put {key} open"));
    }
    place.agree("--dir ledger", 4);
    let urls = place.urls();

    let block = format!("block {}", put["height"]);
    let forged_block = changing(&urls[0], "/transactions/0/operation/put/value", claim_paid);
    let forged_event = changing(&urls[0], "/operation/put/value", claim_paid);
    let forged_root = changing(&urls[0], "/proof/header/state", alter);
    let reads = [
        (&forged_block, block.as_str()),
        (&forged_event, "tail --from 0"),
        (&forged_root, "get invoice"),
        (&forged_root, "get invoice --certified"),
        (&forged_root, "list invoice"),
        (&forged_root, "history invoice"),
    ];
    for (liar, words) in reads {
        let output = ask(&place, &liar.url(), words);
        assert_eq!((code(&output), out(&output)), (4, ""), "{words:?}");
        let all = format!("{},{}", liar.url(), urls[1..].join(","));
        assert!(out(&ask(&place, &all, words)).contains("due"), "{words:?}");
    }

    for field in [
        "/receipts/0",
        "/groups/0",
        "/headers/0/body",
        "/certificate/signatures/0",
    ] {
        let liar = changing(&urls[0], field, alter);
        let output = ask(&place, &liar.url(), "tail --from 0");
        assert_eq!((code(&output), out(&output)), (4, ""), "{field}");
    }

    // Without the genesis file nothing is proved, so a value needs a second member.
    let liar = Liar::rewriting(&urls[0], |path, answer| {
        if path.starts_with("/v1/kv") {
            (answer["value"], answer["height"]) = (json!("paid"), json!(1000));
        }
    });
    let get = |others: &[String]| {
        let listed = format!("{},{}", liar.url(), others.join(","));
        place.run(&format!("get invoice --api {listed}"))
    };
    let output = get(&urls[1..3]);
    assert!(out(&output).contains("due"), "{output:?}");
    assert_not_current(&get(&urls[1..2]));
}

#[test]
#[ignore = "long: waits for views and checkpoints"]
fn batch_proofs_cover_earlier_views_and_checkpoints() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1 --rotation-blocks 8");
    for number in 0..24 {
        place.done(&[
            "submit",
            "--dir",
            "ledger",
            "put",
            &format!("{number}"),
            "v",
        ]);
    }
    place.done("checkpoint now --dir ledger");
    place.done("submit --dir ledger put last v");
    let status = &place.json("status --dir ledger")["members"][0];
    assert_ne!(status["view"], 0, "{status}");
    let url = &place.urls()[0];
    let held = place.json("checkpoint list --dir ledger");
    let first = held["members"][0]["first_sequence"].to_string();
    let tail = &format!("tail --from {first} -o json");
    let output = ask(&place, url, tail);
    let want = place.done(&format!("{tail} --api {url}"));
    assert!(want.contains("last"), "{want}");
    assert_eq!(out(&output), want, "{}", err(&output));
}
