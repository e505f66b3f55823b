//! Upgrades by consent and closed ledgers, with real members.
//!
//! The rules are tested in detail in `consortium::ledger`, continuing after a pause in the
//! simulator, and the program of the previous release in `campaign upgrade`.

use std::fs;
use std::sync::mpsc::sync_channel;
use std::thread;

use consortium::api::Wait;
use consortium::blocks::{GENESIS_VERSION, LedgerRules};
use consortium::committee::MemberId;
use consortium::membership::register::Register;
use consortium::membership::register::upgrade::{Payload, Upgrade};
use serde_json::{Value, json};

use crate::support::{Dev, Place, check_history, err};

/// Waits until the member `name` reports that exactly the `expected` upgrades wait for its consent.
fn until_waiting(place: &Place, name: &str, expected: &Value) {
    let line = format!("status --check -o json --dir ledger/{name}");
    place.until(&format!("{expected} waits for {name}"), || {
        let verdict: Value = serde_json::from_slice(&place.run(&line).stdout).ok()?;
        (verdict["health"]["waiting"]["upgrades"] == *expected).then_some(())
    });
}

/// Asserts that only a named client may write, and only until its name is revoked.
fn assert_closed(place: &Place) {
    let put = "submit --dir ledger/alice --key billing put notes/1 hello";
    place.refuses(put, "not_listed: client add NAME");
    place.done("client add billing --dir ledger/alice");
    place.done(put);
    place.done("client revoke billing --dir ledger/alice");
    place.refuses(put, "not_listed: this key of alice/billing was revoked");
}

#[test]
fn a_ledger_is_upgraded_by_the_last_consent_and_can_then_be_closed() {
    let place = Place::new();
    let json = |line: &str| place.json(line);
    let dev = Dev::start(&place, "--names alice,bob --format 2 --application kv");
    let close = "member client admit members --dir ledger";
    place.refuses(close, "needs_newer_format: needs format 3");
    let too_new = "upgrade consent --format 200 --dir ledger/alice";
    place.refuses(too_new, "needs_newer_program");
    assert!(!place.path("ledger/alice/upgrade.toml").exists());

    let pending = json("upgrade consent --format 3 --dir ledger/alice");
    let members = pending["members"].as_array().expect("a list").iter();
    let consents: Vec<&Value> = members.map(|member| &member["consents"]).collect();
    assert_eq!(consents, [true, false]);
    assert_eq!(pending["rules"]["format"], 2);
    place.refuses(
        "upgrade now --dir ledger/alice",
        "too_few_consents: Missing: bob",
    );
    until_waiting(&place, "bob", &json!([{"format": 3, "revision": 0}]));
    until_waiting(&place, "alice", &json!([]));
    let waiting = place.until("bob sees the consent", || {
        json("member pending --dir ledger/bob")["pending"]
            .get(0)
            .cloned()
    });
    assert_eq!(waiting["description"], "upgrade the ledger to format 3");
    let is_fenced = |name: &str| {
        let text = fs::read_to_string(place.path(&format!("ledger/{name}/data/STORE")));
        text.expect("it exists").contains("for ledger format 3")
    };
    assert_eq!(["alice", "bob"].map(is_fenced), [true, false]);

    let done = json("upgrade consent --format 3 --dir ledger/bob");
    assert_eq!(done["rules"], json!({"format": 3, "revision": 0}));
    until_waiting(&place, "bob", &json!([]));
    place.done("submit --dir ledger put greeting hello");
    assert_eq!(json(close)["result"], "done");
    place.agree("--dir ledger", 2);
    assert_closed(&place);

    let events = place.done("tail --dir ledger --from 0");
    for label in ["consent to format 3  announced", "switch to format 3  done"] {
        assert!(events.contains(label), "{events}");
    }
    place.done("client add shop --dir ledger/alice");
    place.agree("--dir ledger", 2);
    assert_eq!(dev.0.end("INT"), Some(0));
    let founder = json("key generate --dir new").to_string();
    place.write("new.json", founder);
    let restore = place.run("restore --dir ledger/alice --founder new.json");
    assert!(err(&restore).contains("client restore"), "{restore:?}");
    assert!(err(&restore).contains("can execute twice"), "{restore:?}");
}

#[test]
fn a_new_ledger_admits_only_members_and_their_clients() {
    let place = Place::new();
    place.done("init --dir ledger --names alice");
    place.open_api("ledger/alice");
    let text = place.read("ledger/genesis.json");
    let genesis: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(genesis["parameters"]["clients"], "members");
    let _member = place.start("ledger/alice");
    let create = "space create notes/ --writers everybody --as alice --dir ledger/alice";
    place.done(create);
    assert_closed(&place);

    // A stranger needs an invitation, which fixes its name.
    let key = place.json("key generate --dir delta")["identity"].clone();
    let key = key.as_str().expect("an identity key");
    let status = place.json("status --dir ledger/alice");
    let api = status["members"][0]["api"].as_str().expect("an address");
    let join = format!("member join --dir delta --genesis ledger/genesis.json --api {api}");
    place.refuses(&join, "not_listed: allowlist");
    let invite = format!("member invite {key} --dir ledger/alice --name");
    place.refuses(&format!("{invite} a/b"), "invalid_name");
    place.done(&format!("{invite} dave"));
    place.refuses(&join, "invited_under_other_name");
    place.done(&format!("{join} --name dave"));
}

