//! Opens the stored ledgers of format 3.
//!
//! One was founded with format 3, and the other was upgraded from format 2. In each, the file
//! `expected.json` lists the results and values that the script asked for. The stored blocks are
//! years old, so the first new block expires the agreements and the history outside spaces.

use std::collections::BTreeSet;

use consortium::application::records::code_name;
use serde_json::{Value, json};

use crate::fixture::{founders, told, unpack};
use crate::recorded::{
    fails, kind, needs_upgrade, replays_identically, resume, row_keys, run, stop, upgrade, words,
};
use crate::support::{Place, code};

const FOUNDED: &str = "format-3.tar.xz";
const UPGRADED: &str = "format-3-upgraded.tar.xz";

#[test]
fn a_ledger_of_format_3_has_every_operation_and_code_and_replays_identically() {
    let place = unpack(FOUNDED);
    let events = replays_identically(&place);

    let kinds = BTreeSet::from_iter(events.iter().map(|event| kind(&event["operation"])));
    let older = "put get del cas raw transact create_space change_space forget remove_space";
    let added = "15 16 17 18 19 1a 1b 1c 1d 1e 0020 0021";
    for kind in older.split(' ').chain(added.split(' ')) {
        assert!(kinds.contains(kind), "no operation {kind} in {kinds:?}");
    }
    // Members reject malformed operations before ordering them, so `limits` has that code.
    let names = "done absent mismatch full malformed raw denied fixed unmet occupied needs_vote \
                 bad_rules no_space forgettable costly reserved rule confidential stale_epoch \
                 agreement";
    for (code, name) in (0..).zip(names.split(' ')) {
        assert_eq!(code_name(code), Some(name));
        let occurs = events.iter().any(|event| event["result"]["code"] == code);
        assert!(occurs || name == "malformed", "no result {name}");
    }
    let queries = "record list history diff spaces rules confidential reading-keys agreement \
                   agreements provenance";
    let proofs = &told(&place, "expected")["proofs"];
    for query in queries.split(' ') {
        assert!(proofs[format!("{query}.proof")].is_array(), "{query}");
    }

    // The rows `j` and `m` exist only during a removal and in a successor, so `limits` has them.
    let rows = BTreeSet::from_iter(row_keys(&place).iter().map(|key| char::from(key[0])));
    assert_eq!(String::from_iter(rows), "!acdefghknprswxy");
}

#[test]
fn a_ledger_that_was_upgraded_to_format_3_replays_identically() {
    replays_identically(&unpack(UPGRADED));
}

#[test]
fn a_ledger_of_format_3_moves_on_with_its_rules_readers_and_open_ballots() {
    let place = unpack(FOUNDED);
    let (dev, expected) = resume(&place);
    needs_upgrade(&place, "submit --as bob put _private/alice/deals/5 today");

    upgrade(&place, &expected);
    goes_on(&place, &expected);
    stop(&place, dev);
}

/// Uses the ids, rules, agreements, ballots, readers, tokens and tables of the ledger `FOUNDED`.
fn goes_on(place: &Place, expected: &Value) {
    let text = |field: &str| expected[field].as_str().expect("an id");

    // The client's stored id still refers to the transaction that has executed.
    let again = "submit --key shop --id order-17 put notes/2 ordered --dir ledger";
    assert_eq!(place.json(&words(again))["height"], expected["repeated"]);

    let invoice = r#"put invoices/1 {"order":"17","status":"due","cents":500}"#;
    let rule = "only the bank marks an invoice paid";
    fails(place, &format!("submit --as alice {invoice}"), rule);
    fails(place, "submit --key unknown put notes/3 b", "not listed");

    // The agreement was open in the last stored block, and its deadline has passed since.
    let accept = format!("agreement accept {} --as carol", text("open_agreement"));
    fails(place, &accept, "agreement");
    fails(place, "get contracts/2", "");

    // Bob has asked for this change of a joint space, and two members have voted for dave's share.
    run(place, "space change joint/ --add-writers carol --as alice");
    run(place, "submit --as carol put joint/1 x");
    let create = "space create dave/s/ --writers dave --as dave";
    fails(place, create, "dave has used its share of spaces (0)");
    let approve = format!("ballot approve {} --dir ledger/alice", text("open_ballot"));
    place.done(&words(&approve));
    run(place, create);

    // The stored keys, grants and remembered spaces also work for new values.
    run(place, "submit --as bob put _private/alice/deals/5 today");
    assert_eq!(
        run(place, "get _private/alice/deals/5 --key shop"),
        "today\n"
    );
    fails(place, "get _private/alice/deals/5 --as carol", "");

    let dave = place.json(&["config", "print", "--dir", "ledger/dave"]);
    let api = format!(
        "http://{}",
        dave["listen_api"].as_str().expect("an address")
    );
    let get = format!("get greeting --api {api} --genesis ledger/genesis.json");
    assert_eq!(code(&place.run(&words(&get))), 1, "dave requires a token");
    let get = format!("{get} --token-file auditor.token");
    assert_eq!(place.done(&words(&get)), "hello\n");

    #[cfg(feature = "postgres")]
    applies_the_tables(place);
}

#[test]
#[ignore = "a variation of the ledger that was founded with this format"]
fn a_ledger_that_was_upgraded_to_format_3_resumes() {
    let place = unpack(UPGRADED);
    let (dev, expected) = resume(&place);
    for member in founders(&place) {
        let dir = format!("ledger/{member}");
        let status = place.json(&["upgrade", "status", "--dir", &dir]);
        assert_eq!(status["rules"], json!({"format": 3, "revision": 0}));
        assert_eq!(status["since"], expected["since"]);

        // The transactions of a revoked client stay remembered, under an account of their own.
        let usage = place.json(&["quota", "--dir", &dir]);
        let named = |list: &Value, field: &str, name: &str| {
            let mut all = list.as_array().expect("a list").iter();
            all.find(|it| it[field] == name).expect(name).clone()
        };
        let transactions = named(&usage["resources"], "resource", "transactions");
        let former = named(&transactions["accounts"], "member", "former#keys");
        assert_eq!(former["used"], expected["flood"]);
    }

    upgrade(&place, &expected);
    fails(&place, "submit --as bob put notes/1 today", "both sign");

    // This ledger admits any key, so it stays a scratch pad.
    run(&place, "submit --as bob put bob/3 today");
    assert_eq!(run(&place, "get bob/3"), "today\n");
    stop(&place, dev);
}

/// Checks that `apply` copies alice's tables, and decrypts the one that she has shared with bob.
#[cfg(feature = "postgres")]
fn applies_the_tables(place: &Place) {
    // The stored ledger's `share` has been silent for long, so its tables are not current.
    let Some(server) = super::postgres::Server::new("consortium.allow_old = on", &[]) else {
        return;
    };
    let mut apply = place.program(&["apply", &server.url("postgres"), "--dir", "ledger/bob"]);
    let _apply = crate::support::Running(apply.spawn().expect("it starts"));
    let rows = "(SELECT string_agg(t::text, '' ORDER BY id) FROM alice_for_bob.invoice t)";
    let is_copied = format!(
        "{rows} = '(1,copied-row)(2,updated-row)(4,entering-row)' \
         AND (SELECT sum(length(content)) FROM alice.document) = 140005 \
         AND (SELECT count(*) FROM alice.log WHERE line = 'same') = 2"
    );
    place.until("the shared rows", || {
        server.comes_true("postgres", &is_copied, 1).then_some(())
    });
}
