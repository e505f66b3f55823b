//! The interface through which `share` and `apply` report notes, progress and lag.
//!
//! `cli` implements it with progress bars, metrics and reports to the member.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use consortium_health::{Health, Reading, Task};

/// The interval at which the lag is measured and table definitions are checked for changes.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The changes that have not reached their destination yet.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Lag {
    /// The number of rows.
    pub rows: u64,
    /// The size of those rows in bytes.
    pub bytes: u64,
    /// The age of the oldest of these changes.
    pub seconds: f64,
}

/// The state of the tables that `share` follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// One line for each selected table that is not shared, or not in full.
    pub problems: Vec<String>,
    /// The number of tables whose rows on the ledger may be out of date until a comparison ends.
    pub comparing_tables: u64,
    /// The number of rows that background comparisons have repaired since the process started.
    pub repaired_rows: u64,
}

/// The state of the copies that `apply` maintains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applying {
    /// The members whose changes cannot be applied, each with the reason and the remedy.
    pub paused: BTreeMap<String, String>,
    /// The number of copies that may be out of date until their owner has finished a comparison.
    pub comparing_tables: u64,
    /// The number of copies whose table is no longer shared.
    pub ended_tables: u64,
}

/// Receives the status of a running `share` or `apply`.
pub trait Report {
    /// Reports something that the operator should know.
    fn note(&self, text: &str);
    /// Reports something that is probably a mistake, but does not fail the health check.
    fn warning(&self, text: &str);
    /// Returns the place where the tasks record what their destination has confirmed.
    fn health(&self) -> Health;
    /// Records a reading there.
    fn record(&self, task: Task, reading: Reading) {
        self.health().record(task, reading);
    }
    /// Reports that the database suits the options, so that the job is worth monitoring.
    fn opened(&self);
    /// Reports why the work is waiting. The wait ends with the next confirmed progress.
    fn waits(&self, why: &str);
    /// Starts a long task of approximately `rows` rows, and ends the previous task.
    fn begin(&self, what: &'static str, rows: u64);
    /// Reports the total number of rows that the current task has processed.
    fn advance(&self, rows: u64);
    /// Ends the current task.
    fn end(&self);
    /// Reports how much WAL the slot retains, the amount at which it will be lost, and what needs
    /// the operator in the source.
    fn slot(&self, retained_bytes: u64, bytes_max: u64, problem: Option<String>);
    /// Reports the latest lag measurement.
    fn lag(&self, lag: Lag);
    /// Reports the state of the tables that `share` follows.
    fn sharing(&self, sharing: Sharing);
    /// Reports the state of the copies that `apply` maintains.
    fn applying(&self, applying: Applying);
    /// Reports what needs the operator in the schema `ledger`, with one sentence for each problem.
    fn problems(&self, problems: Vec<String>);
}

/// Returns the seconds since `time`, or 0 if it is in the future.
pub(super) fn age(time: SystemTime) -> f64 {
    time.elapsed().unwrap_or_default().as_secs_f64()
}
