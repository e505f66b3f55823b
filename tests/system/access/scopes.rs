//! What a credential with few scopes can do and see. All checks share one member.

use consortium::application::Application;
use consortium::application::records::{Condition, Records};
use consortium::blocks::proof::Proof;

use super::*;

/// Every key and value that the prefix token may not see contains this word.
const HIDDEN: &str = "hidden";

#[test]
fn scopes_limit_what_a_caller_learns_and_does() {
    let place = Place::new();
    place.found("--names alice");
    let _member = place.start(DIR);
    run(&place, "client add shop");
    for space in ["a/1s/", "a/2s/", "a0hidden/"] {
        run(&place, &format!("space create {space} --writers alice"));
    }

    let mut early = stranger(&place);
    early.get("/v1/events").ok();
    let mut billing = holder(&place, "billing", "read:a/,read:c%2Cd/,submit");
    let ended = early.stream_until("never");
    assert!(ended.contains("requires a token"), "{ended}");

    let mixed = records::Transaction::default().put("a/3", "3");
    let operations = [
        transact(mixed.clone().only_if(HIDDEN, Condition::Absent)),
        transact(mixed.put("b/hidden", HIDDEN)),
        put("a0", HIDDEN),
        put("a/2", "two"),
    ];
    operator(&place)
        .submit(&signed(&place, 1, &operations))
        .ok();
    let alone = signed(&place, 5, &[put("c,d/1", "comma")]);
    operator(&place).submit(&alone).ok();

    reads_stay_within_the_prefixes(&mut billing);
    events_stay_within_the_prefixes(&mut billing);
    results_reveal_only_readable_keys(&place, &mut billing);
    only_sign_as_gets_operations_signed(&place, &mut billing);
    a_dry_run_needs_the_keys_that_its_rules_read(&place, &mut billing);
    agreements_stay_within_the_prefixes(&place, &mut billing);
    a_rate_counts_transactions(&place);
    spaces_are_filtered(&place, &mut billing);
    revocation_and_expiry_end_open_streams(&place, billing);
}

fn a_dry_run_needs_the_keys_that_its_rules_read(place: &Place, billing: &mut Caller) {
    place.write("rules", "known = 'get(new) != null'");
    run(place, "space create a/r/ --writers alice --rules rules");
    let mut dry_run = |key: &str, read: &str| {
        let operation = json!({"put": {"key": key, "value": json!(read).to_string()}});
        let body = json!({"signer": "alice", "operation": operation}).to_string();
        let sent = billing.try_send("POST", "/v1/dry-run", "application/json", body.as_bytes());
        sent.expect("a response")
    };
    assert_eq!(dry_run("a/r/1", "a/2").ok()["result"]["code"], 0);
    assert_eq!(dry_run("a/r/1", "a/none").ok()["result"]["code"], 16);
    for (key, read) in [("a/r/1", "a0"), ("a/r/1", "b/none"), ("a0", "a/2")] {
        dry_run(key, read).is(403, "forbidden", "read:PREFIX");
    }
}

