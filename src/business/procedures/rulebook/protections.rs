//! The sentence of a plan about a ledger whose rulebook gains the protections of format 7.

use consortium_records::Declarations;

use super::sentences::{Section, Topic};

pub(super) fn section(declared: &Declarations, in_effect: Option<&Declarations>) -> Section {
    let mut section = Section::new("Protections");
    if declared.has_protections() && in_effect.is_some_and(|old| !old.has_protections()) {
        let text = "The members begin to refuse the deletion of a record that others refer to, \
                    and to protect a private field that moves to other readers. Documents that \
                    are declared as erasable can be erased again.";
        section.add(Topic::Change, text);
    }
    section
}
