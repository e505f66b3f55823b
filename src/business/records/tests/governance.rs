//! Tests that nothing goes around the spaces and the rulebook from format 7.

use consortium_blocks::Clients;

use super::editions::{knowing, person};
use super::field_spaces::field_space;
use super::rulebooks::{DEALS, deals, four, grants, new_secrets, ruled, terms, who};
use super::*;
use crate::unstable::successor_name;

const GOVERNED: &str =
    "denied: the ledger has a rulebook, so only a new rulebook can change its spaces";

fn scratch_pad() -> Ledger {
    Ledger {
        format: 7,
        ..four()
    }
}

fn business() -> Ledger {
    let mut ledger = scratch_pad();
    ledger.parameters.clients = Clients::members();
    ledger
}

fn forgettable(prefix: &str) -> Value {
    create(prefix, &["alice"], json!({"forgettable": true}))
}

#[test]
fn a_value_needs_a_space_from_format_7() {
    let mut ledger = business();
    ledger.format = 6;
    assert_eq!(ledger.refusal(&put("old", "1")), None);
    ledger.succeeds("bob", put("old", "1"));

    ledger.format = 7;
    ledger.succeeds("bob", space("notes/", &["bob"]));
    let both = transact([put("notes/1", "1"), put("other", "1")]);
    for outside in [put("old", "2"), put("bob/1", "1"), both] {
        assert_eq!(ledger.refusal(&outside), Some(Undeclared::NoSpace));
        assert_eq!(ledger.says("bob", outside), "undeclared");
    }

    for allowed in [put("notes/1", "1"), del("old")] {
        assert_eq!(ledger.refusal(&allowed), None);
        ledger.succeeds("bob", allowed);
    }
}

#[test]
fn a_scratch_pad_takes_any_key_until_it_has_something_to_protect() {
    let protections: [fn(&mut Ledger); 3] = [
        |ledger| ledger.succeeds("alice", forgettable("people/")),
        |ledger| {
            let space = field_space("_private/alice/_fields/erasable/bob/", &["alice", "bob"]);
            assert_eq!(ledger.code("alice", space), "done");
        },
        |ledger| ledger.declare(&[terms("packs/", "alice", &["alice"])]),
    ];

    for protect in protections {
        let mut ledger = scratch_pad();
        ledger.succeeds("bob", space("notes/", &["bob"]));
        assert_eq!(ledger.refusal(&put("any", "1")), None);
        ledger.succeeds("stranger", put("any", "1"));

        protect(&mut ledger);
        let mut restarted = ledger.reloaded();
        assert!(ledger.refusal(&put("any", "2")).is_some());
        assert_eq!(restarted.says("alice", put("any", "2")), "undeclared");
    }
}

#[test]
fn an_erasure_is_final_without_a_rulebook() {
    let mut ledger = business();
    ledger.succeeds("alice", forgettable("people/"));
    assert_eq!(ledger.transacts(person("people/1")), "done");
    assert_eq!(ledger.forgets("alice", "people/1"), "done");

    assert_eq!(ledger.transacts(person("people/1")), "erased");
    assert_eq!(ledger.transacts(knowing(person("people/1"), 1)), "done");
}

#[test]
fn a_proposal_must_declare_what_could_publish_a_private_field() {
    let packs = terms("packs/", "alice", &["alice", PRIVATE_FIELDS_MARK]);
    let notes = terms("notes/", "alice", &["alice"]);
    let mut people = terms("people/", "alice", &["alice"]);
    people.settings.is_forgettable = true;
    let mut pieces = terms("alice/_documents/packs/", "alice", &["alice"]);
    pieces.settings.is_forgettable = true;

    let beside_packs = |ledger: &Ledger, fieldless: &SpaceTerms| {
        let spaces = [packs.clone(), fieldless.clone()];
        let declarations = Declarations::new([
            (packs.prefix.clone(), vec![PARTS_FIELD.to_owned()]),
            (fieldless.prefix.clone(), Vec::new()),
        ]);
        ledger.declaring(&spaces, declarations)
    };

    let mut ledger = business();
    let first_edition = ledger.proposal(std::slice::from_ref(&notes));
    assert_eq!(ledger.code("alice", first_edition), "bad_rules");
    for (fieldless, code) in [
        (&notes, "bad_rules"),
        (&people, "bad_rules"),
        (&pieces, "done"),
    ] {
        assert_eq!(ledger.code("alice", beside_packs(&ledger, fieldless)), code);
    }

    // Format 6 adopts such a rulebook. Members refuse values for that space after the upgrade.
    ledger.format = 6;
    let open = ledger.open_proposal("alice", &beside_packs(&ledger, &notes));
    for member in ["carol", "bob", "alice"] {
        assert!(ledger.approve(member, &open).starts_with("done"));
    }
    assert_eq!(ledger.refusal(&put("notes/1", "1")), None);
    ledger.format = 7;
    assert_eq!(
        ledger.refusal(&put("notes/1", "1")),
        Some(Undeclared::NoFields)
    );
}

