//! Saves the copy from time to time, and brings a saved copy up to date when the desk starts.
//!
//! An older file only makes the desk follow more transactions, so it need not be saved at the end.
//!
//! Invariants:
//! - No saved row is shown before the copy has all transactions, reloads and closings up to the
//!   desk's start. Tested by `a_restarted_desk_shows_nothing_that_has_ended_meanwhile`.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_rulebook::Space;
use consortium_util::fs::{FileMode, draft_path, write_then_rename};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::closings::Closings;
use super::copy::LocalCopy;
use super::saved::{Restored, Snapshot};
use super::steps::Steps;
use super::table::Table;
use crate::desk::Desk;
use crate::spaces::overlap;

/// The pause after saving is this many times as long as the saving, and at least [`PAUSE_MIN`].
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The copy is saved again after one change for this many rows, so that a start takes that
/// fraction of a whole load. After [`AGE_MAX`], any transaction is enough.
const ROWS_PER_CHANGE: u64 = 32;
const AGE_MAX: Duration = Duration::from_secs(600);
/// Following a transaction costs about as much as listing a row, but this many are always cheap.
const CHEAP_TRANSACTIONS: u64 = 1000;
/// Listing a prefix costs about as much as this many rows of a long listing.
const ROWS_PER_PREFIX: usize = 32;
const CHEAP_PREFIXES: usize = 16;

/// Returns the saved tables as they are before the transaction `start`, if they can be used.
pub(super) async fn restore(desk: &Arc<Desk>, start: u64, closings: &Closings) -> Option<Restored> {
    let rulebook = desk.mirror.rulebook();
    let bytes_max = desk.mirror.share(&rulebook);

    let shared = Arc::clone(desk);
    let read = spawn_blocking(move || {
        let file = fs::read(&shared.mirror.path).ok()?;
        let rulebook = shared.mirror.rulebook();
        Restored::decode(&file, &shared.store, &shared.chain, &rulebook, bytes_max)
    });
    let mut restored = read.await.ok()??;

    let rows_count: usize = restored.tables.values().map(Table::len).sum();
    let missed = start.checked_sub(restored.next_sequence)?;
    if missed > CHEAP_TRANSACTIONS.max(rows_count as u64) {
        return None;
    }

    // No transaction shows that a closing has advanced, or that a member serves its book.
    restored.outdated.extend(closings.prefixes_since(start)?);

    let mut steps = Steps::from(&desk.entries, restored.next_sequence).ok()?;
    while steps.next_sequence() < start {
        let step = Box::pin(steps.next(&rulebook)).await.ok()?;
        step.store_in(&mut restored.tables, bytes_max);
        restored.outdated.extend(step.reloads);
        restored.outdated.extend(step.erased);
    }

    restored.tables.retain(|_, table| !table.is_cut());
    Some(restored)
}

impl Restored {
    /// Returns the rows of `space` that are current, and the prefixes under which to list the rest.
    pub(super) fn take(&mut self, space: &Space) -> (Table, Vec<Bytes>) {
        let mut prefixes = Vec::new();
        for prefix in &self.outdated {
            prefixes.extend(overlap(space, prefix));
        }
        prefixes.dedup_by(|inner, outer| inner.starts_with(outer));

        match self.tables.remove(&space.name) {
            Some(mut table) if prefixes.len() <= CHEAP_PREFIXES + table.len() / ROWS_PER_PREFIX => {
                for prefix in &prefixes {
                    let outdated = table.keys_under(prefix);
                    outdated.iter().for_each(|key| table.remove(key));
                }
                (table, prefixes)
            }
            Some(_) | None => (Table::default(), vec![space.prefix.clone()]),
        }
    }
}

pub(super) async fn keep_saving(desk: &Arc<Desk>) -> ! {
    // The old file is better than one that lacks the spaces which are still being listed.
    let mirror = &desk.mirror;
    mirror
        .until(|copy| copy.tables.values().all(|table| table.is_loaded))
        .await;

    loop {
        let began = Instant::now();
        let saved_changes = mirror.read().changes_count;
        let saved_reloads = mirror.read().reloads_count;
        let shared = Arc::clone(desk);
        spawn_blocking(move || save(&shared)).await.ok();
        sleep(PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR)).await;

        // A reload may have dropped rows, which should not stay on the disk.
        let is_due = |copy: &LocalCopy| {
            let missed = copy.changes_count - saved_changes;
            copy.reloads_count != saved_reloads
                || missed > copy.rows_count() as u64 / ROWS_PER_CHANGE
                || missed > 0 && began.elapsed() > AGE_MAX
        };
        mirror.until(is_due).await;
    }
}

/// Replaces the file with the present copy, or else removes it.
fn save(desk: &Desk) {
    let path = &desk.mirror.path;
    let draft = draft_path(path);

    let copy = desk.mirror.read();
    let snapshot = (!copy.is_amid_removal).then(|| Snapshot::of(&copy));
    drop(copy);

    if let Some(snapshot) = snapshot {
        let file = snapshot.encode(&desk.store, &desk.chain);
        match write_then_rename(&draft, path, &file, FileMode::OwnerOnly) {
            Ok(()) => return,
            Err(error) => tracing::warn!(%error, "cannot save the lists for the next start"),
        }
    }

    // If the disk is full, the desk's other state needs the room more.
    fs::remove_file(draft).ok();
    fs::remove_file(path).ok();
}
