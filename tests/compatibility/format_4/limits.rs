//! Pins the limits and charges of format 4 that need too much data or time for a stored ledger.
//!
//! Each test executes blocks on `records` with a simulated clock, and asserts the numbers that the
//! manual gives. It then compares the fingerprint of the chain.

use std::sync::Arc;

use consortium::application::records::{Code, Records};
use consortium::application::{Application, LedgerRules};
use consortium::blocks::quota::Resource;
use consortium_blocks::{Parameters, WriteLimit};
use consortium_membership::register::BALLOT_LIFETIME_US;
use consortium_replica::ledger::{id_step_blocks, ids_limit};
use serde_json::json;

use crate::chain::{
    Chain, DAY_US, FORMAT_3, FORMAT_4, SECOND_US, conditions, create, delete, encode, part, put,
    requires,
};

const COPYING: u8 = 1;
const DROPPING: u8 = 2;
const CLOSED: u8 = 3;

fn close(prefix: &str) -> Vec<u8> {
    [vec![0x30], part(prefix)].concat()
}

/// Returns the body of the row for the closing of `prefix`.
fn closing(chain: &Chain, prefix: &str) -> Vec<u8> {
    let row = format!("z{prefix}");
    let mut rows = chain.records.entries();
    let (_, body) = rows.find(|(key, _)| *key == row).expect("a closing");
    body.to_vec()
}

fn phase(chain: &Chain, prefix: &str) -> u8 {
    closing(chain, prefix)[0]
}

/// Confirms a closing of alice, and returns the result code.
fn confirm(chain: &mut Chain, member: &str, prefix: &str, location: &str) -> u16 {
    // The digest follows the phase, alice's stamp, her name as the payer, and two flags.
    let content = closing(chain, prefix)[1 + (48 + 6) + 6 + 2..][..32].to_vec();
    let location = [&[location.len() as u8][..], location.as_bytes()].concat();
    let operation = [vec![0x31], part(prefix), content, location].concat();
    chain.run(member, operation).code
}

/// Returns whether the newest version of `key` has this number.
fn has_version(chain: &mut Chain, key: &str, number: u64) -> bool {
    let condition = requires(&[key.to_owned()], number, None);
    chain.run("alice", condition).code == 0
}

fn salted_digest() -> String {
    format!("forgettable:{}", "5a".repeat(32))
}

#[test]
fn the_new_operations_and_values_have_one_form_and_need_format_4() {
    let is_valid =
        |rules: LedgerRules, bytes: &[u8]| Records::new().check_under(rules, bytes).is_ok();
    let sealed =
        |epoch: &str| [vec![1], part("_private/a"), part(salted_digest() + epoch)].concat();
    for valid in [
        close(&"p".repeat(1024)),
        sealed("@1"),
        sealed("@4294967295"),
    ] {
        assert!(is_valid(FORMAT_4, &valid));
        assert!(!is_valid(FORMAT_3, &valid));
    }
    let epochs = ["", "@", "@0", "@01", "@+1", "@4294967296"].map(sealed);
    let prefixes = [close(""), close(&"p".repeat(1025))];
    for invalid in epochs.into_iter().chain(prefixes) {
        assert!(!is_valid(FORMAT_4, &invalid), "{invalid:?}");
    }
    let malformed = 4;
    let result = Chain::new(FORMAT_3).run("alice", close("s/"));
    assert_eq!(result.code, malformed);
    for unused in (0x32..=0x35).chain(0x39..=0x3f) {
        let operation = [vec![unused], part("s/")].concat();
        assert_eq!(Chain::new(FORMAT_4).run("alice", operation).code, malformed);
    }
}

#[test]
fn ballots_ids_and_the_prefixes_of_a_client_have_their_limits() {
    assert_eq!(BALLOT_LIFETIME_US, 14 * DAY_US);
    for (remembered_max, expiry_blocks_max, ids, step_blocks) in [
        (1024, 39, 12 * 1024, 1),
        (1_999_999, 19_999, 24_000_000 - 12, 999),
        (8_000_000, 100_000, 24_000_000, 1000),
    ] {
        let parameters = Parameters {
            remembered_max,
            expiry_blocks_max,
            ..Parameters::default()
        };
        assert_eq!(ids_limit(&parameters, LedgerRules::new(4, 0)), ids);
        assert_eq!(id_step_blocks(&parameters), step_blocks);
    }
    let is_valid = |count: usize, bytes: usize| {
        let prefixes = (0..count).map(|number| number.to_string().repeat(bytes));
        WriteLimit::try_from(Vec::from_iter(prefixes)).is_ok()
    };
    assert!(is_valid(8, 32));
    assert!(!is_valid(9, 1));
    assert!(!is_valid(1, 257));
}

