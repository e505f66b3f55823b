//! Reports which snapshots and blocks a member retains, and how much disk space they use.
//!
//! It also distinguishes data that was pruned from data that never existed, so that a client knows
//! whether to ask another member. The pruning itself is done by `replica::checkpointer`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consortium_api::{
    self as api, CheckpointEntry, NextSnapshot, Refusal, Retained, SectionName, SegmentEntry,
};
use consortium_blocks::codec;
use consortium_checkpoint::Section;
use consortium_committee::Height;
use consortium_datadir::store::index::IndexError;
use consortium_datadir::store::proofs::LookupError;
use consortium_datadir::store::snapshot_store;
use consortium_host::snapshots::{Proof, StoredSnapshot};

use super::host::not_found;
use crate::handle::Parts;
use crate::jobs;

/// An archiver reports a much smaller lag itself, so only a wrong report gets this far.
const UNREPORTED_LAG_MAX: Duration = Duration::from_hours(1);

/// Returns all local snapshots, how much data is retained, and when the next snapshot is due.
pub(crate) fn checkpoints(parts: &Parts) -> Result<api::Checkpoints, Refusal> {
    let held = parts.index.snapshot_store().held();
    Ok(api::Checkpoints {
        checkpoints: held.iter().map(|held| entry(held)).collect(),
        retained: retained(parts).map_err(not_found)?,
        next: next(parts),
    })
}

/// Returns the snapshot at `height` with one page of its segments.
pub(crate) fn checkpoint(
    parts: &Parts,
    height: Height,
    page: api::Page,
) -> Result<api::Snapshot, Refusal> {
    let snapshot_store = parts.index.snapshot_store();
    let held = snapshot_store.at(height).ok_or_else(|| Refusal::NotFound {
        what: format!("a snapshot of height {height}"),
    })?;

    let leaves = (0..).zip(held.manifest.leaves());
    let leaves = leaves.skip(page.first as usize).take(page.limit as usize);
    let segments = leaves.map(|(index, leaf): (u32, _)| SegmentEntry {
        index,
        section: section(leaf.section),
        bytes: leaf.bytes,
        digest: leaf.digest,
    });

    Ok(api::Snapshot {
        entry: entry(&held),
        proof: held.proof.as_ref().map(proof),
        page: segments.collect(),
    })
}

fn section(section: Section) -> SectionName {
    match section {
        Section::Ledger => SectionName::Ledger,
        Section::Memory => SectionName::Memory,
        Section::Application => SectionName::Application,
    }
}

fn entry(held: &StoredSnapshot) -> CheckpointEntry {
    let taken = held.taken;
    let first = held.proof.as_ref().and_then(|proof| proof.headers.first());
    CheckpointEntry {
        height: taken.height,
        digest: taken.header,
        manifest: taken.manifest,
        state_digest: taken.state,
        bytes: taken.bytes,
        segments: taken.segments,
        certified: held.proof.is_some(),
        block: first.map(|header| header.height),
    }
}

fn proof(proof: &Proof) -> api::SnapshotProof {
    let headers = proof.headers.iter();
    api::SnapshotProof {
        headers: headers.map(|one| hex::encode(codec::encode(one))).collect(),
        body: hex::encode(codec::encode(&proof.body)),
        certificate: hex::encode(codec::encode(&proof.certificate)),
    }
}

fn next(parts: &Parts) -> NextSnapshot {
    let (overview, _) = parts.shared_status.overview();
    let rules = &parts.who.genesis.parameters.checkpoints;
    let (height, bytes) = overview.snapshots.due(rules);
    NextSnapshot {
        height,
        bytes,
        asked: overview.snapshots.is_asked,
        open: overview.snapshots.open.map(|link| link.height),
    }
}

