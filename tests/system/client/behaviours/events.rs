//! Following the stream of executed transactions.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use consortium::application::kv;
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use crate::client::calls::{events, put, submit, write};
use crate::client::drivers::Rust;
use crate::client::liar::{Liar, fetch, submit_together};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, change_view, rows};

#[test]
fn all_clients_behave_alike() {
    Topic::of_four("")
        .quick_with(&[])
        .prepare(change_view)
        .check(rows![
            a_follower_gets_every_kind_of_operation,
            a_follower_gets_identical_transactions_of_several_clients,
            a_follower_waits_for_an_event_that_arrives_slowly,
            a_follower_waits_for_a_proof_that_is_late,
            a_follower_reports_events_that_are_never_proved,
            a_follower_takes_no_altered_event,
            a_follower_takes_no_write_inside_an_operation_of_the_ledger,
            a_follower_takes_no_false_signer_name,
            a_follower_is_not_moved_into_the_future,
            one_of_two_members_does_not_end_a_stream,
            a_follower_takes_nothing_from_another_ledger,
        ]);
}

fn a_follower_gets_every_kind_of_operation(scene: &mut Scene<'_>) {
    let (from, space) = (scene.settle(), scene.key("kinds/"));
    let (key, binary) = (space.as_bytes(), &b"\xff\x00"[..]);
    let (old, new) = (Some(binary), &b"\x1b[2J\n"[..]);
    for operation in [
        kv::Operation::Put { key, value: binary },
        kv::Operation::CompareAndSet { key, old, new },
        kv::Operation::Get { key },
        kv::Operation::Delete { key },
    ] {
        scene.ok(&submit(&operation));
    }
    let old = None;
    let (key, prefix) = (&b"tick"[..], scene.key("rules/"));
    let mismatch = submit(&kv::Operation::CompareAndSet { key, old, new });
    scene.fails(&mismatch, "rejected");
    scene.ok(&write("transact", &space, "text"));
    let writers = format!("{},member-1,member-0", "aa".repeat(32));
    scene.run(&format!("space create {prefix} --writers {writers}"));
    scene.run(&format!("space remove {prefix}"));
    let client = scene.key("client").replace('/', "-");
    scene.run(&format!("client add {client} --as member-0"));

    // The last event announces the client's reading key. It is left out.
    let all = events(from, scene.settle() - from - 1, "");

    let mut rust = Rust::new(scene.place);
    let truth = Scene::new(scene.place, "rust", &mut rust).ok(&all);
    assert_eq!(truth[0]["operation"]["put"]["value"], "ff00");
    assert_eq!(truth[8]["operation"]["name"], client.as_str());
    assert_eq!(scene.ok(&all), truth);
    assert_eq!(scene.ok(&events(from, 1, &prefix))[0], truth[6]);
}

/// The digest of a signed group does not cover its client, so these groups all have the same one.
/// The members of a new ledger submit such groups when they announce that they have caught up.
fn a_follower_gets_identical_transactions_of_several_clients(scene: &mut Scene<'_>) {
    let (place, member) = (scene.place, scene.members[0].clone());
    let (from, submitted) = place.until("one block with several of the transactions", || {
        let (from, status) = (scene.settle(), fetch(&member, "/v1/status"));
        // Only the first of the transactions succeeds, so their results differ.
        let key = format!("claimed/{from}");
        let operation = kv::Operation::CompareAndSet {
            key: key.as_bytes(),
            old: None,
            new: b"mine",
        };
        let transactions = [Transaction {
            sequence: from,
            expiry: Height(status["height"].as_u64()? + 100),
            operation: operation.to_bytes().ok()?.into(),
        }];
        let chain = status["chain"].as_str()?.parse().ok()?;
        let sign = |seed| SignedGroup::sign(&chain, &SecretKey::from_seed(seed), &transactions);
        let groups = [1, 2, 3, 4, 5, 6].map(|seed| codec::encode(&sign([seed; 32])));
        let responses = submit_together(&member, &groups).into_iter();
        let mut submitted: Vec<Value> = responses.map(|it| it["transactions"][0].clone()).collect();
        submitted.sort_by_key(|it| (it["height"].as_u64(), it["index"].as_u64()));
        let is_shared = |pair: &[Value]| pair[0]["height"] == pair[1]["height"];
        let has_shared_block = submitted.windows(2).any(is_shared);
        has_shared_block.then_some((from, submitted))
    });
    scene.settle();
    let all = events(from, submitted.len() as u64, "");
    let truth = scene.ok(&all);
    for (index, transaction) in submitted.iter().enumerate() {
        assert_eq!(truth[index]["client"], transaction["client"]);
        assert_eq!(truth[index]["code"], transaction["result"]["code"]);
        assert_eq!(truth[index]["code"] == 0, index == 0);
    }
}

