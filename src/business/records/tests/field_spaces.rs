//! The terms that the ledger enforces for the spaces that hold private fields.

use consortium_confidential::{Names, ReadingKey};
use consortium_crypto::Signature;

use super::confidential::named;
use super::rulebooks::{four, grants, who};
use super::*;

const PAIR: &str = "_private/alice/_fields/lasting/alice,bob/";
const ERASABLE: &str = "_private/alice/_fields/erasable/alice,bob/";
const ID: &str = "000102030405060708090a0b0c0d0e0f";
const DONE: &str = "done: ";

fn creation(prefix: &str, settings: Rules, readers: &[&str]) -> Operation {
    let mut new = NewSpace::new(prefix.to_owned(), settings);
    new.confidential = Some(NewConfidential {
        origin: [1; 32],
        names: Names::Visible,
        id: Digest::of(Domain::Operation, prefix.as_bytes()).0,
        check: [3; 32],
        readers: named(readers),
        grants: grants(readers, 1),
        signature: Some(Signature([4; 64])),
    });
    Operation::CreateSpaceWith(Box::new(new))
}

fn settings(prefix: &str) -> Rules {
    FieldSpace::of(prefix.as_bytes())
        .expect("a field space")
        .0
        .settings()
}

pub(super) fn field_space(prefix: &str, readers: &[&str]) -> Operation {
    creation(prefix, settings(prefix), readers)
}

fn list_of(company: &str, readers: &[&str]) -> Operation {
    let settings = Rules {
        writers: [who(company)].into(),
        ..Rules::default()
    };
    creation(
        &format!("_private/{company}/_fields/company/"),
        settings,
        readers,
    )
}

fn addition(revision: u32, readers: &[&str], granted: &[&str]) -> Operation {
    let mut change = ReaderChange::new(revision);
    change.add = named(readers);
    change.grants = grants(granted, 1);
    Operation::ChangeReaders(PAIR.into(), change)
}

pub(super) fn envelope() -> Vec<u8> {
    let mut envelope = vec![0; 149];
    envelope[..2].copy_from_slice(&[1, 1]);
    envelope
}

fn part(record: &str) -> Operation {
    Operation::Transact(Transaction::default().put(format!("{PAIR}{record}/{ID}"), envelope()))
}

/// Returns a ledger whose four members and two clients have reading keys.
fn ledger() -> Ledger {
    let mut ledger = four();
    let bytes = [&[1, 0, 0, 0, 0][..], &[9; 32]].concat();
    let key = ReadingKey::from_bytes(&bytes).expect("a valid point");
    for client in ["alice/shop", "bob/shop"] {
        assert_eq!(
            ledger.result(client, &Operation::AnnounceReadingKey(key)),
            DONE
        );
    }
    ledger
}

impl Ledger {
    #[track_caller]
    fn rejects(&mut self, signer: &str, operation: &Operation, why: &str) {
        let result = self.result(signer, operation);
        assert!(result != DONE && result.contains(why), "{result}");
    }

    #[track_caller]
    fn accepts(&mut self, signer: &str, operation: &Operation) {
        assert_eq!(self.result(signer, operation), DONE);
    }
}

#[test]
fn only_declared_keys_of_the_parties_become_readers() {
    let mut ledger = ledger();
    let not_a_party = "is not a key that reads private fields";
    ledger.rejects(
        "alice",
        &field_space(PAIR, &["alice", "bob", "carol"]),
        not_a_party,
    );
    ledger.rejects(
        "alice",
        &field_space(PAIR, &["alice", "bob/shop"]),
        not_a_party,
    );

    let readers = ["alice", "alice/shop"];
    ledger.rejects("alice/shop", &list_of("alice", &readers), "identity key");
    ledger.rejects("alice", &list_of("alice", &["alice", "bob"]), not_a_party);
    ledger.accepts("alice", &list_of("alice", &readers));

    ledger.accepts(
        "alice/shop",
        &field_space(PAIR, &["alice", "alice/shop", "bob"]),
    );
    let owner = &ledger
        .records
        .spaces
        .at(PAIR.as_bytes())
        .expect("a space")
        .owner;
    assert_eq!(*owner, who("alice"));
    ledger.rejects("alice", &addition(0, &["carol"], &[]), not_a_party);
    ledger.rejects("bob", &addition(0, &["bob/shop"], &[]), not_a_party);
}