/// Measures the retained data and caches the result for [`recent`].
pub(crate) fn retained(parts: &Parts) -> Result<Retained, IndexError> {
    // Read the tip (the newest block) before the index. If the index has no blocks, we report the
    // height after the tip as the first retained block. With the opposite order, a block could be
    // applied between the two reads, and we would wrongly report it as not retained.
    let tip = parts.shared_status.tip().header;
    let snapshot_store = parts.index.snapshot_store();
    let newest = snapshot_store.newest();
    let first_block = parts.index.first_block()?;
    let first_sequence = parts.index.first_sequence()?;

    let retained = Retained {
        checkpoint_height: newest.map_or(Height(0), |held| held.taken.height),
        retained_bytes: snapshot_store::disk_usage(snapshot_store).bytes(),
        first_block: first_block.unwrap_or(tip.height.next()),
        first_sequence: first_sequence.unwrap_or(tip.receipts.size),
    };

    let usage = snapshot_store::disk_usage(snapshot_store);
    let time_us = parts.index.time_us(retained.first_block);
    usage
        .first_time_us
        .store(time_us.unwrap_or(0), Ordering::Relaxed);
    usage.note(retained);
    Ok(retained)
}

/// Returns the time of the oldest retained block, as of the last measurement.
pub(super) fn first_time_us(parts: &Parts) -> Option<u64> {
    let usage = snapshot_store::disk_usage(parts.index.snapshot_store());
    Some(usage.first_time_us.load(Ordering::Relaxed)).filter(|time_us| *time_us > 0)
}

/// Warns that the log keeps growing, because snapshots do not become checkpoints.
pub(super) fn overdue_checkpoint(parts: &Parts) -> Vec<String> {
    let (overview, _) = parts.shared_status.overview();
    let rules = &parts.who.genesis.parameters.checkpoints;
    let Some(log_bytes) = overview.snapshots.overdue_bytes(rules) else {
        return Vec::new();
    };

    vec![format!(
        "no snapshot has become a checkpoint for {} MiB of log, which cannot be pruned until one \
         does. Run `consortium checkpoint list` to see which members have no recent snapshot, and \
         ask their operators to check their disks and to avoid restarts",
        log_bytes >> 20
    )]
}

/// Warns about each of this member's archives that lacks blocks which will soon be pruned.
pub(super) fn unarchived(parts: &Parts) -> Vec<String> {
    let usage = snapshot_store::disk_usage(parts.index.snapshot_store());
    let pruned = usage
        .last()
        .map_or(0, |retained| retained.first_block.0.saturating_sub(1));
    let expiring = usage.expiring_height.load(Ordering::Relaxed).max(pruned);

    let newest_us = parts.shared_status.tip().header.timestamp_us;
    let age_of = |height| {
        let time_us = parts.index.time_us(height)?;
        Some(Duration::from_micros(newest_us.saturating_sub(time_us)))
    };
    let mut warnings = archive_warnings(&parts.dir, pruned, expiring);
    warnings.extend(unreported_lags(&parts.dir, age_of));
    warnings
}

/// Warns about each archive that reports good health although it lacks old blocks. The member keeps
/// those blocks for it, and any caller that may report jobs can make such a report.
fn unreported_lags(dir: &Path, age_of: impl Fn(Height) -> Option<Duration>) -> Vec<String> {
    let healthy = jobs::archives(dir).filter(|job| job.is_running() && job.problem().is_none());

    let mut warnings = Vec::new();
    for job in healthy {
        if let Some(end) = job.report.gauges.get("height")
            && age_of(Height(end.saturating_add(1))) > Some(UNREPORTED_LAG_MAX)
        {
            warnings.push(format!(
                "the archive {} reports no problem, but still ends at block {end}, so this member \
                 keeps the blocks that follow. Check who runs the job {}",
                job.report.name.escape_debug(),
                job.id
            ));
        }
    }
    warnings
}

/// Returns the warnings of a member that has pruned up to one height and will soon prune up to
/// another.
fn archive_warnings(dir: &Path, pruned: u64, expiring: u64) -> Vec<String> {
    // A healthy archiver is always a few blocks behind, and is about to copy them.
    let idle = jobs::archives(dir).filter(|job| !job.is_running() || job.problem().is_some());
    let warning = |job: jobs::Job| {
        let end = *job
            .report
            .gauges
            .get("height")
            .filter(|end| **end < expiring)?;

        let (verb, place) = if end < pruned {
            (
                "has pruned",
                "on a member that still has them, or here to continue after a gap",
            )
        } else {
            ("will soon prune", "now, or raise keep_log_mib")
        };

        Some(format!(
            "the archive {} ends at block {end}, and this member {verb} the blocks that follow. \
             Run `consortium archive` {place}",
            job.report.name.escape_debug()
        ))
    };
    idle.filter_map(warning).collect()
}