#[test]
fn a_ledger_moves_from_format_6_to_7_while_a_client_writes() {
    let place = &Place::new();
    let json = |line: &str| place.json(line);
    let _dev = Dev::start(place, "--members 2 --format 6");
    for space in ["orders/", "people/ --forgettable"] {
        json(&format!(
            "space create {space} --writers everybody --dir ledger"
        ));
    }
    let erasable = "submit put people/1 Ann --dir ledger";
    place.refuses(erasable, "needs_upgrade");
    fill(place, "orders/old-");

    let mut results = Vec::new();
    let since = thread::scope(|scope| {
        let (sender, written) = sync_channel(1_000);
        scope.spawn(move || {
            for number in 0.. {
                let result = json(&format!("submit put orders/{number} due --dir ledger"));
                if sender.send(result).is_err() {
                    break;
                }
            }
        });

        results.push(written.recv().expect("a write in format 6"));
        json("upgrade consent --dir ledger/member-0 --format 7");
        let done = json("upgrade consent --dir ledger/member-1 --format 7");
        assert_eq!(done["rules"]["format"], 7);
        let since = done["since"].as_u64().expect("a height");
        while results
            .last()
            .is_some_and(|last| last["height"].as_u64() < Some(since))
        {
            results.push(written.recv().expect("every write succeeds"));
        }
        since
    });
    assert!(results[0]["height"].as_u64() < Some(since));

    place.until_converted();
    json(erasable);
    place.refuses("submit put stray 1 --dir ledger", "undeclared");
    let stray = json!({"operation": {"put": {"key": "stray", "value": "1"}}});
    let (status, problem) = place.post("ledger/member-0", &stray);
    assert_eq!((status, &problem["code"]), (422, &json!("undeclared")));

    place.agree("--dir ledger", 2);
    check_history(place, 2, &results);
}

/// Writes enough keys under `prefix` that their conversion takes about 20 blocks.
fn fill(place: &Place, prefix: &str) {
    for number in 0..20 {
        let put = json!({"key": format!("{prefix}{number}"), "value": "v".repeat(3000)});
        let (status, result) = place.post("ledger/member-0", &json!({"operation": {"put": put}}));
        assert_eq!(status, 200, "{result}");
    }
}

#[test]
fn an_idle_ledger_converts_its_records_and_its_old_proofs_still_verify() {
    let place = &Place::new();
    let run = |line: &str| place.done(line);
    let dev = Dev::start(place, "--members 1 --format 6");
    run("space create orders/ --writers everybody --dir ledger");
    fill(place, "orders/");
    run("get orders/7 --proof old.proof --dir ledger");

    run("upgrade consent --dir ledger");
    place.until_converted();
    run("get orders/7 --proof new.proof --dir ledger");
    let (height, _) = place.agree("--dir ledger", 1);
    assert!(height > 40, "the conversion has made no blocks: {height}");
    assert_eq!(dev.0.end("INT"), Some(0));

    let verify = "verify --genesis ledger/genesis.json";
    run(&format!("{verify} --proof old.proof"));
    run(&format!("{verify} --proof new.proof"));
    run(&format!("{verify} --dir ledger/member-0"));
}

/// Submits a switch to the next format, signed as a future release of the only member would sign.
async fn submit_future_switch(place: &Place) {
    let register = Register::genesis(&place.genesis());
    let identity = place.identity("alice");
    let from = register.rules_in_effect();
    let to = LedgerRules::new(from.format() + 1, 0);
    let signature = register.sign_consent(Upgrade { from, to }, &identity);
    let consent = (
        MemberId::of(&identity.public()),
        signature.expect("a member"),
    );
    let switch = Payload::Switch(Upgrade { from, to }, [consent].into());

    let client = place.client_of("alice");
    let submitted = client.submit(switch.to_operation().to_bytes().into(), Wait::Durable);
    let result = submitted.await.expect("its block is certified").result;
    assert_eq!(result.map(|it| it.code), Some(0));
}

#[tokio::test]
async fn a_member_that_lacks_the_new_format_certifies_the_switch_and_says_what_to_install() {
    let place = Place::new();
    let dev = Dev::start(&place, "--names alice");
    submit_future_switch(&place).await;
    let assert_paused = || {
        let note = place.until("a pause", || {
            let output = place.run("status --dir ledger/alice -o json");
            let status: Value = serde_json::from_slice(&output.stdout).ok()?;
            let member = &status["members"][0];
            let note = member["note"].as_str()?.to_owned();
            (member["state"] == "paused").then_some(note)
        });
        let says = format!("uses format {} from block 2", GENESIS_VERSION + 1);
        assert!(note.contains(&says), "{note}");
        place.refuses(
            "submit --dir ledger/alice --timeout 1 put a b",
            "timed_out: paused",
        );
    };
    assert_paused();
    assert_eq!(dev.0.end("INT"), Some(0));
    place.done("verify --genesis ledger/genesis.json --dir ledger/alice");
    let _member = place.start("ledger/alice");
    assert_paused();
}
