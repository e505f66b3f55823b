//! What the command line prints if a listed member lies or is stale.

use std::collections::BTreeMap;

use serde_json::json;

use super::liar::Liar;
use super::*;
use crate::client::liar::without_challenge;

fn urls(place: &Place) -> Vec<String> {
    let text = fs::read_to_string(place.path("ledger/cluster.json")).expect("it exists");
    let cluster: Value = serde_json::from_str(&text).expect("JSON");
    let members = cluster["members"].as_array().expect("a list").iter();
    let url = |member: &Value| member["api"].as_str().expect("a URL").to_owned();
    members.map(url).collect()
}

fn ask(place: &Place, urls: &str, words: &[&str]) -> Output {
    place.run(&[words, &["--genesis", "ledger/genesis.json", "--api", urls]].concat())
}

fn put(place: &Place, key: &str, value: &str) {
    place.done(&["submit", "--dir", "ledger", "put", key, value]);
    place.agree(&["--dir", "ledger"], 4);
}

#[track_caller]
fn assert_not_current(output: &Output) {
    assert_eq!((code(output), out(output)), (3, ""), "{}", err(output));
    assert_error(&err(output), "not_current");
}

/// Replaces the last digit of a hex string with another one.
fn alter(hex: &mut Value) {
    let mut text = hex.as_str().expect("hex digits").to_owned();
    let other = if text.pop() == Some('0') { "1" } else { "0" };
    *hex = (text + other).into();
}

#[test]
fn the_only_listed_member_is_not_believed_even_if_the_ledger_had_one_founder() {
    let place = Place::new();
    let _dev = Dev::start(&place, &["--members", "1"]);
    place.done(&["submit", "--dir", "ledger", "put", "invoice", "due"]);
    let liar = Liar::new(&urls(&place)[0]);
    let tail = ["tail", "--from", "0", "-o", "json"];
    let event: Value = serde_json::from_str(out(&ask(&place, &liar.url, &tail))).expect("JSON");
    assert_eq!(event["operation"]["put"]["value"], "due");
    let block = ["block", &event["height"].to_string()];
    for words in [&["get", "invoice"][..], &block] {
        let output = ask(&place, &liar.url, words);
        assert!(out(&output).contains("due"), "{}", err(&output));
        assert!(!err(&output).contains("note"), "{}", err(&output));
    }

    liar.rewrite(|_, json| {
        for field in ["", "/transactions/0"].map(|at| format!("{at}/operation/put/value")) {
            if let Some(value) = json.pointer_mut(&field) {
                *value = json!("paid");
            }
        }
    });
    for listed in [liar.url.clone(), format!("{0},{0}/", liar.url)] {
        let output = ask(&place, &listed, &tail);
        assert_eq!((code(&output), out(&output)), (4, ""), "{listed}");
    }

    liar.rewrite(|_, block| {
        if let Some(result) = block.pointer_mut("/transactions/0/result") {
            *result = Value::Null;
        }
    });
    let output = ask(&place, &liar.url, &block);
    assert!(err(&output).contains("not fully verified"), "{output:?}");

    liar.rewrite(|_, answer| {
        if let Some(fields) = answer.as_object_mut() {
            fields.remove("attestations");
        }
    });
    assert_not_current(&ask(&place, &liar.url, &["get", "invoice"]));
}

#[test]
fn an_unproved_value_needs_a_second_member() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    put(&place, "invoice", "due");
    let urls = urls(&place);
    let liar = Liar::new(&urls[0]);
    liar.rewrite(|path, answer| {
        if path.starts_with("/v1/kv") {
            (answer["value"], answer["height"]) = (json!("paid"), json!(1000));
        }
    });
    let get = |others: &[String]| {
        let listed = format!("{},{}", liar.url, others.join(","));
        place.run(&["get", "invoice", "--api", &listed])
    };
    let output = get(&urls[1..3]);
    assert!(out(&output).contains("due"), "{output:?}");
    assert_not_current(&get(&urls[1..2]));
}

