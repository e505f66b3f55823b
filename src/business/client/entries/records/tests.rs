//! The plans for one pack, from facts that each case states.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_records::unstable::{erasure_count_key, stated_erasures};
use consortium_records::{
    Condition, FieldSet, FieldSpace, Operation, PartReference, Proposal, Transaction, Update, Who,
};
use consortium_rulebook::Rulebook;

use super::facts::{Facts, Past};
use super::object::Object;
use super::pending::Current;
use super::plan::{Plan, plan};
use super::request::{Request, Terms};
use crate::entries::{Error, Hidden};

const KEY: &str = "packs/1";
const RULEBOOK: &str = "
edition = 2
[spaces.packs]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
fields.seller = { type = 'member', fixed = true }
fields.buyer = { type = 'member', fixed = true }
fields.holder = 'member'
fields.note = { type = 'text', optional = true }
fields.price = { type = 'integer', optional = true, readers = ['seller', 'buyer'] }
fields.patient = { type = 'text', optional = true, readers = ['holder'], erasable = true }
";
const PARTIES: &str = r#""seller":"alice","buyer":"bob","holder":"alice""#;
const PATIENT: &str = r#""patient":"Ada""#;

/// The pack before the write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pack {
    Absent,
    /// It has the price 5 and the patient Ada.
    Filled,
    /// Its patient is erased, and the ledger has this count.
    Erased(u64),
    /// It was erased, and has then been given the patient Ada on purpose.
    Rewritten,
    /// It was erased, and a vote has then removed it.
    Removed,
}

