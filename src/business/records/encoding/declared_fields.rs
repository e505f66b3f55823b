//! The names that a public value may contain at each level, and the check of a value against them.

use consortium_application::read::Cursor;
use serde_json::value::RawValue;

use super::fields::fields_of;
use super::form::{FormError, read_name, require, write_name};
use super::private_fields::{PARTS_FIELD, has_only_references};

/// A record has lines, a line has a document, and a document has only simple values.
const LEVELS_MAX: usize = 3;

/// The public fields of a record, a line or a document, each with the fields inside it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeclaredFields {
    names: Vec<String>,
    /// The fields inside each of `names`. A simple value, such as a number, has none.
    inner: Vec<DeclaredFields>,
}

impl From<Vec<String>> for DeclaredFields {
    /// Declares fields with simple values.
    fn from(names: Vec<String>) -> Self {
        let inner = vec![Self::default(); names.len()];
        Self { names, inner }
    }
}

impl DeclaredFields {
    /// Adds a field whose objects have the `inner` fields. A simple value has none.
    pub fn add(&mut self, name: &str, inner: Self) {
        self.names.push(name.to_owned());
        self.inner.push(inner);
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns whether `json` is an object that has only declared fields at every level.
    pub(super) fn admits(&self, json: &[u8]) -> bool {
        let Some(fields) = fields_of(json) else {
            return false;
        };

        fields.iter().all(
            |field| match self.names.iter().position(|name| *name == field.name) {
                None => false,
                Some(_) if field.name == PARTS_FIELD => has_only_references(field.value),
                Some(index) => self.inner[index].admits_value(field.value),
            },
        )
    }

    /// Checks the valid JSON `value` of a field that has these fields inside it.
    fn admits_value(&self, value: &str) -> bool {
        if self.names.is_empty() {
            return !value.starts_with(['{', '[']);
        }
        if !value.starts_with('[') {
            return value == "null" || self.admits(value.as_bytes());
        }

        let Ok(lines) = serde_json::from_str::<Vec<&RawValue>>(value) else {
            return false;
        };
        lines.iter().all(|line| self.admits(line.get().as_bytes()))
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        out.push(count(self.names.len())?);
        for (name, inner) in self.names.iter().zip(&self.inner) {
            count(name.len())?;
            write_name(name, out);
            inner.write(out)?;
        }
        Ok(())
    }

    /// Reads the fields at `level`, which is 1 for those of a record.
    pub(super) fn read(cursor: &mut Cursor<'_>, level: usize) -> Result<Self, FormError> {
        let mut fields = Self::default();
        for _ in 0..cursor.u8()? {
            require(level <= LEVELS_MAX, "declared fields are nested too deeply")?;
            let name = read_name(cursor)?;
            fields.add(name, Self::read(cursor, level + 1)?);
        }
        Ok(fields)
    }
}

/// Returns the byte that encodes the `length` of a list in declarations.
pub(super) fn count(length: usize) -> Result<u8, FormError> {
    u8::try_from(length).or(Err(FormError::Rule("a rulebook declares too much")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consortium_application::read::cursor_over;

    /// Returns `levels` of objects that have the simple field `a`, and the next level in `b`.
    fn nested(levels: usize) -> DeclaredFields {
        let mut fields = DeclaredFields::from(vec!["a".to_owned()]);
        if levels > 1 {
            fields.add("b", nested(levels - 1));
        }
        fields
    }

    #[test]
    fn a_name_must_be_declared_at_its_own_level() {
        let cases = [
            (r#"{"a":1,"b":[ {"a":"[","b":{"a":null}} , {}]}"#, true),
            (r#"{"b":null}"#, true),
            (r#"{"b":[]}"#, true),
            (r#"{"a":{"a":1}}"#, false),
            (r#"{"a":[1]}"#, false),
            (r#"{"b":[{"a":1},{"price":1}]}"#, false),
            (r#"{"b":[{"b":{"b":1}}]}"#, false),
            (r#"{"b":[[1,2]]}"#, false),
            (r#"{"b":"[{\"price\":1}]"}"#, false),
            (r#"{"b":[{"a":{"price":1},"a":1}]}"#, false),
            (r#"[{"a":1}]"#, false),
        ];
        for (json, is_admitted) in cases {
            assert_eq!(nested(3).admits(json.as_bytes()), is_admitted, "{json}");
        }
    }

    #[test]
    fn fields_decode_up_to_the_deepest_level() {
        for (levels, expected) in [(3, Some(nested(3))), (4, None)] {
            let mut bytes = Vec::new();
            nested(levels).write(&mut bytes).unwrap();
            let decoded = DeclaredFields::read(&mut cursor_over(&bytes), 1);
            assert_eq!(decoded.ok(), expected);
        }
    }
}
