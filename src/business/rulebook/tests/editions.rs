//! The settings and the generated rules of edition 2.

use consortium_rules::Example;

use super::*;

const INVOICES: &str = "
members = ['bob', 'carol', 'dave']
[spaces.s]
owner = 'alice'
writers = ['seller', 'agent', 'dave']
fields.seller = 'member'
fields.agent = { type = 'member', optional = true }
fields.scan = { type = 'document', optional = true, readers = ['seller'] }
";

fn second(text: &str) -> String {
    format!("edition = 2\n{text}")
}

/// Returns whether the ledger's rule with this `message` lets `signer` make the change.
fn allows(message: &str, old: Option<&str>, new: Option<&str>, signer: &str) -> bool {
    let mut example = Example::default();
    example.old = old.map(str::to_owned);
    example.new = new.map(str::to_owned);
    example.signers = vec![signer.into()];

    let rulebook = parse(&second(INVOICES));
    let rules = &rulebook.spaces()[0].rule_set;
    let index = rules
        .rules()
        .iter()
        .position(|rule| rule.message() == message);
    rules.try_example(&example).results[index.expect("the rule exists")].is_ok()
}

#[test]
fn the_record_as_it_was_names_its_writers() {
    let of_bob = Some(r#"{"seller":"bob"}"#);
    let with_agent = Some(r#"{"seller":"bob","agent":"carol"}"#);
    for (old, new, signer, expected) in [
        (None, of_bob, "bob/erp", true),
        (None, of_bob, "carol", false),
        (of_bob, with_agent, "carol", false),
        (of_bob, with_agent, "alice", false),
        (of_bob, with_agent, "dave", true),
        (with_agent, of_bob, "carol", true),
        (of_bob, None, "carol", false),
        (of_bob, None, "bob", true),
        (Some("{}"), of_bob, "bob", false),
        (Some("{}"), of_bob, "alice", true),
    ] {
        let message = "only its seller or its agent or dave can write a record";
        assert_eq!(
            allows(message, old, new, signer),
            expected,
            "{old:?} {new:?} {signer}"
        );
    }
}

#[test]
fn only_a_party_gives_a_private_field_its_first_value() {
    let empty = Some(r#"{"seller":"bob","_private":{}}"#);
    let filled = Some(r#"{"seller":"bob","_private":{"seller":"dave/bob/00"}}"#);
    for (old, new, signer, expected) in [
        (None, filled, "bob", true),
        (None, filled, "dave", false),
        (Some("{}"), filled, "dave", false),
        (None, empty, "dave", true),
        (filled, filled, "dave", true),
    ] {
        let message = "only a reader of scan can give them their first values";
        assert_eq!(
            allows(message, old, new, signer),
            expected,
            "{old:?} {new:?} {signer}"
        );
    }
}

#[test]
fn a_record_keeps_its_parties_when_a_rulebook_renames_or_adds_the_field_of_a_reader() {
    let renamed = Some(r#"{"holder":"bob","_private":{"holder":"bob/bob/00"}}"#);
    let now_required = Some(r#"{"_private":{"seller":"bob/bob,carol/00"}}"#);
    let of_dave = Some(r#"{"seller":"dave","_private":{"seller":"dave/dave/00"}}"#);
    for (old, new, signer, expected) in [
        (renamed, of_dave, "dave", false),
        (renamed, of_dave, "bob/erp", true),
        (now_required, of_dave, "dave", false),
        (now_required, None, "dave", false),
        (now_required, of_dave, "carol", true),
        (Some(r#"{"_private":{}}"#), of_dave, "dave", true),
        (None, of_dave, "dave", true),
    ] {
        let message = "only the present parties of a record can name the new readers of scan";
        assert_eq!(
            allows(message, old, new, signer),
            expected,
            "{old:?} {new:?} {signer}"
        );
    }
}

#[test]
fn the_declarations_have_the_public_fields_and_the_spaces_for_documents() {
    assert_eq!(parse(INVOICES).declarations(), None);
    assert!(parse(INVOICES).members().contains("seller"));

    let rulebook = parse(&second(INVOICES));
    assert!(!rulebook.members().contains("seller"));
    let declared = rulebook.declarations().expect("edition 2");
    assert_eq!(
        Vec::from_iter(declared.prefixes()),
        ["alice/_documents/s/", "s/"]
    );
    assert_eq!(
        declared.fields_of(b"s/1").expect("declared"),
        ["seller", "agent", "_private"]
    );
}

#[test]
fn what_edition_2_could_not_enforce_is_refused() {
    for rest in [
        "fields.a = { type = 'text', readers = ['alice'], fixed = true, erasable = true }",
        "writers = ['a']\nfields.a = { type = 'member', readers = ['alice'] }",
        "writers = ['a']\nfields.a = 'member'\nforgettable = true",
        "writers = ['a']\nfields.a = 'text'",
        "writers = ['a', 'everybody']\nfields.a = 'member'",
    ] {
        parse(&with_space(rest));
        assert!(
            Rulebook::parse(&second(&with_space(rest))).is_err(),
            "{rest}"
        );
    }
    assert!(Rulebook::parse("edition = 3").is_err());
}