#[test]
fn a_closing_has_its_charge_and_waits_14_days_for_the_last_member() {
    let mut chain = Chain::new(FORMAT_4);
    chain.block("alice", [create("s/")]);
    let keys = ["s/1/a", "s/1/a", "s/1/bb", "s/1/bb", "s/2"];
    chain.block("alice", keys.map(|key| put(key, 1)));
    let before = chain.used(Resource::KeyBytes, "alice");

    // There is one range for the entries, and one for each of the two lengths of keys.
    chain.block("alice", [close("s/1/")]);
    let charge = (1 + 3) * (1024 + 2 * 4);
    assert_eq!(chain.used(Resource::KeyBytes, "alice"), before + charge);

    // Two members that name the same location have only one copy.
    for (member, location) in [("alice", "a"), ("bob", "a"), ("carol", "")] {
        assert_eq!(confirm(&mut chain, member, "s/1/", location), 0);
    }
    chain.wait(chain.time_us, 15 * DAY_US);
    assert_eq!(confirm(&mut chain, "bob", "s/1/", "b"), 0);
    let ready_us = chain.time_us;
    chain.wait(ready_us, 14 * DAY_US - 1);
    assert_eq!(phase(&chain, "s/1/"), COPYING);
    chain.wait(ready_us, 14 * DAY_US);
    assert_eq!(phase(&chain, "s/1/"), CLOSED);
    assert_eq!(chain.used(Resource::KeyBytes, "alice"), 128 + 3 + charge);
    assert_eq!(chain.used(Resource::StoredBytes, "alice"), 128 + 3 + 1);
    chain.has_fingerprint("96aa20b2361e7d5696d79076a6184324");
}

#[test]
fn an_account_has_64_unfinished_closings_in_a_ledger_of_up_to_384_members() {
    let mut chain = Chain::new(FORMAT_4);
    chain.block("alice", [create("s/")]);
    chain.block("bob", [create("t/")]);
    let results = chain.block("alice", (10..75).map(|it| close(&format!("s/{it}"))));
    assert!(results[..64].iter().all(|result| result.code == 0));
    let unfinished = "alice has 64 unfinished closings: ask the members to confirm them";
    assert_eq!(results[64].bytes, unfinished);

    let too_many = "closing needs a ledger with at most 384 voting members";
    for (count, text) in [(384, ""), (385, too_many)] {
        let others = (4..count).map(|number| Arc::<str>::from(format!("member-{number}")));
        Arc::make_mut(&mut chain.members).extend(others);
        assert_eq!(chain.run("bob", close(&format!("t/{count}"))).bytes, text);
    }
    chain.has_fingerprint("342c7420ec5937a0814d04e389d6d3ab");
}

#[test]
fn dropping_is_bounded_in_each_block_and_a_successor_asks_for_new_confirmations() {
    let mut chain = Chain::new(FORMAT_4);
    chain.block("alice", [create("s/")]);
    // These are 10 MiB, and a block drops about 8 MiB.
    for _ in 0..5 {
        chain.block(
            "alice",
            (0..16).map(|it| put(&format!("s/1/{it}"), 128 << 10)),
        );
    }
    chain.block("alice", [close("s/1/"), close("s/2/")]);
    for member in ["alice", "bob", "carol", "dave"] {
        assert_eq!(confirm(&mut chain, member, "s/1/", member), 0);
    }
    assert_eq!(phase(&chain, "s/1/"), DROPPING);
    chain.block("alice", []);
    assert_eq!(phase(&chain, "s/1/"), CLOSED);
    assert_eq!(chain.used(Resource::StoredBytes, "alice"), 0);

    assert_eq!(confirm(&mut chain, "bob", "s/2/", "b"), 0);
    assert_eq!(confirm(&mut chain, "bob", "s/2/", "b"), Code::Closed as u16);
    chain.succeed();
    assert_eq!(confirm(&mut chain, "bob", "s/2/", "b"), 0);
    assert_eq!(
        chain.run("alice", put("s/1/0", 1)).code,
        Code::Closed as u16
    );
    chain.has_fingerprint("d900adf30c3151bf9e5c1f41fceadda4");
}

