//! Finds out how far a member has pruned its log.

use std::path::Path;

/// Returns the number of the oldest file of the log in `dir`, or `None` if it has no file.
pub(crate) fn oldest(dir: &Path) -> Option<u64> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        name.strip_suffix(".log")?.parse::<u64>().ok()
    });
    numbers.min()
}