fn a_follower_waits_for_an_event_that_arrives_slowly(scene: &mut Scene<'_>) {
    let from = scene.settle();
    scene.ok(&put(&scene.key("slow"), "value"));
    scene.settle();

    // This imitates a large event on a slow link, on which small responses still arrive at once.
    let link = Arc::new((Mutex::new(true), Condvar::new()));
    let shared = Arc::clone(&link);
    let slow = Liar::new(&scene.members[0], str::to_owned, move |_, line| {
        if line.starts_with("data: ") {
            let (is_open, closing) = &*shared;
            let is_open = is_open.lock().expect("no thread panics");
            drop(closing.wait_timeout_while(is_open, Duration::from_secs(1), |is_open| *is_open));
        }
        line.to_owned()
    });
    scene.connect_only_to(slow.url());
    assert_eq!(scene.ok(&events(from, 1, ""))[0]["sequence"], from);

    let (is_open, closing) = &*link;
    *is_open.lock().expect("no thread panics") = false;
    closing.notify_all();
}

fn a_follower_waits_for_a_proof_that_is_late(scene: &mut Scene<'_>) {
    let from = scene.settle();
    scene.ok(&put(&scene.key("late"), "value"));
    scene.settle();
    let truth = scene.ok(&events(from, 1, ""));
    // The member responds to the first requests for a proof with `not_found`.
    let requests = AtomicU32::new(0);
    let too_early = move |path: &str| {
        let is_proof = path.starts_with("/v1/receipts");
        if is_proof && requests.fetch_add(1, Ordering::Relaxed) < 4 {
            return format!("/v1/receipts?sequences={}", from + 1000);
        }
        path.to_owned()
    };
    let late = Liar::new(&scene.members[0], too_early, |_, line| line.to_owned());
    scene.connect_only_to(late.url());
    assert_eq!(scene.ok(&events(from, 1, "")), truth);
}

fn a_follower_reports_events_that_are_never_proved(scene: &mut Scene<'_>) {
    let (from, key) = (scene.settle(), scene.key("unproved"));
    scene.ok(&put(&key, "value"));
    scene.settle();
    // With two members, a client also waits in vain for the other one to confirm each claim.
    let liars = [0, 1].map(|member| skipping_to(&scene.members[member], from + 1000));
    scene.connect_within(&liars.each_ref().map(Liar::url), 1);
    let reply = scene.call(&events(from, 1, &key));
    assert!(reply.get("error").is_some(), "{reply}");
}

/// A member that claims that no event up to `last` matches the reader's filter.
fn skipping_to(member: &str, last: u64) -> Liar {
    Liar::new(member, str::to_owned, move |_, line| {
        if line.starts_with("id: ") || line.starts_with("data: ") {
            return format!("id: {last}");
        }
        line.to_owned()
    })
}

/// A member that applies `change` to the event with this `sequence`.
fn altering(member: &str, sequence: u64, change: fn(&mut Value)) -> Liar {
    Liar::rewriting(member, move |path, event| {
        if path.starts_with("/v1/events") && event["sequence"] == sequence {
            change(event);
        }
    })
}

const ALTERED_EVENTS: &[fn(&mut Value)] = &[
    |event| event["operation"]["put"]["value"] = "invented".into(),
    |event| event["operation"] = json!({ "del": { "key": "other" } }),
    |event| event["result"]["code"] = 6.into(),
    |event| event["client"] = "00".repeat(32).into(),
    |event| event["height"] = 1.into(),
    |event| event["index"] = 1.into(),
    |event| event["time"] = "2001-01-01T00:00:00.000000Z".into(),
];

