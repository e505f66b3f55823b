//! Recovery starts from the state that needs the least work and leaves no blocks missing.

use std::ops::RangeInclusive;

use consortium_blocks::{Body, Genesis};
use consortium_committee::{Certificate, Height};
use consortium_replica::{Block, Record};

use crate::recovery::{Database, LogScan, Storage, prepare};

/// A disk on which the position of each block is its height.
struct Disk {
    database: Option<u64>,
    snapshot: Option<u64>,
    log: RangeInclusive<u64>,
    /// The operations that recovery has performed.
    calls: Vec<&'static str>,
}

impl Storage for Disk {
    type Position = u64;
    type Error = !;

    fn database(&self) -> Database<u64> {
        Database {
            height: self.database.map(Height),
            saved: self.database.unwrap_or_default(),
        }
    }

    fn clear_database(&mut self) -> Result<(), !> {
        self.calls.push("clear");
        Ok(())
    }

    fn newest_snapshot(&self) -> Option<Height> {
        self.snapshot.map(Height)
    }

    fn restore_snapshot(&mut self, above: Height) -> Result<(), !> {
        assert!(self.newest_snapshot() > Some(above));
        self.calls.push("restore");
        self.database = self.snapshot;
        Ok(())
    }

    fn view_changes(&self, _: Height, _: Height) -> Result<Vec<Certificate>, !> {
        Ok(Vec::new())
    }

    fn read_log(&mut self, scan: &mut LogScan<u64>) -> Result<bool, !> {
        self.calls.push("read");
        let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
        let mut header = genesis.expect("a valid genesis file").header();
        for height in self.log.clone() {
            header.height = Height(height);
            let block = Block {
                header: header.clone(),
                body: Body::Transactions(Vec::new()),
            };
            scan.take(&Record::Block(block), height);
        }
        Ok(*self.log.start() == 1)
    }
}

#[test]
fn a_snapshot_is_restored_only_if_the_database_or_the_log_is_not_enough() {
    for (database, snapshot, log, keeps_history, expected) in [
        // The database is empty, for example because it was damaged and removed.
        (None, None, 1..=7, false, "read"),
        (None, Some(5), 1..=7, false, "restore read"),
        // A member that retains all blocks replays them, if it has them.
        (None, Some(5), 1..=7, true, "read clear"),
        (None, Some(5), 3..=7, true, "read restore read"),
        (None, Some(5), 1..=4, true, "read restore read"),
        // The log has the blocks between the database and the snapshot, unless it ends earlier.
        (Some(3), Some(5), 1..=5, false, "read"),
        (Some(3), Some(5), 1..=4, false, "read restore"),
        (Some(9), Some(5), 6..=9, false, "read"),
        (Some(9), None, 1..=9, false, "read"),
    ] {
        let case = format!("{database:?} {snapshot:?} {log:?} {keeps_history}");
        let mut disk = Disk {
            database,
            snapshot,
            log,
            calls: Vec::new(),
        };
        let Ok(_) = prepare(&mut disk, keeps_history);
        assert_eq!(disk.calls.join(" "), expected, "{case}");
    }
}
