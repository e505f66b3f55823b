//! Runs the real log from `storage` on a simulated disk.
//!
//! This exposes the real code to power losses, failed syncs and flipped bits. `disks::log` checks
//! that it either reads back every synced record or reports the damage.

use std::sync::Arc;

use consortium_replica::{Record, log_records};
use consortium_storage::simulated::{Crash, Faults, SimulatedDisk};
use consortium_storage::{Log, LogError, Medium, Options, StoreId};
use rand::SeedableRng;
use rand::rngs::ChaCha12Rng;

use crate::rng::Rng;

/// The size of a log file. It is small so that a simulation run uses several files.
const FILE_BYTES: u32 = 512 << 10;
/// The approximate number of disk operations in one sync. Power may fail before or after any of
/// them.
const ACTS_MAX: u64 = 8;

/// A log together with its disk.
pub(crate) struct RealLog {
    disk: SimulatedDisk,
    store: StoreId,
    /// `None` while the member is down.
    log: Option<Log<SimulatedDisk>>,
    /// The number of records that were appended to the log.
    appended: usize,
}

impl RealLog {
    pub(crate) fn new(number: usize) -> Self {
        let mut store = [0; 16];
        store[0] = u8::try_from(number).unwrap_or(u8::MAX);
        Self {
            disk: SimulatedDisk::default(),
            store: StoreId(store),
            log: None,
            appended: 0,
        }
    }

    /// Returns a new disk with the same store id, whose log contains exactly `records`.
    pub(crate) fn again(&self, records: &[Record]) -> Self {
        let mut again = Self {
            disk: SimulatedDisk::default(),
            store: self.store,
            log: None,
            appended: 0,
        };
        again
            .open()
            .expect("opening the log on an empty disk must succeed");
        again.close(records);
        again
    }

    /// Opens the log and reads every record.
    ///
    /// # Errors
    ///
    /// Returns the log's error if it finds damage.
    pub(crate) fn open(&mut self) -> Result<Vec<Record>, LogError> {
        let options = Options {
            file_bytes: FILE_BYTES,
            ..Options::default()
        };
        let mut read = Vec::new();
        let medium = Arc::new(self.disk.clone());
        let (log, _) = Log::open_on(medium, self.store, options, |record| {
            let record = log_records::decode(record.kind, record.payload);
            read.push(record.expect("a record with a valid checksum must decode"));
        })?;

        self.log = Some(log);
        self.appended = read.len();
        Ok(read)
    }

    /// Makes the first `upto` of `records` durable.
    ///
    /// # Errors
    ///
    /// Returns the log's error, after which the log is unusable.
    pub(crate) fn sync(&mut self, records: &[Record], upto: usize) -> Result<(), LogError> {
        let Some(log) = &mut self.log else {
            return Ok(());
        };

        for record in &records[self.appended.min(upto)..upto] {
            let (kind, payload) = log_records::encode(record.clone());
            log.append(kind, &payload)?;
        }
        self.appended = self.appended.max(upto);
        log.sync()
    }

    /// Makes the next sync fail.
    pub(crate) fn fail_sync(&mut self) {
        let sync_after = Some(0);
        self.disk.set_faults(Faults {
            sync_after,
            ..Faults::default()
        });
    }

    /// Loses power while the rest of `records` is being written. `how` decides what survives.
    pub(crate) fn crash(&mut self, records: &[Record], how: Crash, rng: &mut Rng) {
        let power_after = Some(rng.below(ACTS_MAX));
        self.disk.set_faults(Faults {
            power_after,
            ..Faults::default()
        });

        // The sync may or may not finish before the power fails. Both outcomes are correct, because
        // these records have not been reported as durable.
        self.sync(records, records.len()).ok();

        self.log = None;
        self.disk
            .crash(how, &mut ChaCha12Rng::seed_from_u64(rng.next_u64()));
    }

    /// Shuts down cleanly.
    pub(crate) fn close(&mut self, records: &[Record]) {
        self.sync(records, records.len()).ok();
        self.log = None;
        self.disk.set_faults(Faults::default());
    }

    /// Flips a random bit in the used part of a log file.
    pub(crate) fn flip(&mut self, rng: &mut Rng) {
        let names = self.disk.names().unwrap_or_default();
        let mut logs: Vec<String> = names
            .into_iter()
            .filter(|name| name.ends_with(".log"))
            .collect();
        logs.sort_unstable();
        let Some(name) = logs.get(rng.below(logs.len().max(1) as u64) as usize) else {
            return;
        };

        let bytes = self.disk.bytes(name).unwrap_or_default();
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .unwrap_or_default();
        let bit = u8::try_from(rng.below(8)).expect("a bit index must fit in u8");
        self.disk.flip(name, rng.below(used as u64 + 1), bit);
    }
}
