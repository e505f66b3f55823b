//! Companies that have a name and keys, but no member and no vote.

use consortium_rules::{Revision, RuleSet};

use super::rulebooks::{four, terms};
use super::*;

/// Returns a ledger of four members, in which alice sponsors the partner `haulier`.
fn with_partner() -> Ledger {
    let mut ledger = four();
    ledger.format = 7;
    Arc::make_mut(&mut ledger.partners).set("haulier", "alice");
    ledger
}

#[test]
fn a_partner_is_asked_only_about_its_own_spaces() {
    let mut ledger = with_partner();
    let notes = terms("notes/", "alice", &["alice"]);
    let receipts = terms("receipts/", "alice", &["haulier"]);
    ledger.declare(std::slice::from_ref(&notes));

    // Its approval is required, but does not replace that of the second member.
    let proposal = ledger.second_edition(&[notes, receipts.clone()]);
    assert_eq!(ledger.code("haulier", proposal.clone()), "denied");
    let open = ledger.open_proposal("alice", &proposal);
    for (company, result) in [
        ("alice", "done: waiting for haulier and 1 more"),
        ("haulier", "done: waiting for 1 more"),
        ("bob", "done: in effect as version 2"),
    ] {
        assert_eq!(ledger.approve(company, &open), result);
    }
    ledger.succeeds("haulier", put("receipts/1", "{}"));

    let notes = terms("notes/", "alice", &["alice", "bob"]);
    let open = ledger.open_proposal("alice", &ledger.second_edition(&[notes.clone(), receipts]));
    assert!(ledger.approve("haulier", &open).starts_with("denied"));
    ledger.approve("alice", &open);
    assert_eq!(ledger.approve("bob", &open), "done: in effect as version 3");

    // Only a quorum takes its right away without it.
    let receipts = terms("receipts/", "alice", &["alice"]);
    let open = ledger.open_proposal("alice", &ledger.second_edition(&[notes, receipts]));
    ledger.approve("alice", &open);
    assert_eq!(ledger.approve("bob", &open), "done: waiting for haulier");
    assert_eq!(
        ledger.approve("carol", &open),
        "done: in effect as version 4"
    );
}

#[test]
fn a_rule_knows_the_present_companies_from_format_7() {
    let mut rules = RuleSet::large(Revision::Fourth);
    rules.add("it is a company", "company(new.text)").unwrap();
    let mut names = terms("names/", "alice", &["alice"]);
    names.rule_set = rules.to_bytes().into();

    let mut ledger = with_partner();
    ledger.format = 6;
    let proposal = ledger.second_edition(std::slice::from_ref(&names));
    assert_eq!(ledger.code("alice", proposal), "bad_rules");

    ledger.format = 7;
    ledger.declare(&[names]);
    for (name, code) in [
        ("dave", "done"),
        ("haulier", "done"),
        ("alice/shop", "rule"),
        ("nobody", "rule"),
    ] {
        let write = put("names/1", &json!({"text": name}).to_string());
        assert_eq!(ledger.says("alice", write), code, "{name}");
    }
}

#[test]
fn the_name_of_a_partner_reserves_no_prefix() {
    let mut ledger = with_partner();
    ledger.succeeds("bob", space("haulier/", &["bob"]));
    assert_eq!(ledger.says("haulier", space("dave/", &["bob"])), "reserved");
}