fn current(rulebook: &Rulebook, pack: Pack, writer: &str) -> Current {
    let erasures = match pack {
        Pack::Absent | Pack::Filled => 0,
        Pack::Erased(count) => count,
        Pack::Rewritten | Pack::Removed => 1,
    };
    let mut current = Current {
        erasures,
        ..Current::default()
    };
    if matches!(pack, Pack::Absent | Pack::Removed) {
        return current;
    }

    let public = Bytes::from(format!("{{{PARTIES}}}"));
    let record = &mut current.record;
    record.fields = Object::parse(&public).expect("an object");
    for (group, value) in rulebook.spaces()[0].groups.iter().zip(["5", r#""Ada""#]) {
        let field = group.fields[0].clone();
        let parties = group.parties(&public);
        if !parties.contains(writer) {
            record.hidden.insert(field, Hidden::NotParty);
        } else if group.is_erasable && matches!(pack, Pack::Erased(_)) {
            record.hidden.insert(field, Hidden::Forgotten);
            record.erased_groups.insert(group.name.clone());
        } else {
            record.fields.push(&field, value);
            record.sources.insert(field, group.name.clone());
        }

        let space = FieldSpace::new("alice", group.is_erasable, parties).expect("valid names");
        record
            .references
            .insert(group.name.clone(), PartReference::new(space, [0; 16]));
    }
    current.version = 1;
    current.stored = Some(public);
    current
}

fn planned(
    pack: Pack,
    writer: &str,
    operation: &Operation,
    earlier: Option<&[u8]>,
) -> Result<Plan, Error> {
    let rulebook = Rulebook::parse(RULEBOOK).expect("a rulebook");
    let current = current(&rulebook, pack, writer);
    planned_under(&rulebook, current, writer, operation, earlier)
}

fn planned_under(
    rulebook: &Rulebook,
    current: Current,
    writer: &str,
    operation: &Operation,
    earlier: Option<&[u8]>,
) -> Result<Plan, Error> {
    let marked = BTreeSet::from(["packs/".into()]);
    let terms = Terms {
        rulebook,
        marked: &marked,
    };
    let past = Past {
        approved_groups: rulebook.spaces()[0].groups.clone().into(),
        erasable_fields: ["patient".into()].into(),
    };

    let operation = operation.to_bytes().expect("within bounds");
    let request = Request::new(&operation, terms, Digest::ZERO, earlier)?;
    let facts = Facts {
        completed: [].into(),
        terms,
        writer: Who::Member(writer.into()),
        records: [(KEY.into(), current)].into(),
        pasts: [("packs/".into(), past)].into(),
    };
    plan(&request, &facts)
}

/// Returns the readers of a plan and what it needs, or the kind of refusal.
fn summary(pack: Pack, writer: &str, operation: &Operation) -> String {
    let plan = match planned(pack, writer, operation, None) {
        Ok(plan) => plan,
        Err(Error::Erased { .. }) => return "erased".into(),
        Err(Error::Record { .. }) => return "refused".into(),
        Err(other) => panic!("{other}"),
    };

    let mut words = Vec::from_iter(plan.readers());
    words.extend(plan.needs_dry_run.map(|_| "tried".into()));
    words.extend(
        stated_erasures(&plan.transaction)
            .values()
            .map(|count| format!("count={count}")),
    );
    words.join(" ")
}

fn whole(fields: &str) -> Transaction {
    Transaction::default().put(KEY, format!("{{{PARTIES},{fields}}}"))
}

fn put(fields: &str) -> Operation {
    Operation::Transact(whole(fields))
}

fn update(fields: &str) -> Update {
    FieldSet::new([KEY], format!("{{{fields}}}")).into()
}

fn set(fields: &str) -> Operation {
    Operation::Update(update(fields))
}

fn propose(parties: &[&str], fields: &str) -> Operation {
    let parties = parties.iter().map(|name| Who::Member((*name).into()));
    Operation::Propose(Proposal::of_update(parties.collect(), 60, update(fields)))
}

#[test]
fn a_value_is_encrypted_only_by_a_party_or_for_companies_that_its_writer_names() {
    use Pack::{Absent, Filled};
    let price = r#""price":7"#;
    let hand_over = r#""holder":"carol","patient":"Ada""#;
    let named = format!(r#""seller":"alice","buyer":"bob",{price}"#);

    for (pack, writer, operation, expected) in [
        (Absent, "alice", put(price), "alice bob"),
        (Absent, "carol", put(price), "refused"),
        (Absent, "carol", put(r#""note":"x""#), ""),
        (Absent, "alice", put(r#""prize":7"#), "refused"),
        (Filled, "carol", set(r#""note":"x""#), ""),
        (Filled, "bob", set(price), "alice bob tried"),
        (Filled, "carol", set(price), "refused"),
        (Filled, "carol", propose(&["bob"], price), "refused"),
        (
            Filled,
            "carol",
            propose(&["alice", "bob"], price),
            "alice bob",
        ),
        (Filled, "alice", propose(&["dave"], price), "refused"),
        (Filled, "alice", propose(&["bob"], price), "alice bob"),
        (Filled, "carol", propose(&["dave"], &named), "refused"),
        (Filled, "alice", set(hand_over), "carol tried"),
        (Filled, "alice", set(r#""holder":"carol""#), "refused"),
        (Filled, "alice", propose(&["dave"], hand_over), "refused"),
    ] {
        let found = summary(pack, writer, &operation);
        assert_eq!(found, expected, "{pack:?} {writer} {operation:?}");
    }
}

#[test]
fn a_plan_states_the_count_only_for_values_that_have_outlasted_the_erasure() {
    use Pack::{Erased, Filled, Removed, Rewritten};
    let count = erasure_count_key(KEY.as_bytes());
    let on_purpose = Operation::Transact(
        whole(r#""price":5,"patient":"Ada""#).only_if(count, Condition::Version(1)),
    );
    let hand_over = r#""holder":"carol","patient":"Ada""#;

    for (pack, operation, expected) in [
        (Filled, put(r#""price":5,"patient":"Eve""#), "alice"),
        (Erased(1), put(PATIENT), "erased"),
        (Erased(0), put(PATIENT), "erased"),
        (Removed, put(PATIENT), "erased"),
        (Erased(1), propose(&["carol"], hand_over), "erased"),
        (Erased(1), on_purpose, "alice count=1"),
        (Erased(2), put(r#""price":7"#), "alice bob count=2"),
        (Erased(0), set(r#""holder":"carol""#), "carol tried count=0"),
        (Erased(1), set(r#""note":"x""#), ""),
        (Rewritten, set(hand_over), "carol tried count=1"),
        (Rewritten, put(r#""patient":"Eve""#), "erased"),
    ] {
        assert_eq!(
            summary(pack, "alice", &operation),
            expected,
            "{pack:?} {operation:?}"
        );
    }
}

#[test]
fn a_repeated_value_reaches_its_added_reader_or_the_write_is_refused() {
    // The price has joined the patient's group, and so has got carol as a reader.
    let readers = "readers = ['holder', 'carol'], erasable = true";
    let moved = RULEBOOK.replace("readers = ['holder'], erasable = true", readers);
    let earlier = Rulebook::parse(&moved).expect("a rulebook");
    let moved = moved.replace("readers = ['seller', 'buyer']", readers);
    let rulebook = Rulebook::parse(&moved).expect("a rulebook");
    let repeat = put(r#""price":5"#);

    let erased = current(&earlier, Pack::Erased(1), "alice");
    let plan = planned_under(&rulebook, erased, "alice", &repeat, None).expect("a plan");
    assert_eq!(Vec::from_iter(plan.readers()), ["alice", "carol"]);

    // Bob has the price, but a new part would lose the patient, whom he cannot read.
    let partly_hidden = current(&earlier, Pack::Filled, "bob");
    let refusal = planned_under(&rulebook, partly_hidden, "bob", &repeat, None).err();
    assert!(matches!(refusal, Some(Error::Record { .. })), "{refusal:?}");
}

#[test]
fn a_retry_has_the_bytes_of_its_attempt_even_after_a_further_erasure() {
    let encoded = |count, earlier| {
        let plan = planned(Pack::Erased(count), "alice", &set(r#""price":7"#), earlier);
        plan.and_then(Plan::encode).expect("a plan")
    };

    let first = encoded(1, None);
    assert_ne!(encoded(2, None), first);
    assert_eq!(encoded(2, Some(&first)), first);
}

#[test]
fn a_first_write_has_the_bytes_that_a_retry_expects() {
    let seed = sha256(&[&[0; 32], &0_u64.to_le_bytes()]);
    let id = hex::encode(&sha256(&[&seed.0, b"buyer,seller/packs/1"]).0[..16]);
    let expected = whole(&format!(
        r#""_private":{{"buyer,seller":"alice/alice,bob/{id}"}}"#
    ))
    .put(
        format!("_private/alice/_fields/lasting/alice,bob/{KEY}/{id}"),
        r#"{"price":7}"#,
    )
    .only_if(KEY, Condition::Version(0));

    let plan = planned(Pack::Absent, "alice", &put(r#""price":7"#), None);
    let bytes = plan.and_then(Plan::encode).expect("a plan");
    assert_eq!(
        Operation::from_bytes(&bytes),
        Ok(Operation::Transact(expected))
    );
}
