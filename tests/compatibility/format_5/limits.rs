//! Pins the limits and charges of format 5 that need too much data or time for a stored ledger.
//!
//! Each test asserts the numbers that the manual gives, on both sides of the boundary.

use consortium::application::records::Code;
use consortium::blocks::Genesis;
use consortium::blocks::quota::Resource;
use consortium::committee::Height;
use consortium_crypto::{Digest, Domain, Verifier};
use consortium_membership::register::{
    CLIENTS_PER_MEMBER_MAX, Course, Draft, NAMED_CLIENTS_MAX, Register,
};
use serde_json::json;

use crate::chain::{
    Chain, DAY_US, FORMAT_4, FORMAT_5, approve, create, encode, is_valid, key, on_prefix, part,
    put, put_text, requires, rule_set, set_rules,
};

const KIB: usize = 1 << 10;
const FULL: u16 = 3;
const ONE_FIELD: &str = r#"{"n":1}"#;

fn keys(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("s/{number:04}")))
}

/// Returns a JSON object of this size, whose only field has a name of one letter.
fn object(field: char, bytes: usize) -> String {
    format!(r#"{{"{field}":"{}"}}"#, "x".repeat(bytes - 8))
}

/// Encodes one set of an update. Its `keys` must be sorted.
fn set(keys: &[String], fields: &str, expected: &str) -> Vec<u8> {
    let mut out = [part(fields), part(expected)].concat();
    out.extend((keys.len() as u16).to_le_bytes());

    let mut previous = "";
    for key in keys {
        let pairs = previous.bytes().zip(key.bytes()).take(255);
        let shared = pairs.take_while(|(one, other)| one == other).count();
        out.push(shared as u8);
        out.extend(((key.len() - shared) as u16).to_le_bytes());
        out.extend(key.bytes().skip(shared));
        previous = key.as_str();
    }
    out
}

/// Encodes an update with this many ordinary conditions, which hold if `k` was never written.
fn update(conditions: usize, sets: &[Vec<u8>]) -> Vec<u8> {
    let mut body = requires(&vec!["k".to_owned(); conditions], 0, None).split_off(1);
    body.extend((sets.len() as u16).to_le_bytes());
    body.extend(sets.concat());
    [vec![0x34], part(body)].concat()
}

/// Encodes an update that sets one field in each of the first `count` records.
fn mark(count: usize, conditions: usize) -> Vec<u8> {
    update(conditions, &[set(&keys(count), ONE_FIELD, "{}")])
}

fn rule_set_of(bytes: usize) -> Vec<u8> {
    rule_set(&format!("true//{}", "x".repeat(bytes - 12)))
}

/// Encodes a first rulebook, which gives alice a new space for each size of a set of rules.
fn rulebook(text_bytes: usize, rule_bytes: &[usize]) -> Vec<u8> {
    let no_rulebook = [b"rulebook basis\0".to_vec(), vec![0; 8]].concat();
    let mut out = vec![0x3a];
    out.extend(Digest::of(Domain::Operation, &no_rulebook).0);
    out.extend(part("#".repeat(text_bytes)));
    out.push(rule_bytes.len() as u8);

    for (number, bytes) in rule_bytes.iter().enumerate() {
        let prefix = part(format!("r{number:02}/"));
        let settings = [vec![1], part("alice"), vec![0; 10]].concat();
        let rules = part(rule_set_of(*bytes));
        out.extend([prefix, part("alice"), settings, rules, vec![0]].concat());
    }
    out
}

#[test]
fn the_new_operations_need_format_5() {
    let terms = mark(1, 0).split_off(1);
    let parties = [vec![0x35, 1], part("bob"), vec![1, 0, 0, 0]].concat();
    for operation in [
        on_prefix(0x32, "s/"),
        on_prefix(0x33, "s/"),
        mark(1, 0),
        [parties, terms.clone()].concat(),
        [vec![0x39], vec![0; 32], terms].concat(),
        rulebook(0, &[]),
        approve(&[b'0'; 64]),
    ] {
        assert!(is_valid(FORMAT_5, &operation), "{operation:?}");
        assert!(!is_valid(FORMAT_4, &operation), "{operation:?}");
    }

    let malformed = 4;
    for unused in 0x3c..=0x3f {
        let result = Chain::new(FORMAT_5).run("alice", on_prefix(unused, "s/"));
        assert_eq!(result.code, malformed);
    }
}

#[test]
fn an_update_and_a_rulebook_have_their_sizes() {
    type Operation = fn(usize) -> Vec<u8>;
    let limits: [(&str, usize, Operation); 11] = [
        ("records", 8192, |n| mark(n, 0)),
        ("ordinary keys", 256, |n| mark(1, n)),
        ("fields", 64 * KIB, |n| {
            update(0, &[set(&keys(1), &object('a', n), "{}")])
        }),
        ("expected fields", 64 * KIB, |n| {
            update(0, &[set(&keys(1), ONE_FIELD, &object('a', n))])
        }),
        // Everything except the two objects takes 25 bytes.
        ("update", 127 * KIB, |n| {
            let expected = object('a', n - 64 * KIB - 25);
            update(0, &[set(&keys(1), &object('a', 64 * KIB), &expected)])
        }),
        ("bytes of keys", KIB * KIB, |n| {
            let mut long = Vec::from_iter(keys(4095).iter().map(|key| format!("{key:k>256}")));
            long.push("z".repeat(n - 4095 * 256));
            update(0, &[set(&long, ONE_FIELD, "{}")])
        }),
        ("text", 64 * KIB, |n| rulebook(n, &[])),
        ("spaces", 64, |n| rulebook(0, &vec![12; n])),
        ("rules of a space", 16 * KIB, |n| rulebook(0, &[n])),
        ("all rules", 60 * KIB, |n| {
            rulebook(0, &[15 * KIB, 15 * KIB, 15 * KIB, n - 45 * KIB])
        }),
        ("rules without a rulebook", 4 * KIB, |n| {
            set_rules(0, rule_set_of(n))
        }),
    ];
    for (limit, most, operation) in limits {
        assert!(is_valid(FORMAT_5, &operation(most)), "{limit}");
        assert!(!is_valid(FORMAT_5, &operation(most + 1)), "{limit}");
    }
}

#[test]
fn an_update_reads_2_mib_of_json_and_makes_records_of_128_kib() {
    let mut chain = Chain::new(FORMAT_5);
    // With the fields and the expected values of its set, each record counts as 64 KiB.
    let record = object('a', 64 * KIB - ONE_FIELD.len() - 2);
    let keys = keys(32);
    for key in &keys {
        assert_eq!(chain.run("alice", put_text(key, &record)).code, 0);
    }
    let longer = [
        set(&keys[..31], ONE_FIELD, "{}"),
        set(&keys[31..], r#"{"n":10}"#, "{}"),
    ];
    let too_much = "the records of an update can have at most 2 MiB together: split it";
    assert_eq!(chain.run("alice", update(0, &longer)).bytes, too_much);
    assert_eq!(chain.run("alice", mark(32, 0)).code, 0);

    // One comma takes the place of the two braces around the new field.
    chain.block("alice", [put_text("s/0000", &object('a', 100 * KIB))]);
    let grow = |bytes: usize| update(0, &[set(&keys[..1], &object('b', bytes + 1), "{}")]);
    let too_long = "the record would be longer than 128 KiB (key s/0000)";
    assert_eq!(chain.run("alice", grow(28 * KIB + 1)).bytes, too_long);
    let result = chain.run("alice", grow(28 * KIB));
    assert_eq!(result.bytes.len(), 1 + 128 * KIB);
}

#[test]
fn an_update_has_32768_keys_and_three_times_the_steps_of_another_operation() {
    let mut chain = Chain::new(FORMAT_5);
    chain.block("alice", [create("s/")]);
    for some in keys(8191).chunks(1024) {
        chain.block("alice", some.iter().map(|key| put_text(key, "{}")));
    }

    // The operation counts as one key, and each record as two and the two that its rule reads.
    // That leaves 3 of the 32,768 for conditions.
    let reads = rule_set("get(key + 'a') == get(key + 'b')");
    assert_eq!(chain.run("alice", set_rules(0, reads)).code, 0);
    assert_eq!(chain.run("alice", mark(8191, 4)).code, Code::Costly as u16);
    assert_eq!(chain.run("alice", mark(8191, 3)).code, 0);

    // Each record takes four steps for the expression, and 500 for scanning 4,000 bytes.
    let scans = rule_set(&format!("!'{}'.contains(key)", "x".repeat(3994)));
    assert_eq!(chain.run("vote", set_rules(1, scans)).code, 0);
    for (count, code) in [(6293, Code::Rule as u16), (6292, 0)] {
        let operation = mark(count, 0);
        assert_eq!(count * 504 <= (3 << 20) + operation.len(), code == 0);
        assert_eq!(chain.run("alice", operation).code, code);
    }
}

#[test]
fn the_largest_rulebook_can_be_approved_for_14_days() {
    for (later_us, result) in [
        (14 * DAY_US - 1, "in effect as version 1"),
        (14 * DAY_US, "the proposal has expired"),
    ] {
        let mut chain = Chain::new(FORMAT_5);
        // The check of each new prefix reads the proposal's long row, which takes 8 MiB in all.
        let id = chain.run("alice", rulebook(64 * KIB, &[960; 64])).bytes;
        let proposed_us = chain.time_us;
        assert_eq!(chain.run("alice", approve(&id)).bytes, "waiting for 1 more");

        chain.wait(proposed_us, later_us - 1);
        assert_eq!(chain.run("bob", approve(&id)).bytes, result);
    }
}

#[test]
fn a_request_for_a_closing_has_its_charge_and_lasts_14_days() {
    let mut chain = Chain::new(FORMAT_5);
    chain.block("alice", [create("s/")]);
    chain.block("bob", [put("s/1", 1)]);
    let before = chain.used(Resource::KeyBytes, "alice");

    let result = chain.run("alice", on_prefix(0x30, "s/"));
    assert_eq!(result.bytes, "waiting for bob");
    let charged = chain.used(Resource::KeyBytes, "alice");
    assert_eq!(charged, before + 1024 + 2 * 2);

    let requested_us = chain.time_us;
    chain.wait(requested_us, 14 * DAY_US - 1);
    assert_eq!(chain.rows(b'b'), 1);
    chain.wait(requested_us, 14 * DAY_US);
    assert_eq!(chain.rows(b'b'), 0);
    assert_eq!(chain.used(Resource::KeyBytes, "alice"), before);
}

#[test]
fn a_company_has_256_field_spaces_without_room_for_spaces() {
    let mut chain = Chain::new(FORMAT_5);
    chain.shares.set(Resource::Spaces, "alice", Some(0));
    chain.shares.set(Resource::Spaces, "bob", Some(16_384));
    // This is the base point of X25519, with the generation 0.
    let announce = [&[0x1a, 1, 0, 0, 0, 0, 9][..], &[0; 31]].concat();
    assert_eq!(chain.run("alice", announce).code, 0);

    let alice = key("alice");
    for number in 1..=257 {
        let prefix = format!("_private/alice/_fields/lasting/party-{number}/");
        let id = Digest::of(Domain::Map, prefix.as_bytes());
        let confidential = json!({
            "origin": id, "names": "visible", "id": id, "check": id,
            "readers": [{"name": "alice", "key": alice}],
            "grants": [{"reader": alice, "generation": 0, "epoch": 1, "grant": "00".repeat(112)}],
        });
        let space = json!({
            "prefix": prefix, "writers": ["alice"], "mode": "once", "confidential": confidential,
        });
        let result = chain.run("alice", encode(json!({"create_space": space})));
        assert_eq!(result.code, if number <= 256 { 0 } else { FULL });
    }
}

#[test]
fn a_member_has_4096_clients_and_an_equal_share_of_8192_limits() {
    assert_eq!((CLIENTS_PER_MEMBER_MAX, NAMED_CLIENTS_MAX), (4096, 16_384));

    let genesis = Genesis::from_json(include_str!("../../golden/record-genesis.json"));
    let genesis = genesis.expect("a genesis file");
    assert_eq!((genesis.version, genesis.founders.len()), (5, 3));
    let register = Register::genesis(&genesis);
    let verifier = Verifier::ed25519();
    let mut draft = Draft::new(&register, Height(1), &verifier);

    let register_full = 267;
    for number in 0..=8192 / 3 {
        let limit = [vec![0, 0x23], part(format!("c{number}")), part("")].concat();
        let course = draft.take(&genesis.founders[0].identity, &limit.into());
        let code = if number < 8192 / 3 { 0 } else { register_full };
        assert!(matches!(course, Course::Settled(outcome) if outcome.code == code));
    }
}