#[test]
fn only_a_rulebook_changes_the_spaces_of_a_ledger_that_has_one() {
    let results = terms("results/", "alice", &["bob"]);
    let encoded = |operation: Value| Operation::from_bytes(&bytes(&operation)).expect("valid");
    let rule_set = ruled(results.clone(), &["new == old"]).rule_set;
    let mut with_rules = NewSpace::new("other/", Rules::default());
    with_rules.rule_set = Some(rule_set.clone());
    let changes = [
        encoded(change("results/", json!({"add_writers": ["alice"]}))),
        encoded(change("results/", json!({"owner": "bob"}))),
        encoded(space("other/", &["alice"])),
        Operation::ClaimSpace("other/".into(), Rules::default()),
        Operation::CreateSpaceWith(Box::new(with_rules)),
        Operation::SetRules {
            prefix: "results/".into(),
            replaces: 0,
            rule_set,
        },
        Operation::RemoveSpace("results/".into()),
        Operation::ClearSpace("results/".into()),
    ];

    let mut first_edition = business();
    first_edition.format = 6;
    first_edition.adopt(&["alice", "bob"], std::slice::from_ref(&results));
    first_edition.format = 7;
    let mut ledger = business();
    ledger.declare(&[results]);

    for ledger in [&mut first_edition, &mut ledger] {
        for operation in &changes {
            for signer in ["alice", "vote"] {
                assert_eq!(ledger.result(signer, operation), GOVERNED, "{operation:?}");
            }
        }
    }

    // The spaces that programs create are not listed in a rulebook.
    ledger.succeeds("bob", space("_tables/bob/", &["bob"]));

    ledger.declare(&[terms("results/", "alice", &["alice", "bob"])]);
    ledger.succeeds("alice", put("results/1", "{}"));

    // A space that the rulebook has retired can be removed, but still not changed.
    ledger.declare(&[terms("next/", "alice", &["alice"])]);
    assert_eq!(ledger.result("alice", &changes[1]), GOVERNED);
    assert_eq!(
        ledger.code("vote", Operation::ClearSpace("results/".into())),
        "done"
    );
}

#[test]
fn an_owner_follows_its_readers_keys_but_does_not_choose_who_reads() {
    let mut ledger = business();
    let readers = ["alice", "bob"];
    let open = ledger.open_proposal("alice", &ledger.second_edition(&[deals(&readers)]));
    ledger.approve("carol", &open);
    ledger.approve("bob", &open);
    assert!(
        ledger
            .approve_with(&open, new_secrets(&readers))
            .starts_with("done: in effect")
    );

    let change = |ledger: &mut Ledger, edit: &dyn Fn(&mut ReaderChange)| {
        let space = ledger.records.spaces.confidential.at(DEALS.as_bytes());
        let mut change = ReaderChange::new(space.expect("the space").revision);
        edit(&mut change);
        ledger.result("alice", &Operation::ChangeReaders(DEALS.into(), change))
    };
    let new_epoch = |change: &mut ReaderChange, readers: &[&str], epoch: u32| {
        change.check = Some([epoch as u8; 32]);
        change.grants = grants(readers, epoch);
    };
    let add = |key: PublicKey, name: String| {
        move |change: &mut ReaderChange| {
            change.add.insert(key, who(&name));
        }
    };
    let remove_bob = |change: &mut ReaderChange| {
        change.remove.insert(key_of("bob"));
        new_epoch(change, &["alice"], 3);
    };

    let carol = key_of("carol");
    assert_eq!(change(&mut ledger, &add(carol, "carol".into())), GOVERNED);
    let of_carol = format!("carol/{}", successor_name(&carol));
    assert_eq!(change(&mut ledger, &add(carol, of_carol)), GOVERNED);
    assert_eq!(change(&mut ledger, &remove_bob), GOVERNED);

    assert_eq!(
        change(&mut ledger, &|change| new_epoch(change, &readers, 2)),
        "done: "
    );
    ledger.revoked("bob");
    assert_eq!(change(&mut ledger, &remove_bob), "done: ");

    // The owner's next key passes this check, and then lacks only a reading key.
    let next = key_of("next");
    let refusal = change(
        &mut ledger,
        &add(next, format!("alice/{}", successor_name(&next))),
    );
    assert!(refusal.starts_with("confidential: "), "{refusal}");
}
