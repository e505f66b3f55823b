//! Chooses whether recovery starts from the local database, from a snapshot or from genesis.
//!
//! It picks the option that needs the least work and leaves no blocks missing.

use consortium_committee::Height;

/// The starting point of recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beginning {
    /// Replay all blocks.
    Genesis,
    /// Replay the blocks above the height of the local database.
    Tables,
    /// Restore the database from the newest snapshot, and replay the blocks above it.
    Snapshot,
}

/// Chooses where recovery starts, given three heights:
///
/// - `tables` is the height of the local database, or `None` if the database is empty.
/// - `snapshot` is the height of the newest certified snapshot.
/// - `log` is the height of the log's last block, or `None` if the log has not been read yet.
pub(super) fn beginning(
    tables: Option<Height>,
    snapshot: Option<Height>,
    log: Option<Height>,
) -> Beginning {
    match (tables, snapshot, log) {
        // The snapshot was fetched from other members, and we never had the blocks between the end
        // of our log and the snapshot.
        (_, Some(snapshot), Some(log)) if snapshot > log => Beginning::Snapshot,
        (Some(_), _, _) => Beginning::Tables,
        (None, Some(_), _) => Beginning::Snapshot,
        (None, None, _) => Beginning::Genesis,
    }
}

#[cfg(test)]
mod tests {
    use super::Beginning::{Genesis, Snapshot, Tables};
    use super::*;

    #[test]
    fn a_start_begins_where_nothing_is_missing_above() {
        for (tables, snapshot, log, expected) in [
            // A new member, then one whose tables were damaged and removed.
            (None, None, None, Genesis),
            (None, None, Some(7), Genesis),
            (None, Some(5), None, Snapshot),
            // The log has what lies between tables and snapshot, unless it ends below.
            (Some(3), Some(5), None, Tables),
            (Some(3), Some(5), Some(5), Tables),
            (Some(3), Some(5), Some(4), Snapshot),
            (Some(9), Some(5), Some(9), Tables),
            (Some(9), None, Some(9), Tables),
        ] {
            let [on_tables, on_snapshot, on_log] = [tables, snapshot, log].map(|at| at.map(Height));
            let chosen = beginning(on_tables, on_snapshot, on_log);
            assert_eq!(chosen, expected, "{tables:?} {snapshot:?} {log:?}");
        }
    }
}
