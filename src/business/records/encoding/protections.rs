//! What members must know about a declared space, beyond its settings and rules, so that only what
//! the rulebook allows can happen to its records. Rulebooks declare it from format 7.

use consortium_application::read::Cursor;

use super::declared_fields::count;
use super::finished::FinishedWhen;
use super::form::{FormError, copy, read_flag, read_name, read_some, write_name};
use super::space::PREFIX;

/// The protection of one declared space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Protection {
    /// Whether no company but its owner writes, holds or relies on its records. Only then does a
    /// vote on the owner's data remove them.
    pub is_own: bool,
    /// Whether its owner may erase its values. The pieces of documents are always stored so that
    /// they could be erased, so for them only this decides.
    pub is_erasable: bool,
    /// The groups of its private fields.
    pub groups: Vec<DeclaredGroup>,
    /// When a record can be closed, and no longer needs others to stay open.
    pub finished: Option<FinishedWhen>,
}

/// Private fields that have the same readers. Members never see their values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredGroup {
    /// The name under which a record refers to the group's part, such as `buyer,seller`.
    pub name: String,
    /// The name of each field, and whether it is fixed.
    pub fields: Vec<(String, bool)>,
}

impl DeclaredGroup {
    /// Returns the fields and the companies that name its readers.
    pub(crate) fn readers(&self) -> impl Iterator<Item = &str> {
        let readers = self.name.strip_suffix(",erasable");
        readers.unwrap_or(&self.name).split(',')
    }

    pub(crate) fn is_erasable(&self) -> bool {
        self.name.ends_with(",erasable")
    }

    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.iter().any(|(name, _)| name == field)
    }
}

impl Protection {
    pub(crate) fn group(&self, name: &str) -> Option<&DeclaredGroup> {
        self.groups.iter().find(|group| group.name == name)
    }

    pub(crate) fn erasable_fields(&self) -> impl Iterator<Item = &String> {
        let groups = self.groups.iter().filter(|group| group.is_erasable());
        groups.flat_map(|group| &group.fields).map(|(name, _)| name)
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        out.extend([u8::from(self.is_own), u8::from(self.is_erasable)]);
        out.push(count(self.groups.len())?);
        for group in &self.groups {
            PREFIX.write(group.name.as_bytes(), out)?;
            out.push(count(group.fields.len())?);
            for (name, is_fixed) in &group.fields {
                count(name.len())?;
                write_name(name, out);
                out.push(u8::from(*is_fixed));
            }
        }

        out.push(u8::from(self.finished.is_some()));
        if let Some(finished) = &self.finished {
            finished.write(out)?;
        }
        Ok(())
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let is_own = read_flag(cursor)?;
        let is_erasable = read_flag(cursor)?;

        let mut groups = Vec::new();
        for _ in 0..cursor.u8()? {
            let name = String::from_utf8(copy(cursor, PREFIX)?.to_vec());
            let name = name.or(Err(FormError::Rule("a group's name must be UTF-8 text")))?;

            let mut fields = Vec::new();
            for _ in 0..cursor.u8()? {
                fields.push((read_name(cursor)?.to_owned(), read_flag(cursor)?));
            }
            groups.push(DeclaredGroup { name, fields });
        }

        Ok(Self {
            is_own,
            is_erasable,
            groups,
            finished: read_some(cursor, FinishedWhen::read)?,
        })
    }
}
