//! `records` as people and programs use it, against members that run.
//!
//! Source: `docs/use/records.md`. In: words, a library's client. Out: what is printed and proved.
//! Holds: nothing sleeps. Elsewhere: the rules themselves (`application::records`).

use std::fs;

use crate::agreements::words;
use crate::support::{Dev, Place, apis, assert_error, code, connect, err};
use bytes::Bytes;
use consortium::application::records::{Condition, Moment, Query, Range, Transaction};
use consortium::blocks::time;
use consortium::client::{Client, ClientError, Page};
use consortium::crypto::{Digest, Domain, SecretKey};
use serde_json::{Value, json};

const NAMES: [&str; 2] = ["--names", "alice,bob,carol,dave"];

/// Runs what must be refused; gives what it says.
fn refused(place: &Place, line: &str, want: i32) -> String {
    let output = place.run(&words(line));
    assert_eq!(code(&output), want, "{line}: {}", err(&output));
    err(&output) + &String::from_utf8_lossy(&output.stdout)
}

/// Submits, and waits until every member has certified it; gives its height.
fn submit(place: &Place, line: &str) -> u64 {
    let height = place.json(&words(&format!("submit {line}")))["height"].as_u64();
    let height = height.expect("a height");
    for door in place.urls() {
        place.until("a member that has certified it", || {
            let listed = place.json(&["list", "nothing", "--api", &door]);
            (listed["height"].as_u64() >= Some(height)).then_some(())
        });
    }
    height
}

/// The field `name` of each of `items`.
fn column(items: &Value, name: &str) -> Value {
    let items = items.as_array().expect("a list").iter();
    items.map(|item| item[name].clone()).collect()
}

#[test]
fn a_space_refuses_others_and_its_history_is_proved_offline() {
    let place = Place::new();
    let _dev = Dev::start(&place, &NAMES);
    let made = place.run(&words("space create invoices/ --writers alice --as bob"));
    assert!(err(&made).contains("permanently"), "{}", err(&made));
    let first = submit(&place, "--as alice put invoices/17 due");
    let said = refused(&place, "submit --as bob put invoices/17 void", 1);
    assert_error(&said, "denied: denied (space invoices/ of bob");
    assert!(said.contains("only alice may write"), "{said}");
    submit(&place, "--as alice put invoices/17 paid");
    let last = submit(&place, "--as alice del invoices/17");

    let history = place.json(&words("history invoices/17 --proof p"));
    let entries = &history["entries"];
    assert_eq!(column(entries, "value"), json!([null, "paid", "due"]));
    assert_eq!(
        column(entries, "signer"),
        json!(["alice", "alice", "alice"])
    );
    let then = entries[2]["time"].as_str().expect("a time");
    let block = place.json(&words(&format!("block {first}")));
    assert_eq!(time::read(then), block["timestamp_us"].as_u64());
    let verify = "verify --genesis ledger/genesis.json --proof";
    let shown = place.json(&format!("{verify} p"));
    assert_eq!(shown["proof"]["page"]["entries"], *entries);
    let proof = place.read("p");
    let forged = proof.replace(&hex::encode("paid"), &hex::encode("void"));
    place.write("forged", forged);
    assert_eq!(code(&place.run(&format!("{verify} forged"))), 4);

    for at in [then.to_owned(), first.to_string()] {
        let get = format!("get invoices/17 --at {at}");
        assert_eq!(place.done(&words(&get)), "due\n");
        let earlier = place.json(&words(&format!("history invoices/17 --at {at}")));
        assert_eq!(column(&earlier["entries"], "version"), json!([1]));
    }
    let diff = &place.json(&words(&format!("diff {first} {last}")))["differences"][0];
    let sides = [&diff["before"]["value"], &diff["after"]["state"]];
    assert_eq!(sides, ["due", "deleted"]);
    for (line, exit, want) in [
        ("get invoices/17 --at 2020-01-01", 1, "absent"),
        (
            "get invoices/17 --at 99999",
            1,
            "invalid: newest certified height",
        ),
        (
            "get invoices/17 --at noon",
            2,
            "invalid_arguments: 2026-12-25T18:30:00Z",
        ),
        ("history nothing", 1, "no_version"),
        ("space remove invoices/", 1, "needs_vote"),
        ("space remove invoice --vote", 1, "no_space"),
        ("space create invoices/old/ --writers bob", 1, "occupied"),
        (
            "space create x/ --writers alcie",
            1,
            "bad_rules: no member is called alcie",
        ),
        (
            "space create x/ --writers bob --key mine",
            1,
            "denied: only a member",
        ),
        (
            "space change invoices/ --remove-writers alice",
            1,
            "bad_rules: would have no writer",
        ),
        (
            "space change invoices/ --keep-versions 1",
            1,
            "needs_vote: --vote",
        ),
        (
            "space change invoices/ --once --as alice",
            1,
            "denied: not its owner",
        ),
        (
            "submit --as eve put a 1",
            2,
            "key_not_found: alice, bob, carol, dave",
        ),
    ] {
        let said = refused(&place, line, exit);
        assert_error(&said, want);
    }
    place.done(&words("space change invoices/ --keep-versions 1 --vote"));
    let space = place.until("the rule that was voted", || {
        let space = place.json(&words("space show invoices/17"))["spaces"][0].take();
        (space["keep_versions"] == 1).then_some(space)
    });
    assert_eq!(space["owner"], "bob");
}

