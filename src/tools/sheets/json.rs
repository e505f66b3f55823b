//! Rewrites JSON without spaces and with sorted fields, so that equal rows give equal bytes.
//!
//! Numbers are copied as text, because `serde_json::Value` would round them.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::error::{Problem, shown};

/// Rules reject a value that is nested more deeply.
const DEPTH_MAX: usize = 32;

/// The fields of an object, with their values as JSON text.
pub(crate) type Object<'a> = BTreeMap<String, &'a RawValue>;

struct UniqueFields;

impl<'a> Visitor<'a> for UniqueFields {
    type Value = Object<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut object = Object::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            if object.contains_key(&name) {
                let what = format!("the field {} is repeated", shown(&name));
                return Err(de::Error::custom(what));
            }
            object.insert(name, value);
        }
        Ok(object)
    }
}

/// Parses an object in which no field is repeated.
pub(crate) fn object(text: &str) -> Result<Object<'_>, Problem> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let object = de::Deserializer::deserialize_map(&mut parser, UniqueFields).map_err(invalid)?;
    parser.end().map_err(invalid)?;
    Ok(object)
}

fn invalid(error: serde_json::Error) -> Problem {
    // The parser sees one row, so its line number would mislead.
    let reason = error
        .to_string()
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
    let value = serde_json::from_str(text).map_err(invalid)?;
    Canonical { out, trims: false }.value(value, 0)
}

/// Returns the canonical form of `object`.
pub(crate) fn of_object(object: &Object<'_>) -> Result<Vec<u8>, Problem> {
    let out = &mut Vec::new();
    Canonical { out, trims: false }.object(object, 0)?;
    Ok(std::mem::take(out))
}

/// Returns whether two values are equal, or are JSON objects that differ only in their spaces, the
/// order of their fields and zeros at the end of fractions, which a spreadsheet drops.
pub fn is_same_value(one: &[u8], other: &[u8]) -> bool {
    let trimmed = |bytes| {
        let object = object(str::from_utf8(bytes).ok()?).ok()?;
        let out = &mut Vec::new();
        Canonical { out, trims: true }.object(&object, 0).ok()?;
        Some(std::mem::take(out))
    };

    one == other || trimmed(one).is_some_and(|one| Some(one) == trimmed(other))
}

struct Canonical<'a> {
    out: &'a mut Vec<u8>,
    /// Whether `1.50` becomes `1.5`.
    trims: bool,
}

impl Canonical<'_> {
    fn value(&mut self, value: &RawValue, depth: usize) -> Result<(), Problem> {
        let text = value.get();
        if text.starts_with(['{', '[']) && depth >= DEPTH_MAX {
            let reason = format!("it is nested more than {DEPTH_MAX} levels deep");
            return Err(Problem::Json { reason });
        }

        if text.starts_with('{') {
            self.object(&object(text)?, depth)?;
        } else if text.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(text).map_err(invalid)?;
            self.out.push(b'[');
            for (index, item) in items.into_iter().enumerate() {
                if index > 0 {
                    self.out.push(b',');
                }
                self.value(item, depth + 1)?;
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

    fn object(&mut self, object: &Object<'_>, depth: usize) -> Result<(), Problem> {
        self.out.push(b'{');
        for (index, (name, value)) in object.iter().enumerate() {
            if index > 0 {
                self.out.push(b',');
            }
            push_string(name, self.out);
            self.out.push(b':');
            self.value(value, depth + 1)?;
        }
        self.out.push(b'}');
        Ok(())
    }
}
