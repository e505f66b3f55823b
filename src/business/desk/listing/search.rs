//! Finds the words of a search in what a record shows.
//!
//! A person types what the page shows, such as `£23,040.38` or `6 Jun 2027`. Each word is therefore
//! also read as a number and as a date, once, which is cheaper than formatting every value.

use consortium_rulebook::{Field, Kind};

use super::column::Column;
use super::language::Language;
use crate::access::view::Visible;
use crate::decimal::Decimal;
use crate::json::Json;

pub(super) struct Word {
    folded: String,
    number: Option<Number>,
    /// What a stored date must contain, such as `-06-` for June.
    date_part: Option<String>,
}

struct Number {
    digits: String,
    value: Decimal,
}

impl Word {
    /// Returns the words of `search`. A date counts as one word, although it can have spaces.
    pub(super) fn all_in(search: &str, language: &Language<'_>) -> Vec<Self> {
        let whole = Self::new(search.trim(), language);
        if whole.date_part.is_some() {
            return vec![whole];
        }
        let words = search.split_whitespace();
        words.map(|word| Self::new(word, language)).collect()
    }

    fn new(text: &str, language: &Language<'_>) -> Self {
        let mut word = Self {
            folded: language.fold(text).into_owned(),
            number: None,
            date_part: None,
        };
        let Some(conventions) = language.conventions() else {
            return word;
        };

        let is_unit = |sign: char| matches!(sign, '%' | '$' | '¢'..='¥' | '₠'..='₿');
        if let Some(digits) = conventions.read_number(&text.replace(is_unit, ""))
            && let Some(value) = Decimal::parse(&digits)
        {
            word.number = Some(Number { digits, value });
        }
        word.date_part = match conventions.read_month(text) {
            Some(month) => Some(format!("-{month:02}-")),
            None => conventions.read_day(text),
        };
        word
    }

    /// Returns whether `row`, whose space has the `declared` fields, shows this word.
    pub(super) fn is_in(
        &self,
        row: Visible<'_>,
        declared: &[Field],
        language: &Language<'_>,
    ) -> bool {
        let whole_value = row.text().map(|text| String::from_utf8_lossy(text));
        let mut texts = Column::Key.text(row).into_iter().chain(whole_value);
        texts.any(|text| self.is_in_text(&text, language))
            || row
                .fields()
                .any(|(name, value)| self.is_in_value(value, named(declared, name), language))
    }

    /// `field` is `None` for a value that only an earlier rulebook has declared.
    fn is_in_value(&self, value: &Json, field: Option<&Field>, language: &Language<'_>) -> bool {
        let kind = field.map(|field| &field.kind);
        match value {
            Json::Null => false,
            Json::Bool(truth) => self.is_in_text(&truth.to_string(), language),
            Json::Number(digits) => self.is_in_text(digits, language) || self.is_in_number(digits),
            Json::String(text) => {
                if let (Some(Kind::Date | Kind::Time), Some(part)) = (kind, &self.date_part) {
                    return text.contains(part);
                }
                let shown = field.map_or(&**text, |field| language.label(field, text));
                self.is_in_text(shown, language)
            }
            Json::Array(lines) => lines
                .iter()
                .any(|line| self.is_in_value(line, field, language)),
            Json::Object(_) if kind == Some(&Kind::Document) => {
                let name = value.get("name").and_then(Json::text);
                name.is_some_and(|name| self.is_in_text(name, language))
            }
            Json::Object(values) => {
                let declared: &[Field] = if let Some(Kind::Lines(inner)) = kind {
                    inner
                } else {
                    &[]
                };
                values
                    .iter()
                    .any(|(name, value)| self.is_in_value(value, named(declared, name), language))
            }
        }
    }

    fn is_in_text(&self, text: &str, language: &Language<'_>) -> bool {
        language.fold(text).contains(&self.folded)
    }

    fn is_in_number(&self, digits: &str) -> bool {
        let Some(number) = &self.number else {
            return false;
        };

        // The page adds zeros, so 750 is shown as 750.00.
        digits.contains(&number.digits)
            || Decimal::parse(digits).map(Decimal::sort_key) == Some(number.value.sort_key())
    }
}

fn named<'f>(declared: &'f [Field], name: &str) -> Option<&'f Field> {
    declared.iter().find(|field| field.name == name)
}
