//! The total with which members count the records that refer to a record, so that they can refuse
//! its deletion.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::read::Cursor;
use serde_json::value::RawValue;

use super::declared_fields::count;
use super::fields::{Field, fields_of, string_in};
use super::form::{FormError, copy, read_name, write_name};
use super::space::PREFIX;
use super::total_keys::GROUP_BYTES_MAX;

/// The group that has an entry if records were closed before the count began. No reference names
/// it, because it is not UTF-8.
pub(crate) const UNCOUNTED: &[u8] = b"\xff";

/// A field whose text names a record of another space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The prefix of the space that it refers to.
    pub target: Bytes,
    /// Its name, or `LINES.FIELD` if it is a field of a line.
    pub path: String,
}

/// Returns the group in which the references to the record `name` are counted. Names that are too
/// long for a key share a group, which can only refuse a deletion too many.
pub(crate) fn group_of(name: &[u8]) -> &[u8] {
    &name[..name.len().min(GROUP_BYTES_MAX)]
}

impl Reference {
    /// Returns the groups of the records that a record with these `fields` refers to.
    pub(crate) fn groups(&self, fields: &[Field<'_>]) -> BTreeSet<Vec<u8>> {
        let Some((lines, column)) = self.path.split_once('.') else {
            return group_in(fields, &self.path).into_iter().collect();
        };

        let lines = fields.iter().find(|field| field.name == lines);
        let lines =
            lines.and_then(|lines| serde_json::from_str::<Vec<&RawValue>>(lines.value).ok());
        let mut groups = BTreeSet::new();
        for line in lines.unwrap_or_default() {
            let fields = fields_of(line.get().as_bytes()).unwrap_or_default();
            groups.extend(group_in(&fields, column));
        }
        groups
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        PREFIX.write(&self.target, out)?;
        count(self.path.len())?;
        write_name(&self.path, out);
        Ok(())
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            target: copy(cursor, PREFIX)?,
            path: read_name(cursor)?.to_owned(),
        })
    }
}

fn group_in(fields: &[Field<'_>], name: &str) -> Option<Vec<u8>> {
    let field = fields.iter().find(|field| field.name == name)?;
    Some(group_of(string_in(field.value)?.as_bytes()).to_vec())
}
