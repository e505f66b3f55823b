//! Describes the move of a ledger to edition 2.

use consortium_application::records::{LIMIT_MAX, Query, Range, is_for_fields};
use consortium_blocks::Feature;
use consortium_rulebook::{Edition, Rulebook};

use super::export::holds_shared_tables;
use super::sentences::{Section, Topic, list, shown};
use super::{Error, Records};
use crate::upgrade::{StatusError, require_format};

/// The most spaces outside the rulebook that a plan names.
const NAMED_SPACES_MAX: usize = 10;

/// Describes the step from the edition `before` to that of `book`. It is empty if they are equal.
pub(super) async fn section(
    records: &Records<'_>,
    book: &Rulebook,
    before: Edition,
) -> Result<Section, Error> {
    let mut section = Section::new("Use edition 2".to_owned());
    if book.edition() == before {
        return Ok(section);
    }
    let Some(declarations) = book.declarations() else {
        let text = "A ledger cannot return to edition 1. Add `edition = 2` as the first line.";
        section.add(Topic::Obstacle, text);
        return Ok(section);
    };

    let text = "From now on, only the spaces and fields of the rulebook take values, only a \
                record's parties write and erase its private fields, and an erased record is \
                written again only with --rewrite-erased. This cannot be undone.";
    section.add(Topic::Change, text);

    let format = require_format(records.ledger, Feature::Editions.first_format()).await;
    if let Err(StatusError::OldFormat { needed, .. }) = format {
        let text = format!("Edition 2 needs format {needed}. Run `consortium upgrade consent`.");
        section.add(Topic::Obstacle, text);
    }

    let mut outside = Vec::new();
    let query = Query::Spaces(Range::of("")).limited(LIMIT_MAX);
    records
        .scan
        .each_page(query, |page| outside.extend(page.answer.spaces.clone()))
        .await?;
    outside.retain(|space| {
        declarations.fields_of(&space.prefix).is_none()
            && !holds_shared_tables(space)
            && !is_for_fields(&space.prefix)
    });
    if outside.is_empty() {
        return Ok(section);
    }

    let named = outside.iter().take(NAMED_SPACES_MAX);
    let mut names = Vec::from_iter(named.map(|space| shown(&space.prefix)));
    if outside.len() > names.len() {
        names.push(format!("{} more", outside.len() - names.len()));
    }
    let text = format!(
        "The rulebook lacks {}, so nobody could write there any more. `consortium rulebook export` \
         can add existing spaces to it.",
        list(&names, "and")
    );
    section.add(Topic::Warning, text);
    Ok(section)
}
