//! Refuses rows whose keys would publish a private field.
//!
//! Keys are public, and so is a row that misses the space whose rulebook encrypts its fields. A
//! wrong `--key-column` or `--prefix` would do that to a whole file, and nothing could undo it.

use bytes::Bytes;
use consortium_rulebook::{Field, Rulebook, Space};
use consortium_sheets::{Entry, means};

use super::private::fields_of;
use super::{Error, Existing, Judge, Options};

/// A prefix that differs from another in more adjacent letters than this is not a typing error.
const MISTYPED_LETTERS_MAX: usize = 2;

/// Returns the prefix of a space with a key template that `prefix` resembles, unless `prefix` lies
/// in a space of the rulebook.
#[doc(hidden)]
pub fn similar_prefix(rulebook: &Rulebook, prefix: &str) -> Option<String> {
    if rulebook.space_of(prefix.as_bytes()).is_some() {
        return None;
    }

    let distance = |space: &Space| differing_letters(prefix.as_bytes(), &space.prefix);
    let with_keys = rulebook.spaces().iter().filter(|space| space.key.is_some());
    let nearest = with_keys.min_by_key(|space| distance(space))?;
    if distance(nearest) > MISTYPED_LETTERS_MAX {
        return None;
    }
    Some(String::from_utf8_lossy(&nearest.prefix).into_owned())
}

/// Returns the length of the longer text without the start and the end that both have in common.
fn differing_letters(one: &[u8], other: &[u8]) -> usize {
    let is_equal = |(left, right): &(&u8, &u8)| left.eq_ignore_ascii_case(right);
    let start = one.iter().zip(other).take_while(is_equal).count();
    let from_end = one[start..].iter().rev().zip(other[start..].iter().rev());
    one.len().max(other.len()) - start - from_end.take_while(is_equal).count()
}

/// Checks the rows of one file.
pub(super) struct Slips<'a> {
    rulebook: Option<&'a Rulebook>,
    key_columns: Vec<String>,
    options: Options,
    private_columns: PrivateColumns,
    /// The name of the space and the columns of the last row, which the next one usually shares.
    passed: Option<(Option<&'a str>, Vec<String>)>,
}

impl<'a> Slips<'a> {
    pub(super) async fn new(judge: &'a Judge, key_columns: Vec<String>) -> Result<Self, Error> {
        Ok(Self {
            rulebook: judge.rulebook.as_ref(),
            private_columns: PrivateColumns::among(&key_columns, judge).await?,
            key_columns,
            options: judge.options,
            passed: None,
        })
    }

    pub(super) fn check(&mut self, row: &Entry) -> Result<(), Error> {
        let Some(rulebook) = self.rulebook else {
            return Ok(());
        };
        let own = rulebook.space_of(&row.key);
        self.private_columns.refuse(&row.key, own)?;
        if !rulebook.spaces().iter().any(Space::has_private_fields) {
            return Ok(());
        }

        let columns = Vec::from_iter(fields_of(&row.value).unwrap_or_default().into_keys());
        let shape = (own.map(|space| space.name.as_str()), columns);
        if self.passed.as_ref() == Some(&shape) {
            return Ok(());
        }

        for space in rulebook.spaces() {
            if !self.options.allows_near_misses
                && let Some(field) = self.published_field(space, own, &shape.1)
            {
                return Err(Error::OutsideSpace {
                    line: row.line,
                    field: field.name.clone(),
                    prefix: String::from_utf8_lossy(&space.prefix).into_owned(),
                });
            }
        }
        self.passed = Some(shape);
        Ok(())
    }

    /// Returns a private field of `space` that a row with these `columns` would publish in its
    /// `own` space, if the row looks like a record of `space`.
    fn published_field(
        &self,
        space: &'a Space,
        own: Option<&Space>,
        columns: &[String],
    ) -> Option<&'a Field> {
        let is_in_row =
            |field: &Field| has_column(columns, field) || has_column(&self.key_columns, field);
        // The own space decides who reads a field that it declares, such as a vessel's name.
        let is_declared = |field: &Field| {
            let mut declared = own.into_iter().flat_map(|own| &own.fields);
            declared.any(|other| means(&other.name, &field.name))
        };
        let field = private_fields(space).find(|field| is_in_row(field) && !is_declared(field))?;

        let is_required = |field: &&Field| {
            !field.is_private() && !field.is_optional && field.derivation.is_none()
        };
        let required = Vec::from_iter(space.fields.iter().filter(is_required));
        let has_required = required.iter().copied().all(is_in_row);
        let is_key = |column: &str| self.key_columns.iter().any(|key| means(key, column));
        let values = Vec::from_iter(columns.iter().filter(|column| !is_key(column)));
        let has_no_others = values
            .iter()
            .all(|column| space.fields.iter().any(|field| means(column, &field.name)));

        // One common name, such as `price`, says nothing unless the space would take such a row.
        if !has_required
            && values.len() == 1
            && !has_column(&self.key_columns, field)
            && self.options.existing != Existing::Update
        {
            return None;
        }

        // A row that fits the declared fields of its own space is more likely to be meant for it.
        let is_alike = if own.is_some_and(|own| !own.fields.is_empty()) {
            has_required && has_no_others
        } else {
            has_required && !required.is_empty() || has_no_others
        };
        is_alike.then_some(field)
    }
}

impl Judge {
    /// Fails if a key column is a private field of `space`, or was one until it was removed.
    pub async fn check_key_columns(
        &self,
        space: &Space,
        key_columns: &[String],
    ) -> Result<(), Error> {
        let private_columns = PrivateColumns::among(key_columns, self).await?;
        private_columns.refuse(&space.prefix, Some(space))
    }
}

/// The key columns that any rulebook has declared as private fields, each with the prefix of its
/// space. The rulebook in effect may have neither the field nor the space.
struct PrivateColumns(Vec<(Bytes, String)>);

impl PrivateColumns {
    async fn among(key_columns: &[String], judge: &Judge) -> Result<Self, Error> {
        if judge.rulebook.is_none() {
            return Ok(Self(Vec::new()));
        }

        let mut fields = Vec::from_iter(judge.entries.fields_ever_private().await?);
        fields.retain(|(_, field)| key_columns.iter().any(|column| means(column, field)));
        Ok(Self(fields))
    }

    /// Fails if a column is private under a prefix of `key`, unless the key's `own` space now
    /// declares it as an ordinary field.
    fn refuse(&self, key: &[u8], own: Option<&Space>) -> Result<(), Error> {
        for (prefix, name) in &self.0 {
            let mut declared = own.into_iter().flat_map(|space| &space.fields);
            let is_ordinary = declared.any(|field| field.name == *name && !field.is_private());
            if key.starts_with(prefix) && !is_ordinary {
                let field = name.clone();
                return Err(Error::PrivateKey { field });
            }
        }
        Ok(())
    }
}

fn private_fields(space: &Space) -> impl Iterator<Item = &Field> {
    space.fields.iter().filter(|field| field.is_private())
}

fn has_column(columns: &[String], field: &Field) -> bool {
    columns.iter().any(|column| means(column, &field.name))
}

#[cfg(test)]
mod tests {
    use super::differing_letters;

    #[test]
    fn a_mistyped_prefix_differs_in_few_letters() {
        for (typed, expected) in [("work/", 1), ("Works/", 0), ("wroks/", 2), ("usage/", 5)] {
            let letters = differing_letters(typed.as_bytes(), b"works/");
            assert_eq!(letters, expected, "{typed}");
        }
    }
}
