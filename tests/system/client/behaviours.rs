//! One table of behaviours that the Rust, Python and JavaScript clients must all show.
//!
//! The three clients are separate implementations, so a rule that one of them learns is easily
//! missed in the others. Add such a rule to [`BEHAVIOURS`] instead of to one client's own tests.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use consortium::application::kv;
use consortium::blocks::proof::Proof;
use consortium::blocks::{SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use super::drivers::{self, Rust};
use super::liar::{Liar, fetch, submit_together};
use super::scene::Scene;
use crate::support::{Dev, Place};

type Behaviour = fn(&mut Scene<'_>);

macro_rules! table {
    ($($behaviour:ident,)*) => { &[$((stringify!($behaviour), $behaviour),)*] };
}

const BEHAVIOURS: &[(&str, Behaviour)] = table![
    an_altered_proof_is_rejected,
    a_read_takes_no_invented_value,
    a_read_takes_the_newest_response,
    a_follower_gets_every_kind_of_operation,
    a_follower_gets_identical_transactions_of_several_clients,
    a_follower_waits_for_a_proof_that_is_late,
    a_follower_reports_events_that_are_never_proved,
    a_follower_takes_no_altered_event,
    a_follower_takes_no_write_inside_an_operation_of_the_ledger,
    a_follower_takes_no_false_signer_name,
    a_follower_is_not_moved_into_the_future,
    one_of_two_members_does_not_end_a_stream,
    a_follower_takes_nothing_from_another_ledger,
    a_plain_value_stays_out_of_a_recreated_space,
    the_stated_size_limits_are_the_real_ones,
    an_interrupted_forgettable_write_can_be_repeated,
    a_forgettable_value_is_checked_against_its_digest,
];

#[test]
fn all_three_clients_behave_alike() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let mut failed = Vec::new();
    for (name, mut driver) in drivers::all(&place) {
        // Proofs then lead through a view chain, which the clients have to follow.
        rotate_once(&mut Scene::new(&place, name, &mut *driver));
        for (behaviour, check) in BEHAVIOURS {
            let mut scene = Scene::new(&place, name, &mut *driver);
            if catch_unwind(AssertUnwindSafe(|| check(&mut scene))).is_err() {
                failed.push(format!("{name}: {behaviour}"));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

fn rotate_once(scene: &mut Scene<'_>) {
    let (place, member) = (scene.place, scene.members[0].clone());
    let view = || fetch(&member, "/v1/status")["view"].clone();
    if view() == 0 {
        place.done(&["key", "rotate", "--dir", "ledger/member-1"]);
        place.until("the next view", || {
            scene.ok(&put("tick", "tock"));
            (view() != 0).then_some(())
        });
    }
}

fn put(key: &str, value: &str) -> Value {
    let (key, value) = (key.as_bytes(), value.as_bytes());
    submit(&kv::Operation::Put { key, value })
}

fn submit(operation: &kv::Operation<'_>) -> Value {
    let operation = hex::encode(operation.to_bytes().expect("in bounds"));
    json!({ "call": "submit", "operation": operation })
}

fn read(call: &str, key: &str) -> Value {
    json!({ "call": call, "key": key })
}

fn write(call: &str, key: &str, value: &str) -> Value {
    json!({ "call": call, "key": key, "value": value })
}

fn events(from: u64, count: u64, prefix: &str) -> Value {
    json!({ "call": "events", "from": from, "count": count, "prefix": prefix })
}

/// Changes to the form of a proof file, as the text to find and its replacement.
const REFORMATTED: &[(&str, &str)] = &[
    ("\"version\": 1,", "\"version\": 1.0,"),
    ("\"version\": 1,", "\"version\": true,"),
    ("\"version\": 1,", "\"version\": \"1\","),
    ("\"version\": 1,", "\"version\": 2,\n    \"version\": 1,"),
    (
        "\"version\": 1,",
        "\"version\": 1,\n    \"note\": \"paid\",",
    ),
    ("\"regency\": 0,", "\"regency\": false,"),
    ("\"regency\": 0,", "\"regency\": -0,"),
    ("\",\n    \"signatures\"", "00\",\n    \"signatures\""),
    ("\"previous\": \"", "\"previous\": \" "),
    ("\"persist\"", "\"\\u0070ersist\""),
    ("{\n", "\u{feff}{\n"),
    ("\n}\n", "\n}"),
    ("\n}\n", "\n}\n{}\n"),
];

/// Returns copies of `file` that each differ in one line, or in their form.
fn alterations(file: &str) -> Vec<String> {
    let reformat = |(from, to): &(&str, &str)| {
        assert!(file.contains(from), "{from:?} is in {file}");
        file.replacen(from, to, 1)
    };
    let mut all: Vec<String> = REFORMATTED.iter().map(reformat).collect();
    for line in file.split_inclusive('\n') {
        let start = line.find(": ").unwrap_or(0);
        let (name, value) = line.split_at(start);
        let mut values = vec![value.to_uppercase()];
        if let Some(at) = value.rfind(|it: char| it.is_ascii_alphanumeric()) {
            let other = if value[at..].starts_with('1') { 2 } else { 1 };
            values.push(format!("{}{other}{}", &value[..at], &value[at + 1..]));
        }
        let lines = values.iter().map(|value| format!("{name}{value}"));
        let lines = lines.chain([String::new(), line.repeat(2)]);
        all.extend(lines.map(|other| file.replacen(line, &other, 1)));
    }
    all.retain(|altered| altered != file);
    all
}

fn an_altered_proof_is_rejected(scene: &mut Scene<'_>) {
    let key = scene.key("proved");
    scene.run(&format!("submit --proof put.proof put {key} paid"));
    let mut files = vec![fs::read_to_string(scene.place.path("put.proof")).expect("is there")];
    for path in [
        format!("/v1/kv?certified=true&key={key}"),
        format!("/v1/kv?certified=true&key={key}/absent"),
        format!("/v1/history?certified=true&key={key}"),
    ] {
        let proof = fetch(&scene.members[0], &path)["proof"].take();
        let proof: Proof = serde_json::from_value(proof).expect("a proof");
        files.push(proof.to_json());
    }
    for file in files {
        scene.ok(&json!({ "call": "check", "file": file }));
        for altered in alterations(&file) {
            let reply = scene.call(&json!({ "call": "check", "file": altered }));
            assert_eq!(reply["error"], "unproved", "{altered}");
        }
    }
}

fn a_read_takes_no_invented_value(scene: &mut Scene<'_>) {
    let (key, member) = (scene.key("mine"), scene.members[0].clone());
    scene.ok(&put(&key, "true"));
    scene.settle();
    let other_key = |path: &str| path.replace(&hex::encode("mine"), &hex::encode("else"));
    for liar in [
        Liar::replacing(&member, hex::encode("true"), hex::encode("lies")),
        Liar::asking(&member, "certified=true", "certified=false"),
        Liar::new(&member, other_key, |_, line| line.to_owned()),
    ] {
        for (call, truth) in [("get", json!("true")), ("history", json!(["true"]))] {
            scene.connect_only_to(liar.url());
            scene.fails(&read(call, &key), "unproved");
            scene.connect_first_to(liar.url());
            assert_eq!(scene.ok(&read(call, &key)), truth);
        }
    }
}

fn a_read_takes_the_newest_response(scene: &mut Scene<'_>) {
    let (key, stale) = (scene.key("fresh"), Liar::stale(&scene.members[0]));
    let (get, history) = (read("get", &key), read("history", &key));
    for value in ["old", "new"] {
        scene.run(&format!("submit put {key} {value}"));
        scene.connect_only_to(stale.url());
        assert_eq!(scene.ok(&get), "old");
        assert_eq!(scene.ok(&history), json!(["old"]));
    }
    // Each read uses a new client, which has not seen the newer block yet.
    scene.connect_first_to(stale.url());
    assert_eq!(scene.ok(&get), "new");
    scene.connect_first_to(stale.url());
    assert_eq!(scene.ok(&history), json!(["new", "old"]));
}

/// A member of an earlier release, which cannot prove a batch of events.
fn without_receipts(member: &str) -> Liar {
    Liar::asking(member, "/v1/receipts", "/v1/unknown")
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
    let all = events(from, scene.settle() - from, "");

    let mut rust = Rust::new(scene.place);
    let truth = Scene::new(scene.place, "rust", &mut rust).ok(&all);
    assert_eq!(truth[0]["operation"]["put"]["value"], "ff00");
    assert_eq!(truth[8]["operation"]["name"], client.as_str());
    assert_eq!(scene.ok(&all), truth);
    let old = without_receipts(&scene.members[0]);
    scene.connect_only_to(old.url());
    assert_eq!(scene.ok(&all), truth, "by offline proofs");
    scene.connect_first_to(old.url());
    assert_eq!(scene.ok(&all), truth, "by agreement");
    scene.connect_to_all();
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
    let old = without_receipts(&member);
    scene.connect_only_to(old.url());
    assert_eq!(scene.ok(&all), truth, "by offline proofs");
    scene.connect_first_to(old.url());
    assert_eq!(scene.ok(&all), truth, "by agreement");
}

fn a_follower_waits_for_a_proof_that_is_late(scene: &mut Scene<'_>) {
    let from = scene.settle();
    scene.ok(&put(&scene.key("late"), "value"));
    scene.settle();
    let truth = scene.ok(&events(from, 1, ""));
    // The member responds to the first requests for either kind of proof with `not_found`.
    let requests = AtomicU32::new(0);
    let too_early = move |path: &str| {
        let is_proof = path.starts_with("/v1/receipts") || path.contains("proof=true");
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
    Liar::new(member, str::to_owned, move |_, line| {
        let event = line
            .strip_prefix("data: ")
            .map(serde_json::from_str::<Value>);
        match event {
            Some(Ok(mut event)) if event["sequence"] == sequence => {
                change(&mut event);
                format!("data: {event}")
            }
            Some(_) | None => line.to_owned(),
        }
    })
}

const ALTERED_EVENTS: &[fn(&mut Value)] = &[
    |event| event["operation"]["put"]["value"] = "invented".into(),
    |event| event["operation"] = json!({ "del": { "key": "other" } }),
    |event| event["result"]["code"] = 6.into(),
    |event| event["client"] = "00".repeat(32).into(),
    |event| event["height"] = 1.into(),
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
    liars.push(Liar::new(&member, str::to_owned, |path, line| {
        let is_hidden = path.starts_with("/v1/events") && line.contains("second");
        if is_hidden { "retry: 1" } else { line }.to_owned()
    }));
    let old = without_receipts(&liars[0].url());
    liars.push(old);
    for (number, liar) in liars.iter().enumerate() {
        scene.connect_only_to(liar.url());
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

fn a_plain_value_stays_out_of_a_recreated_space(scene: &mut Scene<'_>) {
    let (space, key) = (scene.key("people/"), scene.key("people/1"));
    let stale = Liar::stale(&scene.members[0]);
    scene.run(&format!("space create {space} --writers member-0"));
    scene.connect_first_to(stale.url());
    scene.fails(&write("transact", &key, "nothing personal"), "rejected");
    scene.run(&format!("space remove {space}"));
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    let count = scene.settle();
    let value = "Ann Example";
    let cas = kv::Operation::CompareAndSet {
        key: key.as_bytes(),
        old: None,
        new: value.as_bytes(),
    };
    for call in [
        write("transact", &key, value),
        put(&key, value),
        submit(&cas),
    ] {
        let message = scene.fails(&call, "failed");
        assert!(message.contains("nothing was sent"), "{message}");
    }
    assert_eq!(scene.settle(), count);
}

fn the_stated_size_limits_are_the_real_ones(scene: &mut Scene<'_>) {
    const LIMIT_BYTES: usize = 128 << 10;
    /// The tag of a put, and the lengths of its key and value.
    const OVERHEAD_BYTES: usize = 9;
    let (space, secret) = (scene.key("scans/"), scene.key("scans/1"));
    let plain = scene.key("large");
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    let room = LIMIT_BYTES - OVERHEAD_BYTES - plain.len();
    let writes = |extra: usize| {
        let forgettable = write("put_forgettable", &secret, &"x".repeat(LIMIT_BYTES + extra));
        [forgettable, put(&plain, &"x".repeat(room + extra))]
    };
    for largest in writes(0) {
        scene.ok(&largest);
    }
    let count = scene.settle();
    for too_long in writes(1) {
        let message = scene.fails(&too_long, "failed");
        assert!(message.contains(&LIMIT_BYTES.to_string()), "{message}");
    }
    assert_eq!(scene.settle(), count);
    let value = scene.ok(&read("get_forgettable", &secret));
    assert_eq!(value.as_str().map(str::len), Some(LIMIT_BYTES));
}

fn an_interrupted_forgettable_write_can_be_repeated(scene: &mut Scene<'_>) {
    let place = scene.place;
    let losing = Liar::asking(&scene.members[0], "/v1/forgettable", "/v1/unknown");
    for (name, flag, id) in [
        ("id/", "", Some(scene.key("id"))),
        ("once/", " --once", None),
    ] {
        let space = scene.key(name);
        let rules = "--writers everybody --forgettable";
        scene.run(&format!("space create {space} {rules}{flag}"));
        let key = format!("{space}1");
        let mut call = write("put_forgettable", &key, "Ann");
        call["id"] = id.clone().into();
        place.until("a stand-in without its value", || {
            let count = scene.settle();
            // Some clients try to deliver the value until their timeout, so it is short.
            scene.connect_within(&[losing.url()], 2);
            assert!(scene.call(&call).get("error").is_some());
            (scene.settle() > count).then_some(())
        });

        // In a `once` space the ledger rejects the second put, but the value is delivered.
        let expected = if id.is_some() { None } else { Some("rejected") };
        scene.connect_to_all();
        assert_eq!(scene.call(&call)["error"].as_str(), expected);
        assert_eq!(scene.ok(&read("get_forgettable", &key)), "Ann");
        let history = scene.ok(&read("history", &key));
        assert_eq!(history.as_array().map(Vec::len), Some(1));

        // Another client derives the same salt, so it can repeat the write too.
        let mut rust = Rust::new(place);
        let mut other = Scene::new(place, "rust", &mut rust);
        assert_eq!(other.call(&call)["error"].as_str(), expected);
    }
}

fn a_forgettable_value_is_checked_against_its_digest(scene: &mut Scene<'_>) {
    let (space, key) = (scene.key("notes/"), scene.key("notes/1"));
    let rules = "--writers everybody --forgettable";
    scene.run(&format!("space create {space} {rules}"));
    scene.connect_only_to(scene.members[0].clone());
    scene.ok(&write("put_forgettable", &key, "Grace"));
    scene.settle();
    let liar = Liar::replacing(&scene.members[0], "Grace".into(), "Edith".into());
    scene.connect_only_to(liar.url());
    scene.fails(&read("get_forgettable", &key), "unproved");
    scene.connect_first_to(liar.url());
    let place = scene.place;
    let reply = place.until("a member that has fetched the value", || {
        scene
            .call(&read("get_forgettable", &key))
            .get("ok")
            .cloned()
    });
    assert_eq!(reply, "Grace");
}
