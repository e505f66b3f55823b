//! Finds the words of a search in what a record shows.

use consortium_rulebook::{Field, Kind};
use consortium_sheets::{Json, Word};

use super::column::Column;
use super::language::Language;
use crate::access::view::Visible;

/// A word that a record must show.
pub(super) enum Term {
    /// A person searches what the page shows, such as `£23,040.38` or `6 Jun 2027`.
    Shown(Word),
    /// A program searches the stored values.
    Stored(String),
}

impl Term {
    pub(super) fn all_in(search: &str, language: &Language) -> Vec<Self> {
        if language.is_personal {
            let words = language.notation.words(search);
            return words.into_iter().map(Self::Shown).collect();
        }
        let stored = |word| Self::Stored(language.fold(word).into_owned());
        search.split_whitespace().map(stored).collect()
    }

    /// Returns whether `row`, whose space has the `declared` fields, shows this word.
    pub(super) fn is_in(&self, row: Visible<'_>, declared: &[Field], language: &Language) -> bool {
        let whole_value = row.text().map(|text| String::from_utf8_lossy(text));
        let mut texts = Column::Key.text(row).into_iter().chain(whole_value);
        texts.any(|text| self.is_in_text(&text, None, language))
            || row
                .fields()
                .any(|(name, value)| self.is_in_value(value, named(declared, name), language))
    }

    /// `field` is `None` for a value that only an earlier rulebook has declared.
    fn is_in_value(&self, value: &Json, field: Option<&Field>, language: &Language) -> bool {
        let is_in = |text: &str| self.is_in_text(text, field, language);
        match value {
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {
                value.text().is_some_and(is_in)
            }
            Json::Array(lines) => lines
                .iter()
                .any(|line| self.is_in_value(line, field, language)),
            Json::Object(_) if field.is_some_and(|field| field.kind == Kind::Document) => {
                value.get("name").and_then(Json::text).is_some_and(is_in)
            }
            Json::Object(values) => {
                let declared = field.map(Field::columns).unwrap_or_default();
                values
                    .iter()
                    .any(|(name, value)| self.is_in_value(value, named(declared, name), language))
            }
        }
    }

    fn is_in_text(&self, text: &str, field: Option<&Field>, language: &Language) -> bool {
        match (self, field) {
            (Self::Shown(word), Some(field)) => language.notation.shows(field, text, word),
            (Self::Shown(word), None) => word.is_in(text),
            (Self::Stored(word), _) => language.fold(text).contains(word),
        }
    }
}

fn named<'f>(declared: &'f [Field], name: &str) -> Option<&'f Field> {
    declared.iter().find(|field| field.name == name)
}
