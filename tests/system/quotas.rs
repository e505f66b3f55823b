//! The limits of format 3, as a user meets them on running members.

use consortium::application::kv::Operation;
use consortium::application::records;
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use crate::support::{Dev, Place, err};

/// The work of a block is enough to rewrite about 225 values of [`LONG_BYTES`], so this many
/// operations on such values exceed it.
const KEYS: usize = 250;
const LONG_BYTES: usize = 130_000;
/// This many long puts make a group too large to fit into a batch twice.
const PUTS: usize = 5;

/// Runs `submit -` with one operation on each line, and returns the result of each.
fn submit_all(
    place: &Place,
    flags: &[&str],
    operations: impl Iterator<Item = Value>,
) -> Vec<Value> {
    let input = String::from_iter(operations.map(|operation| format!("{operation}\n")));
    let command = [&["submit", "--dir", "ledger", "-o", "json"], flags, &["-"]].concat();
    documents(&place.feed(&command, &input))
}

fn documents(lines: &str) -> Vec<Value> {
    let results = lines
        .lines()
        .map(|it| serde_json::from_str(it).expect("JSON"));
    results.collect()
}

fn put(key: usize, value: &str) -> Value {
    json!({"put": {"key": format!("k{key}"), "value": value}})
}

fn sign(place: &Place, secret: &SecretKey, transactions: &[Transaction]) -> Vec<u8> {
    let chain = place.genesis().chain();
    codec::encode(&SignedGroup::sign(&chain, secret, transactions))
}

/// Creates spaces for the first member in groups, because `submit` would need a block for each.
fn create_spaces(place: &Place, count: u64) {
    let secret = place.identity("member-0");

    let rules = records::Rules {
        writers: ["member-0".parse().expect("a name")].into(),
        ..records::Rules::default()
    };
    let create = |sequence| {
        let prefix = format!("{sequence}/");
        let operation = records::Operation::CreateSpace(prefix.into(), rules.clone());
        Transaction {
            sequence,
            expiry: Height(1_001),
            operation: operation.to_bytes().expect("it is valid").into(),
        }
    };

    for transactions in Vec::from_iter((1..=count).map(create)).chunks(100) {
        let group = sign(place, &secret, transactions);
        let media = "application/octet-stream";
        let (_, body) = place.post_bytes("ledger/member-0", "", media, &group);
        for index in 0..transactions.len() {
            assert_eq!(body["transactions"][index]["result"]["code"], 0, "{body}");
        }
    }
}

#[test]
fn steady_growth_is_reported_a_month_before_the_room_runs_out() {
    let place = Place::new();
    place.done("dev --no-start --members 1 --dir ledger");
    let now_us = std::time::UNIX_EPOCH
        .elapsed()
        .expect("a clock")
        .as_micros() as u64;
    let sample = |day: u64| {
        let used = json!({"spaces/member-0": 600 * day});
        json!({"time_us": now_us - (3 - day) * 86_400_000_000, "used": used})
    };
    let samples = json!([0, 1, 2].map(sample)).to_string();
    place.write("ledger/member-0/usage.json", samples);
    let _dev = Dev::start(&place, "--members 1");
    let check = "status --check --dir ledger";
    place.until("a healthy ledger", || {
        place.run(check).status.success().then_some(())
    });

    create_spaces(&place, 1_800);
    let warning = "the room for spaces runs out around 2";
    let checked = place.until("the warning", || {
        Some(place.run(check)).filter(|it| !it.status.success())
    });
    let said = err(&checked) + &String::from_utf8_lossy(&checked.stdout);
    assert!(said.contains(warning), "{said}");
    let usage = place.json("quota --dir ledger");
    let resources = usage["resources"].as_array().expect("a list").iter();
    let dated = resources.filter(|it| it["runs_out"].is_string());
    assert_eq!(Vec::from_iter(dated.map(|it| &it["resource"])), ["spaces"]);
}

#[test]
fn a_vote_on_shares_first_says_what_it_takes_from_the_others() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--names alice,bob");
    let run = |line: &str| {
        let output = place.run(line);
        assert!(output.status.success(), "{}", err(&output));
        err(&output)
    };
    let proposed = run("quota share alice --spaces 14000 --key-bytes 100GiB --dir ledger/alice");
    let id = place.until("the ballot", || {
        let list = place.json("ballot list --dir ledger/bob");
        list["ballots"][0]["id"].as_str().map(str::to_owned)
    });
    for said in [
        proposed,
        run(&format!("ballot approve {id} --dir ledger/bob")),
    ] {
        for effect in [
            "common room for spaces from 12289 to 109",
            "spaces of keys without a name from 12744 to 564, bob from 14109 to 1929",
            "key_bytes would add up to 111.1 GiB, which exceeds the limit of 80.0 GiB",
        ] {
            assert!(said.contains(effect), "{effect}: {said}");
        }
    }
    place.until("the predicted room", || {
        let usage = place.json("quota --dir ledger/bob");
        let mut resources = usage["resources"].as_array()?.iter();
        let spaces = resources.find(|it| it["resource"] == "spaces")?;
        (spaces["accounts"][2]["available"] == 1929).then_some(())
    });
    let said = run("quota share alice --spaces default --dir ledger/bob");
    assert!(said.contains("spaces from 109 to 12289"), "{said}");
    assert!(!said.contains("reduces"), "{said}");
}

