//! Iterates over the application's entries in the local database, for loading them at startup.
//!
//! Only a few rows are in memory at a time, and the iteration can be cancelled.

use std::io;

use bytes::Bytes;
use consortium_application::{SavedEntries, SavedEntry};
use consortium_storage::{TableError, Tables};

use super::sorted_run::Merged;
use super::state_runs;

/// The number of entries between two checks for cancellation.
const STRETCH: u64 = 4096;
/// The error text for a cancelled read.
pub const UNREAD: &str = "reading the local database was cancelled";

/// An iterator over the application's live entries, in key order.
pub struct ApplicationEntries<'a> {
    tables: &'a dyn Tables,
    should_continue: &'a dyn Fn() -> bool,
    entries: Merged,
    read: u64,
}

impl<'a> ApplicationEntries<'a> {
    /// Creates the iterator, which yields an error once `should_continue` returns false.
    pub fn new(
        tables: &'a dyn Tables,
        should_continue: &'a dyn Fn() -> bool,
    ) -> Result<Self, TableError> {
        Ok(Self {
            tables,
            should_continue,
            entries: state_runs::entries(tables)?,
            read: 0,
        })
    }

    /// Returns the number of bytes read so far, including obsolete entries.
    pub fn read_bytes(&self) -> u64 {
        self.entries.passed_bytes()
    }
}

impl SavedEntries for ApplicationEntries<'_> {
    fn next_entry(&mut self) -> io::Result<Option<SavedEntry<'_>>> {
        let should_continue = self.should_continue;
        if self.read.is_multiple_of(STRETCH) && !should_continue() {
            return Err(io::Error::other(UNREAD));
        }

        self.read += 1;
        self.entries.next(self.tables).map_err(io::Error::other)
    }
}

impl Iterator for ApplicationEntries<'_> {
    type Item = io::Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.next_entry().transpose()? {
                Err(error) => return Some(Err(error)),
                Ok((_, None)) => {} // a tombstone
                Ok((key, Some(value))) => {
                    // The application keeps the key and the value for a long time, so use one
                    // allocation for both.
                    let mut both = Bytes::from([key, value].concat());
                    let value = both.split_off(key.len());
                    return Some(Ok((both, value)));
                }
            }
        }
    }
}
