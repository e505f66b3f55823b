//! Describes what changes when a ledger gets its first rulebook of edition 2.

use consortium_records::{Declarations, is_for_fields};

use super::export::holds_shared_tables;
use super::sentences::{Section, Topic, list, shown};
use super::{Error, Records};

/// The most spaces outside the rulebook that a plan names.
const NAMED_SPACES_MAX: usize = 10;

/// Says what `declarations` enforce, and which existing spaces they leave out.
pub(super) async fn section(
    records: &Records<'_>,
    declarations: &Declarations,
) -> Result<Section, Error> {
    let mut section = Section::new("Use edition 2".to_owned());
    let text = "From now on, only the spaces and fields of the rulebook take values, and only \
                another rulebook changes them. This cannot be undone.";
    section.add(Topic::Change, text);

    let mut outside = records.scan.spaces("").await?;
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
