//! A write executes exactly once, whatever one member does with it or says about it.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, OnceLock};

use consortium::blocks::{Parameters, SignedGroup, Transaction, codec};
use consortium::client::{Keystore, sequence_of};
use consortium::committee::Height;
use consortium::crypto::{Digest, SecretKey};
use consortium_testing::tiered;
use serde_json::{Value, json};

use crate::client::calls::{create_space, put, read, with, write};
use crate::client::liar::{Liar, fetch, submit_together};
use crate::client::scene::Scene;
use crate::client::topic::{Topic, rows};
use crate::support::Place;

/// The lifetime of a first attempt that a test lets expire.
const SHORT_LIFE_BLOCKS: u64 = 12;

/// The `expiry_blocks_max` of a ledger on which the clients' own attempts soon expire.
const EXPIRY_BLOCKS_MAX: u64 = 40;

#[test]
fn all_clients_behave_alike() {
    let scratch_pad = Topic::new("").quick_with(&["javascript"]).then(rows![
        an_attempt_in_flight_cannot_execute_after_its_key_was_replaced,
        a_new_id_replaces_only_the_oldest_expired_id_of_its_bucket,
    ]);
    scratch_pad.check(rows![
        a_confidential_retry_from_another_machine_gets_the_first_result,
    ]);
}

#[test]
#[ignore = "long: variations with a faulty member"]
fn all_clients_behave_alike_with_four_members() {
    Topic::of_four("").quick_with(&[]).check(rows![
        a_retry_that_a_member_keeps_cannot_execute_later,
        a_retry_from_another_machine_has_the_same_bytes,
        one_false_height_does_not_move_the_expiry,
        one_member_cannot_decide_a_dry_run,
        one_member_cannot_fail_a_write_by_rejecting_it,
        one_member_can_neither_skip_nor_block_nor_repeat_a_write,
        a_new_key_can_repeat_an_operation_with_another_id,
        a_write_with_an_id_is_not_signed_without_the_list_of_former_keys,
        a_write_outlasts_a_silent_round_of_heights,
    ]);
}

#[test]
#[ignore = "long: repeats a row on other formats"]
fn ledgers_of_earlier_formats_remember_a_retry_too() {
    for format in tiered(&["1"][..], &["1", "2"]) {
        Topic::of_four(&format!("--format {format} --application kv"))
            .quick_with(&[])
            .check(rows![a_retry_that_a_member_keeps_cannot_execute_later]);
    }
}

#[test]
fn an_id_outlives_its_transaction_with_every_client() {
    let place = Place::new();
    place.found("--names alice");
    for file in ["ledger/genesis.json", "ledger/alice/genesis.json"] {
        let text = fs::read(place.path(file)).expect("a genesis file");
        let mut genesis: Value = serde_json::from_slice(&text).expect("JSON");
        genesis["parameters"]["expiry_blocks_max"] = EXPIRY_BLOCKS_MAX.into();
        place.write(file, genesis.to_string());
    }
    let member = place.start("ledger/alice");
    Topic::of(place, vec![member])
        .quick_with(&["javascript"])
        .check(rows![a_late_retry_gets_the_first_result]);
}

fn a_late_retry_gets_the_first_result(scene: &mut Scene<'_>) {
    scene.members = vec![scene.place.url("ledger/alice")];
    scene.connect_to_all();
    let ids = |scene: &Scene<'_>| {
        let usage = fetch(&scene.members[0], "/v1/usage");
        let mut resources = usage["resources"].as_array().into_iter().flatten();
        let ids = resources.find(|it| it["resource"] == "ids");
        ids.and_then(|it| it["used"].as_u64()).expect("a count")
    };
    let (key, before) = (scene.key("order"), ids(scene));
    let open = with_id(put(&key, "open"), &key);
    scene.ok(&open);
    // The step is 2, so one of these would be marked as having an id if the client let it.
    for _ in 0..2 {
        scene.ok(&put(&key, "paid"));
    }
    // The first id of a named key also pays for remembering that key.
    let with_one_more = || Some(ids(scene)).filter(|ids| matches!(ids - before, 1 | 65));
    let after = scene.place.until("one more id", with_one_more);
    for number in 0..=EXPIRY_BLOCKS_MAX {
        let unmarked = (height(scene) + 10) | 1;
        let other = sign(
            scene,
            &put("other", "work"),
            &format!("{key}/{number}"),
            unmarked,
        );
        submit_together(&scene.members[0], &[other]);
    }
    scene.ok(&open);
    scene.move_to_home("elsewhere");
    scene.ok(&open);
    scene.move_to_home("third");
    let message = scene.fails(&with_id(put(&key, "other"), &key), "failed");
    assert!(message.contains("another operation"), "{message}");
    scene.settle();
    assert_eq!(
        scene.ok(&read("history", &key)),
        json!(["paid", "paid", "open"])
    );
    assert_eq!(ids(scene), after);
}

