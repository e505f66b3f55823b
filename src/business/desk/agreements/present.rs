//! Finds the present state of the records that an agreement changes.
//!
//! A decision is bound to this state, so it must be current. It comes from the desk's copy if that
//! has the whole space, and otherwise from the members.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_client::entries::{Content, Entry, Hidden, HiddenField};
use consortium_records::Agreement;
use futures_util::future::try_join_all;

use super::case::Case;
use crate::desk::Desk;
use crate::mirror::row::Row;
use crate::problem::{Problem, unless_refused};
use crate::spaces::ActiveRulebook;

pub(super) const READS_AT_ONCE: usize = 16;

/// The latest write of a record. The default stands for a record that does not exist.
#[derive(Default)]
pub(super) struct Present {
    pub(super) height: u64,
    time_us: u64,
    pub(super) fields: Option<Bytes>,
    /// The fields that may have a value which the desk cannot see.
    pub(super) hidden_fields: Vec<HiddenField>,
}

impl Present {
    fn of(row: &Row) -> Self {
        let mut hidden_fields = row.hidden_fields.clone();
        hidden_fields.retain(|field| field.reason != Hidden::Forgotten);

        Self {
            height: row.height.unwrap_or_default(),
            time_us: row.changed_at_us().unwrap_or_default(),
            fields: row.fields().map(|fields| fields.to_string().into()),
            hidden_fields,
        }
    }

    /// Returns whether the record was written after `case` was proposed.
    pub(super) fn is_newer_than(&self, case: &Case) -> bool {
        let proposer = &case.sealed.proposer;
        match &case.draft {
            // A draft has no block, and its time is rounded down.
            Some(draft) => self.time_us / 1_000_000 > draft.created_s,
            // The time comes first, because heights start again on a successor ledger.
            None => (self.time_us, self.height) > (proposer.time_us, proposer.height),
        }
    }
}

impl Desk {
    /// Returns the state of every record that the decrypted `agreement` changes.
    pub(super) async fn present_records(
        &self,
        agreement: &Agreement,
        rulebook: &ActiveRulebook,
    ) -> Result<BTreeMap<Bytes, Present>, Problem> {
        let current = self.current().await?;

        let mut records = BTreeMap::new();
        let mut unknown = Vec::new();
        for (key, _) in &agreement.outline().changes {
            if self.mirror.covers(current, key) {
                let found = self.mirror.last_known_row(key).map(|row| Present::of(&row));
                records.insert(key.clone(), found.unwrap_or_default());
            } else {
                unknown.push(key.clone());
            }
        }

        for keys in unknown.chunks(READS_AT_ONCE) {
            let mut reads = Vec::new();
            for key in keys {
                reads.push(self.read_present(key, rulebook));
            }
            let found = try_join_all(reads).await?;
            records.extend(keys.iter().cloned().zip(found));
        }
        Ok(records)
    }

    /// Reads a record from the members, and returns `None` if it is missing or unreadable.
    pub(crate) async fn read_existing(&self, key: &[u8]) -> Result<Option<Entry>, Problem> {
        // A key that the desk can never read must not keep people from rejecting the terms.
        let entry = unless_refused(self.read_current(key).await)?;
        Ok(entry.filter(|entry| entry.content != Content::Absent))
    }

    async fn read_present(
        &self,
        key: &[u8],
        rulebook: &ActiveRulebook,
    ) -> Result<Present, Problem> {
        let Some(entry) = self.read_existing(key).await? else {
            return Ok(Present::default());
        };

        Ok(match rulebook.space_of(key) {
            Some(space) => Present::of(&Row::of(entry, space)),
            None => Present {
                height: entry.height.map_or(0, |height| height.0),
                time_us: entry.time_us.unwrap_or_default(),
                fields: None,
                hidden_fields: Vec::new(),
            },
        })
    }
}
