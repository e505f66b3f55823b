//! Finds values that would publish a private field, so that a member can keep them out of its pool.
//!
//! The ledger rejects such a write, but it would stay in its block. Nothing here affects a result.

use bytes::Bytes;

use crate::kv;
use crate::records::encoding::operation::Operation;
use crate::records::encoding::private_fields::PublicFields;
use crate::records::encoding::transaction::{Condition, Transaction};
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

/// Passes each key of `operation` to `in_value`, with the value that it is set to or compared with,
/// and returns the first result. Of the keys that get the same fields, it passes only one for each
/// result of `prefix_of`.
pub(super) fn find_in_values<'a>(
    operation: &[u8],
    prefix_of: impl Fn(&[u8]) -> Option<&'a Bytes>,
    mut in_value: impl FnMut(&[u8], &[u8]) -> Option<Bytes>,
) -> Option<Bytes> {
    if !Operation::has_records_tag(operation) {
        return match kv::Operation::from_bytes(operation) {
            Ok(kv::Operation::Put { key, value }) => in_value(key, value),
            Ok(kv::Operation::CompareAndSet { key, old, new }) => {
                let mut values = old.into_iter().chain([new]);
                values.find_map(|value| in_value(key, value))
            }
            Ok(_) | Err(_) => None,
        };
    }

    let operation = Operation::from_bytes(operation).ok()?;
    let Some(update) = operation.update() else {
        return in_transaction(operation.transaction()?, in_value);
    };

    for set in &update.sets {
        // The keys are sorted, so this parses the fields only once for each space.
        let mut keys = Vec::from_iter(&set.keys);
        keys.dedup_by_key(|key| prefix_of(key));
        for key in keys {
            let mut objects = [&set.fields, &set.expected].into_iter();
            if let Some(prefix) = objects.find_map(|json| in_value(key, json.as_bytes())) {
                return Some(prefix);
            }
        }
    }
    in_transaction(&update.transaction, in_value)
}

fn in_transaction(
    transaction: &Transaction,
    mut in_value: impl FnMut(&[u8], &[u8]) -> Option<Bytes>,
) -> Option<Bytes> {
    for (key, condition) in &transaction.conditions {
        if let Condition::Value(value) = condition
            && let Some(prefix) = in_value(key, value)
        {
            return Some(prefix);
        }
    }

    let mut changes = transaction.changes.iter();
    changes.find_map(|(key, value)| in_value(key, value.as_deref()?))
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
