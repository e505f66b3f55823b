//! Warns if the ledger is so old that clients refuse its writes with `needs_upgrade`, and while it
//! converts its records after an upgrade.

use consortium_blocks::Feature;
use consortium_node::services::Member;
use consortium_records::unstable::DECLARATIONS;
use consortium_records::{Query, RULEBOOK_PARTIES, Range, RecordsReader};

use crate::queries::newest_answer;
use crate::served_books::ServedBooks;

const MOVE: &str = "Have every member run: consortium upgrade consent --dir MEMBER_DIR";

pub(super) fn conversion(member: Member<'_>) -> Option<String> {
    let rules = member.register().1.rules_in_effect();
    let percent = member.state().converted_percent(rules)?;
    Some(format!(
        "the members are converting the records to format 7, and have done {percent} %. The ledger \
         works meanwhile, but new closings wait. This needs no action while blocks are being made"
    ))
}

/// Also returns `None` if the application is not `records`, because it answers no queries then.
pub(super) fn warning(member: Member<'_>, books: &ServedBooks) -> Option<String> {
    let exists = |key: &'static str| {
        let answer = newest_answer(member, books, &Query::Get(key.into(), None))?;
        Some(!answer.entries.is_empty())
    };
    let has_rulebook = exists(RULEBOOK_PARTIES)?;
    let rules = member.register().1.rules_in_effect();

    if !rules.has(Feature::Editions) {
        return Some(format!(
            "clients refuse new values, because the ledger's format is older than 6. {MOVE}"
        ));
    }
    if has_rulebook {
        let warning = "clients refuse new values, because the rulebook has edition 1. Replace it \
                       as docs/operate/upgrade.md describes";
        return (!exists(DECLARATIONS)?).then(|| warning.to_owned());
    }
    if rules.has(Feature::FinalErasures) {
        return None;
    }

    let mut next = Some(Query::Spaces(Range::of("")));
    while let Some(query) = next {
        let answer = newest_answer(member, books, &query)?;
        if answer.spaces.iter().any(|space| space.rules.is_forgettable) {
            return Some(format!(
                "clients refuse forgettable values, because an erasure is not final on format 6 \
                 without a rulebook. {MOVE}"
            ));
        }
        next = query.after(&answer);
    }
    None
}
