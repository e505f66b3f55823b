//! Opens the stored ledgers of format 5.
//!
//! One was founded with format 5, and the other was upgraded from format 4. The stored blocks are
//! years old, so the first new block ends everything that was waiting for a time to pass.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;

use crate::fixture::{founders, unpack};
use crate::recorded::{
    fails, kind, needs_upgrade, replays_identically, resume, row_keys, run, stop, upgrade, words,
};

const FOUNDED: &str = "format-5.tar.xz";
const UPGRADED: &str = "format-5-upgraded.tar.xz";
/// The only new result code, which rejects an id of a key that has been replaced.
const REPLACED_KEY: u16 = 287;

#[test]
fn a_ledger_of_format_5_has_every_new_operation_and_code_and_replays_identically() {
    let place = unpack(FOUNDED);
    let events = replays_identically(&place);

    let results = events.iter().map(|event| {
        let is_accepted = event["result"]["code"] == 0;
        (kind(&event["operation"]), is_accepted)
    });
    let results = BTreeSet::from_iter(results);
    for kind in words("32 33 34 35 39 3a 3b") {
        assert!(results.contains(&(kind, true)), "no accepted {kind}");
        assert!(results.contains(&(kind, false)), "no rejected {kind}");
    }
    let mut codes = events.iter().map(|event| &event["result"]["code"]);
    assert!(codes.any(|code| *code == REPLACED_KEY));

    // The row `jr` of a cancellation ends with its block, so only unit tests can see it.
    let keys = row_keys(&place);
    let rulebook = ["", ",agreed", ",proposal,", ",answer,"];
    let rulebook = rulebook.map(|rest| format!("e_tables/rulebook{rest}"));
    let kinds = ["b", "i", "ti", "tr", "tu"].map(str::to_owned);
    for kind in kinds.into_iter().chain(rulebook) {
        let exists = keys.iter().any(|key| key.starts_with(kind.as_bytes()));
        assert!(exists, "no row {kind}");
    }
}

#[test]
fn a_ledger_that_was_upgraded_to_format_5_replays_identically() {
    replays_identically(&unpack(UPGRADED));
}

#[test]
fn a_ledger_of_format_5_moves_on_with_its_rulebook_private_fields_and_closings() {
    let place = unpack(FOUNDED);
    let (dev, expected) = resume(&place);

    // Erasing needs no upgrade. The dropped key is old enough for that by now.
    let write = "submit --as bob set invoices/1 total:=5";
    needs_upgrade(&place, write);
    run(&place, "forget visits/1 --as alice");

    upgrade(&place, &expected);
    needs_upgrade(&place, write);
    let open = expected["open_rulebook"].as_str().expect("an id");
    let approve = format!("rulebook approve {open} --as alice");
    fails(&place, &approve, "no proposed rulebook");
    run(&place, "space close frozen/ --cancel --as alice");

    // The same rulebook in edition 2 takes the place of the stored one.
    fs::write(place.path("second.toml"), run(&place, "rulebook export")).expect("it is written");
    for member in founders(&place) {
        run(
            &place,
            &format!("rulebook propose second.toml --as {member}"),
        );
    }
    fails(&place, "submit --as alice set orders/17 due=soon", "a date");

    // The id outlasts the years that the first new block has skipped.
    let again = "submit --key shop --id sale-17 put sale 17 --dir ledger";
    assert_eq!(place.json(&words(again))["height"], expected["repeated"]);
    let replaced = "submit --key till --id today del sale";
    fails(&place, replaced, "replaced");

    // The stored field spaces and grants also work for new values, and a party can erase.
    run(&place, write);
    run(&place, "forget invoices/1 --as alice");
    let invoice = r#"{"order":"17","seller":"alice","buyer":"bob","status":"paid","total":5}"#;
    assert_eq!(
        run(&place, "get invoices/1 --as bob --partial").trim_end(),
        invoice
    );
    stop(&place, dev);
}

#[test]
#[ignore = "a variation of the ledger that was founded with this format"]
fn a_ledger_that_was_upgraded_to_format_5_resumes_with_its_spaces_of_format_4() {
    let place = unpack(UPGRADED);
    let (dev, expected) = resume(&place);
    for member in founders(&place) {
        let status = place.json(&words(&format!("upgrade status --dir ledger/{member}")));
        assert_eq!(status["rules"], json!({"format": 5, "revision": 0}));
        assert_eq!(status["since"], expected["since"]);
    }

    upgrade(&place, &expected);
    needs_upgrade(&place, "submit --as alice put used/9 0");
    run(&place, "forget visits/later/2 --as alice");
    fails(&place, "forget visits/early/1 --as alice", "a vote");
    stop(&place, dev);
}
