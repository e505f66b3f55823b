//! Reads the status files that `share` and `apply` write into a member's directory every second.
//!
//! Both `consortium status` and `GET /v1/replication` report them. A file that has not been updated
//! recently means that its process has died.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use consortium_api::{Replication, ReplicationProcess};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// The subdirectory of a member's directory that contains the files.
pub const FOLDER: &str = "databases";
/// If a status file has not been updated for this long, its process counts as not running.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The content of one status file.
#[derive(Debug)]
#[non_exhaustive]
pub struct StatusFile<T> {
    /// What the process reported.
    pub status: T,
    /// Whether the file was updated so recently that the process may still be running.
    pub is_recent: bool,
}

/// Reads the status files of the member in `dir`, and skips those that are unreadable.
pub fn read<T: DeserializeOwned>(dir: &Path) -> Vec<StatusFile<T>> {
    let files = fs::read_dir(dir.join(FOLDER)).into_iter().flatten();
    let mut paths: Vec<_> = files.flatten().map(|file| file.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "json"));
    paths.sort();
    let read = |path: &Path| {
        let status = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        let written = path.metadata().and_then(|it| it.modified()).ok()?;
        let is_recent = written.elapsed().unwrap_or_default() < SILENCE_MAX;
        Some(StatusFile { status, is_recent })
    };
    paths.iter().filter_map(|path| read(path)).collect()
}

/// The fields of a status file that the API reports. Messages are skipped, because they can quote
/// rows that only the readers of a confidential space may see.
#[derive(Deserialize)]
struct Reported {
    verb: String,
    database: String,
    running: bool,
    trouble: Option<IgnoredAny>,
    lag_rows: u64,
    lag_bytes: u64,
    lag_seconds: f64,
    #[serde(default)]
    problems: Vec<IgnoredAny>,
    #[serde(default)]
    paused: BTreeMap<String, IgnoredAny>,
}

/// Builds the response to `GET /v1/replication`.
pub(crate) fn response(dir: &Path) -> Replication {
    let mut response = Replication::default();
    for StatusFile { status, is_recent } in read::<Reported>(dir) {
        let mut process = ReplicationProcess::default();
        process.command = status.verb;
        process.database = status.database;
        process.running = status.running && is_recent;
        process.waiting = status.trouble.is_some();
        process.lag_rows = status.lag_rows;
        process.lag_bytes = status.lag_bytes;
        process.lag_ms = (status.lag_seconds * 1000.0) as u64;
        process.table_problems = status.problems.len() as u64;
        process.paused = status.paused.into_keys().collect();
        response.processes.push(process);
    }
    response
}
