//! The response of `GET /v1/replication`: how far this member's `share` and `apply` processes lag.

use serde::{Deserialize, Serialize};

/// The `share` and `apply` processes that report to this member. It comes without a proof.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replication {
    /// The processes, including those that have stopped.
    pub processes: Vec<ReplicationProcess>,
}

/// The last report of one `share` or `apply` process.
///
/// It has none of the process's error messages, because those can quote the values of rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicationProcess {
    /// `share` or `apply`.
    pub command: String,
    /// The name of the database.
    pub database: String,
    /// Whether the process is running. If it is not, the other fields are out of date.
    pub running: bool,
    /// Whether the process is waiting for the database or the ledger.
    pub waiting: bool,
    /// The number of row changes that have not been processed yet.
    pub lag_rows: u64,
    /// The number of bytes that have not been processed yet.
    pub lag_bytes: u64,
    /// The age of the oldest change that has not been processed yet.
    pub lag_ms: u64,
    /// The number of selected tables that `share` is not sharing, or not in full.
    pub table_problems: u64,
    /// The members whose changes `apply` cannot apply.
    pub paused: Vec<String>,
}
