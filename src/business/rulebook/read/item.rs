//! Walks a TOML document in the order of the file, and reports errors with their position.

use consortium_rules::{RuleSet, add_entry, is_deceptive};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use crate::error::{Error, suggestion};

/// A value with the key that it was found under. The elements of a list have the list's key.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    text: &'a str,
    key: &'a Spanned<DeString<'a>>,
    value: &'a Spanned<DeValue<'a>>,
}

/// The entries of a table, in the order of the file.
pub(super) struct Table<'a>(pub(super) Vec<Item<'a>>);

impl<'a> Table<'a> {
    pub(super) fn new(text: &'a str, table: &'a DeTable<'a>) -> Self {
        let mut items = Vec::from_iter(table.iter().map(|(key, value)| Item { text, key, value }));
        items.sort_by_key(|item| item.key.span().start);
        Self(items)
    }

    /// Checks that the table has only `known` keys.
    pub(super) fn only(self, known: &[&str]) -> Result<Self, Error> {
        let Some(item) = self.0.iter().find(|item| !known.contains(&item.name())) else {
            return Ok(self);
        };

        let advice = suggestion(item.name(), known.iter().copied());
        Err(item.key_error(&format!("unknown setting '{}': {advice}", item.name())))
    }

    pub(super) fn get(&self, name: &str) -> Option<Item<'a>> {
        self.0.iter().find(|item| item.name() == name).copied()
    }

    /// Reads the entry `name` with `read`, if the table has it.
    pub(super) fn read<T>(
        &self,
        name: &str,
        read: impl FnOnce(Item<'a>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.get(name).map(read).transpose()
    }

    /// Reads a truth value that is false by default.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.read(name, Item::boolean)?.unwrap_or(false))
    }

    /// Returns the entries of the table `name`, or none if it is absent.
    pub(super) fn entries(&self, name: &str) -> Result<Vec<Item<'a>>, Error> {
        let table = self.read(name, Item::table)?;
        Ok(table.map_or_else(Vec::new, |table| table.0))
    }
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        self.key.get_ref()
    }

    pub(super) fn value(self) -> &'a DeValue<'a> {
        self.value.get_ref()
    }

    /// Returns the line on which the value begins.
    pub(super) fn line(self) -> usize {
        self.error("").line
    }

    /// Returns an error at the value.
    pub(super) fn error(self, message: &str) -> Error {
        Error::at(self.text, self.value.span().start, message)
    }

    /// Returns an error at the key.
    pub(super) fn key_error(self, message: &str) -> Error {
        Error::at(self.text, self.key.span().start, message)
    }

    /// Returns the error that the value is not `expected`.
    pub(super) fn must_be(self, expected: &str) -> Error {
        self.error(&format!("{} must be {expected}", self.name()))
    }

    pub(super) fn string(self) -> Result<&'a str, Error> {
        let string = self.value().as_str();
        string.ok_or_else(|| self.must_be("text in quotes"))
    }

    /// Reads a string that is safe to print. An escape could otherwise put anything into it.
    pub(super) fn printable(self) -> Result<&'a str, Error> {
        let string = self.string()?;
        if string.contains(is_deceptive) {
            return Err(self.must_be("text without control characters or line breaks"));
        }
        Ok(string)
    }

    /// Reads text for people, and joins its lines into one.
    pub(super) fn prose(self) -> Result<String, Error> {
        let line = Vec::from_iter(self.string()?.split_ascii_whitespace()).join(" ");
        if line.contains(is_deceptive) {
            return Err(self.must_be("text without control characters"));
        }
        Ok(line)
    }

    pub(super) fn boolean(self) -> Result<bool, Error> {
        let boolean = self.value().as_bool();
        boolean.ok_or_else(|| self.must_be("true or false, without quotes"))
    }

    /// Reads a whole number from `min` to `max`.
    pub(super) fn integer<T: TryFrom<i64>>(self, min: i64, max: i64) -> Result<T, Error> {
        let written = self.value().as_integer();
        written
            .and_then(|number| i64::from_str_radix(number.as_str(), number.radix()).ok())
            .filter(|number| (min..=max).contains(number))
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| self.must_be(&format!("a whole number from {min} to {max}")))
    }

    pub(super) fn list(self) -> Result<Vec<Self>, Error> {
        let Some(values) = self.value().as_array() else {
            return Err(self.must_be("a list in square brackets"));
        };
        Ok(values.iter().map(|value| Self { value, ..self }).collect())
    }

    pub(super) fn table(self) -> Result<Table<'a>, Error> {
        let table = self.value().as_table();
        let table = table.ok_or_else(|| self.must_be("a table"))?;
        Ok(Table::new(self.text, table))
    }

    /// Compiles the entry `"message" = 'expression'`, and appends it to `set`.
    pub(super) fn add_rule_to(self, set: &mut RuleSet) -> Result<(), Error> {
        add_entry(set, self.text, self.key, self.value).map_err(Error::of_rule)
    }
}