fn agreements_stay_within_the_prefixes(place: &Place, billing: &mut Caller) {
    let put = |key| json!({"put": {"key": key, "value": "1"}});
    let absent = |key| json!({"absent": {"key": key}});

    // With a condition for every key, the agreements have exactly these terms.
    let transactions = [
        json!({"if": [absent("b/hidden/1")], "do": [put("b/hidden/1")]}),
        json!({"if": [absent("a/6"), absent("b/hidden/2")], "do": [put("a/6"), put("b/hidden/2")]}),
        json!({"if": [absent("b/hidden/no"), absent("a/6/2")], "do": [put("a/6/2")]}),
        json!({"if": [absent("a/visible")], "do": [put("a/visible")]}),
    ];
    let ids = transactions.each_ref().map(|it| {
        let transact = json!({ "transact": it });
        run(
            place,
            &format!("agreement propose --as alice --with alice/shop {transact}"),
        )
    });
    let found = |caller: &mut Caller, query: &str| {
        let page = caller.get(&format!("/v1/{query}")).ok();
        let agreements = page["agreements"].as_array().expect("a list").iter();
        Vec::from_iter(agreements.map(|it| it["id"].as_str().expect("an id").to_owned()))
    };
    let all = "agreements?member=alice";
    place.until("the proposals", || {
        (found(&mut operator(place), all).len() == ids.len()).then_some(())
    });
    assert_eq!(found(billing, all), ids[3..]);
    // The start of the next page contains an id, so it must skip the hidden agreements too.
    let first = format!("{all}&limit=1");
    assert_eq!(found(billing, &first), ids[3..]);
    assert_eq!(
        billing.get(&format!("/v1/{first}")).ok()["next"],
        Value::Null
    );
    let wide = &mut holder(place, "wide", "read:a/,read:b/");
    let page = wide.get(&format!("/v1/{first}")).ok();
    let rest = format!("{all}&from={}", page["next"].as_str().expect("a next page"));
    assert_eq!(found(wide, &rest), found(&mut operator(place), all)[1..]);
    let shop = &mut holder(place, "party", "sign-as:shop,read:a/");
    for (index, (id, transact)) in ids.iter().zip(&transactions).enumerate() {
        let (query, is_visible) = (format!("agreement?id={id}"), index == 3);
        assert_eq!(found(billing, &query).len(), usize::from(is_visible));
        let proof = billing.get(&format!("/v1/{query}&certified=true"));
        proof.is(403, "proof_withheld", "other keys");
        let accept = json!({"accept": {"id": id, "transact": transact}});
        if is_visible {
            shop.operate(accept).ok();
        } else {
            let refused = shop.operate(accept.clone());
            refused.is(403, "forbidden", "read:PREFIX");
            let party = &mut holder(place, &format!("party{index}"), "sign-as:shop,read");
            party.operate(accept).ok();
        }
    }
    // Only the result of the last acceptance has this word.
    let mut stream = stranger(place).with_token(billing.secret.as_ref().expect("a token"));
    stream.get("/v1/events?party=alice").ok();
    let events = stream.stream_until("executed ");
    assert_hides(&events);
    assert_eq!(events.matches("data: ").count(), 2, "{events}");
}

fn transact(transaction: records::Transaction) -> Vec<u8> {
    let operation = records::Operation::Transact(transaction);
    operation.to_bytes().expect("bytes")
}

#[track_caller]
fn assert_hides(text: &str) {
    let is_leaked = text.contains(HIDDEN) || text.contains(&hex::encode(HIDDEN));
    assert!(!is_leaked, "{text}");
}