fn height(scene: &Scene<'_>) -> u64 {
    let status = fetch(&scene.members[0], "/v1/status");
    status["height"].as_u64().expect("a height")
}

fn chain(scene: &Scene<'_>) -> Digest {
    let mut status = fetch(&scene.members[0], "/v1/status");
    serde_json::from_value(status["chain"].take()).expect("a digest")
}

fn secret(scene: &Scene<'_>) -> SecretKey {
    let keystore = Keystore::at(scene.place.path(&scene.home));
    keystore.key(&scene.signer).expect("the client's key")
}

fn with_id(call: Value, id: &str) -> Value {
    with(call, &json!({ "id": id }))
}

/// Signs the operation of a [`put`] as the client would on another machine.
fn sign(scene: &Scene<'_>, call: &Value, id: &str, expiry: u64) -> Vec<u8> {
    let secret = secret(scene);
    let operation = hex::decode(call["operation"].as_str().expect("an operation"));
    let transaction = Transaction {
        sequence: sequence_of(&secret.public(), id),
        expiry: Height(expiry),
        operation: operation.expect("hex").into(),
    };
    codec::encode(&SignedGroup::sign(&chain(scene), &secret, &[transaction]))
}

/// Makes `call` with a new client that lists `members`, and returns the bytes that it submits. If
/// there is a `substitute`, the first member to receive those bytes submits it in their place.
fn intercept(
    scene: &mut Scene<'_>,
    members: &[String],
    call: &Value,
    substitute: Option<&[u8]>,
) -> Vec<u8> {
    let first = Arc::new(OnceLock::new());
    let relay = |(number, member): (usize, &String)| {
        let (first, substitute) = (Arc::clone(&first), substitute.map(<[u8]>::to_vec));
        let submit = move |body: Vec<u8>| {
            let (receiver, _) = first.get_or_init(|| (number, body.clone()));
            let substitute = substitute.clone().filter(|_| *receiver == number);
            substitute.unwrap_or(body)
        };
        // The proof in a submission's response would reveal the substitution, so leave it out.
        Liar::submitting(member, submit, |path, line| {
            let mut response: Value = serde_json::from_str(line).unwrap_or_default();
            match response.as_object_mut() {
                Some(fields) if path.starts_with("/v1/transactions?") => fields.remove("proof"),
                Some(_) | None => return line.to_owned(),
            };
            response.to_string()
        })
    };
    let relays: Vec<Liar> = members.iter().enumerate().map(relay).collect();
    scene.connect_within(&Vec::from_iter(relays.iter().map(Liar::url)), 60);
    scene.ok(call);
    scene.connect_to_all();
    first.get().expect("a submission").1.clone()
}

