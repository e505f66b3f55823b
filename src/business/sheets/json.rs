//! Rewrites JSON without spaces and with sorted fields, so that equal rows give equal bytes.
//!
//! Numbers are copied as text, because `serde_json::Value` would round them.

use std::collections::BTreeMap;

use consortium_util::json::{self as strict, VALUE_DEPTH_MAX};
use serde_json::value::RawValue;

use crate::error::{Problem, shown};

/// The fields of an object, with their values as JSON text.
pub(crate) type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Parses an object in which no field is repeated. A problem inside a value is left to
/// [`of_object`], so that its error can name the row's key.
pub(crate) fn object(text: &str) -> Result<Object<'_>, Problem> {
    let object = serde_json::from_str(text).map_err(invalid)?;
    match check(text, VALUE_DEPTH_MAX) {
        Err(problem) if check_values(&object).is_ok() => Err(problem),
        Ok(()) | Err(_) => Ok(object),
    }
}

fn check_values(object: &Object<'_>) -> Result<(), Problem> {
    let mut values = object.values();
    values.try_for_each(|value| check(value.get(), VALUE_DEPTH_MAX - 1))
}

fn check(text: &str, depth_max: usize) -> Result<(), Problem> {
    let Err(error) = strict::check(text.as_bytes(), depth_max) else {
        return Ok(());
    };

    let reason = match error.problem {
        strict::Problem::RepeatedField(name) => format!("the field {} is repeated", shown(&name)),
        strict::Problem::TooDeep => format!("it is nested more than {VALUE_DEPTH_MAX} levels deep"),
        strict::Problem::Malformed | strict::Problem::Unwanted(_) => {
            // `serde_json` says what it expected, but it does not look for unpaired surrogates.
            serde_json::from_str::<&RawValue>(text).map_err(invalid)?;
            "a string has half of a surrogate pair".to_owned()
        }
    };
    Err(Problem::Json { reason })
}

fn invalid(error: serde_json::Error) -> Problem {
    // The parser sees one row, so its line number would mislead.
    let reason = error
        .to_string()
        .replace("expected a map", "expected an object")
        .replace(" at line 1 column ", " at column ");
    Problem::Json { reason }
}

pub(crate) fn push_string(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("writing to memory cannot fail");
}

/// Starts the next field of the object that `out` contains, or starts the object.
pub(crate) fn push_name(name: &str, out: &mut Vec<u8>) {
    out.push(if out.is_empty() { b'{' } else { b',' });
    push_string(name, out);
    out.push(b':');
}

/// Appends the canonical form of the JSON value `text`.
pub(crate) fn push_value(text: &str, out: &mut Vec<u8>) -> Result<(), Problem> {
    check(text, VALUE_DEPTH_MAX)?;
    let value = serde_json::from_str(text).map_err(invalid)?;
    Canonical { out, trims: false }.value(value)
}

/// Returns the canonical form of `object`.
pub(crate) fn of_object(object: &Object<'_>) -> Result<Vec<u8>, Problem> {
    check_values(object)?;

    let out = &mut Vec::new();
    Canonical { out, trims: false }.object(object)?;
    Ok(std::mem::take(out))
}

/// Returns whether two values are equal, or are JSON objects that differ only in their spaces, the
/// order of their fields and zeros at the end of fractions, which a spreadsheet drops.
pub fn is_same_value(one: &[u8], other: &[u8]) -> bool {
    one == other || comparable(one).is_some_and(|one| Some(one) == comparable(other))
}

/// Returns the bytes by which [`is_same_value`] compares `value`, if that is a JSON object.
pub fn comparable(value: &[u8]) -> Option<Vec<u8>> {
    let object = object(str::from_utf8(value).ok()?).ok()?;
    check_values(&object).ok()?;

    let out = &mut Vec::new();
    Canonical { out, trims: true }.object(&object).ok()?;
    Some(std::mem::take(out))
}

/// Writes values that have passed [`check`], which bounds the recursion.
struct Canonical<'a> {
    out: &'a mut Vec<u8>,
    /// Whether `1.50` becomes `1.5`.
    trims: bool,
}

impl Canonical<'_> {
    fn value(&mut self, value: &RawValue) -> Result<(), Problem> {
        let text = value.get();
        if text.starts_with('{') {
            self.object(&serde_json::from_str(text).map_err(invalid)?)?;
        } else if text.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(text).map_err(invalid)?;
            self.out.push(b'[');
            for (index, item) in items.into_iter().enumerate() {
                if index > 0 {
                    self.out.push(b',');
                }
                self.value(item)?;
            }
            self.out.push(b']');
        } else if text.starts_with('"') {
            let string: String = serde_json::from_str(text).map_err(invalid)?;
            push_string(&string, self.out);
        } else if self.trims && text.contains('.') && !text.contains(['e', 'E']) {
            let trimmed = text.trim_end_matches('0').trim_end_matches('.');
            self.out.extend_from_slice(trimmed.as_bytes());
        } else {
            self.out.extend_from_slice(text.as_bytes());
        }
        Ok(())
    }

    fn object(&mut self, object: &Object<'_>) -> Result<(), Problem> {
        self.out.push(b'{');
        for (index, (name, value)) in object.iter().enumerate() {
            if index > 0 {
                self.out.push(b',');
            }
            push_string(name, self.out);
            self.out.push(b':');
            self.value(value)?;
        }
        self.out.push(b'}');
        Ok(())
    }
}
