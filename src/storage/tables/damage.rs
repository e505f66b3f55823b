//! Records that the tables in a directory are damaged, and how often they have been rebuilt.
//!
//! The file `DAMAGED` makes every later open fail until the tables have been removed completely,
//! even if the engine does not notice the damage again. The file `REMADE` lets `node` recognize a
//! disk that keeps corrupting data. Both files are advisory, and no data is lost if they cannot be
//! written.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use consortium_util::fs::{replace_file, sync_dir};

use crate::{remove_if_present, unless_absent};

/// Contains a description of the damage.
pub(super) const DAMAGED_FILE: &str = "DAMAGED";
/// Contains one line with a Unix time for each rebuild after damage.
pub(super) const REMADE_FILE: &str = "REMADE";
/// Rebuilds older than this are not counted.
const RECENT: Duration = Duration::from_secs(24 * 60 * 60);

/// Durably marks the tables in `dir` as damaged.
pub(super) fn note(dir: &Path, what: &str) -> io::Result<()> {
    replace_file(&dir.join(DAMAGED_FILE), what.as_bytes())
}

/// Returns the recorded description of the damage, if there is one.
pub(super) fn noted(dir: &Path) -> io::Result<Option<String>> {
    let what = unless_absent(fs::read(dir.join(DAMAGED_FILE)))?;
    Ok(what.map(|what| String::from_utf8_lossy(&what).into_owned()))
}

/// Returns whether the tables in `dir` are marked as damaged, in which case they cannot be opened.
pub fn damaged_tables(dir: &Path) -> bool {
    matches!(noted(dir), Ok(Some(_)))
}

/// Deletes damaged tables so that they can be rebuilt. Returns the number of rebuilds in the last
/// 24 hours, including this one.
///
/// # Errors
///
/// Fails if the directory cannot be cleared. The remaining files stay marked as damaged, provided
/// that the mark could be written.
pub fn remove_tables(dir: &Path) -> io::Result<usize> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs();
    let mut remade = remade(dir, now);
    remade.push(now);

    if noted(dir)?.is_none() {
        // Mark the tables as damaged before deleting them. After a power loss, an engine might
        // otherwise open the partly deleted files. Continue even if the mark cannot be written,
        // because the disk may be full and deleting frees space.
        note(
            dir,
            "the removal of the tables was interrupted, so the database is incomplete",
        )
        .ok();
    }

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != DAMAGED_FILE {
            fs::remove_file(entry.path())?;
        }
    }

    let lines: String = remade.iter().map(|at| format!("{at}\n")).collect();
    replace_file(&dir.join(REMADE_FILE), lines.as_bytes())?;

    // Remove the mark last, after the write above has synced the deletions.
    remove_if_present(&dir.join(DAMAGED_FILE))?;
    sync_dir(dir)?;
    Ok(remade.len())
}

/// Clears the rebuild history after a write has failed, for example on a full disk. Damage caused
/// by a reported failure is no evidence that the disk silently corrupts data.
pub(super) fn clear_history(dir: &Path) -> io::Result<()> {
    remove_if_present(&dir.join(REMADE_FILE)).map(drop)
}

/// Returns how often the tables in `dir` were rebuilt in the last 24 hours.
pub fn remade_tables(dir: &Path) -> usize {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    remade(dir, now.unwrap_or_default().as_secs()).len()
}

/// Returns the Unix times of the recent rebuilds. Unreadable entries are ignored.
fn remade(dir: &Path, now: u64) -> Vec<u64> {
    let text = fs::read_to_string(dir.join(REMADE_FILE)).unwrap_or_default();
    let times = text.lines().filter_map(|line| line.parse().ok());
    let is_recent = |at: &u64| now.abs_diff(*at) <= RECENT.as_secs();
    times.filter(is_recent).collect()
}
