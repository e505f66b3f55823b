//! Parses JSON that people or their programs wrote, and rejects an object that repeats a field.
//!
//! `serde_json` keeps only the last of two equal names in a map or a `Value`. A transaction with
//! two `if` fields would then lose a condition without any error.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The maximum number of characters of a field name that an error message quotes.
const SHOWN_CHARS_MAX: usize = 80;

/// Parses `json` like [`serde_json::from_slice`], but fails if any object repeats a field.
pub fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> serde_json::Result<T> {
    serde_json::from_slice::<UniqueFields>(json)?;
    serde_json::from_slice(json)
}

/// Any JSON value in which no object repeats a field. The value itself is discarded.
struct UniqueFields;

impl<'de> Deserialize<'de> for UniqueFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueFields {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some(name) = fields.next_key::<String>()? {
            if let Some(name) = names.replace(name) {
                let name: String = name.escape_debug().take(SHOWN_CHARS_MAX).collect();
                return Err(Error::custom(format!("duplicate field `{name}`")));
            }
            fields.next_value::<Self>()?;
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_repeated_field_is_rejected_at_any_depth_and_in_any_spelling() {
        for json in [
            r#"{"if": 1, "if": 1}"#,
            r#"{"do": [0, {"x": {"if": [], "y": 2, "if": null}}]}"#,
            r#"{"if": 1, "\u0069f": 2}"#,
        ] {
            let error = parse::<Value>(json.as_bytes()).expect_err(json).to_string();
            assert!(
                error.starts_with("duplicate field `if` at line 1"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_same_name_in_different_objects_is_accepted() {
        let json = r#"{"a": {"a": [{"a": -1.5}, {"a": -1}, 1]}, "A": [true, null, "a", "a"]}"#;
        let expected: Value = serde_json::from_str(json).expect("JSON");
        assert_eq!(parse::<Value>(json.as_bytes()).expect("accepted"), expected);
    }
}
