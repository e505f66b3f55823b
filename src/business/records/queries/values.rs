//! Visits the values that an encoded operation writes or compares.

use bytes::Bytes;
use consortium_application::kv;

use crate::encoding::operation::Operation;
use crate::encoding::transaction::{Condition, Transaction};

/// Passes each key of `operation` to `in_value`, with the value that it is set to or compared with,
/// and returns the first result. Of the keys that get the same fields, it passes only one for each
/// result of `prefix_of`.
pub(super) fn find_in_values<'a, T>(
    operation: &[u8],
    prefix_of: impl Fn(&[u8]) -> Option<&'a Bytes>,
    mut in_value: impl FnMut(&[u8], &[u8]) -> Option<T>,
) -> Option<T> {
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
            if let Some(found) = objects.find_map(|json| in_value(key, json.as_bytes())) {
                return Some(found);
            }
        }
    }
    in_transaction(&update.transaction, in_value)
}

fn in_transaction<T>(
    transaction: &Transaction,
    mut in_value: impl FnMut(&[u8], &[u8]) -> Option<T>,
) -> Option<T> {
    for (key, condition) in &transaction.conditions {
        if let Condition::Value(value) = condition
            && let Some(found) = in_value(key, value)
        {
            return Some(found);
        }
    }

    let mut changes = transaction.changes.iter();
    changes.find_map(|(key, value)| in_value(key, value.as_deref()?))
}
