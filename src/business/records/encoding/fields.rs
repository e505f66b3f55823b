//! Reads and replaces the top-level fields of a JSON object, without rewriting the rest of it.
//!
//! A record is never parsed into numbers or maps and written again, because that would change
//! exact decimals and the order of fields. This module only finds where each value begins and ends,
//! with the strict reader that rules use. Certified results depend on it, so it must not change.
//!
//! Invariants:
//! - Every byte outside the replaced values stays as it is. Tested by
//!   `only_the_values_of_the_named_fields_change`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use consortium_util::json::{self, Reader, Token, VALUE_DEPTH_MAX};

use super::form::{FormError, require};

const WHITE_SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

/// Why the fields of a record cannot be set. The messages are part of certified results.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FieldError {
    /// The key has no value.
    #[error("the record does not exist")]
    Absent,
    /// The value is not a JSON object that rules could read.
    #[error("the value is not a JSON object")]
    NotObject,
    /// A field does not have the value that the writer expects.
    #[error("the field {name} does not have the expected value")]
    Unexpected {
        /// The name with its quotes, as the writer has spelled it.
        name: String,
    },
    /// The fields to set, or the expected ones, are invalid.
    #[error(transparent)]
    Invalid(#[from] FormError),
}

/// One top-level field of an object.
#[derive(Clone, Debug)]
pub(crate) struct Field<'a> {
    /// The name with its escapes decoded.
    pub(crate) name: Cow<'a, str>,
    /// The name as it is written, with its quotes.
    pub(crate) quoted_name: &'a str,
    /// The value as it is written.
    pub(crate) value: &'a str,
    value_range: Range<usize>,
}

/// Returns the fields of `object` in their order, or `None` if it is not a valid JSON object.
pub(crate) fn fields_of(object: &[u8]) -> Option<Vec<Field<'_>>> {
    let text = str::from_utf8(object).ok()?;
    let reader = &mut Reader::new(object, VALUE_DEPTH_MAX).ok()?;
    if reader.value().ok()? != Token::Object {
        return None;
    }

    let mut fields = Vec::new();
    while reader.has_field().ok()? {
        reader.begin_name().ok()?;
        let name_start = reader.offset() - 1;
        let name = reader.string().ok()?;
        let quoted_name = &text[name_start..reader.offset()];

        reader.colon().ok()?;
        let after_colon = reader.offset();
        json::check_value(reader).ok()?;
        let end = reader.offset();
        let value = text[after_colon..end].trim_start_matches(WHITE_SPACE);

        fields.push(Field {
            name,
            quoted_name,
            value,
            value_range: end - value.len()..end,
        });
    }
    reader.end().ok()?;

    let mut names = Vec::from_iter(fields.iter().map(|field| &*field.name));
    names.sort_unstable();
    let are_distinct = names.is_sorted_by(|one, next| one < next);
    are_distinct.then_some(fields)
}

/// Returns the elements of a field's `value` as they are written, or `None` if it is not a list.
pub(crate) fn items_of(value: &str) -> Option<Vec<&str>> {
    let reader = &mut Reader::new(value.as_bytes(), VALUE_DEPTH_MAX).ok()?;
    if reader.value().ok()? != Token::Array {
        return None;
    }

    let mut items = Vec::new();
    while reader.has_item().ok()? {
        let start = reader.offset();
        json::check_value(reader).ok()?;
        items.push(&value[start..reader.offset()]);
    }
    Some(items)
}

/// Returns the text of `value` with its escapes decoded, if it is a JSON string.
pub(crate) fn string_in(value: &str) -> Option<Cow<'_, str>> {
    let mut reader = Reader::new(value.as_bytes(), 0).ok()?;
    if reader.value().ok()? != Token::String {
        return None;
    }
    reader.string().ok()
}

/// Compares strings by their characters, and all other values as they are written.
fn is_same_value(one: &str, other: &str) -> bool {
    one == other || string_in(one).is_some_and(|text| Some(text) == string_in(other))
}

/// The parsed fields of a [`FieldSet`](super::update::FieldSet), which apply to many records.
pub(crate) struct Patch<'a> {
    pub(crate) fields: Vec<Field<'a>>,
    pub(crate) expected: Vec<Field<'a>>,
}

impl<'a> Patch<'a> {
    pub(crate) fn new(fields: &'a str, expected: &'a str) -> Result<Self, FormError> {
        let not_object = "the fields to set and the expected ones must be JSON objects without \
                          repeated names";
        let read = |text: &'a str| fields_of(text.as_bytes()).ok_or(FormError::Rule(not_object));
        let fields = read(fields)?;
        let expected = read(expected)?;

        require(!fields.is_empty(), "at least one field must be set")?;
        let is_scalar = |field: &Field<'_>| !field.value.starts_with(['[', '{']);
        require(
            expected.iter().all(is_scalar),
            "an expected value must be a string, a number, true, false or null",
        )?;

        Ok(Self { fields, expected })
    }

    /// Checks the expected fields of `record`, and appends the changed record to `out`.
    pub(crate) fn apply(&self, record: &[u8], out: &mut Vec<u8>) -> Result<(), FieldError> {
        let present = fields_of(record).ok_or(FieldError::NotObject)?;
        let by_name = present.iter().map(|field| (&*field.name, field));
        let by_name: BTreeMap<&str, &Field<'_>> = by_name.collect();

        for expected in &self.expected {
            let found = by_name.get(&*expected.name);
            if !is_same_value(found.map_or("null", |field| field.value), expected.value) {
                let name = expected.quoted_name.to_owned();
                return Err(FieldError::Unexpected { name });
            }
        }

        let mut replaced = Vec::new();
        let mut added = Vec::new();
        for field in &self.fields {
            match by_name.get(&*field.name) {
                Some(old) => replaced.push((&old.value_range, field.value)),
                None => added.push(field),
            }
        }
        replaced.sort_by_key(|(range, _)| range.start);

        let mut copied = 0;
        for (range, value) in replaced {
            out.extend_from_slice(&record[copied..range.start]);
            out.extend_from_slice(value.as_bytes());
            copied = range.end;
        }

        // New fields directly follow the last value, or the opening brace of an empty object.
        let end = match present.last() {
            Some(last) => last.value_range.end,
            None => record.len() - record.trim_ascii_start().len() + 1,
        };
        out.extend_from_slice(&record[copied..end]);
        for (index, field) in added.into_iter().enumerate() {
            if index > 0 || !present.is_empty() {
                out.push(b',');
            }
            out.extend_from_slice(field.quoted_name.as_bytes());
            out.push(b':');
            out.extend_from_slice(field.value.as_bytes());
        }

        out.extend_from_slice(&record[end..]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_document_that_rules_can_read_has_fields() {
        let nested = |depth| format!(r#"{{"a":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
        let documents = [
            (r#" {"b":1,"a":{"b":2}} "#, true),
            (r#"{"a":1,"b":2,"\u0061":3}"#, false),
            (r#"{"a":[{"b":1,"b":2}]}"#, false),
            (r#"{"a":1} 2"#, false),
            (&nested(VALUE_DEPTH_MAX - 1), true),
            (&nested(VALUE_DEPTH_MAX), false),
        ];
        for (text, is_valid) in documents {
            assert_eq!(fields_of(text.as_bytes()).is_some(), is_valid, "{text}");
            assert_eq!(
                json::check(text.as_bytes(), VALUE_DEPTH_MAX).is_ok(),
                is_valid
            );
        }
    }
}
