//! Tests that only what the rulebook allows can happen to a record, from format 7.

use super::editions::{knowing, person};
use super::field_spaces::{envelope, field_space};
use super::rulebooks::{four, terms};
use super::*;
use crate::unstable::{DeclaredGroup, Measure, Protection, Reference, Total};

const FOR_BOB: &str = "_private/alice/_fields/erasable/bob/";
const PIECES: &str = "alice/_documents/contracts/";

/// One space of a test's rulebook.
#[derive(Clone)]
struct Declared {
    terms: SpaceTerms,
    fields: Vec<&'static str>,
    protection: Protection,
}

fn shared(prefix: &'static str) -> Declared {
    Declared {
        terms: terms(prefix, "alice", &["alice", "bob"]),
        fields: vec!["text"],
        protection: Protection::default(),
    }
}

fn forgettable(prefix: &'static str) -> Declared {
    let mut space = shared(prefix);
    space.terms.settings.is_forgettable = true;
    space
}

/// Returns the space of packs. A field of a group is fixed if its name ends with `!`.
fn packs(public: &[&'static str], groups: &[(&str, &[&str])]) -> Declared {
    let field = |name: &&str| (name.trim_end_matches('!').to_owned(), name.ends_with('!'));
    let groups = groups.iter().map(|(name, fields)| DeclaredGroup {
        name: (*name).to_owned(),
        fields: fields.iter().map(field).collect(),
    });

    Declared {
        terms: terms("packs/", "alice", &["everybody", PRIVATE_FIELDS_MARK]),
        fields: [&["holder", "seller", PARTS_FIELD], public].concat(),
        protection: Protection {
            groups: groups.collect(),
            ..Protection::default()
        },
    }
}

fn references(path: &str) -> Total {
    Total {
        source: "invoices/".into(),
        measure: Measure::References(Reference {
            target: "orders/".into(),
            path: path.into(),
        }),
    }
}

fn ledger() -> Ledger {
    Ledger {
        format: 7,
        ..four()
    }
}

impl Ledger {
    fn protected_proposal(&self, spaces: &[Declared], totals: &[Total]) -> Operation {
        let all_terms = Vec::from_iter(spaces.iter().map(|space| space.terms.clone()));

        let mut fields = Vec::new();
        let mut protections = Vec::new();
        for space in spaces {
            let prefix = &space.terms.prefix;
            let names = Vec::from_iter(space.fields.iter().copied().map(str::to_owned));
            fields.push((prefix.clone(), names));
            protections.push((prefix.clone(), space.protection.clone()));
        }
        let declarations = Declarations::new(fields).with_totals(totals.to_vec());
        self.declaring(&all_terms, declarations.with_protections(protections))
    }

    fn protect(&mut self, spaces: &[Declared], totals: &[Total]) {
        let open = self.open_proposal("alice", &self.protected_proposal(spaces, totals));
        self.approve("carol", &open);
        self.approve("bob", &open);
        assert!(self.approve("alice", &open).starts_with("done: in effect"));
    }

    fn vote_to_remove(&mut self, operation: Operation) {
        assert_eq!(self.code("vote", operation), "done");
        while self.records.removals.len() > 0 {
            self.block(&[]);
        }
    }

    /// Gives `packs/1` an erasable part for its holder bob, and returns the part's key.
    fn write_pack(&mut self) -> String {
        let space = field_space(FOR_BOB, &["alice", "bob"]);
        assert_eq!(self.code("alice", space), "done");

        let key = format!("{FOR_BOB}packs/1/{:032}", 1);
        let part = sealed_stand_in(key.as_bytes(), &envelope()).expect("an envelope");
        let write = Transaction::default().put("packs/1", pack(""));
        assert_eq!(self.transacts(write.put(key.clone(), part)), "done");
        key
    }
}

/// Returns the record that `write_pack` writes, with `more` fields.
fn pack(more: &str) -> String {
    let parts = format!(r#"{{"holder,erasable":"alice/bob/{:032}"}}"#, 1);
    format!(r#"{{{more}"holder":"bob","seller":"carol","_private":{parts}}}"#)
}

const WITHOUT_PART: &str = r#"{"holder":"bob","seller":"carol","_private":{}}"#;

#[test]
fn protections_need_format_7() {
    let mut ledger = ledger();
    ledger.format = 6;
    let proposal = ledger.protected_proposal(&[shared("orders/")], &[]);
    assert_eq!(ledger.code("alice", proposal), "malformed");
}

#[test]
fn a_record_is_deleted_only_when_nothing_refers_to_it() {
    let mut ledger = ledger();
    let spaces = [shared("invoices/"), shared("orders/")];
    ledger.protect(&spaces, &[]);
    for order in ["orders/1", "orders/2", "orders/3", "orders/4"] {
        ledger.succeeds("alice", put(order, "{}"));
    }

    // The members also count the references from before the rulebook that declares them.
    let lines = r#"{"lines":[{"order":"2"},{"order":"3"},{"order":"3"}]}"#;
    ledger.succeeds("bob", put("invoices/a", lines));
    ledger.protect(&spaces, &[references("order"), references("lines.order")]);
    for invoice in ["invoices/b", "invoices/c"] {
        ledger.succeeds("bob", put(invoice, r#"{"order":"1"}"#));
    }

    for order in ["orders/1", "orders/2", "orders/3"] {
        assert_eq!(ledger.says("alice", del(order)), "fixed", "{order}");
    }
    ledger.succeeds("alice", del("orders/4"));

    let fewer = r#"{"lines":[{"order":"3"}]}"#;
    ledger.succeeds("bob", put("invoices/a", fewer));
    ledger.succeeds("alice", del("orders/2"));
    assert_eq!(ledger.says("alice", del("orders/3")), "fixed");

    let together = |changes: &[Value]| json!({"transact": {"do": changes}});
    let mut changes = vec![del("orders/1"), del("invoices/b")];
    assert_eq!(ledger.says("alice", together(&changes)), "fixed");
    changes.push(del("invoices/c"));
    ledger.succeeds("alice", together(&changes));
}

#[test]
fn a_record_is_not_deleted_if_a_reference_to_it_cannot_be_seen() {
    let mut ledger = ledger();
    let spaces = [forgettable("invoices/"), shared("orders/")];
    ledger.protect(&spaces, &[references("order")]);
    ledger.succeeds("alice", put("orders/1", "{}"));
    assert_eq!(ledger.says("alice", del("orders/1")), "fixed");
}

#[test]
fn records_that_were_closed_before_the_count_protect_the_targets_of_their_time() {
    let mut ledger = ledger();
    let spaces = [shared("invoices/"), shared("orders/")];
    ledger.protect(&spaces, &[]);
    ledger.succeeds("alice", put("orders/1", "{}"));
    let invoice = put("invoices/2026/1", r#"{"order":"1"}"#);
    ledger.succeeds("alice", invoice);

    let all = std::mem::replace(&mut ledger.members, ["alice", "bob"].map(Arc::from).into());
    ledger.close_and_confirm("invoices/2026/");
    ledger.reach(b"invoices/2026/", Phase::Closed);
    ledger.members = all;

    ledger.protect(&spaces, &[references("order")]);
    for order in ["orders/1", "orders/2", "orders/2"] {
        ledger.succeeds("alice", put(order, "{}"));
    }
    assert_eq!(ledger.says("alice", del("orders/1")), "fixed");
    ledger.succeeds("alice", del("orders/2"));
}

#[test]
fn the_owner_erases_a_document_only_if_the_rulebook_declares_it_as_erasable() {
    let mut ledger = ledger();
    let mut pieces = forgettable(PIECES);
    ledger.protect(std::slice::from_ref(&pieces), &[]);

    let [first, second] = [
        "alice/_documents/contracts/1",
        "alice/_documents/contracts/2",
    ];
    for key in [first, second] {
        assert_eq!(ledger.transacts(person(key)), "done");
    }
    assert_eq!(ledger.forgets("alice", first), "fixed");
    assert_eq!(ledger.forgets("vote", second), "done");

    // Retiring the space does not lift its protection.
    ledger.protect(&[shared("notes/")], &[]);
    assert_eq!(ledger.forgets("alice", first), "fixed");

    pieces.protection.is_erasable = true;
    ledger.protect(&[pieces], &[]);
    assert_eq!(ledger.forgets("alice", first), "done");
}

#[test]
fn a_vote_removes_only_the_records_of_own_spaces() {
    let mut ledger = ledger();
    let own = |prefix| Declared {
        terms: terms(prefix, "alice", &["alice"]),
        fields: vec!["text"],
        protection: Protection {
            is_own: true,
            ..Protection::default()
        },
    };
    let packs = packs(&[], &[("holder,erasable", &["contact"])]);
    ledger.protect(&[shared("orders/"), packs.clone(), own("notes/")], &[]);
    let part = ledger.write_pack();
    for key in ["orders/1", "notes/1"] {
        ledger.succeeds("alice", put(key, "{}"));
    }

    // Bob may still rely on an order from the time when he could write them.
    ledger.protect(&[own("orders/"), packs, own("notes/")], &[]);
    let spaces = ledger.records.spaces.len();
    ledger.vote_to_remove(Operation::RemoveAccount("alice".into()));

    assert_eq!(ledger.records.spaces.len(), spaces);
    assert_eq!(ledger.newest("notes/1"), None);
    for key in ["orders/1", "packs/1", &part] {
        let version = ledger.newest(key).expect(key);
        assert!(version.value.is_some() && !version.is_forgotten, "{key}");
    }
}

#[test]
fn without_a_rulebook_a_vote_removes_only_what_no_other_company_can_write() {
    let mut ledger = ledger();
    let rule = json!({"message": "signed", "expression": "signed('alice') || signed('bob')"});
    for (owner, prefix, writers, more) in [
        ("alice", "own/", &["alice"][..], json!({})),
        ("alice", "ruled/", &["alice"], json!({"rules": [rule]})),
        ("alice", "shared/", &["alice", "bob"], json!({})),
        ("bob", "theirs/", &["everybody"], json!({})),
    ] {
        ledger.succeeds(owner, create(prefix, writers, more));
        ledger.succeeds("alice", put(&format!("{prefix}1"), "{}"));
    }
    ledger.succeeds("stranger", put("theirs/junk", "{}"));

    for account in ["alice", ""] {
        ledger.vote_to_remove(Operation::RemoveAccount(account.into()));
    }
    assert_eq!(ledger.records.spaces.len(), 3);
    for key in ["own/1", "theirs/junk"] {
        assert_eq!(ledger.newest(key), None, "{key}");
    }
    for key in ["ruled/1", "shared/1", "theirs/1"] {
        assert!(ledger.newest(key).expect(key).value.is_some(), "{key}");
    }
}

#[test]
fn only_a_new_reader_of_a_moved_field_lets_its_part_go() {
    let mut ledger = ledger();
    ledger.protect(
        &[packs(&[], &[("holder,erasable", &["note", "contact"])])],
        &[],
    );
    ledger.write_pack();

    let moved: [(&str, &[&str]); 2] = [("holder,erasable", &["note"]), ("seller", &["contact"])];
    ledger.protect(&[packs(&[], &moved)], &[]);
    assert_eq!(ledger.says("bob", put("packs/1", WITHOUT_PART)), "denied");
    assert_eq!(ledger.says("bob", del("packs/1")), "denied");
    ledger.succeeds("bob", put("packs/1", &pack("")));
    ledger.succeeds("carol", put("packs/1", WITHOUT_PART));
}

#[test]
fn a_field_that_has_become_fixed_is_not_erased_while_the_record_has_it() {
    let mut ledger = ledger();
    ledger.protect(&[packs(&[], &[("holder,erasable", &["contact"])])], &[]);
    let part = ledger.write_pack();

    ledger.protect(&[packs(&[], &[("holder", &["contact!"])])], &[]);
    assert_eq!(ledger.forgets("bob", &part), "fixed");
    ledger.succeeds("bob", put("packs/1", WITHOUT_PART));
    assert_eq!(ledger.forgets("bob", &part), "done");
}

#[test]
fn an_erased_value_does_not_return_in_a_new_public_field() {
    let mut ledger = ledger();
    let before = [("holder,erasable", &["contact"][..])];
    ledger.protect(&[packs(&["town"], &before)], &[]);
    let part = ledger.write_pack();
    assert_eq!(ledger.forgets("bob", &part), "done");

    // While the field keeps its name, a new one is not its successor.
    ledger.protect(&[packs(&["town", "status"], &before)], &[]);
    let write = |more| Transaction::default().put("packs/1", pack(more));
    assert_eq!(ledger.transacts(write(r#""status":"new","#)), "done");

    let after = [("holder", &["price"][..])];
    ledger.protect(&[packs(&["town", "status", "name"], &after)], &[]);
    let restoring = r#""name":"Ada","#;
    assert_eq!(
        ledger.says("bob", put("packs/1", &pack(restoring))),
        "erased"
    );
    assert_eq!(ledger.transacts(write(restoring)), "erased");
    assert_eq!(ledger.transacts(write(r#""town":"Leeds","#)), "done");
    assert_eq!(ledger.transacts(knowing(write(restoring), 1)), "done");
}

#[test]
fn a_space_whose_values_were_erased_does_not_return_as_a_plain_one() {
    let mut ledger = ledger();
    ledger.protect(&[forgettable("people/")], &[]);
    assert_eq!(ledger.transacts(person("people/1")), "done");

    ledger.protect(&[shared("notes/")], &[]);
    ledger.vote_to_remove(Operation::ClearSpace("people/".into()));
    let plain = ledger.protected_proposal(&[shared("people/")], &[]);
    assert_eq!(ledger.code("alice", plain), "bad_rules");
    ledger.protect(&[forgettable("people/")], &[]);
}
