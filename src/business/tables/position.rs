//! The position, which records how far a member's database has been copied to the ledger.
//!
//! Every operation of `share` replaces the position, on the condition that it still has the value
//! that the previous operation wrote. No operation can therefore execute twice or out of order.

use serde::{Deserialize, Serialize};

/// The value that is stored at [`Place::Position`](super::Place).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// Identifies the source database.
    pub source: String,
    /// A random number that `share` chooses when it starts. Writing it changes the stored position.
    /// Any pending operations of an earlier `share` process then fail, because they expect the old
    /// position.
    pub run: u32,
    /// The number of ledger operations that have written this position so far.
    pub step: u64,
    /// The WAL position at which the last complete transaction ends, or 0 before the first
    /// snapshot.
    pub lsn: u64,
    /// The source transaction that has been shared only in part, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Unfinished>,
    /// Whether tables are being compared with a snapshot. They are incomplete until that has
    /// finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copying: bool,
    /// Whether the source's stream includes the tables of which only insertions are published. It
    /// has no meaning for readers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub inserts: bool,
    /// If present, nothing on the ledger reflects the WAL after this position. It has no meaning
    /// for readers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_since: Option<u64>,
    /// Identifies the last transaction that the source has streamed: a hash of the publications,
    /// the WAL position and a hash of the commit. It has no meaning for readers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<[u64; 3]>,
    /// The major version of the source's PostgreSQL server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub postgres: Option<u32>,
    /// The amount of data that has been shared so far.
    pub totals: Counters,
}

/// The progress of a source transaction that is too large for one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// The WAL position at which its commit record starts.
    pub lsn: u64,
    /// The number of its changes that are already on the ledger.
    pub changes: u64,
}

/// Counters that the source reports about itself. They are used to show lag and progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The number of row changes.
    pub rows: u64,
    /// The size of the changed rows' keys and values.
    pub bytes: u64,
    /// The approximate number of rows that currently exist.
    pub held: u64,
}

impl Position {
    /// Returns whether a source transaction or a table copy is only partly on the ledger. If so,
    /// the rows on the ledger form a state that never existed in the source database, and readers
    /// must wait for the remaining parts.
    pub fn is_open(&self) -> bool {
        self.copying || self.unfinished.is_some()
    }
}