#[test]
fn a_proof_says_nothing_of_what_came_after_its_state() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1");
    let height = submit(&place, "put k 1");
    place.done(&words(&format!("get k --at {height} --proof p")));
    // Whoever holds a proof can put another query into it.
    let [asked, ahead] = [height, height + 100].map(|height| {
        let query = Query::Get("k".into(), Some(Moment::Height(height)));
        let query = query.to_bytes().expect("in bounds");
        let digest = Digest::of(Domain::Map, &[&[7], &query[..]].concat());
        hex::encode([&digest.0[..], &(query.len() as u32).to_le_bytes(), &query].concat())
    });
    let proof = place.read("p");
    place.write("p", proof.replace(&asked, &ahead));
    let verify = "verify --genesis ledger/genesis.json --proof p";
    let refused = place.run(verify);
    assert_eq!(code(&refused), 4);
    let said = err(&refused) + &String::from_utf8_lossy(&refused.stdout);
    assert!(said.contains("above the proved state"), "{said}");
    place.done(&words("get k --at 9999-01-01 --proof p"));
    assert!(place.done(verify).contains("as far as known at"));
}

#[test]
fn every_form_writes_every_key_and_tables_show_it_as_text() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1");
    let key = hex::encode(b"\xff\x00/../\x1b[2J");
    let put = json!({"put": {"key": key, "value": hex::encode("a\nb"), "encoding": "hex"}});
    place.done(&words("space create --hex ff --writers everybody"));
    submit(&place, &put.to_string());
    assert_eq!(place.done(&words(&format!("get --hex {key}"))), "a\nb\n");
    let listed = place.json(&words("list --hex ff00"));
    assert_eq!(column(&listed["entries"], "key"), json!([key]));
    let by_words = submit(&place, &format!("--hex cas {key} 610a62 610a62"));
    assert_eq!(place.json(&words("list"))["entries"][0]["height"], by_words);
    let lossy = consortium_testing::http()
        .get(format!("{}/v1/record?key=%ff", place.urls()[0]))
        .send();
    let lossy = tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(lossy);
    assert_eq!(lossy.expect("it answers").status(), 400);
    let table = place.done(&words("list"));
    assert_eq!(table.lines().count(), 2, "{table}");
    assert!(table.contains(&format!("hex:{key}")) && table.contains(r#""a\nb""#));
}

#[test]
fn a_ledger_of_kv_says_that_it_has_no_records() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1 --application kv");
    for line in ["list", "history a", "space create a --writers everybody"] {
        let said = refused(&place, line, 1);
        assert_error(&said, "invalid: runs the application kv");
    }
}

#[test]
fn history_outlives_its_blocks_and_the_tables() {
    let place = Place::new();
    let dev = Dev::start(&place, "--members 1 --checkpoint-blocks 16");
    place.done(&words("space create s/ --writers everybody"));
    let mut count = 0;
    place.until("the first version's block is pruned", || {
        count += 1;
        place.done(&words(&format!("submit put s/k {count}")));
        (count > 2 && code(&place.run(&words("block 2"))) != 0).then_some(())
    });
    assert_eq!(dev.0.end("INT"), Some(0));
    let member = "ledger/member-0";
    let verify = format!("verify --genesis ledger/genesis.json --dir {member}");
    place.done(&verify);
    fs::remove_dir_all(place.path(member).join("data/tables")).expect("removed");
    let _member = place.start(member);
    let want: Value = (1..=count).rev().map(|it| it.to_string()).collect();
    place.until("every version", || {
        let history = place.run(&words("history s/k --certified -o json"));
        let history: Value = serde_json::from_slice(&history.stdout).ok()?;
        (column(&history["entries"], "value") == want).then_some(())
    });
}

