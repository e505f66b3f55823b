//! Opens the stored ledgers of format 7.
//!
//! One was founded with format 7. Release 0.6.0 has founded the other, which was then moved to
//! format 7 and converted. The stored blocks are years old.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;

use crate::fixture::{unpack, verify};
use crate::recorded::{
    ask, compiles_to_the_stored_terms, fails, kind, replays_identically, resume, row_keys, run,
    stop, words,
};
use crate::support::Place;

const FOUNDED: &str = "format-7.tar.xz";
const UPGRADED: &str = "format-7-upgraded.tar.xz";
/// A write that the previous key of `bob/till` has executed with this id.
const RETRY: &str = r#"submit --key new-till --id sale-17 put notes/sale {"text":"hello"}"#;

fn compiles_its_rulebook_alike(place: &Place) {
    let text = fs::read_to_string(place.path("rulebook.toml")).expect("a stored file");
    compiles_to_the_stored_terms(place, &text, 2);
}

#[test]
fn a_ledger_of_format_7_has_every_new_operation_and_code_and_replays_identically() {
    let place = unpack(FOUNDED);
    let events = replays_identically(&place);

    let results = events.iter().map(|event| {
        let code = event["result"]["code"].as_u64().expect("a code");
        (kind(&event["operation"]), code)
    });
    let results = BTreeSet::from_iter(results);
    for result in [("3f", 0), ("3f", 8), ("32", 8), ("0024", 0)] {
        assert!(results.contains(&result), "no {result:?}");
    }
    for code in 288..=291 {
        assert!(results.iter().any(|result| result.1 == code), "no {code}");
    }

    let keys = row_keys(&place);
    for kind in words("# b z e_tables/total, e_tables/erased,") {
        let exists = keys.iter().any(|key| key.starts_with(kind.as_bytes()));
        assert!(exists, "no row {kind}");
    }
}

#[test]
fn a_stored_disclosure_proves_a_formula_that_takes_an_absent_field_for_null() {
    let shown = verify(&unpack(FOUNDED), "--proof", "record.proof");
    let rules = shown["proof"]["record"]["rules"].as_array();

    let message = "gross must equal net + (has(fee) ? fee : 0)";
    let mut rules = rules.expect("a list").iter();
    let rule = rules.find(|rule| rule["message"] == message);
    assert_eq!(rule.expect(message)["result"], "met");
}

#[test]
fn a_ledger_that_was_upgraded_to_format_7_replays_identically() {
    replays_identically(&unpack(UPGRADED));
}

#[test]
fn a_ledger_of_format_7_resumes_with_its_partners_cells_and_book() {
    let place = unpack(FOUNDED);
    place.give_archive("ledger/alice", "archive");
    let (dev, expected) = resume(&place);
    assert_eq!(ask(&place, RETRY)["height"], expected["repeated"]);

    // The numbers continue, and so do the cells, which include the closed year.
    let moving = |quantity| {
        let lines = json!([{"kind": "eur", "quantity": quantity}]);
        let record =
            json!({"depot": "2025", "from": "a", "to": "b", "carrier": "haulier", "lines": lines});
        format!("submit --as bob put moves/ {record}")
    };
    fails(&place, &moving(7), "covered");
    assert_eq!(ask(&place, &moving(6))["new_keys"], json!(["moves/2025/2"]));
    assert!(run(&place, "get moves/2024/HQ/2 --as bob").contains("2024-12-31"));

    // The partner still signs and decrypts with its own directory.
    let api = place.api_address("ledger/alice");
    let as_partner = |line: &str| {
        let line = format!("{line} --as haulier --dir haulier --api http://{api}");
        place.done(&words(&line))
    };
    as_partner("submit set moves/2025/2 status=done");
    assert!(as_partner("get bills/3").contains("54321.09"));

    fails(&place, "submit --as alice del sites/old/1", "refers to it");
    compiles_its_rulebook_alike(&place);
    stop(&place, dev);
}

#[test]
#[ignore = "a variation of the ledger that was founded with this format"]
fn a_ledger_that_was_upgraded_to_format_7_resumes_with_its_records_of_format_6() {
    let place = unpack(UPGRADED);
    place.give_archive("ledger/alice", "archive");
    let (dev, expected) = resume(&place);
    let status = ask(&place, "upgrade status");
    assert_eq!(status["rules"], json!({"format": 7, "revision": 0}));
    assert_eq!(status["since"], expected["since"]);
    assert_eq!(ask(&place, RETRY)["height"], expected["repeated"]);

    // Both totals include records from before the move, and the public one those of both books.
    run(
        &place,
        r#"submit --as bob put bills/ {"order":"A","net":1}"#,
    );
    assert_eq!(
        ask(&place, "get orders/A --totals --as bob")["totals"],
        json!({"billed": "60001.06", "delivered": "42"})
    );
    assert!(run(&place, "get deliveries/2024/2 --as bob").contains(r#""quantity":20"#));

    let refill = "submit --as bob set bills/A/2 contact=again";
    fails(&place, refill, "erased");
    compiles_its_rulebook_alike(&place);
    stop(&place, dev);
}