/// The faulty member holds back the first attempt until it has the retry, so that the client could
/// not have found the id on the ledger before signing.
fn a_retry_that_a_member_keeps_cannot_execute_later(scene: &mut Scene<'_>) {
    let (key, members) = (scene.key("invoice"), scene.members.clone());
    let (due, paid) = (with_id(put(&key, "due"), &key), put(&key, "paid"));
    let expiry = height(scene) + SHORT_LIFE_BLOCKS;
    let first = sign(scene, &due, &key, expiry);
    let retry = intercept(scene, &members, &due, Some(&first));
    for number in 0..=SHORT_LIFE_BLOCKS {
        let payment = sign(scene, &paid, &format!("{key}/{number}"), expiry + 1_000);
        submit_together(&members[0], &[payment]);
    }
    assert!(height(scene) > expiry);
    let response = submit_together(&members[0], &[retry]).remove(0);
    let executed_at = response["transactions"][0]["height"].as_u64();
    assert!(executed_at.is_some_and(|at| at <= expiry), "{response}");
    scene.settle();
    assert_eq!(scene.ok(&read("get", &key)), "paid");
}

fn a_retry_from_another_machine_has_the_same_bytes(scene: &mut Scene<'_>) {
    let (key, members) = (scene.key("order"), scene.members.clone());
    let call = with_id(put(&key, "new"), &key);
    scene.ok(&put(&key, "old"));
    scene.settle();
    for machine in ["first", "second"] {
        scene.move_to_home(machine);
        let sent = intercept(scene, &members, &call, None);
        assert_eq!(sent, sign(scene, &call, &key, 6_000));
    }
    scene.settle();
    assert_eq!(scene.ok(&read("history", &key)), json!(["new", "old"]));
}

/// A confidential condition is sent as a version, which the first attempt has changed.
fn a_confidential_retry_from_another_machine_gets_the_first_result(scene: &mut Scene<'_>) {
    let owner = scene.sign_as_client_of("member-0", "owner");
    let space = format!("_private/member-0/{}", scene.key("prices/"));
    let settings = json!({ "writers": [owner], "readers": [owner] });
    scene.ok(&create_space(&space, &settings));
    scene.settle();
    let key = format!("{space}1");
    scene.ok(&write("put", &key, "120"));
    let change = with(
        write("cas", &key, "95"),
        &json!({ "old": "120", "id": key }),
    );
    for machine in ["first", "second"] {
        scene.settle();
        scene.move_to_home(machine);
        scene.ok(&change);
    }
    assert_eq!(scene.ok(&read("get", &key)), "95");
}

fn one_false_height_does_not_move_the_expiry(scene: &mut Scene<'_>) {
    let call = put(&scene.key("height"), "1");
    scene.ok(&call);
    // Two members have no median, so the client needs a proof.
    for (lie, listed) in [(0, 4), (0, 2), (1_u64 << 40, 4), (1 << 40, 2)] {
        let liar = Liar::rewriting(&scene.members[0], move |path, status| {
            if path == "/v1/status" {
                status["height"] = lie.into();
            }
        });
        scene.settle();
        let members = [&[liar.url()], &scene.members[1..listed]].concat();
        let sent = intercept(scene, &members, &call, None);
        let group: SignedGroup = codec::decode(&sent, sent.len()).expect("a signed group");
        let transactions = group.transactions(&Parameters::default().bounds());
        let used = transactions.expect("a transaction")[0].expiry.0 - 5_000;
        let is_true = (1..=height(scene)).contains(&used);
        assert!(is_true, "height {used} after {lie} from one of {listed}");
    }
}

fn one_member_cannot_decide_a_dry_run(scene: &mut Scene<'_>) {
    let key = scene.key("tried");
    let passing = write("dry_run", &key, "1");
    let failing = json!({ "call": "dry_run", "if": [[key, "0"]], "do": [[key, "1"]] });
    for (call, would_pass) in [(passing, true), (failing, false)] {
        scene.connect_to_all();
        let expected = scene.ok(&call);
        assert_eq!(expected["code"] == 0, would_pass);
        let liar = Liar::rewriting(&scene.members[0], move |path, response| {
            if path == "/v1/dry-run" {
                response["result"]["code"] = u8::from(would_pass).into();
                response["height"] = (1_u64 << 40).into();
            }
        });
        for listed in [3, 4] {
            let members = [&[liar.url()], &scene.members[1..listed]].concat();
            scene.connect_within(&members, 60);
            assert_eq!(scene.ok(&call), expected, "{listed} members");
        }
        // A client that lists a single member cannot compare its response with another.
        scene.connect_only_to(liar.url());
        assert_eq!(scene.ok(&call)["code"], u8::from(would_pass));
    }
}

