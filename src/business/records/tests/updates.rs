//! Updates: how they change a record, how they are encoded, and how much work they may do. The
//! transcripts `updates` and `agreement_on_an_update` have their results.

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::forms::damaged;
use super::*;

const TO_BOB: &str = r#"{"holder":"bob"}"#;
const FROM_ALICE: &str = r#"{"holder":"alice"}"#;

fn vectors(name: &str) -> Vec<Value> {
    let file = include_str!("../../../../tests/golden/records-updates.json");
    let mut file: Value = serde_json::from_str(file).expect("JSON");
    serde_json::from_value(file[name].take()).expect("a list")
}

fn text<'a>(vector: &'a Value, name: &str) -> &'a str {
    vector[name].as_str().expect("text")
}

fn bytes_in(vector: &Value) -> Vec<u8> {
    hex::decode(text(vector, "bytes")).expect("hex")
}

#[test]
fn only_the_values_of_the_named_fields_change() {
    for vector in vectors("records") {
        let set = FieldSet::new(["k"], text(&vector, "fields")).only_if(text(&vector, "expected"));
        let changed = set.apply(vector["record"].as_str().map(str::as_bytes));
        match changed {
            Ok(changed) => assert_eq!(changed, text(&vector, "changed")),
            Err(error) => assert_eq!(vector["error"], error.to_string()),
        }
    }
}

#[test]
fn a_damaged_record_is_rejected_or_keeps_its_other_fields() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let set = FieldSet::new(["k"], r#"{"b":7}"#);
    let mut valid = 0;
    for _ in 0..5_000 {
        let record = damaged(
            br#" {"a":[1,{"b":"\"}"}], "b" : 2.50 ,"c":"xyz"} "#,
            &mut rng,
        );
        let Ok(changed) = set.apply(Some(&record)) else {
            continue;
        };
        // The other reader has no exact numbers, so it rejects a large exponent.
        let Ok(mut expected) = serde_json::from_slice::<Value>(&record) else {
            continue;
        };

        expected["b"] = 7.into();
        assert_eq!(
            serde_json::from_slice::<Value>(&changed).ok(),
            Some(expected)
        );
        valid += 1;
    }
    assert!(valid > 50, "{valid}");
}

#[test]
fn an_update_has_one_encoding_and_damaged_ones_execute_safely() {
    let mut ledger = Ledger::of(5, Records::new());
    let mut rng = ChaCha8Rng::seed_from_u64(8);
    for key in ["a", "ab", "packs/B1/0017", "packs/B1/0018", "packs/B2/1"] {
        ledger.does("alice", put(key, FROM_ALICE));
    }

    for vector in vectors("operations") {
        let whole = bytes_in(&vector);
        assert_eq!(bytes(&vector["json"]), whole, "{vector}");
        let decoded = Operation::from_bytes(&whole).expect("valid");
        assert_eq!(decoded.to_json(), vector["json"]);
        assert_eq!(ledger.records.operation_to_json(&whole), vector["bytes"]);

        let format_4 = LedgerRules::new(4, 0);
        assert!(ledger.records.check_under(format_4, &whole).is_err());
        assert_eq!(ledger.records.reach_under(format_4, &whole), Reach::Unknown);

        ledger.execute_damaged(&whole, &mut rng);
    }
    ledger.reloaded();

    for vector in vectors("invalid_operations") {
        assert!(
            Operation::from_bytes(&bytes_in(&vector)).is_err(),
            "{vector}"
        );
    }
    let query = Query::AgreementTerms(Digest([7; 32]));
    assert_eq!(query.to_bytes(), Ok(bytes_in(&vectors("queries")[0])));
}

#[test]
fn members_do_not_admit_the_fields_of_a_confidential_record() {
    // The second key shares its first bytes, so the operation does not contain `_private/`.
    let update = Update::from(FieldSet::new(["_pa", "_private/alice/1"], TO_BOB));
    let proposal = Proposal::of_update([Who::Member("bob".into())].into(), 60, update.clone());
    for operation in [Operation::Update(update), Operation::Propose(proposal)] {
        let operation = encoded(&operation);
        assert!(
            Records::new()
                .check_under(LedgerRules::new(5, 0), &operation)
                .is_err()
        );
        assert_eq!(
            plain_private_key(&operation),
            Some("_private/alice/1".into())
        );
    }
}

