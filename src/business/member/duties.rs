//! Collects what the state of `records` expects of a member's operator.
//!
//! To add a kind of warning, add it to [`KINDS`], and describe it in the table of
//! `docs/operate/alerts.md`.

use consortium_api::OwnerRequest;
use consortium_node::services::{Duties, Member};
use consortium_records::RecordsReader;

use crate::{RecordsServices, blocked_spaces, closed, rulebook_warnings, upgrade_warnings};

/// The kinds of warning. Problems of the same level are listed in this order.
const KINDS: [&str; 7] = [
    "blocked_space",
    "needs_upgrade",
    "conversion",
    "rulebook",
    "totals",
    "closing",
    "book_copies",
];

impl Duties for RecordsServices {
    fn kinds(&self) -> &'static [&'static str] {
        &KINDS
    }

    fn warnings(&self, member: Member<'_>) -> Vec<(&'static str, String)> {
        let books = &self.books;
        let mut warnings = Vec::new();
        let mut add = |kind, texts: &[String]| {
            assert!(KINDS.contains(&kind));
            warnings.extend(texts.iter().map(|text| (kind, text.clone())));
        };

        add("blocked_space", &blocked_spaces::warnings(member));
        add(
            "needs_upgrade",
            upgrade_warnings::warning(member, books).as_slice(),
        );
        add(
            "conversion",
            upgrade_warnings::conversion(member).as_slice(),
        );
        add("rulebook", &rulebook_warnings::warnings(member));
        add("rulebook", &rulebook_warnings::outdated(member, books));
        add(
            "totals",
            rulebook_warnings::incomplete_totals(member, books).as_slice(),
        );
        add("closing", closed::warnings(member).as_slice());
        add("closing", closed::awaited_agreements(member).as_slice());
        add("closing", closed::needed_copies(member).as_slice());
        add(
            "book_copies",
            closed::short_books(member, &self.book_copies).as_slice(),
        );
        warnings
    }

    fn owner_requests(&self, member: Member<'_>, limit: usize) -> Vec<OwnerRequest> {
        let mut requests = Vec::new();
        for stored in member.state().owner_requests(limit) {
            let mut request = OwnerRequest::default();
            request.prefix = hex::encode(&stored.prefix);
            request.asked_by = stored.asked_by;
            request.waiting_for = stored.waiting_for;
            requests.push(request);
        }
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_in_the_runbook() {
        let runbook = include_str!("../../../docs/operate/alerts.md");
        let (_, table) = runbook.split_once("| Kind |").expect("a table of kinds");
        for kind in KINDS {
            assert!(table.contains(&format!("`{kind}`")), "{kind}");
        }
    }
}