/// The member that is asked first gets a damaged signature, so it rejects the write every time.
fn one_member_cannot_fail_a_write_by_rejecting_it(scene: &mut Scene<'_>) {
    for listed in [2, 4] {
        let first = Arc::new(OnceLock::new());
        let is_resent = Arc::new(AtomicBool::new(false));
        let relay = |(number, member): (usize, &String)| {
            let (first, is_resent) = (Arc::clone(&first), Arc::clone(&is_resent));
            let submit = move |body: Vec<u8>| {
                let mut group: SignedGroup = codec::decode(&body, body.len()).expect("a group");
                if *first.get_or_init(|| number) == number {
                    group.signature.0[0] ^= 1;
                } else {
                    is_resent.store(true, Ordering::Relaxed);
                }
                codec::encode(&group)
            };
            Liar::submitting(member, submit, |_, line| line.to_owned())
        };
        let relays = Vec::from_iter(scene.members[..listed].iter().enumerate().map(relay));
        scene.connect_within(&Vec::from_iter(relays.iter().map(Liar::url)), 60);
        let key = scene.key(&format!("rejected/{listed}"));
        scene.ok(&put(&key, "1"));
        assert!(is_resent.load(Ordering::Relaxed));
        scene.settle();
        assert_eq!(scene.ok(&read("history", &key)), json!(["1"]));
    }
}

/// The liar hides the key that the client has replaced, and lists a stranger's key instead. It also
/// answers every lookup of a transaction in one of two false ways.
fn one_member_can_neither_skip_nor_block_nor_repeat_a_write(scene: &mut Scene<'_>) {
    for lie in ["not_found", "pruned"] {
        let call = |name: &str| {
            let key = format!("{}/{lie}/{name}", scene.name);
            (with_id(put(&key, "1"), &key), read("history", &key))
        };
        let (repeated, repeated_history) = call("repeated");
        let (foreign, foreign_history) = call("foreign");

        scene.sign_as("stranger");
        let stranger = secret(scene).public();
        scene.ok(&foreign);
        scene.sign_as_client_of("member-0", &format!("old-{lie}"));
        let name = scene.signer.clone();
        let old = secret(scene).public().to_string();
        scene.ok(&repeated);
        scene.sign_as(&format!("new-{lie}"));
        scene.run(&format!("client revoke {name} --as member-0"));
        scene.run(&format!("client add {name} {} --as member-0", scene.signer));

        // The relay keeps the member's HTTP status, so it asks for a path that has an error.
        let lookup = format!("/v1/transactions/{old}/");
        let asked = lookup.clone();
        let ask = move |path: &str| path.replace(&asked, "/v1/unknown/");
        let liar = Liar::new(&scene.members[0], ask, move |path, line| {
            if path.starts_with(&lookup) {
                return json!({ "status": 404, "code": lie, "message": "", "help": "" })
                    .to_string();
            }
            line.replace(&old, &stranger.to_string())
        });
        scene.connect_first_to(liar.url());
        scene.ok(&repeated);
        scene.ok(&foreign);

        scene.settle();
        scene.connect_to_all();
        assert_eq!(scene.ok(&repeated_history), json!(["1"]));
        assert_eq!(scene.ok(&foreign_history), json!(["1", "1"]));
    }
}

fn a_write_with_an_id_is_not_signed_without_the_list_of_former_keys(scene: &mut Scene<'_>) {
    let key = scene.key("unlisted");
    let call = with_id(put(&key, "1"), &key);
    let proxy = Liar::asking(&scene.members[0], "/v1/former-keys/", "/v1/unknown/");
    scene.connect_within(&[proxy.url()], 2);
    assert!(scene.fails(&call, "failed").contains("former key"));

    scene.settle();
    scene.connect_to_all();
    assert_eq!(scene.ok(&read("get", &key)), Value::Null);
}

