//! Reads of long values share their bytes, and their size is known before they execute.

use super::*;

const LONG: usize = 100_000;

fn get(key: &str) -> (&'static str, Vec<u8>) {
    ("alice", bytes(&json!({"get": {"key": key}})))
}

/// Returns a ledger in which `a` and `b` have long values, which are on disk.
fn with_long_values() -> Ledger {
    let mut ledger = Ledger::new();
    for key in ["a", "b"] {
        ledger.succeeds("alice", put(key, &key.repeat(LONG)));
    }
    ledger
}

#[test]
fn results_of_one_value_share_its_bytes_within_a_block_and_between_blocks() {
    let mut ledger = with_long_values();
    let reads = ["a", "b", "a", "b"].map(get);
    let results = [ledger.block(&reads), ledger.block(&reads)].concat();
    let copies: BTreeSet<_> = results.iter().map(|it| it.bytes.as_ptr()).collect();
    assert_eq!(copies.len(), 2);
    assert!(results[6].bytes == "a".repeat(LONG));
    assert!(results[7].bytes == "b".repeat(LONG));
}

#[test]
fn a_read_sees_every_earlier_write_of_its_block() {
    let transact = transact([put("a", "2")]);
    let writes = [put("a", "1"), transact, del("a")].map(|it| ("alice", bytes(&it)));
    let mut block = vec![get("a")];
    block.extend(writes.into_iter().flat_map(|write| [write, get("a")]));
    let results = with_long_values().block(&block);
    let read = |at: usize| (code_name(results[at].code), &results[at].bytes[..]);
    assert_eq!(read(2), (Some("done"), &b"1"[..]));
    assert_eq!(read(4), (Some("done"), &b"2"[..]));
    assert_eq!(read(6), (Some("absent"), &b""[..]));
}

#[test]
fn a_condition_that_fails_after_repeated_ones_is_named_by_its_position() {
    let version = |number| (Bytes::from("a"), Condition::Version(number));
    let transaction = Transaction {
        conditions: [1, 1, 1, 2].map(version).into(),
        changes: Vec::new(),
    };
    let operation = Operation::Transact(transaction).to_bytes().expect("short");
    let results = with_long_values().block(&[("alice", operation)]);
    assert_eq!(results[0].bytes, "condition 3 does not hold");
}

#[test]
fn the_estimate_counts_the_long_values_that_an_operation_reads() {
    let reader = with_long_values().records.reader();
    let absent = |key: &str| json!({"absent": {"key": key}});
    for (operation, values) in [
        (json!({"get": {"key": "a"}}), 1),
        (json!({"cas": {"key": "b", "old": null, "new": ""}}), 1),
        (
            json!({"transact": {"if": [absent("a"), absent("b")], "do": [del("c")]}}),
            2,
        ),
        (put("a", "short"), 0),
    ] {
        assert_eq!(
            reader.read_bytes(&bytes(&operation)) / LONG,
            values,
            "{operation}"
        );
    }
}