#[test]
fn a_party_manages_only_its_own_keys_in_a_partners_space() {
    let mut ledger = ledger();
    ledger.accepts("alice", &list_of("alice", &["alice", "alice/shop"]));
    ledger.accepts("bob", &list_of("bob", &["bob", "bob/shop"]));
    ledger.accepts("alice", &field_space(PAIR, &["alice", "bob"]));

    let not_owner = "the signer is not its owner";
    ledger.rejects("bob", &addition(0, &["alice/shop"], &[]), not_owner);
    ledger.rejects("bob", &addition(0, &[], &["alice/shop"]), not_owner);
    ledger.rejects("carol", &addition(0, &["carol"], &[]), "must be a reader");
    let mut epoch = ReaderChange::new(0);
    epoch.check = Some([5; 32]);
    epoch.grants = grants(&["alice", "bob"], 2);
    ledger.rejects(
        "bob",
        &Operation::ChangeReaders(PAIR.into(), epoch),
        not_owner,
    );

    // The writer gives bob's new key a grant first, and bob replaces it.
    ledger.accepts("alice", &addition(0, &["bob/shop"], &["bob/shop"]));
    ledger.accepts("bob", &addition(1, &[], &["bob/shop"]));
    ledger.accepts("alice", &addition(1, &[], &["bob/shop"]));
    let answer = ledger.ask(Query::Confidential {
        key: PAIR.into(),
        reader: Some(key_of("bob/shop")),
        from: 1,
        limit: 1,
    });
    assert_eq!(answer.grants[0].granter, key_of("bob"));
}

#[test]
fn a_party_can_let_in_the_identity_key_of_another_party_only() {
    let mut ledger = ledger();
    ledger.accepts("alice", &field_space(PAIR, &["alice", "bob"]));

    let stranger = addition(0, &["carol"], &[]);
    ledger.rejects("bob", &stranger, "is not a key that reads private fields");
    ledger.accepts("bob", &addition(0, &["alice"], &["alice"]));

    // A grant that the key already has stays as it is.
    let answer = ledger.ask(Query::Confidential {
        key: PAIR.into(),
        reader: Some(key_of("alice")),
        from: 1,
        limit: 1,
    });
    assert_eq!(answer.grants[0].granter, key_of("alice"));
}

#[test]
fn a_part_is_written_once_for_all_parties_in_a_space_that_cannot_change() {
    let mut ledger = ledger();
    let changeable = Rules {
        mode: Mode::Change,
        ..settings(PAIR)
    };
    ledger.rejects(
        "alice",
        &creation(PAIR, changeable, &["alice", "bob"]),
        "fixed terms",
    );

    ledger.accepts("alice", &field_space(PAIR, &["alice"]));
    ledger.rejects(
        "alice",
        &part("invoices/1"),
        "bob is a party, but not one of its readers",
    );
    ledger.accepts("alice", &addition(0, &["bob"], &["bob"]));
    ledger.accepts("alice", &part("invoices/1"));
    ledger.rejects("alice", &part("invoices/1"), "never change");
    ledger.rejects("bob", &part("invoices/2"), "none of its writers");

    let without_id = Transaction::default().put(format!("{PAIR}invoices/2"), envelope());
    ledger.rejects("alice", &Operation::Transact(without_id), "must end with");
    let handover = SpaceChange {
        owner: Some(who("bob")),
        ..SpaceChange::default()
    };
    ledger.rejects(
        "alice",
        &Operation::ChangeSpace(PAIR.into(), handover),
        "only a vote",
    );
    let closing = Operation::Close(format!("{PAIR}invoices/").into());
    ledger.rejects("alice", &closing, "only after the records");
}

