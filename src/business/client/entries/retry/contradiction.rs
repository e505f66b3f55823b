//! Tells a retry from another write that reuses its id, when their bytes cannot.
//!
//! A plan depends on the rulebook and on what the writer could read, so the same request can give
//! other bytes later. However, every plan writes the keys and the values that its request states.

use bytes::Bytes;
use serde_json::Value;

use crate::confidential::{is_private, split};
use crate::entries::records::object::Object;
use crate::entries::{Entries, Error};

impl Entries {
    /// Returns whether `requested` states a key or a value that the operation `signed` provably
    /// lacks. A private field that cannot be read any more proves nothing.
    #[crate::compiled_once]
    pub(super) async fn contradicts(&self, requested: &[u8], signed: &[u8]) -> Result<bool, Error> {
        let mut written = Vec::new();
        for (key, value) in values_of(signed) {
            let fields = self.signed_fields(&key, &value).await?;
            written.push((key, fields));
        }

        // A request may give only the prefix of a key, and leave the rest to the rulebook.
        let is_contradicted = |(key, value): (Bytes, Bytes)| {
            let stated = Object::parse(&value).unwrap_or_default();
            let mut candidates = written.iter().filter(|(other, _)| other.starts_with(&key));
            candidates.all(|(_, fields)| has_other_value(&stated, fields))
        };
        Ok(values_of(requested).into_iter().any(is_contradicted))
    }
}

/// Returns the values that `operation` puts and the fields that it sets, with their public keys.
fn values_of(operation: &[u8]) -> Vec<(Bytes, Bytes)> {
    let Some((form, transaction)) = split(operation) else {
        return Vec::new();
    };

    let mut values = Vec::new();
    for (key, value) in transaction.changes {
        values.extend(value.map(|value| (key, value)));
    }
    for set in form.sets() {
        let fields = Bytes::copy_from_slice(set.fields.as_bytes());
        values.extend(set.keys.iter().map(|key| (key.clone(), fields.clone())));
    }

    values.retain(|(key, _)| !is_private(key));
    values
}

/// Returns whether a `stated` field was `written` with another value. It does not compare lists or
/// the digits of equal numbers, because a plan completes lines and gives figures their places.
fn has_other_value(stated: &Object, written: &Object) -> bool {
    let value_in = |object: &Object, name| serde_json::from_str::<Value>(object.get(name)?).ok();
    stated.names().any(
        |name| match (value_in(stated, name), value_in(written, name)) {
            (Some(Value::String(ours)), Some(Value::String(theirs))) => ours != theirs,
            (Some(Value::Bool(ours)), Some(Value::Bool(theirs))) => ours != theirs,
            (Some(Value::Number(ours)), Some(Value::Number(theirs))) => {
                ours.as_f64() != theirs.as_f64()
            }
            _ => false,
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_field_that_both_have_can_show_another_value() {
        let object = |json: &str| Object::parse(json.as_bytes()).unwrap();
        let written = object(r#"{"item":"gears","net":1.50,"paid":false,"lines":[{"a":1,"b":2}]}"#);
        for (stated, expected) in [
            (r#"{"item":"gears","net":1.5}"#, false),
            (r#"{"item":null,"erased":"a"}"#, false),
            (r#"{"lines":[{"a":1}]}"#, false),
            (r#"{"item":"bolts"}"#, true),
            (r#"{"item":"gears","net":1.51}"#, true),
            (r#"{"paid":true}"#, true),
        ] {
            assert_eq!(
                has_other_value(&object(stated), &written),
                expected,
                "{stated}"
            );
        }
    }
}
