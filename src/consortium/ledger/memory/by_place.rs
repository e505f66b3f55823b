//! Sorts remembered transactions by their index in the receipt log, which is their order in a
//! snapshot.
//!
//! Insertion is fastest if the input is nearly sorted.

use std::collections::BTreeMap;
use std::mem;

use super::entry::{Common, Entry};
use crate::contract::Executed;
use crate::ledger::Name;

/// The number of consecutive receipt indexes that share one vector.
const RUN: u64 = 64;

/// Remembered transactions in packed form, ordered by receipt index.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct ByPlace {
    /// Sorted runs that each cover [`RUN`] indexes. A `BTreeMap` of single entries would need about
    /// twice the memory.
    runs: BTreeMap<u64, Vec<Entry>>,
    common: Common,
}

impl ByPlace {
    /// Inserts a transaction, replacing any with the same receipt index.
    pub fn put(&mut self, name: &Name, executed: &Executed) {
        let entry = self.common.entry(name, executed);
        let run = self.runs.entry(entry.place / RUN).or_default();
        match run.binary_search_by_key(&entry.place, |entry| entry.place) {
            Ok(at) => self.common.release(&mem::replace(&mut run[at], entry)),
            Err(at) => run.insert(at, entry),
        }
    }

    /// Returns the transactions in order, and frees each run once it is consumed.
    pub fn into_values(self) -> impl Iterator<Item = (Name, Executed)> {
        let common = self.common;
        let tell = move |entry: Entry| (common.name(&entry), common.executed(&entry));
        self.runs.into_values().flatten().map(tell)
    }
}
