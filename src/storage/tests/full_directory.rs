//! A disk that reports that it is full only when the directory is synced.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::simulated::SimulatedFile;

#[derive(Default)]
struct FullDirectory {
    disk: SimulatedDisk,
    is_full: AtomicBool,
}

impl Medium for FullDirectory {
    type File = SimulatedFile;

    fn names(&self) -> io::Result<Vec<String>> {
        self.disk.names()
    }

    fn create(&self, name: &str) -> io::Result<SimulatedFile> {
        self.disk.create(name)
    }

    fn open(&self, name: &str) -> io::Result<SimulatedFile> {
        self.disk.open(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.disk.sync_names()
    }
}

#[test]
fn a_log_file_takes_no_record_once_its_successor_has_a_name() {
    for crash in [Crash::Keep, Crash::Lose] {
        let medium = Arc::new(FullDirectory::default());
        let (mut log, _) = Log::open_on(Arc::clone(&medium), STORE, SMALL, |_| {}).expect("opens");
        let first = log.append(1, &[1; 3000]).expect("fits");

        medium.is_full.store(true, Ordering::Relaxed);
        let large = log.append(2, &[2; 3000]);
        assert!(matches!(large, Err(LogError::Io { .. })), "{large:?}");
        let small = log.append(3, b"this would fit into the first file");
        assert!(matches!(small, Err(LogError::Poisoned { .. })), "{small:?}");
        drop(log);

        medium.disk.crash(crash, &mut ChaCha8Rng::seed_from_u64(1));
        let (_, records, _) = open(&medium.disk).expect("nothing is damaged");
        assert_eq!(records, Records::from([(first, (1, vec![1; 3000]))]));
    }
}