/// Returns the cached measurement, or `None` if there is none yet. A stale one is refreshed in the
/// background.
pub(crate) fn recent(parts: &Arc<Parts>) -> Option<Retained> {
    let disk_usage = snapshot_store::disk_usage(parts.index.snapshot_store());
    let last = disk_usage.last()?;

    if disk_usage.is_old() {
        let parts = Arc::clone(parts);
        tokio::task::spawn_blocking(move || {
            if retained(&parts).is_err() {
                snapshot_store::disk_usage(parts.index.snapshot_store()).give_up();
            }
        });
    }
    Some(last)
}

/// Returns the API error for `what`, which is the block at `height` or a part of it: `Pruned` if
/// that block was pruned, and otherwise `error`.
pub(crate) fn missing(parts: &Parts, what: &str, height: Height, error: LookupError) -> Refusal {
    let lowest = lowest_block(parts).filter(|lowest| height < *lowest);
    match (error, lowest) {
        (LookupError::Absent { .. }, Some(lowest)) if height > Height(0) => Refusal::Pruned {
            what: what.into(),
            lowest: format!("block {lowest}"),
        },
        (error, _) => not_found(error),
    }
}

/// Returns the height of the oldest retained block. The result never exceeds the newest block's
/// height plus one, because future blocks cannot have been pruned.
fn lowest_block(parts: &Parts) -> Option<Height> {
    let tip = parts.shared_status.tip().header.height;
    let first = parts.index.first_block().ok()?;
    Some(first.unwrap_or(tip.next()).min(tip.next()))
}

/// Returns a `Pruned` error if the block with the event at sequence number `from` was pruned.
pub(crate) fn pruned_event(parts: &Parts, from: u64) -> Option<Refusal> {
    // Read the tip before the index, so that an event that executes between the two reads is not
    // reported as pruned.
    let size = parts.shared_status.tip().header.receipts.size;
    let first = parts.index.first_sequence().ok()?;
    let lowest = first.unwrap_or(size);

    (from < lowest).then(|| Refusal::Pruned {
        what: format!("event {from}"),
        lowest: format!("event {lowest}"),
    })
}

/// Returns the API error for a missing event: `Pruned` if it was pruned, and otherwise `error`.
pub(crate) fn missing_event(parts: &Parts, from: u64, error: LookupError) -> Refusal {
    pruned_event(parts, from).unwrap_or_else(|| not_found(error))
}

#[cfg(test)]
mod tests {
    use consortium_api::JobReport;
    use consortium_api::JobState::{Finished, Running, Stopped};

    use super::*;

    #[test]
    fn an_archive_that_hides_its_lag_is_warned_about() {
        let dir = tempfile::tempdir().expect("a directory");
        let age_of = |height: Height| Some(Duration::from_mins(100_u64.checked_sub(height.0)?));
        for (end, warnings_count) in [(10, 1), (90, 0), (100, 0), (u64::MAX, 0)] {
            let mut report = JobReport::default();
            (report.command, report.name) = ("archive".into(), "backup".into());
            report.state = Running;
            report.gauges.insert("height".into(), end);
            jobs::store(dir.path(), &report, serde_json::Map::new()).expect("stored");

            let warnings = unreported_lags(dir.path(), age_of);
            assert_eq!(warnings.len(), warnings_count, "{end}");
        }
    }

    #[test]
    fn pruning_is_warned_about_unless_a_healthy_archiver_is_catching_up() {
        let dir = tempfile::tempdir().expect("a directory");
        for (state, lag_seconds, end, want) in [
            (Running, 0, 19, None),
            (Running, 3600, 19, Some("will soon prune")),
            (Finished, 0, 20, None),
            (Finished, 0, 10, Some("will soon prune")),
            (Stopped, 0, 9, Some("has pruned")),
        ] {
            let mut report = JobReport::default();
            (report.command, report.name) = ("archive".into(), "backup".into());
            (report.state, report.lag_seconds) = (state, lag_seconds);
            report.gauges.insert("height".into(), end);
            jobs::store(dir.path(), &report, serde_json::Map::new()).expect("stored");
            let got = archive_warnings(dir.path(), 10, 20).concat();
            assert!(
                want.map_or(got.is_empty(), |it| got.contains(it)),
                "{report:?}: {got}"
            );
        }
    }
}
