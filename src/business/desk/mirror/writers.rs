//! Charges the memory of a table to the companies that have written its rows.
//!
//! A full table leaves out rows of its largest writer, so one partner cannot push out the records
//! of the others. The values that all those rows have in common are kept, so that a list which
//! asks for another party is still known to be complete.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_sheets::Json;

use super::row::{Row, is_short};

#[derive(Default)]
pub(super) struct Writers {
    shares: BTreeMap<String, Share>,
    /// For each writer of rows that were left out, an object with the values that all of them have.
    pub(super) left_out: BTreeMap<String, Json>,
}

#[derive(Default)]
struct Share {
    bytes: usize,
    keys: BTreeSet<Bytes>,
}

impl Writers {
    pub(super) fn bytes(&self) -> usize {
        self.shares.values().map(|share| share.bytes).sum()
    }

    pub(super) fn add(&mut self, row: &Row) {
        let share = self.shares.entry(row.writer().to_owned()).or_default();
        share.bytes += row.bytes();
        share.keys.insert(row.key.clone());
    }

    pub(super) fn remove(&mut self, row: &Row) {
        let share = self.shares.get_mut(row.writer());
        let share = share.expect("a stored row should have been added");
        share.bytes -= row.bytes();
        share.keys.remove(&row.key);
    }

    /// Returns the key of the row that must give way if the table is too large.
    pub(super) fn next_to_leave(&self) -> Option<&Bytes> {
        let largest = self.shares.values().max_by_key(|share| share.bytes)?;
        largest.keys.last()
    }

    pub(super) fn note_left_out(&mut self, row: &Row) {
        // No erasure would reach a value that is kept here.
        let mut common = Vec::new();
        if let Some(outline) = row.outline()
            && !row.has_erasable_value
        {
            let short = outline.fields().iter().filter(|(_, value)| is_short(value));
            common.extend(short.cloned());
        }

        if let Some(earlier) = self.left_out.get(row.writer()) {
            common.retain(|(name, value)| earlier.get(name) == Some(value));
        }
        self.left_out
            .insert(row.writer().to_owned(), Json::Object(common));
    }
}
