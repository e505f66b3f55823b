//! Tests of what a rulebook tells the members in order to protect its records.

use consortium_blocks::LedgerRules;
use consortium_records::unstable::Measure;

use super::parse;
use crate::Rulebook;

fn with_notes(settings: &str) -> Rulebook {
    parse(&format!(
        "edition = 2\n[spaces.notes]\nowner = 'alice'\n{settings}"
    ))
}

#[test]
fn a_space_is_its_owners_own_only_if_nobody_else_has_a_stake_in_it() {
    const OTHER: &str = "[spaces.other]\nowner = 'bob'\n";
    for (settings, is_own) in [
        ("fields.text = 'text'".to_owned(), true),
        ("writers = ['alice/shop']".to_owned(), true),
        (OTHER.to_owned(), true),
        ("writers = ['alice', 'bob']".to_owned(), false),
        ("readers = ['bob']".to_owned(), false),
        ("fields.holder = 'member'".to_owned(), false),
        ("rules.r = 'signed(\"bob\")'".to_owned(), false),
        (format!("fields.o.refers_to = 'other'\n{OTHER}"), false),
        (format!("{OTHER}fields.n.refers_to = 'notes'"), false),
        (
            format!("{OTHER}rules.r = 'get(\"notes/1\") != null'"),
            false,
        ),
    ] {
        let rulebook = with_notes(&settings);
        assert_eq!(rulebook.is_own(&rulebook.spaces()[0]), is_own, "{settings}");
    }
}

#[test]
fn references_are_counted_from_format_7_if_their_target_can_be_deleted() {
    const INVOICES: &str = "[spaces.invoices]\nowner = 'bob'\nfields.note.refers_to = 'notes'\n\
                            fields.items.lines.note.refers_to = 'notes'";
    let paths = |settings: &str, format| {
        let rulebook = with_notes(&format!("{settings}\n{INVOICES}"));
        let declarations = rulebook.declarations_for(LedgerRules::new(format, 0));
        let declarations = declarations.expect("edition 2");
        assert_eq!(declarations.first_format(), format);

        let mut paths = Vec::new();
        for total in declarations.totals() {
            if let Measure::References(reference) = &total.measure {
                paths.push(reference.path.clone());
            }
        }
        paths
    };

    assert_eq!(paths("", 7), ["items.note", "note"]);
    assert!(paths("deletable = false", 7).is_empty());
    assert!(paths("", 6).is_empty());

    for hiding in ["forgettable = true", "readers = ['bob']"] {
        let settings = format!("{hiding}\nfields.earlier.refers_to = 'notes'");
        assert_eq!(paths(&settings, 7).len(), 3, "{hiding}");
    }
}

#[test]
fn documents_are_erasable_only_if_all_of_them_are_declared_so() {
    const LASTING: &str = "fields.a = 'document'\n";
    const PUBLIC: &str = "fields.b = { type = 'document', erasable = true }\n";
    const PRIVATE: &str =
        "fields.c = { type = 'document', erasable = true, readers = ['alice'] }\n";
    for (fields, is_erasable) in [
        (vec![LASTING], false),
        (vec![LASTING, PRIVATE], false),
        (vec![PUBLIC, PRIVATE], true),
        (vec![LASTING, "forgettable = true"], true),
    ] {
        let rulebook = with_notes(&fields.concat());
        let notes = &rulebook.spaces()[0];
        assert_eq!(notes.has_erasable_documents(), is_erasable, "{fields:?}");
    }

    let mixed = format!("edition = 2\n[spaces.notes]\nowner = 'alice'\n{LASTING}{PUBLIC}");
    assert!(Rulebook::parse(&mixed).is_err());
}
