//! Rewrites JSON without spaces and with sorted fields, so that equal rows give equal bytes.
//!
//! Numbers are copied as text, because `serde_json::Value` would round them.

use std::collections::BTreeMap;

use consortium_util::json::{self as strict, VALUE_DEPTH_MAX};
use serde_json::value::RawValue;

use crate::Json;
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
    let value = Json::parse_own(text.as_bytes()).expect("checked JSON must parse");
    out.extend(value.into_sorted().to_string().bytes());
    Ok(())
}

/// Returns the canonical form of `object`.
pub(crate) fn of_object(object: &Object<'_>) -> Result<Vec<u8>, Problem> {
    check_values(object)?;

    let mut out = Vec::new();
    push_value(&serde_json::to_string(object).map_err(invalid)?, &mut out)?;
    Ok(out)
}

/// Returns whether two values are equal, or are JSON objects that differ only in their spaces, the
/// order of their fields and zeros at the end of fractions, which a spreadsheet drops.
pub fn is_same_value(one: &[u8], other: &[u8]) -> bool {
    one == other || comparable(one).is_some_and(|one| Some(one) == comparable(other))
}

/// Returns the bytes by which [`is_same_value`] compares `value`, if that is a JSON object.
pub fn comparable(value: &[u8]) -> Option<Vec<u8>> {
    let mut object = Json::parse_object(value)?.into_sorted();
    object.trim();
    Some(object.to_string().into())
}