/// Sets the keys `k0` to `k5` to `value`; gives the first page of two of a state that has that.
async fn round(client: &Client, value: usize) -> Page {
    let put = |all: Transaction, key| all.put(format!("k{key}"), value.to_string());
    let told = client
        .transact((0..6).fold(Transaction::default(), put))
        .await;
    let height = told.expect("it executes").height;
    consortium_testing::until_async("a page with the puts", async || {
        let page = client
            .query(Query::List(Range::of("k"), None).limited(2))
            .await;
        Some(page.expect("it is proved")).filter(|page| page.height >= height)
    })
    .await
}

/// The values of `page` and those after it, and whether the last one looked back.
async fn rest(client: &Client, mut page: Page) -> (Vec<Option<Bytes>>, bool) {
    let mut values = Vec::new();
    loop {
        let entries = page.answer.entries.iter();
        values.extend(entries.map(|entry| entry.version.clone().and_then(|it| it.value)));
        match client.next_page(&page).await.expect("it is proved") {
            Some(next) => page = next,
            None => {
                return (
                    values,
                    matches!(page.query, Query::List(_, Some(Moment::Height(_)))),
                );
            }
        }
    }
}

#[tokio::test]
async fn pages_show_one_state_while_the_ledger_goes_on() {
    let place = Place::new();
    let dev = Dev::start(&place, "--members 1");
    let key = SecretKey::from_seed([7; 32]);
    let client = connect(&place.genesis(), apis(&place.urls()), key);
    let first = round(&client, 0).await;
    assert_eq!(first.sequence, 1);
    // Outside of spaces ten versions stay: only the state that is held has these.
    for value in 1..12 {
        round(&client, value).await;
    }
    let all = |value: &'static str| vec![Some(Bytes::from(value)); 6];
    assert_eq!(rest(&client, first.clone()).await, (all("0"), false));

    let last = round(&client, 12).await;
    round(&client, 13).await;
    assert_eq!(dev.0.end("INT"), Some(0));
    let _member = place.start("ledger/member-0");
    round(&client, 14).await;
    assert_eq!(rest(&client, last).await, (all("12"), true));
    let (values, _) = rest(&client, first).await;
    assert_eq!(values, [&all("0")[..2], &[None, None, None, None]].concat());

    let stale = Transaction::default().only_if("k0", Condition::Version(14));
    let told = client.transact(stale.delete("k0")).await;
    assert_eq!(told.expect("it executes").result.map(|it| it.code), Some(8));
    let history = client.history("k0").await.expect("it is proved");
    assert_eq!(history.answer.entries.len(), 10);
    let twice = Transaction::default().delete("k0").delete("k0");
    let twice = client.transact(twice).await;
    assert!(
        matches!(twice, Err(ClientError::Refused { .. })),
        "{twice:?}"
    );
}

#[test]
fn other_peoples_text_stays_text_and_mistyped_input_gets_a_note() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice");
    let value = "x\nforged\u{202e}";
    let height = submit(&place, &format!("put k {value}"));
    submit(&place, r#"{"get":{"key":"k"}}"#);
    submit(&place, "put c1 \u{9b}2J");
    let block = format!("block {height}");
    for line in ["tail", "tail -o json", "list", "list -o json", &block] {
        let shown = place.done(&words(line));
        let is_safe = !shown.contains(['\u{9b}', '\u{202e}']) && !shown.contains("\nforged");
        assert!(is_safe && shown.contains("forged"), "{line}: {shown}");
    }
    assert!(place.done(&words("tail")).contains("done (created)"));
    assert_eq!(place.json(&words("get k"))["value"], value);
    assert_eq!(place.done(&words("get k")), format!("{value}\n"));

    for (line, note) in [
        ("space create a/ --writers alice/biling", "'alice/biling'"),
        ("tail --signer alcie", "named 'alcie'"),
        (
            "submit --key biling put k v",
            "no client key named 'biling'",
        ),
    ] {
        let output = place.run(&words(line));
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        assert!(err(&output).contains(note), "{line}: {}", err(&output));
    }
    assert_eq!(err(&place.run(&words("submit --key biling put k v"))), "");
    let said = refused(&place, "submit --absent put k other", 2);
    assert_error(&said, "conflicting_options: cas --absent");

    // The largest value that the error message allows for a key of one byte.
    let largest = "x".repeat(131_072 - 9 - 1);
    submit(&place, &format!("put k {largest}"));
    let said = refused(&place, &format!("submit put k {largest}x"), 2);
    assert_error(&said, "too_large: the key, the value and 9 more");
}
