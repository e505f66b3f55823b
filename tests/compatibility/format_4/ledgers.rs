//! Opens the stored ledgers of format 4.
//!
//! One was founded with format 4, and the other was upgraded from format 3. The stored blocks are
//! years old, so the first new block ends everything that was waiting for a time to pass.

use std::collections::BTreeSet;

use consortium::application::records::code_name;
use serde_json::json;

use crate::fixture::{founders, unpack, verify};
use crate::recorded::{
    fails, kind, needs_upgrade, replays_identically, resume, row_keys, run, stop, upgrade, words,
};
use crate::support::{Place, code};

const FOUNDED: &str = "format-4.tar.xz";
const UPGRADED: &str = "format-4-upgraded.tar.xz";

#[test]
fn a_ledger_of_format_4_has_every_new_operation_and_code_and_replays_identically() {
    let place = unpack(FOUNDED);
    let events = replays_identically(&place);

    let results = events.iter().map(|event| {
        let is_accepted = event["result"]["code"] == 0;
        (kind(&event["operation"]), is_accepted)
    });
    let results = BTreeSet::from_iter(results);
    for kind in words("30 31 36 37 38 0022 0023") {
        assert!(results.contains(&(kind, true)), "no accepted {kind}");
        assert!(results.contains(&(kind, false)), "no rejected {kind}");
    }
    assert_eq!(code_name(20), Some("closed"));
    // The allowance of views, with the code 284, is used up in the smaller ledger.
    for code in [20, 285, 286] {
        let occurs = events.iter().any(|event| event["result"]["code"] == code);
        assert!(occurs, "no result {code}");
    }
    has_rows(&place, "l o q t ta tc ts u v z");

    // The members have dropped this prefix, so only the book has it.
    verify(&place, "--archive", "books");
    let get = "get ledgers/2024/1 --archive books --genesis ledger/genesis.json";
    assert_eq!(place.done(&words(get)), "paid\n");
}

#[test]
fn a_ledger_that_was_upgraded_to_format_4_replays_identically() {
    let place = unpack(UPGRADED);
    let events = replays_identically(&place);
    assert!(events.iter().any(|event| event["result"]["code"] == 284));
    has_rows(&place, "tx");
}

#[test]
fn a_ledger_of_format_4_moves_on_with_its_closings_limits_and_secrets() {
    let place = unpack(FOUNDED);
    let (dev, expected) = resume(&place);
    needs_upgrade(&place, "submit --key clerk put desk/today 1");

    upgrade(&place, &expected);
    let again = "submit --key shop --id order-17 put orders/17 ordered --dir ledger";
    assert_eq!(place.json(&words(again))["height"], expected["repeated"]);

    // Dave has not confirmed this closing, and the 14 days are over with the first new block.
    fails(&place, "get ledgers/2026/1", "closed");
    fails(&place, "submit --as alice put ledgers/2024/9 x", "closed");
    let ballot = expected["open_ballot"].as_str().expect("an id");
    let approve = format!("ballot approve {ballot} --dir ledger/alice");
    assert_eq!(code(&place.run(&words(&approve))), 1, "it has expired");

    fails(&place, "submit --key clerk put journal/9 1", "limited");
    let writers = founders(&place).join(",");
    run(
        &place,
        &format!("space create desk/new/ --writers {writers} --as alice"),
    );
    run(&place, "submit --key clerk put desk/new/today 1");
    let unbalanced = r#"submit --as alice put journal/9 {"amount":0.01}"#;
    fails(&place, unbalanced, "the entries balance");

    // The stored signatures, keys and grants also work for new values, which can be erased.
    let secret = "_private/alice/claims/9";
    run(&place, &format!("submit --as alice put {secret} today"));
    assert_eq!(run(&place, &format!("get {secret} --as bob")), "today\n");
    run(&place, &format!("forget {secret} --as alice"));
    fails(&place, &format!("get {secret} --as alice"), "forgotten");

    // The member's `archive` job takes over the stored book.
    place.done(&words("archive books --dir ledger/alice"));
    let get = "get ledgers/2024/1 --archive books --genesis ledger/genesis.json";
    assert_eq!(place.done(&words(get)), "paid\n");
    stop(&place, dev);
}

#[test]
#[ignore = "a variation of the ledger that was founded with this format"]
fn a_ledger_that_was_upgraded_to_format_4_resumes_with_rules_of_both_revisions() {
    let place = unpack(UPGRADED);
    let (dev, expected) = resume(&place);
    for member in founders(&place) {
        let status = place.json(&words(&format!("upgrade status --dir ledger/{member}")));
        assert_eq!(status["rules"], json!({"format": 4, "revision": 0}));
        assert_eq!(status["since"], expected["since"]);
    }
    upgrade(&place, &expected);

    // Both spaces have the same rule, but only the second has stored it under format 4.
    let fraction = "a number is not a 64-bit integer";
    fails(&place, "submit --as alice put first/9 1.5", fraction);
    run(&place, "submit --as alice put second/9 1.5");
    stop(&place, dev);
}

/// Checks that the state has a row of each of these kinds.
fn has_rows(place: &Place, kinds: &str) {
    let keys = row_keys(place);
    for kind in words(kinds) {
        let exists = keys.iter().any(|key| key.starts_with(kind.as_bytes()));
        assert!(exists, "no row {kind}");
    }
}
