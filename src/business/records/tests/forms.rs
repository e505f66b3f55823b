//! Operations and queries as bytes, JSON and parameters: each has one form, and nothing panics.

use std::collections::BTreeMap;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

fn operations() -> Vec<Value> {
    let conditions = json!([
        {"absent": {"key": "ff"}},
        {"value": {"key": "00", "value": "01"}},
        {"version": {"key": "02", "version": 3}},
    ]);
    let (key, changes) = (key_of("a").to_string(), [put("00", ""), del("01")]);
    let rules = json!({"mode": "once", "keep_versions": 1, "keep_seconds": 2, "forgettable": true});
    let all = json!({
        "owner": "a/b", "add_writers": ["a"], "remove_writers": ["everybody", "z"],
        "mode": "grow", "keep_versions": 0, "keep_seconds": 9,
    });
    vec![
        json!({"transact": {"if": conditions, "do": changes, "encoding": "hex"}}),
        json!({"transact": {"do": [put("k", "v")]}}),
        create("p/", &["everybody", "z", "a/b", &key], rules),
        change("p/", all),
        change("p/", json!({})),
        json!({"remove_space": {"prefix": "p/"}}),
        json!({"forget": {"key": "ff00", "encoding": "hex"}}),
    ]
}

fn queries() -> Vec<Query> {
    let (key, limit) = (Bytes::from_static(b"\xff/ +&"), LIMIT_MAX);
    let (height, time) = (Moment::Height(u64::MAX), Moment::Time(1));
    let range = Range {
        from: key.clone(),
        ..Range::of("")
    };
    let history = |from| Query::History {
        key: key.clone(),
        from,
        limit,
    };
    vec![
        Query::Get(key.clone(), None),
        Query::List(range.clone(), Some(time)),
        Query::Diff(range.clone(), height, Some(time)),
        Query::Diff(Range::of("p"), time, None),
        Query::Closings(range.clone()),
        Query::ClosingRequests(range.clone()),
        Query::Erasures(range.clone()),
        Query::Spaces(range),
        history(None),
        history(Some(0)),
    ]
}

/// `bytes` with a few of them changed, gone or added.
pub(super) fn damaged(bytes: &[u8], chance: &mut ChaCha8Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..chance.random_range(1..4) {
        let place = chance.random_range(0..bytes.len());
        match chance.random_range(0..4) {
            0 => bytes.insert(place, chance.random_range(0..3)),
            1 if bytes.len() > 1 => drop(bytes.remove(place)),
            2 => bytes[place] = chance.random_range(0..3),
            _ => bytes[place] = chance.random(),
        }
    }
    bytes
}

impl Ledger {
    /// Executes damaged copies of the operation `whole`, and returns how many are still operations.
    /// Each of those must have one encoding.
    pub(super) fn execute_damaged(&mut self, whole: &[u8], rng: &mut ChaCha8Rng) -> usize {
        let block = Vec::from_iter((0..400).map(|_| ("alice", damaged(whole, rng))));
        self.block(&block);

        let mut valid = 0;
        for (_, changed) in block {
            if let Ok(operation) = Operation::from_bytes(&changed) {
                assert_eq!(bytes(&operation.to_json()), changed);
                valid += 1;
            }
        }
        valid
    }

    /// Checks that `query` has one form, and tries `count` damaged copies of it and of its proof.
    pub(super) fn ask_damaged(&self, query: &Query, count: usize, rng: &mut ChaCha8Rng) {
        let (name, parameters) = query.to_parameters();
        let parameters = parameters.into_iter().map(|(name, it)| (name.into(), it));
        let read = Query::from_parameters(name, parameters.collect());
        assert_eq!(read.as_ref(), Ok(query));

        let (whole, proof) = (query.to_bytes().expect("in bounds"), self.proof(query));
        for _ in 0..count {
            let changed = damaged(&whole, rng);
            if let Ok(query) = Query::from_bytes(&changed) {
                assert_eq!(query.to_bytes(), Ok(changed));
                self.ask(query);
            }
            let changed = Bytes::from(damaged(&proof, rng));
            assert!(changed == proof || check_answer(&self.root(), &changed).is_err());
        }
    }
}

#[test]
fn whatever_reads_as_an_operation_has_that_one_form_and_can_execute() {
    let (mut ledger, mut chance) = (Ledger::new(), ChaCha8Rng::seed_from_u64(3));
    let mut read = 0;
    for operation in operations() {
        let whole = bytes(&operation);
        assert_eq!(ledger.records.operation_to_json(&whole), operation);
        let block: Vec<_> = (0..2000)
            .map(|_| ("bob", damaged(&whole, &mut chance)))
            .collect();
        for ((_, changed), outcome) in block.iter().zip(ledger.block(&block)) {
            let is_one = ledger.records.check(changed).is_ok();
            assert_eq!(is_one, outcome.code != kv::Code::Malformed as u16);
            if is_one {
                assert_eq!(bytes(&ledger.records.operation_to_json(changed)), *changed);
                read += 1;
            }
        }
    }
    assert!(read > 500, "{read}");
}

#[test]
fn whatever_reads_as_a_query_has_that_one_form_and_is_answered() {
    let (mut ledger, mut chance) = (Ledger::new(), ChaCha8Rng::seed_from_u64(4));
    ledger.does("bob", put("p", "1"));
    for query in queries() {
        ledger.ask_damaged(&query, 400, &mut chance);
    }
}

#[test]
fn what_is_no_operation_or_query_is_refused_with_the_reason() {
    let many: Vec<String> = (0..=WRITERS_MAX)
        .map(|number| format!("m{number}"))
        .collect();
    for (operation, want) in [
        (
            json!({"transact": {"do": [put("k", "1"), del("k")]}}),
            "changes a key twice",
        ),
        (
            json!({"transact": {"do": [put("", "1")]}}),
            "key has 0 bytes",
        ),
        (
            json!({"transact": {"do": [], "unless": []}}),
            "unknown field `unless`",
        ),
        (space("", &["a"]), "prefix has 0 bytes"),
        (space("p", &["a/"]), "invalid name 'a/'"),
        (
            change("p", json!({ "add_writers": many })),
            "at most 32 writers",
        ),
    ] {
        let refused = Records::new().operation_from_json(&operation);
        let reason = refused.expect_err("it is none").reason;
        assert!(reason.contains(want), "{reason}");
    }
    for (name, given, want) in [
        ("list", &[("limit", "0")][..], "limit must be 1 to 1000"),
        ("list", &[("limit", "70000")], "limit must be 1 to 1000"),
        (
            "list",
            &[("key", "k")],
            "list does not accept the parameter key",
        ),
        ("list", &[("at", "noon")], "at: expected a block height"),
        (
            "list",
            &[("prefix", "g"), ("encoding", "hex")],
            "prefix is not valid hex",
        ),
        ("history", &[], "key has 0 bytes"),
        ("diff", &[], "since is missing"),
    ] {
        let given = given
            .iter()
            .map(|(name, it)| (name.to_string(), it.to_string()));
        let refused = Query::from_parameters(name, BTreeMap::from_iter(given));
        let reason = refused.expect_err("it is none").to_string();
        assert!(reason.contains(want), "{reason}");
    }
}
