//! Recovers a member's state at startup.
//!
//! The local database or a snapshot provides a recent state, and the blocks above it are replayed
//! from the log. The log is the source of truth: the votes and locks in it are restored even if the
//! database and the snapshots have been lost.
//!
//! Recovery has two steps. First, [`prepare`] scans the log and chooses the cheapest starting state
//! that leaves no gap in the chain. The caller indexes the scanned records. Second, [`Replay`]
//! re-executes the blocks.

mod log_scan;
mod replay;

use consortium_committee::{Certificate, Height};

pub use self::log_scan::LogScan;
pub use self::replay::{Replay, ReplayError, Replayed};

/// How far the local database has been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Database<P> {
    /// The height of the state in the database, or `None` if the database is empty.
    pub height: Option<Height>,
    /// The last log position that the database has processed, or else one before all records.
    pub saved: P,
}

/// The data from which a member recovers. Its local database has already been opened.
pub trait Storage {
    /// The position of a record in the log.
    type Position: Copy + Ord;
    /// The reason why the member cannot start.
    type Error;

    /// Returns how far the local database has been written.
    fn database(&self) -> Database<Self::Position>;

    /// Deletes any leftover rows from a database that records no height. An interrupted restore can
    /// leave such rows behind.
    fn clear_database(&mut self) -> Result<(), Self::Error>;

    /// Returns the height of the newest certified snapshot.
    fn newest_snapshot(&self) -> Option<Height>;

    /// Replaces the database with the newest certified snapshot that is readable and whose height
    /// is greater than `above`. The batches that are not in any block yet are carried over.
    fn restore_snapshot(&mut self, above: Height) -> Result<(), Self::Error>;

    /// Returns the certificates of the stored reconfiguration blocks whose heights are in the range
    /// `(above, upto]`, oldest first.
    fn view_changes(&self, above: Height, upto: Height) -> Result<Vec<Certificate>, Self::Error>;

    /// Passes the log's records, in order, to the collector `scan`. Returns whether the log is
    /// complete, which means that none of it has been pruned.
    fn read_log(&mut self, scan: &mut LogScan<Self::Position>) -> Result<bool, Self::Error>;
}

/// Brings the database to the state from which the log must be replayed, and returns the scan of
/// the log. `keeps_history` says whether the member is configured to retain all blocks.
///
/// # Errors
///
/// Returns any error from `storage`.
pub fn prepare<S: Storage>(
    storage: &mut S,
    keeps_history: bool,
) -> Result<LogScan<S::Position>, S::Error> {
    let snapshot = storage.newest_snapshot();
    let needs_snapshot = storage.database().height.is_none() && snapshot.is_some();
    if needs_snapshot && !keeps_history {
        storage.restore_snapshot(Height(0))?;
    }

    let mut scan = begin_scan(storage)?;
    let is_complete = storage.read_log(&mut scan)?;

    if needs_snapshot && keeps_history {
        // Prefer replaying the log, because a database that is restored from a snapshot has no rows
        // for the blocks before that snapshot.
        if is_complete && scan.has_every_block() && snapshot <= Some(scan.top()) {
            storage.clear_database()?;
        } else {
            storage.restore_snapshot(Height(0))?;
            scan = begin_scan(storage)?;
            storage.read_log(&mut scan)?;
        }
    }

    let top = scan.top();
    if snapshot > Some(top) {
        // The snapshot was fetched from other members, and we never had the blocks between the end
        // of our log and the snapshot.
        storage.restore_snapshot(top)?;
        let restored = storage.database().height.unwrap_or_default();
        scan.add_view_changes(storage.view_changes(top, restored)?);
    }

    Ok(scan)
}

fn begin_scan<S: Storage>(storage: &S) -> Result<LogScan<S::Position>, S::Error> {
    let mut scan = LogScan::new(storage.database());
    scan.add_view_changes(storage.view_changes(Height(0), scan.top())?);
    Ok(scan)
}
