//! Updates and titled hand-overs through the commands and the Rust client, against running members.

use std::fs;

use consortium::api::Wait;
use consortium::application::records::{FieldSet, Operation, Transaction, Update};
use consortium::client::Keystore;
use consortium::client::entries::{Content, Error};
use consortium_testing::tiered;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::agreements::{assert_fails, done, words};
use crate::private_fields::shell::assert_contains;
use crate::support::{Dev, Place, code, err};

const RULES: &str = r#""both sign" = '''old == null || new.holder == old.holder
    || (signed(old.holder) && signed(new.holder))'''"#;
/// A value that must never appear in a member's blocks.
const SECRET: &str = "secret-4711";

#[test]
fn fields_are_set_in_every_kind_of_space_and_handed_over_in_one_agreement() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names maker,haulier");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");

    place.write("rules.toml", RULES);
    for space in [
        "packs/ --rules rules.toml",
        "crates/",
        "notes/",
        "people/ --forgettable",
        "_private/maker/deals/ --readers maker,haulier",
    ] {
        done(
            &place,
            &format!("space create {space} --writers maker,haulier --as maker"),
        );
    }

    let count = tiered(30, 5_000);
    runtime.block_on(make_packs(&place, count));
    set_from_the_command_line(&place);
    hand_over(&place, count);
    a_field_that_varies_does_not_hide_the_holders(&place);
    a_closed_prefix_is_left_out(&place);
    runtime.block_on(secret_records(&place));

    agree_on_a_confidential_record(&place);

    let events = done(&place, "tail --from 0");
    assert!(!events.contains(SECRET) && !events.contains(&hex::encode(SECRET)));
}

#[test]
#[ignore = "long: writes the largest result"]
fn the_largest_result_is_stored_proved_and_read_after_a_restart() {
    let place = Place::new();
    let dev = Dev::start(&place, "--names maker");

    // On a busy machine, an unoptimised build needs more than the default time for such a result.
    let done = |place: &Place, line: &str| done(place, &format!("--timeout 300 {line}"));

    // With the fields of the update, the 32 records have 2 MiB.
    let record = json!({"n": 0, "a": "x".repeat((64 << 10) - 23)});
    place.write("record", record.to_string());
    for number in 0..32 {
        let put = format!("submit --as maker put big/{number} --value-file record");
        done(&place, &put);
    }

    done(&place, "submit --as maker --proof p set --under big/ n:=1");
    let proof = fs::metadata(place.path("p")).expect("a proof");
    assert!(proof.len() > 4_000_000, "it has the result in hex");
    place.done("verify --genesis ledger/genesis.json --proof p");

    assert_eq!(dev.0.end("INT"), Some(0));
    let _dev = Dev::start(&place, &[]);
    done(&place, "submit --as maker set --under big/ n:=2");
    let changes = done(&place, "tail --from 0 --changes --prefix big/31 -o json");
    assert_eq!(changes.lines().count(), 3);
}

async fn make_packs(place: &Place, count: usize) {
    let entries = place.client_of("maker").entries();
    let pack = r#"{"holder": "maker", "price": 1.10}"#;
    for first in (0..count).step_by(1_000) {
        let keys = (first..count.min(first + 1_000)).map(|number| format!("packs/B1/{number:04}"));
        let puts = keys.fold(Transaction::default(), |all, key| all.put(key, pack));
        entries.transact(puts).await.expect("written");
    }
    entries.write("packs/B2/1", pack).await.expect("written");
}

fn set_from_the_command_line(place: &Place) {
    let set = "submit --as maker --id shelf set packs/B2/1 shelf=7 weight:=0.50";
    for _ in 0..2 {
        done(place, set);
    }
    let pack = r#"{"holder": "maker", "price": 1.10,"shelf":"7","weight":0.50}"#;
    assert_eq!(done(place, "get packs/B2/1").trim(), pack);
    let history = place.json(&words("history packs/B2/1"));
    assert_eq!(history["entries"][0]["version"], 2);

    for (line, exit, want) in [
        (
            "set packs/B2/1 holder=haulier",
            1,
            "rule: \"both sign\" is not met (key packs/B2/1)",
        ),
        (
            "--dry-run set packs/B2/2 n=1",
            1,
            "unmet: the record does not exist",
        ),
        ("set --under packs/B3/ n=1", 1, "no_records"),
        (
            "set packs/B2/1 n:=1,\"m\":2",
            2,
            "invalid_field: no valid JSON",
        ),
        ("set packs/B2/1", 2, "invalid_operation: at least one field"),
        ("--if a=b put k v", 2, "conflicting_options"),
    ] {
        assert_fails(place, &format!("submit --as maker {line}"), exit, want);
    }
}

fn hand_over(place: &Place, count: usize) {
    let propose = "agreement propose --as maker --with haulier";
    let terms = "set --under packs/B1/ --if holder=maker";
    let wrong = format!("{propose} {terms} holder=hospital");
    assert_fails(place, &wrong, 1, "trial_failed");
    let open = place.json(&words("agreement list haulier"));
    assert_eq!(open["agreements"], json!([]));

    // A proposal without an update is made anyway.
    let output = place.run(&words(&format!(
        "{propose} put packs/B2/1 {{\"holder\":\"x\"}}"
    )));
    assert_eq!(code(&output), 0);
    assert_contains(&err(&output), &["the agreement is open, but", "both sign"]);

    let line = format!("{propose} --id pallet --title Pallet\u{200d}17 {terms} holder=haulier");
    let id = done(place, &line).trim().to_owned();
    let title = r#""Pallet\u200d17""#;
    let summary = format!("holder: maker → haulier, {count} packs");
    assert_contains(&done(place, "agreement list haulier"), &[title]);
    assert_contains(&done(place, "member pending"), &["Pallet"]);
    assert_contains(
        &done(place, &format!("agreement show {id}")),
        &[title, &summary, "packs/B1/0017"],
    );

    let accepted = done(place, &format!("agreement accept {id} --as haulier"));
    assert_contains(&accepted, &[title, &summary, "executed in block"]);
    assert!(accepted.lines().count() < 12, "{accepted}");
    assert_eq!(done(place, &line).trim(), id, "a retry is not tried again");

    done(place, &format!("agreement show {id} --proof p"));
    let proved = place.done("verify --genesis ledger/genesis.json --proof p");
    assert_contains(&proved, &["(executed)", title, "holder: maker → haulier"]);

    let changes = done(
        place,
        "tail --from 0 --changes --prefix packs/B1/0017 -o json",
    );
    let changes = changes.lines().map(serde_json::from_str::<Value>);
    let changes: Vec<Value> = changes.collect::<Result<_, _>>().expect("JSON");
    let kinds = changes.iter().map(|change| &change["kind"]);
    assert!(
        kinds.eq(["put", "proposed", "put", "executed"]),
        "{changes:?}"
    );
    assert_eq!(
        changes[2]["value"],
        r#"{"holder": "haulier", "price": 1.10}"#
    );
    assert_eq!(changes[3]["title"], "Pallet\u{200d}17");
}

fn a_field_that_varies_does_not_hide_the_holders(place: &Place) {
    for number in 0..10 {
        let holder = if number < 7 { "maker" } else { "haulier" };
        let record = json!({"holder": holder, "note": number});
        done(
            place,
            &format!("submit --as maker put crates/{number} {record}"),
        );
    }

    let terms = "set --under crates/ note=audited holder=maker";
    let id = done(
        place,
        &format!("agreement propose --as maker --with haulier {terms}"),
    );
    let shown = done(place, &format!("agreement show {}", id.trim()));
    let expected = [
        "\"holder\" is maker in 7, haulier in 3",
        "something else in 2",
    ];
    assert_contains(&shown, &expected);
}

fn a_closed_prefix_is_left_out(place: &Place) {
    done(place, "space create years/ --writers maker --as maker");
    for key in ["years/1/a", "years/2/a"] {
        done(place, &format!("submit --as maker put {key} {{}}"));
    }
    done(place, "space close years/1/ --archive books --as maker");
    place.forget_archives();
    place.until("a dropped key", || {
        let read = place.run(&words("get years/1/a"));
        (code(&read) != 0).then_some(())
    });

    done(place, "submit --as maker set --under years/ n:=1");
    assert_eq!(done(place, "get years/2/a").trim(), r#"{"n":1}"#);

    place.write("large.toml", "large = 'new.n > 5'");
    let output = place.run(&words(
        "space change years/ --rules large.toml --dry-run --as maker",
    ));
    assert_contains(&err(&output), &["years/2/a"]);
}

async fn secret_records(place: &Place) {
    let client = place.client_of("maker");
    let entries = client
        .entries()
        .with_keystore(Keystore::at(place.path("keys")));
    let read = async |key| {
        let content = entries.read(key).await.expect("read").content;
        let Content::Value(value) = content else {
            panic!("{key} is {content}");
        };
        serde_json::from_slice::<Value>(&value).expect("JSON")
    };

    for key in ["notes/1", "people/1", "_private/maker/deals/1"] {
        entries.write(key, "{}").await.expect("written");
        let sets = ["a", "b", "c"].map(|name| entries.set(key, &json!({ name: 1 })).into_future());
        for outcome in join_all(sets).await {
            outcome.expect("a lost race is repeated");
        }
        assert_eq!(read(key).await, json!({"a": 1, "b": 1, "c": 1}));
    }

    for key in ["people/1", "_private/maker/deals/1"] {
        let set = |value| {
            let secret = FieldSet::new([key], json!({ "a": value }).to_string());
            let sets = vec![
                secret.only_if(r#"{"a":1}"#),
                FieldSet::new(["notes/1"], r#"{"b":2}"#),
            ];
            Update::new(Transaction::default(), sets)
        };

        // The other ways to send an update refuse it.
        let raw = Operation::Update(set(SECRET)).to_bytes().expect("valid");
        assert!(client.dry_run(&raw).await.is_err());
        assert!(client.submit(raw.into(), Wait::Durable).await.is_err());

        let first = entries
            .update(set(SECRET))
            .with_id(key)
            .await
            .expect("written");
        let again = entries
            .update(set(SECRET))
            .with_id(key)
            .await
            .expect("a retry");
        assert_eq!(again.height, first.height);
        assert_eq!(read(key).await["a"], SECRET);

        let other = entries.update(set("other")).with_id(key).await;
        assert!(matches!(other, Err(Error::Client(_))), "{other:?}");
        let stale = entries.update(set("other")).await;
        assert!(matches!(stale, Err(Error::Fields { .. })), "{stale:?}");
    }
}

fn agree_on_a_confidential_record(place: &Place) {
    let set = format!("set _private/maker/deals/1 price={SECRET}");
    done(place, &format!("submit --as maker --dry-run {set}"));
    let id = done(
        place,
        &format!("agreement propose --as maker --with haulier --title t {set}"),
    );
    assert_contains(
        &done(
            place,
            &format!("agreement accept {} --as haulier", id.trim()),
        ),
        &[SECRET],
    );
    assert_contains(
        &done(place, "get _private/maker/deals/1 --as maker"),
        &["\"price\""],
    );
}