fn a_write_outlasts_a_silent_round_of_heights(scene: &mut Scene<'_>) {
    // The first request for a status gets no response until the client has sent another one.
    let both = Barrier::new(2);
    let asked = AtomicUsize::new(0);
    let ask = move |path: &str| {
        if path.starts_with("/v1/status") && asked.fetch_add(1, Ordering::Relaxed) < 2 {
            both.wait();
        }
        path.to_owned()
    };
    let slow = Liar::new(&scene.members[0], ask, |_, line| line.to_owned());

    scene.connect_only_to(slow.url());
    scene.ok(&put(&scene.key("patient"), "1"));
}

/// A faulty member holds back the first attempt until the new key has executed the retry.
fn an_attempt_in_flight_cannot_execute_after_its_key_was_replaced(scene: &mut Scene<'_>) {
    let key = scene.key("in-flight");
    let call = with_id(put(&key, "1"), &key);
    scene.sign_as_client_of("member-0", "old-slow");
    let name = scene.signer.clone();
    let first = sign(scene, &call, &key, 6_000);

    scene.sign_as("new-slow");
    scene.run(&format!("client revoke {name} --as member-0"));
    scene.run(&format!("client add {name} {} --as member-0", scene.signer));
    scene.ok(&call);

    let response = submit_together(&scene.members[0], &[first]).remove(0);
    let result = &response["transactions"][0]["result"];
    assert_eq!(result["code_name"], "replaced", "{response}");
    scene.settle();
    assert_eq!(scene.ok(&read("history", &key)), json!(["1"]));
}

/// The ledger cannot tell the second write from a retry, so the client has to confirm it.
fn a_new_key_can_repeat_an_operation_with_another_id(scene: &mut Scene<'_>) {
    let key = scene.key("twin");
    let first = with_id(put(&key, "1"), &scene.key("first-twin"));
    let second = with_id(put(&key, "1"), &scene.key("second-twin"));
    scene.sign_as_client_of("member-0", "old-twin");
    let name = scene.signer.clone();
    scene.ok(&first);

    scene.sign_as("new-twin");
    scene.run(&format!("client revoke {name} --as member-0"));
    scene.run(&format!("client add {name} {} --as member-0", scene.signer));
    for call in [&second, &first, &second] {
        scene.ok(call);
    }

    scene.settle();
    assert_eq!(scene.ok(&read("history", &key)), json!(["1", "1"]));
}

fn a_new_id_replaces_only_the_oldest_expired_id_of_its_bucket(scene: &mut Scene<'_>) {
    scene.move_to_home("full");
    let key = scene.key("saved");
    let call = put(&key, "1");
    scene.ok(&with_id(call.clone(), &scene.key("sample")));
    scene.ok(&call);
    scene.settle();
    let (home, chain) = (scene.place.path(&scene.home), chain(scene));
    let ids = home.join(format!("ids/{chain}"));
    let client = secret(scene).public();
    let sample = Keystore::at(&home).kept(&chain, &client, &scene.key("sample"));
    let mut sample = sample.expect("it is readable").expect("it is saved");
    // A bucket is full with 64 ids. Of 70 that have not expired, none may be deleted.
    for (expiries, deleted) in [(0..64, vec![0]), (9_000..9_070, vec![])] {
        let id = format!("{key}/{}", expiries.start);
        let number = sequence_of(&client, &id) % 1_024;
        let bucket = home.join(format!("ids-by-expiry/{chain}/{number}"));
        let created = DirBuilder::new().mode(0o700).create(&bucket);
        created.expect("no other id is in this bucket");
        let file = |expiry: u64| ids.join(format!("{expiry:064x}.json"));
        for expiry in expiries.clone() {
            sample.expiry = Height(expiry);
            fs::write(file(expiry), json!(sample).to_string()).expect("written");
            fs::write(bucket.join(format!("{expiry}-{expiry:064x}")), "").expect("written");
        }
        scene.ok(&with_id(call.clone(), &id));
        let (kept, gone): (Vec<_>, Vec<_>) = expiries.partition(|it| file(*it).exists());
        assert_eq!(gone, deleted);
        let entries = fs::read_dir(bucket).expect("a directory").count();
        assert_eq!(entries, kept.len() + 1);
    }
}
