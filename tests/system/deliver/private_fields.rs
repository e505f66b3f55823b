//! Records with private fields in deliveries and in `tail --changes`.

use std::fs;

use serde_json::{Value, json};

use super::{await_line, deliver, lines, skip_as_advised, warning};
use crate::import::Ledger;
use crate::import::private_fields::invoices;
use crate::support::{code, err};

fn changes(ledger: &Ledger, options: &str) -> Vec<Value> {
    let printed = ledger.done(&format!("tail --changes --partial -o json {options}"));
    let all = printed.lines().map(serde_json::from_str::<Value>);
    all.map(|change| change.expect("JSON")).collect()
}

#[test]
fn a_record_is_delivered_whole_or_without_any_value() {
    let ledger = &invoices();
    let place = &ledger.place;
    let added = ledger.json("client add erp --as bob");
    ledger.done("reading-key announce --key erp --as bob");
    let tee = |file| ["--json-values", "--", "tee", "-a", file];
    let _bob = deliver(
        place,
        "all",
        &[&["--as=bob"], &tee("bob.jsonl")[..]].concat(),
    );
    let options = ["--key=erp", "--prefix=invoices/"];
    let start_erp = || deliver(place, "erp", &[&options, &tee("erp.jsonl")[..]].concat());
    let erp = start_erp();

    let record = |company: &str| {
        let mut record = json!({"status": "due", "total": 70, "contact": "Ada"});
        record["seller"] = company.into();
        record["buyer"] = company.into();
        record
    };
    ledger.done(&format!("submit put invoices/1 {}", record("alice")));
    ledger.done(&format!("submit put invoices/2 {} --as bob", record("bob")));
    // Alice cannot read the total, so her client cannot notice that this breaks a rule.
    ledger.done(r#"submit set invoices/2 {"status":"waived"}"#);
    ledger.done("forget invoices/1");

    let is_erasure =
        |event: &Value| event["data"]["kind"] == "reload" && event["data"]["key"] == "invoices/1";
    await_line(place, "bob.jsonl", is_erasure);
    let events = lines(place, "bob.jsonl");

    // No part appears. The one such event says that the rulebook may have made bob a reader.
    let private = events
        .iter()
        .filter(|event| event.to_string().contains("_private"));
    let private =
        Vec::from_iter(private.map(|event| [&event["data"]["cause"], &event["data"]["key"]]));
    assert_eq!(private, [["grant", "_private/"]]);

    let puts = events.iter().map(|event| &event["data"]);
    let puts = Vec::from_iter(puts.filter(|data| data["kind"] == "put"));
    let [foreign, own] = puts[..] else {
        panic!("{puts:?}");
    };
    assert!(puts.iter().all(|data| data["is_last"] == true));
    assert_eq!(foreign["value"]["total"], Value::Null);
    assert_eq!(foreign["hidden_fields"].as_array().map(Vec::len), Some(2));
    assert_eq!(foreign["hidden_fields"][0]["reason"], "not_party");

    let visible = json!({"seller": "bob", "buyer": "bob", "status": "due", "total": 70});
    assert_eq!(own["value"], visible);
    assert_eq!(
        own["hidden_fields"],
        json!([{"name": "contact", "reason": "withheld"}])
    );
    assert_eq!(own["breach"], Value::Null);

    let is_unreadable = |event: &Value| event["type"] == "consortium.key.unreadable";
    let waived = &await_line(place, "bob.jsonl", is_unreadable)["data"];
    assert_eq!(waived["value"], Value::Null);
    assert_eq!(waived["breach"]["signers"], json!(["alice"]));
    let message = waived["breach"]["message"].as_str().expect("a breach");
    assert!(
        message.contains("only a small invoice is waived"),
        "{message}"
    );

    let revealed = changes(ledger, "--prefix invoices/2 --reveal --as bob");
    let value = revealed[0]["value"].as_str().expect("a value");
    assert_eq!(
        serde_json::from_str::<Value>(value).ok(),
        Some(record("bob"))
    );
    // An export that lacks a value must not pass for a complete one.
    let export = place.run("tail --changes --dir=ledger --as=bob -o json");
    assert_eq!(code(&export), 1);
    assert!(
        err(&export).contains(r#""name":"incomplete""#),
        "{}",
        err(&export)
    );

    let printed = ledger.done("tail --changes --prefix invoices/2 --as bob");
    assert!(
        printed.contains("hidden: contact (withheld), breach: "),
        "{printed}"
    );

    // A key that does not read for its company waits, and then must read its prefix again.
    warning(place, "erp", "client readers --add");
    ledger.done("client readers --add erp --as bob");
    let late = await_line(place, "erp.jsonl", |event| event["subject"] == "invoices/2");
    assert_eq!(late["data"]["value"], visible);
    let reload = await_line(place, "erp.jsonl", |event| {
        event["data"]["cause"] == "grant"
    });
    assert_eq!(reload["data"]["key"], "invoices/");

    // A record that is written between a replacement and the restart waits for the new key.
    ledger.done("client replace erp --as bob");
    ledger.done(&format!("submit put invoices/3 {} --as bob", record("bob")));
    place.until("the advice to restart", || {
        let log = fs::read_to_string(place.path("erp.log")).ok()?;
        log.find("only its new key can continue")
    });
    drop(erp);
    let _erp = start_erp();
    let put = await_line(place, "erp.jsonl", |event| event["subject"] == "invoices/3");
    assert_eq!(put["data"]["value"], visible);

    // A follower that never saw the old key with its name stops too.
    let old_key = &added["key"].as_str().expect("a key")[..12];
    let old_key = format!("--key=revoked-{old_key}");
    let said = err(&place.run(&["tail", "--changes", "--dir=ledger", &old_key]));
    assert!(said.contains("only its new key can continue"), "{said}");

    a_closed_field_causes_a_warning_and_stops_no_other_record(ledger);
}

fn a_closed_field_causes_a_warning_and_stops_no_other_record(ledger: &Ledger) {
    let place = &ledger.place;
    let record = json!({"seller": "alice", "buyer": "bob", "status": "due", "total": 70});
    ledger.done(&format!("submit put invoices/old/1 {record}"));
    ledger.done("submit set invoices/old/1 status=paid");
    ledger.done(&format!("submit put invoices/4 {record}"));
    let set = &changes(ledger, "--prefix invoices/old/ --as bob")[1];

    // The fields are closed only after their records have been dropped.
    for _ in 0..4 {
        for name in ["alice", "bob"] {
            let line = format!("space close invoices/old/ --archive=books-{name} --as={name}");
            let dir = format!("--dir=ledger/{name}");
            place.done(&Vec::from_iter(line.split(' ').chain([&dir[..]])));
        }
    }
    place.forget_archives();

    let from = format!("--from={}", set["sequence"]);
    let options = ["--as=bob", &from, "--", "tee", "-a", "late.jsonl"];
    let _late = deliver(place, "late", &options);
    let next = await_line(place, "late.jsonl", |event| {
        event["subject"] == "invoices/4"
    });
    assert_eq!(next["type"], "consortium.key.put");
    let closed = &lines(place, "late.jsonl")[0];
    assert_eq!(closed["type"], "consortium.key.unreadable");
    assert_eq!(closed["data"]["value"], Value::Null);

    assert_eq!(closed["id"], skip_as_advised(place, "late", "did not open"));
    place.until("the end of the warning", || {
        let output = place.run("status --check --dir=ledger/bob");
        let printed = String::from_utf8_lossy(&output.stdout);
        (!printed.contains("did not open")).then_some(())
    });
}
