//! Describes which companies a rulebook lets in.

use std::collections::BTreeSet;

use consortium_rulebook::Rulebook;

use super::Error;
use super::sentences::{Section, Topic, list};
use super::state::Records;

/// Refuses a rule that newly names a signer whose company does not exist. Any member could admit a
/// key of its own as a partner of that name, and then meet the rule alone.
pub(super) fn check_signers(
    records: &Records<'_>,
    book: &Rulebook,
    previous: Option<&Rulebook>,
) -> Result<(), Error> {
    let earlier = previous
        .map(Rulebook::signing_companies)
        .unwrap_or_default();
    let mut unknown = &book.signing_companies() - &earlier;
    unknown.retain(|company| !records.is_company(company));
    if unknown.is_empty() {
        return Ok(());
    }

    let reason = format!(
        "a rule names the signer {}, but no company has that name, so any member could take it. \
         Correct the name, or admit the company first",
        list(&unknown, "and")
    );
    Err(Error::Impossible { reason })
}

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

    let signing = book.signing_companies();
    let named = BTreeSet::from_iter(book.members().union(&signing).map(String::as_str));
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
