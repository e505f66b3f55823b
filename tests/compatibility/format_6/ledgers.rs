//! Opens the stored ledgers of format 6.
//!
//! One was founded with format 6. Release 0.5.0 has founded the other, which was then moved to
//! format 6 and edition 2. The stored blocks are years old.

use std::fs;

use serde_json::{Value, json};

use crate::fixture::{unpack, verify};
use crate::recorded::{
    ask, compiles_to_the_stored_terms, fails, kind, replays_identically, resume, row_keys, run,
    stop, upgrade, words,
};

const FOUNDED: &str = "format-6.tar.xz";
const UPGRADED: &str = "format-6-upgraded.tar.xz";

#[test]
fn a_ledger_of_format_6_has_every_new_operation_and_code_and_replays_identically() {
    let place = unpack(FOUNDED);
    let events = replays_identically(&place);

    for (operation, code) in [("3c", 0), ("3c", 11), ("put", 21), ("put", 22)] {
        let mut of_kind = events
            .iter()
            .filter(|event| kind(&event["operation"]) == operation);
        assert!(
            of_kind.any(|event| event["result"]["code"] == code),
            "no {operation} with the code {code}"
        );
    }

    let keys = row_keys(&place);
    for kind in words("tn e_tables/rulebook,terms e_tables/total, e_tables/erased,") {
        let exists = keys.iter().any(|key| key.starts_with(kind.as_bytes()));
        assert!(exists, "no row {kind}");
    }
}

#[test]
fn a_stored_disclosure_proves_a_private_formula_and_a_private_total() {
    let shown = verify(&unpack(FOUNDED), "--proof", "inputs.proof");
    let rules = shown["proof"]["record"]["rules"]
        .as_array()
        .expect("a list");
    for (message, result) in [
        ("to_date must equal order.billed + net", "met"),
        ("the bills stay within the order", "met"),
        // The contact had been erased.
        ("contact must be text", "not_checked"),
    ] {
        let rule = rules.iter().find(|rule| rule["message"] == message);
        assert_eq!(rule.expect(message)["result"], result, "{message}");
    }
}

#[test]
fn a_ledger_that_was_upgraded_to_format_6_replays_identically() {
    replays_identically(&unpack(UPGRADED));
}

#[test]
fn a_ledger_of_format_6_resumes_with_its_rulebook_totals_and_erasures() {
    let place = unpack(FOUNDED);
    let (dev, expected) = resume(&place);

    // The closed record is now old enough for its part to be erased.
    run(
        &place,
        r#"submit --as alice put transfers/2 {"payer":"a","amount":3}"#,
    );
    let part = expected["retained_part"].as_str().expect("a key");
    run(&place, &format!("forget {part} --as carol"));
    let again = r#"submit --as alice --id open-17 put accounts/17 {"credit":0}"#;
    assert_eq!(ask(&place, again)["height"], expected["repeated"]);

    // The totals, the numbers and the count of erasures continue.
    fails(
        &place,
        "submit --as alice set transfers/2 amount:=4",
        "its credit",
    );
    let bill = |net| format!(r#"submit --as bob put bills/ {{"order":"A","net":{net}}}"#);
    fails(&place, &bill("1329.50"), "within the order");
    run(&place, &bill("1329.49"));
    assert!(run(&place, "get bills/A/3 --as alice").contains(r#""to_date":81330.5"#));
    fails(
        &place,
        "submit --as bob set bills/A/2 contact=again",
        "erased",
    );

    run(&place, "file get bills/A/1 --out copy.txt --as alice");
    assert_eq!(
        fs::read(place.path("copy.txt")).expect("a copy"),
        b"secret-scan\n"
    );

    // The saved layout reads its file as it did then.
    run(
        &place,
        "import order.csv --prefix orders/ --layout layout.toml --constant number=B --as alice",
    );
    let order = |number| {
        let text = run(&place, &format!("get orders/{number} --as bob"));
        serde_json::from_str::<Value>(&text).expect("a record")
    };
    let mut first = order("A");
    first["number"] = json!("B");
    assert_eq!(order("B"), first);

    compiles_to_the_stored_terms(&place, include_str!("rulebook.toml"), 3);
    upgrade(&place, &expected);
    run(&place, "submit --as alice set transfers/2 amount:=2");
    stop(&place, dev);
}

#[test]
#[ignore = "a variation of the ledger that was founded with this format"]
fn a_ledger_that_was_upgraded_to_format_6_resumes_with_its_records_of_edition_1() {
    let place = unpack(UPGRADED);
    let (dev, expected) = resume(&place);
    let status = ask(&place, "upgrade status");
    assert_eq!(status["rules"], json!({"format": 6, "revision": 0}));
    assert_eq!(status["since"], expected["since"]);

    run(&place, "submit --as bob set invoices/1 net:=5");
    assert_eq!(
        ask(&place, "get orders/1 --totals")["totals"],
        json!({"invoices": "3"})
    );
    fails(&place, "submit --as alice put agreed again", "no space");
    fails(&place, "submit --as alice put people/1 again", "no fields");

    let refill = "submit --as bob set invoices/2 contact=again";
    fails(&place, refill, "erased");
    run(&place, &format!("{refill} --rewrite-erased"));
    stop(&place, dev);
}
