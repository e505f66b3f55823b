//! Finds values that would publish a private field, so that a member can keep them out of its pool.
//!
//! The ledger rejects such a write, but it would stay in its block. Nothing here affects a result.

use bytes::Bytes;

use crate::records::encoding::private_fields::PublicFields;
use crate::records::queries::values::find_in_values;
use crate::records::state::spaces::Spaces;

/// Returns the prefix of a space with private fields for which `operation` has a value with
/// anything but public fields.
pub(crate) fn slipped_space(spaces: &Spaces, operation: &[u8]) -> Option<Bytes> {
    let mut search = Search { spaces, last: None };
    find_in_values(
        operation,
        |key| spaces.of(key).map(|space| &space.prefix),
        |key, value| search.in_value(key, value),
    )
}

struct Search<'a> {
    spaces: &'a Spaces,
    /// The most recent space with private fields, and its public ones if a rule lists them.
    last: Option<(&'a Bytes, Option<PublicFields>)>,
}

impl Search<'_> {
    fn in_value(&mut self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        let space = self.spaces.of(key)?;
        if !space.rules.has_private_fields() {
            return None;
        }

        self.last.take_if(|(prefix, _)| **prefix != space.prefix);
        let (_, public) = self.last.get_or_insert_with(|| {
            let rules = self.spaces.ruled.of(key);
            (
                &space.prefix,
                rules.and_then(|rules| PublicFields::of(rules)),
            )
        });

        let is_admitted = public.as_ref().is_some_and(|public| public.admits(value));
        (!is_admitted).then(|| space.prefix.clone())
    }
}
