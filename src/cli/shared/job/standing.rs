//! The details that `share` and `apply` add to their reports, for `status` on the same machine.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use consortium_api::JobReport;
use consortium_node::jobs::replication::{self, StatusFile};
use serde::{Deserialize, Serialize};

/// The status of one `share` or `apply` process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProcessStatus {
    /// `share` or `apply`.
    pub verb: String,
    /// The address of the database.
    pub database: String,
    /// Whether the process is running.
    pub running: bool,
    /// What the process is waiting for, or the error that stopped it.
    pub trouble: Option<String>,
    /// The number of rows by which it is behind.
    pub lag_rows: u64,
    /// The number of bytes by which it is behind.
    pub lag_bytes: u64,
    /// The time by which it is behind.
    pub lag_seconds: f64,
    /// The selected tables that `share` is not sharing, or not in full. For `apply`, what needs
    /// the operator in the schema `ledger`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The number of tables that are being compared with the ledger.
    #[serde(default)]
    pub comparing_tables: u64,
    /// The number of rows that such comparisons have repaired.
    #[serde(default)]
    pub repaired_rows: u64,
    /// The members whose changes `apply` cannot apply, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub paused: BTreeMap<String, String>,
    /// The number of tables that are no longer shared.
    #[serde(default)]
    pub ended_tables: u64,
    /// Whether the lag has not been measured recently.
    #[serde(default)]
    pub is_lag_unknown: bool,
    /// Its report to the member.
    #[serde(default, skip_serializing)]
    pub job: Option<JobReport>,
}

/// Reads all status files of the member in `dir`.
pub(crate) fn read(dir: &Path) -> Vec<ProcessStatus> {
    let read = |file: StatusFile<ProcessStatus>| {
        let mut standing = file.status;
        standing.running &= file.is_recent;
        standing.is_lag_unknown = !standing.running;
        if let Some(job) = standing.job.take().filter(|job| !job.is_measured) {
            standing.is_lag_unknown = true;
            standing.lag_seconds = job.lag_seconds as f64;
        }
        standing
    };
    replication::read(dir).into_iter().map(read).collect()
}

impl fmt::Display for ProcessStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: ", self.verb, self.database.escape_debug())?;

        let rows = self.lag_rows;
        let bytes = self.lag_bytes;
        let seconds = self.lag_seconds;
        match (self.running, &self.verb[..]) {
            (true, _) if self.is_lag_unknown => f.write_str("the lag cannot be measured")?,
            (true, _) => write!(f, "behind by {rows} rows, {bytes} bytes, {seconds:.1} s")?,
            (false, "share") => f.write_str(
                "not running; its replication slot retains WAL until you run `consortium share URL \
                 --end`",
            )?,
            (false, _) => f.write_str("not running")?,
        }

        if self.running {
            if self.comparing_tables > 0 {
                write!(f, "; comparing {} tables", self.comparing_tables)?;
            }
            if self.ended_tables > 0 {
                let count = self.ended_tables;
                write!(f, "; no longer shared: {count} (see consortium.tables)")?;
            }
            for (owner, why) in &self.paused {
                write!(f, "; the tables of {owner} are paused: {why}")?;
            }
            for problem in &self.problems {
                write!(f, "; {problem}")?;
            }
        }

        if let Some(trouble) = self.trouble.as_deref().and_then(|text| text.lines().next()) {
            write!(f, "; {trouble}")?;
        }
        Ok(())
    }
}