#[test]
#[ignore = "long: the next test also postpones work to later blocks"]
fn deletions_that_exceed_the_work_of_a_block_all_execute_in_order() {
    let place = Place::new();
    let _dev = Dev::start(&place, "--members 1");
    let long = "x".repeat(LONG_BYTES);
    for wait in ["durable", "ordered"] {
        submit_all(&place, &[], (0..KEYS).map(|key| put(key, &long)));
        let deletions = (0..KEYS).map(|key| json!({"del": {"key": format!("k{key}")}}));
        let puts = (KEYS - PUTS..KEYS).map(|key| put(key, &long));
        let results = submit_all(&place, &["--wait", wait], deletions.chain(puts));
        assert_eq!(results.len(), KEYS + PUTS);
        assert!(wait == "ordered" || results.iter().all(|it| it["result"]["code"] == 0));
        let places = results
            .iter()
            .map(|it| (it["height"].as_u64(), it["index"].as_u64()));
        assert!(places.is_sorted());

        // Reads see only certified blocks, so wait until a later write is durable.
        place.done("submit --dir ledger put later 1");
        let listed = place.json("list k --dir ledger");
        assert_eq!(
            listed["entries"].as_array().map(Vec::len),
            Some(PUTS),
            "{wait}"
        );
    }

    // Lines with ids are separate requests, so each waits for the earlier ones on its key.
    let results = submit_all(&place, &["--id", "same"], (0..4).map(|_| put(0, "short")));
    let heights = results.iter().map(|it| it["height"].as_u64());
    assert!(heights.is_sorted_by(|one, next| one < next));
}

/// Signs one group that compares the long value of `k0` [`KEYS`] times, which is as much work as
/// deleting that many, and then puts [`PUTS`] long values. The sequence numbers start at 0.
fn costly_group(place: &Place, secret: &SecretKey) -> Vec<u8> {
    let (key, value) = (&b"k0"[..], &vec![b'y'; LONG_BYTES][..]);
    let (old, new) = (None, &b"new"[..]);
    let operations = [
        (Operation::CompareAndSet { key, old, new }, KEYS),
        (Operation::Put { key, value }, PUTS),
    ];
    let operations = operations
        .into_iter()
        .flat_map(|(it, count)| vec![it.to_bytes().expect("it is valid"); count]);
    let transactions = (0..).zip(operations).map(|(sequence, it)| Transaction {
        sequence,
        expiry: Height(1_000),
        operation: it.into(),
    });
    let transactions: Vec<Transaction> = transactions.collect();
    sign(place, secret, &transactions)
}

#[test]
fn a_large_postponed_group_completes_after_a_restart_with_one_event_for_each_transaction() {
    let place = Place::new();
    let dev = Dev::start(&place, "--members 1");
    submit_all(&place, &[], [put(0, &"x".repeat(LONG_BYTES))].into_iter());
    let secret = SecretKey::from_seed([7; 32]);
    let group = costly_group(&place, &secret);
    let are_busy = |query: &str| {
        let media = "application/octet-stream";
        let (status, body) = place.post_bytes("ledger/member-0", query, media, &group);
        assert_eq!(status, 200, "{body}");
        let entries = body["transactions"].as_array().expect("a list").iter();
        Vec::from_iter(entries.map(|it| it["error"]["code"] == "busy"))
    };
    let busy = are_busy("?wait=ordered");
    assert_eq!(busy.len(), KEYS + PUTS);
    assert!(busy.is_sorted() && !busy[0] && busy[KEYS - 1], "{busy:?}");

    place.done("submit --dir ledger put later 1");
    assert_eq!(dev.0.end("INT"), Some(0));
    let dev = Dev::start(&place, &[]);
    assert_eq!(are_busy("?wait=durable"), [false; KEYS + PUTS]);

    let events = documents(&place.done("tail --from 0 --dir ledger -o json"));
    assert!((0_u64..).zip(&events).all(|(at, it)| it["sequence"] == at));
    let client = json!(secret.public());
    let ours = events.iter().filter(|it| it["client"] == client);
    let sequences: Vec<Value> = ours.map(|it| it["client_sequence"].clone()).collect();
    assert_eq!(sequences, Vec::from_iter((0..KEYS + PUTS).map(Value::from)));

    assert_eq!(dev.0.end("INT"), Some(0));
    let genesis = "ledger/genesis.json";
    place.done(&format!("verify --genesis {genesis} --dir ledger/member-0"));
}