#[test]
fn no_member_can_change_an_event() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    for key in ["a/1", "b/1", "a/2"] {
        put(&place, key, "due");
    }
    let urls = urls(&place);
    let liar = Liar::new(&urls[0]);
    let all = format!("{},{}", liar.url, urls[1..].join(","));
    let tail = ["tail", "--from", "0", "-o", "json"];
    let filtered = [&tail[..], &["--prefix", "a/"]].concat();
    // Without the genesis file nothing is verified, so this is what the member really sends.
    let honest = |words: &[&str]| place.done(&[words, &["--api", &urls[1]]].concat());
    let (whole, part) = (honest(&tail), honest(&filtered));
    assert_eq!((whole.lines().count(), part.lines().count()), (3, 2));

    for (field, forged) in [
        ("/operation/put/value", json!("paid")),
        ("/result/code", json!(1)),
        ("/client", json!("11".repeat(32))),
        ("/height", json!(77)),
        ("/index", json!(1)),
        ("/time", json!("2001-01-01T00:00:00.000000Z")),
        ("/signer", json!("mallory")),
    ] {
        liar.rewrite(move |path, event| {
            if path.starts_with("/v1/events") && event["sequence"] == 2 {
                *event.pointer_mut(field).expect("a field") = forged.clone();
            }
        });
        for (words, want) in [(&tail[..], &whole), (&filtered[..], &part)] {
            let output = ask(&place, &all, words);
            assert_eq!(out(&output), want, "{field}: {}", err(&output));
        }
        // Only other members can contradict a name.
        if field != "/signer" {
            let output = ask(&place, &liar.url, &tail);
            let before: Vec<&str> = whole.lines().take(2).collect();
            assert_eq!(out(&output).lines().collect::<Vec<_>>(), before, "{field}");
            assert_eq!(code(&output), 4, "{field}: {}", err(&output));
        }
    }

    for field in [
        "/receipts/0",
        "/groups/0",
        "/headers/0/body",
        "/certificate/signatures/0",
    ] {
        liar.rewrite(move |path, proof| {
            if path.starts_with("/v1/receipts") {
                alter(proof.pointer_mut(field).expect("a field"));
            }
        });
        let output = ask(&place, &liar.url, &tail);
        assert_eq!((code(&output), out(&output)), (4, ""), "{field}");
    }

    let first: Value = serde_json::from_str(whole.lines().next().expect("a line")).expect("JSON");
    let block = ["block", &first["height"].to_string()];
    liar.rewrite(|_, block| {
        if let Some(value) = block.pointer_mut("/transactions/0/operation/put/value") {
            *value = json!("paid");
        }
    });
    assert_eq!(code(&ask(&place, &liar.url, &block)), 4);
    assert!(out(&ask(&place, &all, &block)).contains("due"));
}

#[test]
#[ignore = "long: waits for views and checkpoints"]
fn batch_proofs_cover_earlier_views_and_checkpoints() {
    let place = Place::new();
    let _dev = Dev::start(&place, &["--members", "1", "--rotation-blocks", "8"]);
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
    place.done(&["checkpoint", "now", "--dir", "ledger"]);
    place.done(&["submit", "--dir", "ledger", "put", "last", "v"]);
    let status = &place.json(&["status", "--dir", "ledger"])["members"][0];
    assert_ne!(status["view"], 0, "{status}");
    let url = &urls(&place)[0];
    let held = place.json(&["checkpoint", "list", "--dir", "ledger"]);
    let first = held["members"][0]["first_sequence"].to_string();
    let tail = ["tail", "--from", &first, "-o", "json"];
    let output = ask(&place, url, &tail);
    let want = place.done(&[&tail[..], &["--api", url]].concat());
    assert!(want.contains("last"), "{want}");
    assert_eq!(out(&output), want, "{}", err(&output));
}

#[test]
fn reads_are_proved_and_current() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &["--application", "records"]);
    let urls = urls(&place);
    let liar = Liar::new(&urls[0]);
    let all = format!("{},{}", liar.url, urls[1..].join(","));
    let reads: [&[&str]; 4] = [
        &["get", "invoice"],
        &["get", "invoice", "--certified"],
        &["list", "invoice"],
        &["history", "invoice"],
    ];

    put(&place, "invoice", "due");
    let mut first_answers = BTreeMap::new();
    liar.rewrite(move |path, answer| {
        *answer = (first_answers
            .entry(without_challenge(path))
            .or_insert(answer.take()))
        .clone();
    });
    // The second command sends the same request as the first, so its answer is a repetition.
    for (words, is_repeated) in reads.into_iter().zip([false, true, false, false]) {
        let output = ask(&place, &liar.url, words);
        if is_repeated {
            assert_not_current(&output);
        } else {
            assert!(out(&output).contains("due"), "{words:?}: {}", err(&output));
        }
    }
    put(&place, "invoice", "paid");
    for words in reads {
        assert!(out(&ask(&place, &all, words)).contains("paid"), "{words:?}");
    }

    liar.rewrite(|_, answer| {
        if let Some(root) = answer.pointer_mut("/proof/header/state") {
            alter(root);
        }
    });
    for words in reads {
        let output = ask(&place, &liar.url, words);
        assert_eq!((code(&output), out(&output)), (4, ""), "{words:?}");
        assert!(out(&ask(&place, &all, words)).contains("paid"), "{words:?}");
    }
}
