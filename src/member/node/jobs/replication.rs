//! Reads the details that `share` and `apply` add to their files (see `jobs`), for `consortium
//! status` and `GET /v1/replication`.

use std::fs;
use std::path::Path;

use consortium_api::{Replication, ReplicationProcess};
use serde::de::DeserializeOwned;

use crate::jobs::{self, SILENCE_MAX};

/// The subdirectory of a member's directory that contains the files.
pub const FOLDER: &str = jobs::FOLDER;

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
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "json")
    });
    paths.sort();

    let read = |path: &Path| {
        let status = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        let written = path
            .metadata()
            .and_then(|metadata| metadata.modified())
            .ok()?;
        let is_recent = written.elapsed().unwrap_or_else(|ahead| ahead.duration()) < SILENCE_MAX;
        Some(StatusFile { status, is_recent })
    };
    paths.iter().filter_map(|path| read(path)).collect()
}

/// Builds the response to `GET /v1/replication`.
pub(crate) fn response(dir: &Path) -> Replication {
    let mut response = Replication::default();
    for job in jobs::read(dir) {
        let report = &job.report;
        let gauge = |name: &str| report.gauges.get(name).copied().unwrap_or_default();
        if !report.gauges.contains_key("lag_rows") {
            continue;
        }

        let mut process = ReplicationProcess::default();
        process.command.clone_from(&report.command);
        process.database.clone_from(&report.name);
        process.running = job.is_running();
        process.waiting = gauge("waits") > 0 || !report.is_measured;
        process.lag_rows = gauge("lag_rows");
        process.lag_bytes = gauge("lag_bytes");
        process.lag_ms = job.lag_seconds().saturating_mul(1000);
        process.table_problems = gauge("table_problems");
        process.paused.clone_from(&report.paused);
        response.processes.push(process);
    }

    response
}
