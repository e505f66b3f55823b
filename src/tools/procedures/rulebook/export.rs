//! Writes the spaces of a ledger as a rulebook.

use consortium_application::records::{LIMIT_MAX, Query, Range, Space, TABLES};
use consortium_rulebook::{ExistingSpace, SPACES_MAX};
use consortium_rules::RuleSet;

use super::Error;
use super::state::Records;

/// Returns a rulebook that describes the ledger's spaces as they are. It keeps the types, comments
/// and test cases of the rulebook in effect.
pub async fn export(records: &Records<'_>) -> Result<String, Error> {
    let mut spaces = Vec::new();
    let query = Query::Spaces(Range::of("")).limited(LIMIT_MAX);
    let scan = &records.scan;
    scan.each_page(query, |page| spaces.extend(page.answer.spaces.clone()))
        .await?;

    spaces.retain(|space| !holds_shared_tables(space));
    if spaces.len() > SPACES_MAX {
        let count = spaces.len();
        let reason = format!("the ledger has {count}, but a rulebook can have only {SPACES_MAX}");
        return Err(Error::Unexportable { reason });
    }

    let mut existing = Vec::new();
    for space in spaces {
        let (terms, _) = records.terms(&space).await?;
        let rules = RuleSet::from_any_bytes(&terms.rule_set).ok_or(Error::Unreadable)?;
        existing.push(ExistingSpace::new(
            space,
            rules,
            terms.readers,
            terms.hides_keys,
        ));
    }

    let current = records.current().await?;
    let previous = current.as_ref().map(|current| current.text.as_str());
    consortium_rulebook::export(previous, &existing).map_err(|error| Error::Unexportable {
        reason: error.to_string(),
    })
}

/// `share` manages these spaces, which lie under `_tables/` or `_private/MEMBER/_tables/`.
fn holds_shared_tables(space: &Space) -> bool {
    let mut segments = space.prefix.split_inclusive(|byte| *byte == b'/');
    match segments.next() {
        Some(b"_private/") => segments.nth(1) == Some(TABLES.as_bytes()),
        first => first == Some(TABLES.as_bytes()),
    }
}
