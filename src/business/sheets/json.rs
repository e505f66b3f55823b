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

/// Returns the fields of a value, or none if it is not an object.
pub(crate) fn fields(value: &[u8]) -> Object<'_> {
    object(str::from_utf8(value).unwrap_or_default()).unwrap_or_default()
}

pub(crate) fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Adds a field to the unfinished object in `out`, or starts the object with it.
pub(crate) fn push_field(name: &str, json: &str, out: &mut String) {
    out.push(if out.is_empty() { '{' } else { ',' });
    out.extend([&string(name), ":", json]);
}

/// Finishes the object that [`push_field`] has built.
pub(crate) fn finish(out: String) -> Vec<u8> {
    let end = if out.is_empty() { "{}" } else { "}" };
    (out + end).into()
}

/// Returns the canonical form of the JSON value `text`.
pub(crate) fn of_value(text: &str) -> Result<String, Problem> {
    check(text, VALUE_DEPTH_MAX)?;
    let value = Json::parse_own(text.as_bytes()).expect("checked JSON must parse");
    Ok(value.into_sorted().to_string())
}

/// Returns the canonical form of `object`.
pub(crate) fn of_object(object: &Object<'_>) -> Result<Vec<u8>, Problem> {
    check_values(object)?;
    Ok(of_value(&serde_json::to_string(object).map_err(invalid)?)?.into())
}

/// Returns bytes that are equal for equal values of a field, such as `1.50` and `1.5`.
pub fn comparable_field(json: &str) -> Vec<u8> {
    comparable(format!(r#"{{"":{json}}}"#).as_bytes()).unwrap_or_else(|| json.into())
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