fn reads_stay_within_the_prefixes(billing: &mut Caller) {
    let client = key().public();
    let (inside, absent) = (hex::encode("a/2"), hex::encode("a/9"));
    for path in [
        "/v1/kv/a%2F2".into(),
        "/v1/kv?key=c,d/1".into(),
        format!("/v1/kv/{inside}?encoding=hex"),
        "/v1/list?prefix=a/&limit=1".into(),
        "/v1/list?prefix=a/&from=b".into(),
        "/v1/history?key=a/3".into(),
        "/v1/histories?prefix=a/".into(),
        "/v1/diff?prefix=a/&since=0".into(),
        format!("/v1/transactions/{client}/5?proof=true"),
        "/v1/blocks/1?limit=0".into(),
    ] {
        assert_hides(&billing.get(&path).ok().to_string());
    }
    let proved = billing.get("/v1/kv/a/2?certified=true").ok();
    let Ok(Proof::State(proof)) = serde_json::from_value(proved["proof"].clone()) else {
        panic!("no proof of a value: {proved}");
    };
    let root = proof.header.state.expect("a state root");
    let value = Records::new().verify(&root, b"a/2", &proof.map);
    assert_eq!(value, Ok(Some("two".into())));
    let proofs = billing.get(&format!("/v1/proofs?keys={inside},{absent},{inside}"));
    assert_eq!(proofs.ok()["maps"].as_array().map(Vec::len), Some(1));
    billing.get("/v1/kv/a/9").is(404, "absent", "");

    for path in [
        "/v1/kv/a0".into(),
        "/v1/kv/nothing".into(),
        "/v1/kv/c".into(),
        "/v1/kv/a%252F2".into(),
        "/v1/kv?key=&certified=true".into(),
        format!("/v1/kv/{inside}"),
        format!("/v1/kv/{}?encoding=hex", hex::encode("a0")),
        format!("/v1/proofs?keys={inside},{}", hex::encode("a0")),
        "/v1/list".into(),
        "/v1/list?prefix=a".into(),
        "/v1/list?prefix=a/&prefix=b/".into(),
        "/v1/list?from=a/".into(),
        "/v1/record?key=a0".into(),
        "/v1/history?key=a0".into(),
        "/v1/histories?prefix=a".into(),
        "/v1/diff?since=0".into(),
        "/v1/events?prefix=b/".into(),
        format!("/v1/forgettable?key=f/1&digest={}", "00".repeat(32)),
        "/v1/blocks/1".into(),
        // This transaction is within the prefix, but was signed together with others.
        format!("/v1/transactions/{client}/4?proof=true"),
        format!("/v1/transactions/{client}/3"),
    ] {
        let response = billing.get(&path);
        assert_eq!(response.status, 403, "{path}: {}", response.text);
        response.is(
            403,
            "forbidden",
            "'billing' has only read:a/,read:c%2Cd/,submit",
        );
    }
    for path in [
        "/v1/kv/a/9?certified=true",
        &format!("/v1/proofs?keys={absent}"),
        "/v1/record?key=a/2&certified=true",
        "/v1/list?prefix=a/&certified=true",
        "/v1/spaces?prefix=a/&certified=true",
    ] {
        billing.get(path).is(403, "proof_withheld", "other keys");
    }
}

fn events_stay_within_the_prefixes(billing: &mut Caller) {
    billing.get("/v1/events").ok();
    let stream = billing.stream_until("comma");
    assert_hides(&stream);
    let events = stream
        .lines()
        .filter_map(|line| line.strip_prefix("data: "));
    let events: Vec<Value> = events.map(|it| it.parse().expect("JSON")).collect();
    let subjects: Vec<&Value> = events.iter().map(|event| &event["subject"]).collect();
    assert_eq!(subjects, ["a/1s/", "a/2s/", "a/2", "c,d/1"]);
    let mut receipts = |at: usize| {
        billing.get(&format!(
            "/v1/receipts?sequences={}",
            events[at]["sequence"]
        ))
    };
    receipts(2).is(403, "proof_withheld", "these events");
    assert_hides(&receipts(3).ok().to_string());
}

fn spaces_are_filtered(place: &Place, billing: &mut Caller) {
    // From here on, the ledger is no longer a scratch pad.
    run(place, "space create f/ --forgettable --writers alice");
    let page = |caller: &mut Caller, query: &str| {
        let page = caller.get(&format!("/v1/spaces?{query}")).ok();
        let spaces = page["spaces"].as_array().expect("a list").iter();
        let prefixes: Vec<&Value> = spaces.map(|space| &space["prefix"]).collect();
        json!([prefixes, page["next"]])
    };
    assert_eq!(
        page(billing, "limit=3"),
        json!([["a/1s/", "a/2s/", "a/r/"], "f/"])
    );
    assert_eq!(page(billing, "prefix=a0hidden/1"), json!([[], null]));
    let reader = &mut holder(place, "reader", "read:a/2s/x");
    assert_eq!(page(reader, "limit=1"), json!([["a/2s/"], null]));
}