#[test]
fn a_truncated_result_does_not_resolve() {
    let update = Update::from(FieldSet::new(["a", "b"], TO_BOB));
    let result = b"executed\x1e{\"n\":1}\x1e{\"n\":2}";
    let both = Transaction::default()
        .put("a", r#"{"n":1}"#)
        .put("b", r#"{"n":2}"#);
    assert_eq!(update.resolve(result), Some(both));

    for length in 0..result.len() {
        assert_eq!(update.resolve(&result[..length]), None, "{length}");
    }
}

/// Returns a ledger on which Alice holds `count` packs with random serial numbers, and their keys.
fn with_packs(count: usize, rules: &[&str]) -> (Ledger, Vec<Bytes>) {
    let mut ledger = Ledger::of(5, Records::new());
    let rules = rules
        .iter()
        .enumerate()
        .map(|(index, rule)| json!({"message": index.to_string(), "expression": rule}));
    let terms = json!({"rules": Vec::from_iter(rules)});
    ledger.succeeds("alice", create("packs/", &["alice", "bob"], terms));
    ledger.does("alice", put("batches/B1", r#"{"product":"aspirin"}"#));

    let mut keys = Vec::new();
    let mut puts = Vec::new();
    for number in 0..count {
        let serial = &Digest::of(Domain::State, &number.to_le_bytes()).to_string()[..20];
        let key = format!("packs/B1/{serial}");
        let pack = json!({"batch": "B1", "serial": serial, "holder": "alice", "state": "active"});
        puts.push(("alice", bytes(&put(&key, &pack.to_string()))));
        keys.push(key.into());
    }
    for block in puts.chunks(2_500) {
        assert!(ledger.block(block).iter().all(|outcome| outcome.code == 0));
    }
    (ledger, keys)
}

#[test]
fn one_agreement_hands_over_5000_typed_records_with_random_keys() {
    let rules = [
        r#"new.all(f, f in ["batch", "serial", "holder", "state"])"#,
        r#"key == "packs/" + new.batch + "/" + new.serial"#,
        r#"get("batches/" + new.batch) != null"#,
        r#"new.state in ["active", "dispensed", "recalled"]"#,
        "old == null || (new.batch == old.batch && new.serial == old.serial)",
        "old == null || new.holder == old.holder || (signed(old.holder) && signed(new.holder))",
    ];
    let (mut ledger, keys) = with_packs(5_000, &rules);
    let update = Update::from(FieldSet::new(keys, TO_BOB).only_if(FROM_ALICE));

    let proposal = Proposal::of_update([Who::Member("bob".into())].into(), 60, update.clone());
    let proposal = encoded(&Operation::Propose(
        proposal.with_title("Pallet 17").expect("short"),
    ));
    assert!(proposal.len() <= 128 << 10, "{}", proposal.len());
    let proposed = ledger.block(&[("alice", proposal)]).remove(0);
    let id = str::from_utf8(&proposed.bytes)
        .expect("text")
        .parse()
        .expect("an id");

    let agreement = ledger.ask(Query::AgreementTerms(id)).agreements.remove(0);
    let groups = agreement.equal_changes(&BTreeMap::new());
    let lines = Vec::from_iter(groups.iter().map(|group| group.describe("packs")));
    assert_eq!(lines, ["holder: alice → bob, 5000 packs"]);

    let acceptance = encoded(&Operation::acceptance_of(&agreement));
    let accepted = ledger.block(&[("bob", acceptance)]).remove(0);
    let written = update.resolve(&accepted.bytes).expect("it has executed");

    let stored = ledger.ask(Query::List(Range::of("packs/"), None)).entries;
    assert_eq!(stored.len(), 5_000);
    for (entry, (key, value)) in stored.into_iter().zip(written.changes) {
        let version = entry.version.expect("retained");
        assert_eq!((entry.key, &version.value), (key, &value));
        assert_eq!(version.signer.as_deref(), Some("alice,bob"));
        let pack: Value = serde_json::from_slice(&value.expect("a put")).expect("JSON");
        assert_eq!(pack["holder"], "bob");
    }
}

#[test]
fn an_update_that_needs_the_common_room_waits_for_it_and_delays_no_other_account() {
    // Each check of the field `n` takes more than 20,000 steps.
    let (mut ledger, keys) = with_packs(
        400,
        &["!has(new.n) || new.n.all(a, new.n.all(b, a + b >= 0))"],
    );
    let numbers = json!({"n": Vec::from_iter(0..70)}).to_string();
    let costly = |count: usize| {
        encoded(&Operation::Update(
            FieldSet::new(keys[..count].to_vec(), &numbers).into(),
        ))
    };
    let words = |outcomes: Vec<Outcome>| Vec::from_iter(outcomes.iter().map(word));

    // An update that can never fit is rejected, instead of being postponed for ever.
    assert_eq!(words(ledger.block(&[("alice", costly(400))])), ["rule"]);

    let mut count = 400;
    while ledger.block(&[("alice", costly(count))])[0].code != 0 {
        count = count * 3 / 4;
    }
    let block = [
        ("alice", costly(count)),
        ("alice/shop", costly(count)),
        ("bob", costly(1)),
    ];
    assert_eq!(words(ledger.block(&block)), ["done", "postponed", "done"]);
    assert_eq!(words(ledger.block(&block[1..])), ["done", "done"]);
}

#[test]
fn short_updates_of_long_records_are_bounded_in_an_operation_and_in_a_block() {
    let mut ledger = Ledger::of(5, Records::new());
    let long = json!({"text": "x".repeat(120_000)}).to_string();
    let keys = Vec::from_iter((0..18).map(|number| format!("long/{number}")));
    for key in &keys {
        ledger.does("alice", put(key, &long));
    }
    let set = |keys: &[String], fields: &str| {
        encoded(&Operation::Update(
            FieldSet::new(keys.to_vec(), fields).into(),
        ))
    };

    let more = json!({"more": "y".repeat(12_000)}).to_string();
    let absent = (0..175).map(|number| format!("absent/{number}"));
    let futile = FieldSet::new(Vec::from_iter(absent), more.as_str()).into();
    let futile = Proposal::of_update([Who::Member("bob".into())].into(), 60, futile);
    for (operation, reason) in [
        (
            encoded(&Operation::Propose(futile)),
            "at most 2 MiB together",
        ),
        (set(&keys, TO_BOB), "at most 2 MiB together"),
        (set(&keys[..1], &more), "longer than 128 KiB (key long/0)"),
    ] {
        let outcome = ledger.block(&[("alice", operation)]).remove(0);
        assert_eq!(code_name(outcome.code), Some("costly"));
        assert!(
            String::from_utf8_lossy(&outcome.bytes).contains(reason),
            "{outcome:?}"
        );
    }

    let outcomes = ledger.block(&vec![("alice", set(&keys[..1], TO_BOB)); 200]);
    let result_bytes: usize = outcomes.iter().map(|outcome| outcome.bytes.len()).sum();
    assert!(outcomes[0].code == 0 && outcomes[199].is_postponed());
    assert!(result_bytes <= 16 << 20, "{result_bytes}");
    assert_eq!(ledger.records.extra_work_us()[0].0, "alice");
}

#[test]
fn equal_changes_are_summarised_without_hiding_a_field() {
    let mut ledger = Ledger::of(5, Records::new());
    let puts = Transaction::default()
        .only_if(
            "p/1",
            Condition::Value(r#"{"holder":"alice","n":1}"#.into()),
        )
        .only_if(
            "p/2",
            Condition::Value(r#"{"holder":"alice","n":2}"#.into()),
        )
        .only_if(
            "p/3",
            Condition::Value(r#"{"holder":"alice","n":3}"#.into()),
        )
        .put("p/1", r#"{"holder":"bob"}"#)
        .put("p/2", r#"{"holder":"bob","n":2}"#)
        .put("p/3", r#"{"n":3,"holder":"bob"}"#);
    let sets = vec![
        FieldSet::new(["q/1", "q/2", "q/3"], r#"{"state":"recalled"}"#),
        FieldSet::new(["r/1", "r/2"], r#"{"a; b":"1","n":1.50}"#).only_if(r#"{"n":2,"ok":"true"}"#),
    ];
    let proposal = Proposal::of_update(
        [Who::Member("bob".into())].into(),
        60,
        Update::new(puts, sets),
    );
    let proposed = ledger.does("alice", Operation::Propose(proposal).to_json());
    let id = str::from_utf8(&proposed.bytes)
        .expect("text")
        .parse()
        .expect("an id");
    let agreement = ledger.ask(Query::AgreementTerms(id)).agreements.remove(0);

    let current = ["q/1", "q/2"].map(|key| (key.into(), r#"{"state":"active"}"#.into()));
    let groups = agreement.equal_changes(&current.into());
    assert_eq!(
        Vec::from_iter(groups.iter().map(|group| group.describe("packs"))),
        [
            "holder: alice → bob, 2 packs",
            "state: (any) → recalled, 1 record",
            "state: active → recalled, 2 packs (old values as of now, which can change unless \
             the terms require a version)",
            r#""a; b": (any) → "1"; n: 2 → 1.50; only if ok is "true", 2 packs"#,
        ]
    );
    assert_eq!(groups[0].keys, ["p/2", "p/3"]);
}
