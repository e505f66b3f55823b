//! The template from which the key of a record is built.

use std::fmt;

use bytes::Bytes;

/// The keys of a space in terms of its fields. It is displayed as it was written, without the
/// space's prefix, for example as `{batch}/{serial}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyTemplate {
    prefix: String,
    pub(crate) parts: Vec<Part>,
    /// The text after the last field.
    pub(crate) end: String,
}

/// A field of a key, and the text before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) before: String,
    pub(crate) field: String,
}

impl KeyTemplate {
    /// Reads a template for the space with this prefix, or returns what is wrong with it.
    pub(crate) fn parse(prefix: &str, template: &str) -> Result<Self, String> {
        let mut parts: Vec<Part> = Vec::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('{') {
            let Some((field, after)) = after.split_once('}') else {
                return Err("the key has a '{' without a '}'".into());
            };
            if parts.iter().any(|part| part.field == field) {
                return Err(format!("the key has the field '{field}' twice"));
            }
            let is_separated = before.starts_with(is_separator) && before.ends_with(is_separator);
            if !parts.is_empty() && !is_separated {
                return Err(format!(
                    "two records could have the same key: put a separator such as / or - at both \
                     ends of the text before {{{field}}}"
                ));
            }

            parts.push(Part {
                before: before.into(),
                field: field.into(),
            });
            rest = after;
        }

        if parts.is_empty() {
            return Err("a key names its fields in braces, as in \"{batch}/{serial}\"".into());
        }
        if rest.contains('}') || parts.iter().any(|part| part.before.contains('}')) {
            return Err("the key has a '}' without a '{'".into());
        }
        Ok(Self {
            prefix: prefix.into(),
            parts,
            end: rest.into(),
        })
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the names of the fields, in the order in which the key has them.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|part| part.field.as_str())
    }

    /// Returns the whole key of a record, with the space's prefix. `value_of` gives the text of a
    /// field, or the decimal digits of a whole number. Returns `None` if it does so for a field.
    pub fn build(&self, mut value_of: impl FnMut(&str) -> Option<String>) -> Option<Bytes> {
        let mut key = self.prefix.clone();
        for part in &self.parts {
            key.push_str(&part.before);
            key.push_str(&value_of(&part.field)?);
        }
        key.push_str(&self.end);
        Some(key.into())
    }

    /// Returns the character that the field at `index` must not contain, so that a key can be split
    /// in only one way. The field at `free` needs none, because the fields before it can be found
    /// from the start of the key, and those after it from the end.
    pub(crate) fn separator(&self, index: usize, free: usize) -> Option<char> {
        if index < free {
            self.parts[index + 1].before.chars().next()
        } else if index > free {
            self.parts[index].before.chars().next_back()
        } else {
            None
        }
    }
}

/// A separator appears in the message of a rule, which cannot contain a quotation mark.
fn is_separator(character: char) -> bool {
    character.is_ascii_punctuation() && character != '"'
}

impl fmt::Display for KeyTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in &self.parts {
            write!(f, "{}{{{}}}", part.before, part.field)?;
        }
        f.write_str(&self.end)
    }
}