fn results_reveal_only_readable_keys(place: &Place, billing: &mut Caller) {
    let get = |key| kv::Operation::Get { key }.to_bytes().expect("bytes");
    let cas = |key| {
        let (old, new) = (Some(&b"two"[..]), &b"2"[..]);
        let operation = kv::Operation::CompareAndSet { key, old, new };
        operation.to_bytes().expect("bytes")
    };
    let inside = billing.submit(&signed(place, 10, &[cas(b"a/2"), get(b"a/2")]));
    assert_eq!(inside.ok()["transactions"][1]["result"]["value"], "2");
    assert!(inside.json()["proof"].is_object());

    let writer = &mut holder(place, "writer", "submit");
    let theirs = signed(place, 20, &[get(b"a0")]);
    let told = operator(place).submit(&theirs).ok();
    assert_eq!(told["transactions"][0]["result"]["value"], HIDDEN);
    let condition = records::Transaction::default().only_if("a0", Condition::Version(1));
    for group in [
        theirs,
        signed(place, 21, &[put("a/4", "4"), cas(b"a0")]),
        signed(place, 23, &[transact(condition.put("a/4", "4"))]),
    ] {
        billing.submit(&group).is(403, "forbidden", "read:PREFIX");
        writer.submit(&group).is(403, "forbidden", "read:PREFIX");
    }
    billing.get("/v1/kv/a/4").is(404, "absent", "");

    // A writer can fetch the proof of its own write, and of nothing else.
    writer.submit(&signed(place, 30, &[put("z", "1")])).ok();
    let lookup = |sequence| format!("/v1/transactions/{}/{sequence}?proof=true", key().public());
    assert!(writer.get(&lookup(30)).ok()["proof"].is_object());
    writer.get(&lookup(20)).is(403, "forbidden", "'writer'");
    // Guessing that write does not help, because the guess lacks the signature.
    let mut forged = signed(place, 30, &[put("z", "1")]);
    *forged.last_mut().expect("a signature") ^= 1;
    billing.submit(&forged).is(401, "bad_signature", "");
    logged(place, &["rejected a write", "signature", "token=billing"]);
    billing.get(&lookup(30)).is(403, "forbidden", "'billing'");
    // A writer can also look up a write whose result it did not wait for.
    let (path, group) = (
        "/v1/transactions?wait=ordered",
        signed(place, 31, &[put("z", "1")]),
    );
    let sent = writer.try_send("POST", path, "application/octet-stream", &group);
    sent.expect("a response").ok();
    let found = place.until("a durable transaction", || {
        let found = writer.get(&lookup(31).replace("?proof=true", ""));
        (![404, 503].contains(&found.status)).then_some(found)
    });
    assert_eq!(found.ok()["persistence"], "durable");
    // The line can also list transaction 31, because writes are logged in batches.
    logged(place, &["received", "token=writer", "sequences=[30"]);
    logged(
        place,
        &["rejected a write to /v1/transactions", "token=writer"],
    );

    // Sending one write of a batch does not open the others, although they have its signature.
    let genesis = place.genesis();
    let batch = [32, 33].map(|sequence| Transaction {
        sequence,
        expiry: Height(1_000),
        operation: put("z", "1").into(),
    });
    let batch = SignedGroup::sign_together(&genesis.chain(), &key(), &batch, &[1; 32]);
    writer.submit(&codec::encode(&batch[0])).ok();
    operator(place).submit(&codec::encode(&batch[1])).ok();
    assert!(writer.get(&lookup(32)).ok()["proof"].is_object());
    writer.get(&lookup(33)).is(403, "forbidden", "'writer'");
}

