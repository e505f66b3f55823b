//! Finds values that would publish a private field under a rulebook of edition 1.
//!
//! Such a rulebook has no declarations, so this module works out the fields from its compiled
//! rules. The ledger rejects such a write, but it would stay in its block.

use bytes::Bytes;

use crate::encoding::private_fields::PublicFields;
use crate::queries::values::find_in_values;
use crate::state::spaces::Spaces;

/// Returns whether `operation` has a value with anything but public fields for a space that has
/// private ones.
pub(super) fn exposes_private_field(spaces: &Spaces, operation: &[u8]) -> bool {
    let mut search = Search { spaces, last: None };
    find_in_values(
        operation,
        |key| spaces.of(key).map(|space| &space.prefix),
        |key, value| search.in_value(key, value),
    )
    .is_some()
}

struct Search<'a> {
    spaces: &'a Spaces,
    /// The most recent space with private fields, and its public ones if a rule lists them.
    last: Option<(&'a Bytes, Option<PublicFields>)>,
}

impl Search<'_> {
    fn in_value(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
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
        (!is_admitted).then_some(())
    }
}
