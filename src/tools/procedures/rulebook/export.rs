//! Writes the spaces of a ledger as a rulebook.

use bytes::Bytes;
use consortium_application::records::{LIMIT_MAX, Query, Range, Space, TABLES, is_for_fields};
use consortium_rulebook::{ExistingSpace, ExportError, Rulebook, SPACES_MAX};
use consortium_rules::RuleSet;

use super::state::Records;
use super::{Error, declared_at};

/// A rulebook that describes spaces as they are.
#[derive(Clone, Debug)]
pub struct Exported {
    pub text: String,
    /// The number of spaces that were not selected.
    pub left_out: usize,
}

/// Describes the spaces of the rulebook in effect, and those under `prefixes`. If there is neither
/// a rulebook nor a prefix, it describes all spaces. The text keeps the types, comments and test
/// cases of the rulebook in effect.
pub async fn export(records: &Records<'_>, prefixes: &[Bytes]) -> Result<Exported, Error> {
    let mut spaces = Vec::new();
    let query = Query::Spaces(Range::of("")).limited(LIMIT_MAX);
    let scan = &records.scan;
    scan.each_page(query, |page| spaces.extend(page.answer.spaces.clone()))
        .await?;
    spaces.retain(|space| !holds_shared_tables(space) && !is_for_fields(&space.prefix));

    // Any member can create spaces, which must not get into the partners' file by themselves.
    let current = records.current().await?;
    let previous = current.as_ref().map(|current| current.text.as_str());
    let book = previous.map(Rulebook::parse).transpose()?;
    if let Some(book) = &book {
        // The fields of the type `document` declare these spaces.
        spaces.retain(|space| book.space_with_documents_at(&space.prefix).is_none());
    }
    let existing_count = spaces.len();
    if book.is_some() || !prefixes.is_empty() {
        spaces.retain(|space| {
            declared_at(book.as_ref(), &space.prefix).is_some()
                || prefixes
                    .iter()
                    .any(|prefix| space.prefix.starts_with(prefix))
        });
    }

    let left_out = existing_count - spaces.len();
    if spaces.len() > SPACES_MAX {
        let count = spaces.len();
        let reason = format!("there are {count}, but a rulebook can have only {SPACES_MAX}");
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

    let text = consortium_rulebook::export(previous, &existing);
    let text = text.map_err(|error| {
        let reason = error.to_string();
        if matches!(error, ExportError::PrivateFields { .. }) {
            return Error::PrivateFieldsDiffer { reason };
        }
        Error::Unexportable { reason }
    })?;
    Ok(Exported { text, left_out })
}

/// `share` manages these spaces, which lie under `_tables/` or `_private/MEMBER/_tables/`.
pub(super) fn holds_shared_tables(space: &Space) -> bool {
    let mut segments = space.prefix.split_inclusive(|byte| *byte == b'/');
    match segments.next() {
        Some(b"_private/") => segments.nth(1) == Some(TABLES.as_bytes()),
        first => first == Some(TABLES.as_bytes()),
    }
}
