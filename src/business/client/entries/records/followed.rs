//! Opens the records that a follower has received together, each with a result of its own.
//!
//! Verified changes bring the parts that their transactions carry. A part is written once, and a
//! reference can be introduced only together with its part. The transaction thus has the same
//! envelope, signing key and block as a read of the part would prove.
//!
//! Invariants:
//! - A carried part counts only if it decrypts under its own key. In every other case the members
//!   are asked, so that a follower reports what a direct read does. Enforced by `open_carried`.

use bytes::Bytes;

use super::may_have_parts;
use super::open::{Opening, stored_value};
use super::versions::Version;
use crate::entries::{Content, Entries, Entry, Error, StoredForm};
use crate::feed::Change;

/// The records of some changes or of a page, which share the requests for their parts.
pub struct FollowedRecords<'a> {
    entries: &'a Entries,
    opening: Opening,
}

impl<'a> FollowedRecords<'a> {
    /// Prepares to open `changes`. The `entries` must already include their blocks.
    #[crate::compiled_once]
    pub async fn of(entries: &'a Entries, changes: &[&Change]) -> Self {
        let mut opening = Opening::new(entries);
        let mut records = Vec::new();
        for change in changes {
            let key = &change.stored_key;
            if let Some(value) = &change.value
                && entries.opens_records()
                && may_have_parts(key, value)
            {
                records.push((key, value));
                opening.versions.supply_number(change);
                for (part_key, envelope) in &change.parts {
                    let mut part = Entry::new(part_key.clone(), Content::Value(envelope.clone()));
                    part.set_write(change);
                    opening.carried.insert(part_key.clone(), part);
                    opening.carriers.insert(part_key.clone(), value.clone());
                }
            }
        }

        let histories = &opening.ledger.reader.histories;
        histories.expect_writes(records.iter().map(|(key, _)| *key));

        // This only saves requests. A record that needs one of them reports its failure.
        Box::pin(opening.read_ahead(&records)).await.ok();
        Self { entries, opening }
    }

    /// Prepares to open the `listed` versions. The `entries` must already include their page.
    #[crate::compiled_once]
    pub async fn of_page(entries: &'a Entries, listed: &[consortium_records::Entry]) -> Self {
        let mut records = Vec::new();
        for item in listed {
            if let Some(version) = &item.version
                && let Some(value) = &version.value
                && entries.opens_records()
                && may_have_parts(&item.key, value)
            {
                let entry = Entry::new(item.key.clone(), Content::Value(value.clone()));
                records.push(entry.written_as(version));
            }
        }

        // This only saves requests. A record that needs one of them reports its failure.
        let opening = Opening::new(entries);
        let records = Vec::from_iter(&records);
        Box::pin(opening.prepare(&records)).await.ok();
        Self { entries, opening }
    }

    /// Like [`Entries::open_record`], for the entry of one of these records.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::read`].
    pub async fn open(&self, entry: &mut Entry) -> Result<(), Error> {
        let is_record =
            matches!(&entry.content, Content::Value(value) if may_have_parts(&entry.key, value));
        if !is_record || !self.entries.opens_records() {
            return Ok(());
        }
        Box::pin(self.opening.open_entry(entry)).await
    }
}

impl Opening {
    /// Returns whether the transaction that wrote `version` has carried one of its parts.
    pub(super) fn has_carried_part(&self, version: &Version) -> bool {
        let entry = &version.entry;
        let references = version
            .record
            .iter()
            .flat_map(|record| record.references.values());
        references
            .map(|reference| reference.key(&entry.key))
            .any(|key| {
                self.carried.get(&key).is_some_and(|part| {
                    part.height == entry.height
                        && part.signers == entry.signers
                        && self.carriers.get(&key) == stored_value(entry)
                })
            })
    }

    /// Returns the part at `key`, if a transaction carries it and it opens.
    pub(super) async fn open_carried(&self, key: &Bytes) -> Result<Option<Entry>, Error> {
        let Some(part) = self.carried.get(key) else {
            return Ok(None);
        };
        let (Content::Value(envelope), Some(height)) = (&part.content, part.height) else {
            return Ok(None);
        };
        if StoredForm::of(key, envelope) == StoredForm::Plain {
            return Ok(None);
        }

        let opened = self.ledger.open(key, envelope, part.client, height).await?;
        if opened.key != *key || !matches!(opened.content, Content::Value(_) | Content::Withheld) {
            return Ok(None);
        }
        Ok(Some(Entry {
            content: opened.content,
            ..part.clone()
        }))
    }
}
