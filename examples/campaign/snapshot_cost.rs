//! Measures what an automatic snapshot writes, beside the log since the previous checkpoint.

use std::fs;

use serde_json::{Value, json};

use super::large::until;
use super::members::Members;

/// The number of writes between two checks of whether a snapshot has become due.
const WRITES_PER_CHECK: usize = 50;

/// Measures one whole interval between snapshots at member 0. Each call of `write` adds a block.
pub(crate) fn measure(members: &Members, mut write: impl FnMut()) -> Value {
    let dir = members.folder(0).display().to_string();
    members.json(&["checkpoint", "now", "--timeout", "600", "--dir", &dir]);
    let log_bytes = || {
        until("the metrics", || {
            members.metric(0, "consortium_log_appended_bytes_total")
        })
    };
    let log_bytes_before = log_bytes();
    let count = written_bytes(members).len();

    // A small snapshot can be certified between two checks.
    while !members.has_open_snapshot(0) && written_bytes(members).len() == count {
        (0..WRITES_PER_CHECK).for_each(|_| write());
    }

    let log_bytes = log_bytes() - log_bytes_before;
    let written = until("the snapshot", || {
        written_bytes(members).get(count).copied()
    });
    json!({
        "snapshot_bytes": members.metric(0, "consortium_snapshot_bytes"),
        "written_bytes": written,
        "log_bytes": log_bytes,
        "written_per_log_byte": written / log_bytes,
    })
}

/// Returns what each snapshot of member 0 has written, according to its log output.
fn written_bytes(members: &Members) -> Vec<f64> {
    let text = fs::read_to_string(members.folder(0).join("output.log"));
    let text = text.expect("the member's log output");
    let written = |line: &str| {
        let (_, rest) = line.split_once("written=")?;
        rest.split_once(' ')?.0.parse().ok()
    };
    let lines = text.lines().filter(|line| line.contains("snapshot taken"));
    lines.filter_map(written).collect()
}