fn only_sign_as_gets_operations_signed(place: &Place, billing: &mut Caller) {
    let write = || json!({"put": {"key": "a/5", "value": "5"}});
    billing
        .operate(write())
        .is(403, "forbidden", "sign-as:NAME");
    operator(place).operate(write()).ok();

    fails(
        place,
        "token add x --may sign-as:nobody",
        1,
        "key_not_found: client add nobody",
    );
    let shop = &mut holder(place, "shop", "sign-as:shop");
    shop.operate(write()).ok();
    let record = billing.get("/v1/record?key=a/5").ok();
    assert_eq!(record["entries"][0]["signer"], "alice/shop");
    let read_a0 = shop.operate(json!({"get": {"key": "a0"}}));
    read_a0.is(403, "forbidden", "read:PREFIX");
    let own = signed(place, 40, &[put("a/5", "6")]);
    shop.submit(&own).is(403, "forbidden", "the scope submit");

    // Even if the identity key is put in a client's place, the member does not sign with it.
    let identity = read(place, "identity.key").replace("identity key", "client key");
    let file = place.path(DIR).join("clients/me.key");
    fs::copy(place.path(DIR).join("clients/shop.key"), &file).expect("copied");
    fs::write(file, identity).expect("written");
    let me = holder(place, "me", "sign-as:me").operate(write());
    me.is(403, "forbidden", "not registered");
}

fn a_rate_counts_transactions(place: &Place) {
    let slow = &mut holder(place, "slow", "submit --rate 1");
    let many: Vec<Vec<u8>> = (0..200).map(|_| put("z", "2")).collect();
    slow.submit(&signed(place, 100, &many)).ok();
    // Changing another token must not reset the allowance.
    run(place, "token revoke me");
    let limited = slow.get("/v1/status");
    limited.is(429, "rate_limited", "'slow' is limited to 1");
    assert!(limited.headers.contains("retry-after: "));
}

fn revocation_and_expiry_end_open_streams(place: &Place, mut billing: Caller) {
    let secret = billing.secret.clone().expect("a token");
    let mut stream = stranger(place).with_token(&secret);
    stream.get("/v1/events").ok();
    billing.get("/v1/status").ok();
    run(place, "token revoke billing");
    let on_the_same_connection = billing.get("/v1/status");
    on_the_same_connection.is(401, "unauthenticated", "revoked");
    assert!(
        stream
            .stream_until("never")
            .contains("'billing' was revoked")
    );

    // On a busy machine the token may expire before the stream opens, with the same message.
    let mut brief = holder(place, "brief", "read --for 1s");
    let mut opened = brief.get("/v1/events");
    if opened.status == 200 {
        opened.text = brief.stream_until("never");
    }
    assert!(opened.text.contains("'brief' expired at"), "{opened:?}");

    logged(place, &["rejected a read of /v1/status", "token=billing"]);
    let digits = secret.trim_start_matches("consortium_");
    assert!(!log(place).contains(digits) && !read(place, "tokens.toml").contains(digits));
}

#[test]
fn a_sign_as_token_stops_working_when_its_client_is_revoked() {
    let place = Place::new();
    found_alice(&place);
    let _member = place.start(DIR);
    run(&place, "client add shop");
    run(&place, "client revoke shop");
    let write = json!({"put": {"key": "a", "value": "1"}});
    let response = holder(&place, "shop", "sign-as:shop").operate(write.clone());
    response.is(403, "forbidden", "not registered");
    // Without `signs_operations`, the member does not sign for its operator either.
    operator(&place)
        .operate(write)
        .is(403, "not_allowed", "does not sign");
}

#[test]
fn a_member_that_signs_recognises_the_id_of_a_replaced_key() {
    let place = Place::new();
    found_alice(&place);
    let _member = place.start(DIR);
    let send = |caller: &mut Caller, id: &str, value: &str| {
        let body = json!({"id": id, "operation": {"put": {"key": "a", "value": value}}});
        let body = body.to_string().into_bytes();
        let sent = caller.try_send("POST", "/v1/transactions", "application/json", &body);
        sent.expect("a response")
    };

    run(&place, "client add shop");
    let first = send(&mut holder(&place, "old", "sign-as:shop"), "17", "1").ok();
    run(&place, "token revoke old");
    run(&place, "client replace shop");

    let shop = &mut holder(&place, "new", "sign-as:shop");
    let retry = send(shop, "17", "1").ok();
    for field in ["client", "height", "result"] {
        assert_eq!(retry[field], first[field], "{field}");
    }
    send(shop, "17", "2").is(409, "conflict", "");
    assert_ne!(send(shop, "18", "2").ok()["client"], first["client"]);
}
