//! Tests the checks that a ledger and its members make under edition 2.

use super::field_spaces::{envelope, field_space};
use super::rulebooks::{four, ruled, terms};
use super::*;
use crate::unstable::{Cause, Rejection, erasure_count_key};

const FOR_BOB: &str = "_private/alice/_fields/erasable/bob/";

fn spaces() -> Vec<SpaceTerms> {
    let mut people = terms("people/", "alice", &["alice", "bob"]);
    people.settings.is_forgettable = true;
    let packs = terms("packs/", "alice", &["alice", PRIVATE_FIELDS_MARK]);
    let packs = ruled(packs, &["onForget(key != 'packs/kept')"]);
    vec![people, packs, terms("notes/", "alice", &["everybody"])]
}

fn ledger() -> Ledger {
    Ledger {
        format: 6,
        ..four()
    }
}

impl Ledger {
    pub(super) fn second_edition(&self, spaces: &[SpaceTerms]) -> Operation {
        let declared = spaces.iter().map(|space| {
            let mut fields = vec!["text".to_owned()];
            fields.extend(
                space
                    .settings
                    .has_private_fields()
                    .then(|| PARTS_FIELD.into()),
            );
            (space.prefix.clone(), fields)
        });
        self.declaring(spaces, Declarations::new(declared))
    }

    pub(super) fn declare(&mut self, spaces: &[SpaceTerms]) {
        let open = self.open_proposal("alice", &self.second_edition(spaces));
        self.approve("carol", &open);
        self.approve("bob", &open);
        assert!(self.approve("alice", &open).starts_with("done: in effect"));
    }

    pub(super) fn code(&mut self, signer: &str, operation: Operation) -> String {
        let result = self.result(signer, &operation);
        result.split(':').next().expect("a code").to_owned()
    }

    pub(super) fn transacts(&mut self, transaction: Transaction) -> String {
        self.code("alice", Operation::Transact(transaction))
    }

    pub(super) fn forgets(&mut self, signer: &str, key: &str) -> String {
        self.code(signer, Operation::Forget(key.to_owned().into()))
    }

    pub(super) fn refusal(&self, operation: &Value) -> Option<Undeclared> {
        self.refusal_at(operation, self.time_us)
    }

    fn refusal_at(&self, operation: &Value, now_us: u64) -> Option<Undeclared> {
        let intake = Intake::new(&self.parameters, LedgerRules::new(self.format, 0), now_us);
        let reader = self.records.reader();
        let refusal = reader.undeclared(&bytes(operation), &intake);
        assert!(refusal.is_none() || reader.limits_values(&intake));
        refusal
    }
}

pub(super) fn person(key: &'static str) -> Transaction {
    Transaction::default().put(key, stand_in(key.as_bytes(), &[1; 32], b"Ada"))
}

pub(super) fn knowing(transaction: Transaction, count: u64) -> Transaction {
    let key = erasure_count_key(&transaction.changes[0].0);
    transaction.only_if(key, Condition::Version(count))
}

fn part_key(record: &str, id: u8) -> String {
    format!("{FOR_BOB}{record}/{id:032}")
}