fn a_follower_takes_no_altered_event(scene: &mut Scene<'_>) {
    let (from, key, member) = (scene.settle(), scene.key("log"), scene.members[0].clone());
    for value in ["first", "second", "third"] {
        scene.ok(&put(&key, value));
    }
    scene.settle();
    let truth = scene.ok(&events(from, 3, ""));
    assert_eq!(truth[1]["operation"]["put"]["value"], "second");

    let alter = |change: &fn(&mut Value)| altering(&member, from + 1, *change);
    let mut liars: Vec<Liar> = ALTERED_EVENTS.iter().map(alter).collect();
    // It changes the proof to match the event.
    let matching = Liar::replacing(&member, hex::encode("second"), hex::encode("forged"));
    let (real, forged) = ("second".to_owned(), "forged".to_owned());
    liars.push(Liar::replacing(&matching.url(), real, forged));
    // It leaves the event out.
    let omitting = liars.len();
    liars.push(Liar::new(&member, str::to_owned, |path, line| {
        let is_hidden = path.starts_with("/v1/events") && line.contains("second");
        if is_hidden { "retry: 1" } else { line }.to_owned()
    }));
    for (number, liar) in liars.iter().enumerate() {
        // After a gap, some clients reconnect until their timeout, so it is short.
        scene.connect_within(&[liar.url()], if number == omitting { 5 } else { 60 });
        let reply = scene.call(&events(from, 3, ""));
        assert_eq!(reply["error"], "unproved", "liar {number}: {reply}");
        scene.connect_first_to(liar.url());
        for prefix in ["", &key] {
            // A member can withhold an event from a filtered stream.
            if prefix.is_empty() || number < ALTERED_EVENTS.len() {
                assert_eq!(scene.ok(&events(from, 3, prefix)), truth, "liar {number}");
            }
        }
    }
}

fn a_follower_takes_no_write_inside_an_operation_of_the_ledger(scene: &mut Scene<'_>) {
    let (from, client) = (scene.settle(), scene.key("carrier").replace('/', "-"));
    scene.run(&format!("client add {client} --as member-0"));
    let add = |event: &mut Value| event["operation"]["put"] = json!({ "key": "k", "value": "v" });
    let liar = altering(&scene.members[0], from, add);
    scene.connect_only_to(liar.url());
    let reply = scene.call(&events(from, 1, ""));
    // A client may also deliver its own rendering of the proved bytes.
    let operation = &reply["ok"][0]["operation"];
    let is_rendered = operation["name"] == client.as_str() && operation["put"].is_null();
    assert!(is_rendered || reply["error"] == "unproved", "{reply}");
}

fn a_follower_takes_no_false_signer_name(scene: &mut Scene<'_>) {
    let from = scene.settle();
    scene.ok(&put(&scene.key("named"), "value"));
    scene.settle();
    let rename = |event: &mut Value| event["signer"] = "member-2".into();
    let liar = altering(&scene.members[0], from, rename);
    scene.connect_first_to(liar.url());
    assert_eq!(scene.ok(&events(from, 1, ""))[0]["signer"], Value::Null);
}

fn a_follower_is_not_moved_into_the_future(scene: &mut Scene<'_>) {
    let (from, key) = (scene.settle(), scene.key("wanted"));
    scene.ok(&put(&key, "value"));
    scene.settle();
    let liar = skipping_to(&scene.members[0], from + 1000);
    scene.connect_first_to(liar.url());
    assert_eq!(scene.ok(&events(from, 1, &key))[0]["sequence"], from);
    scene.connect_within(&[liar.url(), scene.members[1].clone()], 60);
    assert_eq!(scene.ok(&events(from, 1, &key))[0]["sequence"], from);
}

fn one_of_two_members_does_not_end_a_stream(scene: &mut Scene<'_>) {
    let from = scene.settle();
    scene.ok(&put(&scene.key("streamed"), "value"));
    scene.settle();
    let refusing = Liar::asking(&scene.members[0], "/v1/events", "/v1/unknown");
    // The panic drops the connection of the first stream without a response.
    let has_failed = AtomicBool::new(false);
    let fail_once = move |path: &str| {
        let fails = path.starts_with("/v1/events") && !has_failed.swap(true, Ordering::Relaxed);
        assert!(!fails, "this member is restarting");
        path.to_owned()
    };
    let restarting = Liar::new(&scene.members[1], fail_once, |_, line| line.to_owned());
    scene.connect_within(&[refusing.url(), restarting.url()], 60);
    assert_eq!(scene.ok(&events(from, 1, ""))[0]["sequence"], from);
}

fn a_follower_takes_nothing_from_another_ledger(scene: &mut Scene<'_>) {
    let chain = fetch(&scene.members[0], "/v1/status")["chain"].take();
    let chain = chain.as_str().expect("a chain id").to_owned();
    let other = Liar::replacing(&scene.members[0], chain, "11".repeat(32));
    scene.connect_only_to(other.url());
    let reply = scene.call(&events(0, 1, ""));
    let message = reply["message"].as_str().unwrap_or_default();
    assert!(message.contains("another ledger"), "{reply}");
}