#[test]
fn deletion_markers_expire_on_time_and_leave_16_ranges_of_version_numbers() {
    let mut chain = Chain::new(FORMAT_4);
    let queue = json!({"prefix": "q/", "writers": ["alice"], "keep_versions": 1});
    let recent = json!({"prefix": "r/", "writers": ["alice"], "keep_seconds": 60});
    let spaces = [queue, recent].map(|space| encode(json!({"create_space": space})));
    chain.block("alice", spaces);
    let long = |end: &str| format!("r/{}{end}", "x".repeat(125));
    let keys = (0..1030).map(|it| format!("q/{it:04}")).chain([long("aa")]);
    chain.block("alice", keys.flat_map(|key| [put(&key, 1), delete(&key)]));
    let deleted_us = chain.time_us;
    for (later_us, markers) in [
        (60 * SECOND_US - 1, 1031),
        (60 * SECOND_US, 1030),
        (30 * DAY_US - 1, 1030),
    ] {
        chain.wait(deleted_us, later_us);
        assert_eq!(chain.rows(b'e'), markers, "{later_us}");
    }
    // A block removes 1,024 keys, and one more for each of its operations.
    chain.block("alice", vec![delete("nothing"); 2]);
    assert_eq!(chain.rows(b'e'), 1030 - (1024 + 2));
    chain.block("alice", []);
    assert_eq!((chain.rows(b'e'), chain.rows(b'v')), (0, 16 + 1));

    // A range covers all keys that have the same first 128 bytes.
    let (same, other) = (&*long("ab"), &*long("ba"));
    for (key, number) in [("q/0500", 3), ("q/1030", 1), (same, 3), (other, 1)] {
        chain.block("alice", [put(key, 1)]);
        assert!(has_version(&mut chain, key, number), "{key}");
    }
    chain.has_fingerprint("1b4d9135d63981a942111a3620ba476d");
}

#[test]
fn remembering_version_numbers_counts_as_work() {
    let mut chain = Chain::new(FORMAT_4);
    let keys = (0..1024).map(|number| format!("d/{number:04}"));
    chain.block("bob", keys.flat_map(|key| [put(&key, 1), delete(&key)]));
    // Of the account's 13 × 4,096 + 1 keys, the new space takes one, and two for each purged key.
    let mut operations = vec![create("d/")];
    operations.extend(vec![conditions(4096, None); 12]);
    operations.extend([conditions(2048, None), conditions(1, None)]);
    assert_eq!(chain.fitting(operations), Some(14));

    chain.block("carol", (0..100).map(|it| put(&format!("c/{it}"), 1)));
    let remove = encode(json!({"remove_account": {"account": "carol"}}));
    assert_eq!(chain.run("vote", remove).code, 0);
    assert_eq!((chain.rows(b'e'), chain.rows(b'v')), (0, 2 * 16));
    chain.has_fingerprint("1a5ee72b12a4c0f3b8dfa928a98e4133");
}

#[test]
fn a_forgettable_value_is_charged_by_its_size_class_until_it_is_erased() {
    let mut chain = Chain::new(FORMAT_4);
    let space = json!({"prefix": "f/", "writers": ["alice"], "forgettable": true});
    chain.block("alice", [encode(json!({"create_space": space}))]);
    let version_bytes = 128 + 3 + salted_digest().len() as u64;
    let mut expected = 0;
    for (class, kib) in [("4k", 4), ("16k/kv", 16), ("64k", 64), ("8k", 128)] {
        let condition = json!({"absent": {"key": format!("_size/{class}")}});
        let change = json!({"put": {"key": "f/1", "value": salted_digest()}});
        let transaction = encode(json!({"transact": {"if": [condition], "do": [change]}}));
        assert_eq!(chain.run("alice", transaction).code, 0);
        expected += version_bytes + (kib << 10);
        let stored = chain.used(Resource::StoredBytes, "alice");
        assert_eq!(stored, expected, "{class}");
    }
    chain.block("alice", [[vec![0x13], part("f/1")].concat()]);
    let stored = chain.used(Resource::StoredBytes, "alice");
    assert_eq!(stored, 4 * version_bytes);
    chain.has_fingerprint("167b8605cec1160068b3bc586e013750");
}