/// Returns alice's write of a pack with a new erasable part for bob.
fn pack(record: &'static str, id: u8) -> Transaction {
    let key = part_key(record, id);
    let part = sealed_stand_in(key.as_bytes(), &envelope()).expect("an envelope");
    let public = format!(r#"{{"_private":{{"holder,erasable":"alice/bob/{id:032}"}}}}"#);
    Transaction::default().put(record, public).put(key, part)
}

#[test]
fn edition_2_needs_format_6_and_a_quorum_and_is_final() {
    let mut ledger = four();
    let notes = [terms("notes/", "alice", &["alice"])];
    assert_eq!(
        ledger.code("alice", ledger.second_edition(&notes)),
        "malformed"
    );

    ledger.format = 6;
    let open = ledger.open_proposal("alice", &ledger.second_edition(&notes));
    assert_eq!(ledger.approve("alice", &open), "done: waiting for 2 more");

    ledger.declare(&notes);
    assert_eq!(ledger.code("alice", ledger.proposal(&notes)), "bad_rules");
}

#[test]
fn a_member_refuses_whatever_is_not_declared() {
    let mut ledger = ledger();
    ledger.succeeds("bob", put("old", "1"));
    ledger.succeeds("bob", space("other/", &["bob"]));
    ledger.declare(&spaces());

    let text = r#"{"text":"a"}"#;
    let price = r#"{"price":1}"#;
    let set = |key, fields, expected| {
        let set = json!({"keys": ["notes/1", key], "fields": fields, "expected": expected});
        json!({"update": {"set": [set]}})
    };
    for (operation, expected) in [
        (put("notes/1", text), None),
        (del("old"), None),
        (put("note/1", text), Some(Undeclared::Space)),
        (put("other/1", text), Some(Undeclared::Space)),
        (set("pack/1", text, "{}"), Some(Undeclared::Space)),
        (put("notes/1", price), Some(Undeclared::Field)),
        (put("notes/1", r#"{"text":"a""#), Some(Undeclared::Field)),
        (set("notes/2", text, price), Some(Undeclared::Field)),
        (put("packs/1", price), Some(Undeclared::PrivateField)),
        (
            put("packs/1", r#"{"_private":{"price":1}}"#),
            Some(Undeclared::PrivateField),
        ),
    ] {
        assert_eq!(ledger.refusal(&operation), expected, "{operation}");
    }

    // A faulty member can order such a write, but it has no effect.
    assert_eq!(ledger.says("bob", put("other/1", text)), "undeclared");
    ledger.succeeds("bob", put("notes/1", text));
    ledger.declare(&spaces()[..2]);
    assert_eq!(ledger.says("bob", put("notes/1", text)), "undeclared");
    ledger.succeeds("bob", del("notes/1"));
}

#[test]
fn a_member_refuses_an_unknown_field_beside_private_ones_in_edition_1() {
    let mut ledger = ledger();
    ledger.adopt(&["alice", "bob"], &spaces());

    let price = r#"{"price":1}"#;
    assert_eq!(ledger.refusal(&put("notes/1", price)), None);
    assert_eq!(
        ledger.refusal(&put("packs/1", price)),
        Some(Undeclared::PrivateField)
    );
}

#[test]
fn a_proposal_reserves_only_what_its_proposer_could_claim_and_only_while_it_is_open() {
    let mut ledger = ledger();
    let spaces = ["a/", "b/notes/", "bob/notes/"].map(|prefix| terms(prefix, "bob", &["bob"]));
    let open = ledger.open_proposal("alice", &ledger.second_edition(&spaces));

    let early = put("a/1", "x");
    let proposer = "alice".to_owned();
    assert_eq!(
        ledger.refusal(&early),
        Some(Undeclared::Proposed { proposer })
    );
    assert_eq!(ledger.refusal_at(&early, open.deadline_us), None);
    assert_eq!(ledger.refusal(&put("bob/notes/1", "x")), None);

    ledger.succeeds("carol", space("b/notes/", &["carol"]));
    assert_eq!(ledger.refusal(&put("b/notes/1", "x")), None);

    ledger.answer("alice", RulebookAnswer::rejection(&open));
    assert_eq!(ledger.refusal(&early), None);
}

#[test]
fn an_erasure_outlasts_a_deletion_the_removal_of_all_data_and_ten_years() {
    let mut ledger = ledger();
    ledger.declare(&spaces());
    let write = || person("people/1");
    assert_eq!(ledger.transacts(write()), "done");
    assert_eq!(ledger.forgets("alice", "people/1"), "done");

    let digest = stand_in(b"people/1", &[1; 32], b"Ada");
    assert_eq!(
        ledger.says("bob", put("people/1", &String::from_utf8_lossy(&digest))),
        "erased"
    );
    assert_eq!(
        ledger.transacts(write().only_if("people/1", Condition::Version(1))),
        "erased"
    );
    assert_eq!(ledger.transacts(knowing(write(), 0)), "unmet");

    ledger.succeeds("alice", del("people/1"));
    for account in ["alice", ""] {
        assert_eq!(
            ledger.code("vote", Operation::RemoveAccount(account.into())),
            "done"
        );
    }
    ledger.time_us += 3650 * 86_400 * SECOND;
    ledger.block(&[]);
    assert_eq!(ledger.history("people/1"), []);
    assert_eq!(ledger.transacts(write()), "erased");

    assert_eq!(ledger.transacts(knowing(write(), 1)), "done");
    assert_eq!(ledger.transacts(write()), "erased");
    assert_eq!(ledger.forgets("alice", "people/1"), "done");
    assert_eq!(ledger.transacts(knowing(write(), 1)), "unmet");
    assert_eq!(ledger.transacts(person("people/10")), "done");
}

#[test]
fn only_a_party_erases_a_part_and_only_if_the_rules_of_its_record_allow_it() {
    let mut ledger = ledger();
    ledger.declare(&spaces());
    assert_eq!(
        ledger.code("alice", field_space(FOR_BOB, &["alice", "bob"])),
        "done"
    );

    let mut stray = pack("packs/1", 1);
    stray.changes.remove(0);
    assert_eq!(ledger.transacts(stray.clone()), "confidential");
    assert_eq!(ledger.transacts(stray.put("packs/1", "{}")), "confidential");

    assert_eq!(ledger.transacts(pack("packs/1", 1)), "done");
    assert_eq!(ledger.forgets("alice", &part_key("packs/1", 1)), "denied");
    assert_eq!(ledger.forgets("bob", &part_key("packs/1", 1)), "done");
    assert_eq!(ledger.transacts(pack("packs/1", 2)), "erased");
    assert_eq!(ledger.transacts(knowing(pack("packs/1", 2), 1)), "done");

    assert_eq!(ledger.transacts(pack("packs/kept", 1)), "done");
    assert_eq!(ledger.forgets("bob", &part_key("packs/kept", 1)), "rule");
    assert_eq!(ledger.forgets("vote", &part_key("packs/kept", 1)), "done");
}

#[test]
fn a_repeated_erasure_outdates_prepared_writes_unless_it_comes_from_a_former_party() {
    let mut ledger = ledger();
    ledger.declare(&spaces());
    assert_eq!(
        ledger.code("alice", field_space(FOR_BOB, &["alice", "bob"])),
        "done"
    );

    let part = part_key("packs/1", 1);
    for (first, again, signer, key) in [
        (person("people/1"), person("people/1"), "alice", "people/1"),
        (pack("packs/1", 1), pack("packs/1", 2), "bob", &part),
    ] {
        assert_eq!(ledger.transacts(first), "done");
        assert_eq!(ledger.forgets(signer, key), "done");
        assert_eq!(ledger.forgets(signer, key), "done");
        assert_eq!(ledger.transacts(knowing(again.clone(), 1)), "unmet");
        assert_eq!(ledger.transacts(knowing(again, 2)), "done");
    }

    let of_carol = format!(r#"{{"_private":{{"holder":"alice/carol/{:032}"}}}}"#, 3);
    ledger.succeeds("alice", put("packs/1", &of_carol));
    assert_eq!(ledger.forgets("bob", &part), "done");
    assert_eq!(ledger.transacts(knowing(pack("packs/1", 4), 2)), "done");
}

#[test]
fn an_owner_alone_changes_no_rule_of_a_space_with_private_fields() {
    let mut ledger = ledger();
    ledger.declare(&spaces());

    let stricter = ["onForget(key != 'packs/kept')", "onForget(false)"];
    let set_rules = || Operation::SetRules {
        prefix: "packs/".into(),
        replaces: 1,
        rule_set: ruled(terms("packs/", "alice", &[]), &stricter).rule_set,
    };
    assert_eq!(ledger.code("alice", set_rules()), "needs_vote");
    assert_eq!(ledger.code("vote", set_rules()), "done");
}

#[test]
fn an_erasure_from_the_first_edition_is_protected_after_the_move() {
    let mut ledger = ledger();
    ledger.adopt(&["alice", "bob"], &spaces());
    assert_eq!(
        ledger.code("alice", field_space(FOR_BOB, &["alice", "bob"])),
        "done"
    );
    for id in [1, 2] {
        assert_eq!(ledger.transacts(person("people/1")), "done");
        assert_eq!(ledger.transacts(pack("packs/1", id)), "done");
        assert_eq!(ledger.forgets("alice", "people/1"), "done");
        assert_eq!(ledger.forgets("alice", &part_key("packs/1", id)), "done");
    }

    ledger.declare(&spaces());
    for write in [person("people/1"), pack("packs/1", 3)] {
        assert_eq!(ledger.transacts(write.clone()), "erased");
        assert_eq!(ledger.transacts(knowing(write, 0)), "done");
    }
}

#[test]
fn a_rejection_is_decoded_even_if_its_prefix_and_key_look_like_its_words() {
    let mut ledger = ledger();
    let prefix = "bills of lading/";
    ledger.declare(&[ruled(terms(prefix, "alice", &["alice"]), &["old == null"])]);
    let key = "bills of lading/1 (key 2)";
    ledger.succeeds("alice", put(key, "{}"));

    let mut decode = |operation: Operation| {
        let bytes = operation.to_bytes().expect("within bounds");
        let outcome = ledger.block(&[("alice", bytes)]).remove(0);
        Rejection::decode(outcome.code, &outcome.bytes, &operation.keys())
    };
    let expected = Rejection {
        cause: Cause::Rule("old == null".into()),
        space: Some(prefix.into()),
        key: Some(key.into()),
    };
    assert_eq!(
        decode(Operation::Update(
            FieldSet::new([key], r#"{"text":"a"}"#).into()
        )),
        expected
    );

    let unmet = Transaction::default()
        .only_if("a", Condition::Absent)
        .only_if(key, Condition::Absent);
    assert_eq!(
        decode(Operation::Transact(unmet)).cause,
        Cause::Condition(1)
    );
}
