//! The condition under which a record no longer has to change, which closings depend on.
//!
//! `docs/reference/records.md` specifies the encoding.

use consortium_application::read::Cursor;

use super::declared_fields::count;
use super::fields::{fields_of, string_in};
use super::form::{FormError, read_name, write_name};

/// Says when the records of one space are finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedWhen {
    /// Each of these fields must have one of the values beside it, which are JSON texts.
    pub fields: Vec<(String, Vec<String>)>,
}

impl FinishedWhen {
    /// Returns whether `record` is finished. A value that is not a record never is.
    pub(crate) fn is_met_by(&self, record: &[u8]) -> bool {
        let Some(present) = fields_of(record) else {
            return false;
        };

        self.fields.iter().all(|(name, values)| {
            let field = present.iter().find(|field| field.name == *name);
            field.is_some_and(|field| values.iter().any(|wanted| is_same(field.value, wanted)))
        })
    }

    /// Returns the work of [`FinishedWhen::is_met_by`] for a record of this size.
    pub(crate) fn work(&self, record_bytes: usize) -> u64 {
        let values = self.fields.iter().flat_map(|(_, values)| values);
        let bytes: usize = values.map(String::len).sum();
        (bytes + record_bytes) as u64
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        out.push(count(self.fields.len())?);
        for (name, values) in &self.fields {
            out.push(count(values.len())?);
            for text in std::iter::once(name).chain(values) {
                count(text.len())?;
                write_name(text, out);
            }
        }
        Ok(())
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let mut fields = Vec::new();
        for _ in 0..cursor.u8()? {
            let value_count = cursor.u8()?;
            let name = read_name(cursor)?.to_owned();
            let mut values = Vec::new();
            for _ in 0..value_count {
                values.push(read_name(cursor)?.to_owned());
            }
            fields.push((name, values));
        }
        Ok(Self { fields })
    }
}

/// Compares two JSON texts. A writer may have escaped a string in its own way, which takes at most
/// six bytes for each.
fn is_same(value: &str, wanted: &str) -> bool {
    if value == wanted {
        return true;
    }
    value.len() <= 6 * wanted.len()
        && string_in(value).is_some_and(|text| string_in(wanted) == Some(text))
}
