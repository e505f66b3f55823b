//! Writes the spaces of a ledger as a rulebook.

use bytes::Bytes;
use consortium_records::{Space, TABLES, is_for_fields};
use consortium_rulebook::{Rulebook, SPACES_MAX};

use super::state::Records;
use super::{Error, declared_at};

/// A rulebook of edition 2 for the existing spaces.
#[derive(Clone, Debug)]
pub struct Exported {
    pub text: String,
    /// The number of spaces that were not selected.
    pub left_out: usize,
    /// What must be changed in the text before it can be proposed, each with its line.
    pub obstacles: Vec<String>,
}

/// Returns the rulebook in effect in edition 2, and adds the spaces under `prefixes`. If there is
/// neither a rulebook nor a prefix, it describes all spaces.
pub async fn export(records: &Records<'_>, prefixes: &[Bytes]) -> Result<Exported, Error> {
    let mut spaces = records.scan.spaces("").await?;
    spaces.retain(|space| !holds_shared_tables(space) && !is_for_fields(&space.prefix));

    let current = records.current().await?;
    let previous = current.as_ref().map_or("", |current| &current.text);
    let rulebook = Rulebook::parse(previous)?;
    spaces.retain(|space| {
        declared_at(Some(&rulebook), &space.prefix).is_none()
            && rulebook.space_with_documents_at(&space.prefix).is_none()
    });

    // One company's own spaces must not get into the partners' file by themselves.
    let undeclared_count = spaces.len();
    if current.is_some() || !prefixes.is_empty() {
        spaces.retain(|space| prefixes.iter().any(|start| space.prefix.starts_with(start)));
    }
    let left_out = undeclared_count - spaces.len();

    // One space above the limit is enough to make the export fail, so no more are read.
    let mut existing = Vec::new();
    for space in spaces.iter().take(SPACES_MAX + 1) {
        let (terms, _) = records.terms(space).await?;
        existing.push(terms);
    }

    let text = consortium_rulebook::export(previous, &existing)?;
    let obstacles = match Rulebook::parse(&text) {
        Ok(rulebook) => rulebook
            .refusals()
            .iter()
            .map(ToString::to_string)
            .collect(),
        Err(error) => vec![error.to_string()],
    };
    Ok(Exported {
        text,
        left_out,
        obstacles,
    })
}

/// `share` manages these spaces, which lie under `_tables/` or `_private/MEMBER/_tables/`.
pub(super) fn holds_shared_tables(space: &Space) -> bool {
    let mut segments = space.prefix.split_inclusive(|byte| *byte == b'/');
    match segments.next() {
        Some(b"_private/") => segments.nth(1) == Some(TABLES.as_bytes()),
        first => first == Some(TABLES.as_bytes()),
    }
}