#[test]
fn any_party_and_nobody_else_erases_an_erasable_part() {
    let mut ledger = ledger();
    ledger.accepts("alice", &field_space(ERASABLE, &["alice", "bob"]));
    let key = Bytes::from(format!("{ERASABLE}invoices/1/{ID}"));
    let stand_in = sealed_stand_in(&key, &envelope()).expect("an envelope");
    ledger.accepts(
        "alice",
        &Operation::Transact(Transaction::default().put(key.clone(), stand_in)),
    );

    let forget = Operation::Forget(key);
    ledger.rejects("carol", &forget, "the signer is not its owner");
    ledger.rejects("bob/shop", &forget, "the signer is not its owner");
    ledger.accepts("bob", &forget);

    // A party keeps that right after the writer has removed it from the readers.
    let key = Bytes::from(format!("{ERASABLE}invoices/2/{ID}"));
    let stand_in = sealed_stand_in(&key, &envelope()).expect("an envelope");
    let put = Transaction::default().put(key.clone(), stand_in);
    ledger.accepts("alice", &Operation::Transact(put));

    let mut removal = ReaderChange::new(0);
    removal.remove = [key_of("bob")].into();
    removal.check = Some([5; 32]);
    removal.grants = grants(&["alice"], 2);
    ledger.accepts("alice", &Operation::ChangeReaders(ERASABLE.into(), removal));
    ledger.accepts("bob", &Operation::Forget(key));
}

#[test]
fn only_a_vote_removes_a_space_with_private_fields_even_if_it_has_no_rules() {
    let mut ledger = ledger();
    let marked = Rules {
        writers: [who("alice"), Who::Member(PRIVATE_FIELDS_MARK.into())].into(),
        ..Rules::default()
    };
    ledger.accepts("alice", &Operation::CreateSpace("orders/".into(), marked));

    let removal = Operation::RemoveSpace("orders/".into());
    ledger.rejects("alice", &removal, "has private fields requires a vote");
    ledger.accepts("vote", &removal);
}

#[test]
fn a_limited_client_writes_the_parts_of_its_own_records_only() {
    let reach = |format, operation: &Operation| {
        let bytes = operation.to_bytes().expect("within bounds");
        Records::new().reach_under(LedgerRules::new(format, 0), &bytes)
    };

    assert_eq!(
        reach(5, &part("invoices/1")),
        Reach::Keys(vec!["invoices/1".into()])
    );
    assert_eq!(
        reach(5, &field_space(PAIR, &["alice"])),
        Reach::Keys(Vec::new())
    );
    assert_eq!(
        reach(4, &field_space(PAIR, &["alice"])),
        Reach::Keys(vec![PAIR.into()])
    );
}

#[test]
fn a_company_without_room_for_spaces_still_creates_field_spaces() {
    let mut ledger = ledger();
    ledger.records.limits = Limits::new(1 << 30, 1 << 30, 0);

    // The smallest share is one space.
    ledger.succeeds("alice", space("packs/", &["alice"]));
    assert_eq!(ledger.says("alice", space("orders/", &["alice"])), "full");
    ledger.accepts("alice", &field_space(PAIR, &["alice", "bob"]));
}

/// Returns a ledger of `format` on which alice has closed a part, and a vote has removed her data.
fn after_a_closing_and_a_removal(format: u8) -> Ledger {
    let mut ledger = ledger();
    ledger.format = format;
    ledger.members = ["alice", "bob"].map(Arc::from).into();
    ledger.succeeds("alice", space("invoices/", &["alice"]));
    ledger.accepts("alice", &field_space(PAIR, &["alice", "bob"]));
    ledger.accepts("alice", &field_space(ERASABLE, &["alice", "bob"]));
    ledger.accepts("alice", &part("invoices/old/1"));
    ledger.accepts("alice", &part("invoices/new/1"));

    for prefix in ["invoices/old/".to_owned(), format!("{PAIR}invoices/old/")] {
        ledger.close_and_confirm(&prefix);
        ledger.reach(prefix.as_bytes(), Phase::Closed);
    }
    ledger.accepts("vote", &Operation::RemoveAccount("alice".into()));
    while !ledger.records.removals.rows().is_empty() {
        ledger.block(&[]);
    }
    ledger
}

#[test]
fn a_field_space_with_closed_parts_outlasts_the_removal_of_its_writers_data() {
    let mut ledger = after_a_closing_and_a_removal(6);
    assert!(ledger.records.spaces.at(ERASABLE.as_bytes()).is_none());

    // A part is written only once, so this one has been removed.
    ledger.accepts("alice", &part("invoices/new/1"));

    let earlier = after_a_closing_and_a_removal(5);
    assert!(earlier.records.spaces.at(PAIR.as_bytes()).is_none());
}
