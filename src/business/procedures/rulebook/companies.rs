//! Describes which companies a rulebook lets in.

use std::collections::BTreeSet;

use consortium_rulebook::Rulebook;

use super::sentences::{Section, Topic, list};
use super::state::Records;

/// Says whether `book` opens the spaces to partners, and which of its names nobody has yet.
pub(super) fn section(
    records: &Records<'_>,
    book: &Rulebook,
    previous: Option<&Rulebook>,
) -> Section {
    let mut section = Section::new("Companies");
    if book.has_partners() && !previous.is_some_and(Rulebook::has_partners) {
        section.add(
            Topic::Access,
            "A field of the type member can name any company of the ledger, including a partner \
             that one member admits later.",
        );
    }

    let named = BTreeSet::from_iter(book.members().iter().map(String::as_str));
    let free = &named - &records.companies();
    if !free.is_empty() {
        let text = format!(
            "No company is called {} yet. Any member can admit a partner under such a name, which \
             then has the rights that this rulebook gives the name.",
            list(&free, "or")
        );
        section.add(Topic::Warning, text);
    }
    section
}
