//! Refuses rows whose keys would publish a private field.
//!
//! Keys are public, and the members see them in every request. A wrong `--key-column` would reveal
//! a private field of a whole file, and nothing could undo that.

use bytes::Bytes;
use consortium_rulebook::Space;
use consortium_sheets::means;

use super::{Error, Judge};

impl Judge {
    /// Fails if a key column is a private field of `space`, or was one until it was removed.
    pub async fn check_key_columns(
        &self,
        space: &Space,
        key_columns: &[String],
    ) -> Result<(), Error> {
        let private_columns = PrivateColumns::among(key_columns, self).await?;
        private_columns.refuse(&space.prefix, space)
    }
}

/// The key columns that any rulebook has declared as private fields, each with the prefix of its
/// space. The rulebook in effect may have neither the field nor the space.
pub(super) struct PrivateColumns(Vec<(Bytes, String)>);

impl PrivateColumns {
    pub(super) async fn among(key_columns: &[String], judge: &Judge) -> Result<Self, Error> {
        if judge.rulebook.is_none() {
            return Ok(Self(Vec::new()));
        }

        let mut fields = Vec::from_iter(judge.entries.fields_ever_private().await?);
        fields.retain(|(_, field)| key_columns.iter().any(|column| means(column, field)));
        Ok(Self(fields))
    }

    /// Fails if a column is private under a prefix of `key`, unless the key's `own` space now
    /// declares it as an ordinary field.
    pub(super) fn refuse(&self, key: &[u8], own: &Space) -> Result<(), Error> {
        for (prefix, name) in &self.0 {
            let mut declared = own.fields.iter();
            let is_ordinary = declared.any(|field| field.name == *name && !field.is_private());
            if key.starts_with(prefix) && !is_ordinary {
                let field = name.clone();
                return Err(Error::PrivateKey { field });
            }
        }
        Ok(())
    }
}
