//! Names what a closing holds, without the internal prefixes of private fields and documents.

use consortium_cli::shell::terminal;
use consortium_records::FieldSpace;

use crate::shared::text::joined;

/// Returns the words for `prefix`, unless it is one of records.
pub(crate) fn of_companion(prefix: &[u8]) -> Option<String> {
    if let Some((space, records)) = FieldSpace::of(prefix) {
        let kind = if space.is_erasable {
            "erasable"
        } else {
            "private"
        };
        let records = terminal::bytes(records);
        let parties = joined(space.parties, ", ");
        return Some(format!(
            "the {kind} fields of {records} (by {} for {parties})",
            space.writer
        ));
    }

    let (owner, rest) = str::from_utf8(prefix).ok()?.split_once('/')?;
    let records = rest.strip_prefix("_documents/")?;
    Some(terminal::line(&format!("{owner}'s documents of {records}")))
}

pub(crate) fn of(prefix: &[u8]) -> String {
    of_companion(prefix).unwrap_or_else(|| terminal::bytes(prefix))
}
