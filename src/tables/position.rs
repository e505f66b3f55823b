//! How far a member's database is on the ledger.
//!
//! Source: `docs/reference/tables.md`. In, out: JSON. Holds: each operation of a source replaces
//! the position on the condition that it is the one before, so none runs twice or out of turn.
//! Elsewhere: who writes it (`postgres::share`).

use serde::{Deserialize, Serialize};

/// The value of [`Place::Position`](super::Place).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// Names the database.
    pub source: String,
    /// Drawn whenever a writer begins: what an earlier one still has under way then fails.
    pub run: u32,
    /// Counts the operations.
    pub step: u64,
    /// Where the last whole transaction ends in the database's log; 0 before a first snapshot.
    pub lsn: u64,
    /// The transaction of which a part is here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Unfinished>,
    /// Whether a table is being compared with a snapshot, and is whole only afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copying: bool,
    /// What was shared so far.
    pub totals: Totals,
}

/// A transaction that was too large for one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// Where its commit stands in the log.
    pub lsn: u64,
    /// So many of its changes are here.
    pub changes: u64,
}

/// The source's own counts, for lag and progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Changes of rows.
    pub rows: u64,
    /// Their keys and values.
    pub bytes: u64,
    /// About so many rows are there.
    pub held: u64,
}

impl Position {
    /// Whether the tables stand as the database never had them: readers wait for further parts.
    pub fn is_open(&self) -> bool {
        self.copying || self.unfinished.is_some()
    }
}
