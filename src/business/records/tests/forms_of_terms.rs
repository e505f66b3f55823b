//! The operations and queries for rules, readers and agreements have the specified encodings.

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;

use super::*;

/// Returns the JSON form and the bytes of each vector in the list `name`.
pub(super) fn vectors(name: &str) -> Vec<(Value, Vec<u8>)> {
    let file = include_str!("../../../../tests/golden/records-format-3.json");
    let file: Value = serde_json::from_str(file).expect("JSON");
    let decode = |it: &Value| hex::decode(it["bytes"].as_str().expect("text")).expect("hex");
    let all = file[name].as_array().expect("a list").iter();
    all.map(|it| (it["json"].clone(), decode(it))).collect()
}

#[test]
fn an_operation_has_one_encoding_and_damaged_ones_execute_safely() {
    let (mut ledger, mut rng) = (Ledger::of(3, Records::new()), ChaCha8Rng::seed_from_u64(5));
    let mut valid = 0;
    for (json, whole) in vectors("operations") {
        assert_eq!(bytes(&json), whole, "{json}");
        assert_eq!(
            Operation::from_bytes(&whole).map(|it| it.to_json()),
            Ok(json)
        );
        assert_eq!(
            ledger.records.operation_to_json(&whole),
            hex::encode(&whole)
        );
        assert!(ledger.records.check(&whole).is_err(), "it needs format 3");
        valid += ledger.execute_damaged(&whole, &mut rng);
    }
    assert!(valid > 500, "{valid}");
    ledger.reloaded();
    for (why, invalid) in vectors("invalid_operations") {
        assert!(Operation::from_bytes(&invalid).is_err(), "{why}");
    }
}

#[test]
fn a_query_has_one_encoding_and_a_damaged_proof_is_rejected() {
    let (mut ledger, mut rng) = (Ledger::of(3, Records::new()), ChaCha8Rng::seed_from_u64(6));
    for (_, operation) in vectors("operations") {
        ledger.block(&[("alice", operation)]);
    }
    for (json, whole) in vectors("queries") {
        let parameters = serde_json::from_value(json["parameters"].clone()).expect("strings");
        let query = Query::from_parameters(json["route"].as_str().expect("text"), parameters);
        let query = query.expect("valid parameters");
        assert_eq!(query.to_bytes().as_ref(), Ok(&whole), "{json}");
        ledger.ask_damaged(&query, 100, &mut rng);
    }
}
