//! Reads the fields of an ordinary row without copying them.
//!
//! A row is *ordinary* if it is a JSON object of strings in which no name is empty and nothing
//! contains a zero byte. Nearly all rows are. The others, such as the head of a large row or an
//! invalid row, are parsed into a map instead.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Calls `take` with the name and the value of each field, and returns whether the row is ordinary.
/// If it is not, `take` may have seen only some of the fields.
pub(super) fn read<'a>(json: &'a str, take: impl FnMut(&str, Cow<'a, str>)) -> bool {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    deserializer.deserialize_map(Fields(take)).is_ok() && deserializer.end().is_ok()
}

pub(super) fn is_ordinary(json: &str) -> bool {
    read(json, |_, _| {})
}

struct Fields<F>(F);

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl Text<'_> {
    /// JSON has to escape a zero byte, and only a string with escapes is copied.
    fn has_zero_byte(&self) -> bool {
        matches!(&self.0, Cow::Owned(text) if text.contains('\0'))
    }
}

impl<'a, F: FnMut(&str, Cow<'a, str>)> Visitor<'a> for Fields<F> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object of strings")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut fields: A) -> Result<(), A::Error> {
        while let Some((name, value)) = fields.next_entry::<Text<'a>, Text<'a>>()? {
            if name.0.is_empty() || name.has_zero_byte() || value.has_zero_byte() {
                return Err(Error::custom("the row is not ordinary"));
            }
            self.0(&name.0, value.0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_objects_of_strings_without_zero_bytes_are_ordinary() {
        let mut fields = Vec::new();
        let json = r#"{"a":"1", "\u0062":"x\ty"}"#;
        assert!(read(json, |name, value| fields.push(format!("{name}={value}"))));
        assert_eq!(fields, ["a=1", "b=x\ty"]);
        for json in [
            r#"{"":"a"}"#,
            r#"{"a":null}"#,
            r#"{"a":1}"#,
            r#"{"a":["b"]}"#,
            r#"{"a":"\u0000"}"#,
            r#"{"\u0000":"a"}"#,
            r#"{"a":"\ud800"}"#,
            "{\"a\":\"\0\"}",
            "{} {}",
            "[]",
            "",
        ] {
            assert!(!is_ordinary(json), "{json}");
        }
    }
}
