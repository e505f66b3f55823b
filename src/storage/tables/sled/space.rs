//! One sled database, with the syncs that make its `flush` durable.
//!
//! sled's own `flush` returns before the data is safe from power loss (see
//! `docs/internals/decisions.md`). We therefore sync its main file and the separate files of large
//! pages after every flush.
//!
//! sled's background threads can outlive the database handle, so its directory is deleted only
//! after they have released the file lock.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use ::sled::{Batch, Db};
use consortium_util::fs::sync_dir;

use super::super::{TableError, failed, indicates_damage};
use super::ENGINE;
use crate::unless_absent;

/// How often to poll for sled's threads to release a closed database. The total wait is one second,
/// or one minute in tests, which must also pass on a busy machine.
const CLOSE_TRIES: usize = if cfg!(test) { 12_000 } else { 200 };
const CLOSE_PAUSE: Duration = Duration::from_millis(5);
/// The subdirectory in which sled stores pages that are too large for its main file.
const BLOBS: &str = "blobs";
/// The file in which sled records the database's configuration.
const CONFIG: &str = "conf";

/// An open sled database.
pub(super) struct Space {
    pub(super) database: Db,
    guard: Guard,
}

impl Space {
    /// Opens or creates the database in `folder`, whose parent is `dir`.
    pub(super) fn open(dir: &Path, folder: PathBuf, cache_bytes: u64) -> Result<Self, TableError> {
        // Disable sled's periodic flush, which would log a sync failure instead of returning it.
        let database = ::sled::Config::new()
            .path(&folder)
            .cache_capacity(cache_bytes)
            .flush_every_ms(None)
            .open()
            .map_err(|error| not_opened(&folder, error))?;

        let guard = Guard::open(dir, folder).map_err(failed(ENGINE, "sync"))?;
        Ok(Self { database, guard })
    }

    pub(super) fn write(&self, batch: Batch) -> Result<(), TableError> {
        self.database
            .apply_batch(batch)
            .map_err(failed(ENGINE, "write"))
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "our own sync follows sled's flush and makes the data durable"
    )]
    /// Makes all earlier writes durable.
    pub(super) fn flush(&self) -> Result<(), TableError> {
        self.database.flush().map_err(failed(ENGINE, "flush"))?;
        self.guard.sync().map_err(failed(ENGINE, "sync"))
    }

    /// Runs sled's own flush without our sync.
    #[cfg(test)]
    #[expect(
        clippy::disallowed_methods,
        reason = "a test uses this to show why sled's flush alone is disallowed"
    )]
    pub(super) fn flush_unguarded(&self) -> Result<(), TableError> {
        self.database
            .flush()
            .map(drop)
            .map_err(failed(ENGINE, "flush"))
    }

    /// Returns the size of the main file.
    pub(super) fn length(&self) -> Result<u64, TableError> {
        let metadata = self.guard.file.metadata();
        let metadata = metadata.map_err(failed(ENGINE, "get the size"))?;
        Ok(metadata.len())
    }

    pub(super) fn folder(&self) -> &Path {
        &self.guard.folder
    }

    /// Returns a handle for deleting the directory after the database has been dropped.
    pub(super) fn remains(&self) -> DroppedSpace {
        DroppedSpace {
            folder: self.guard.folder.clone(),
            file: Arc::clone(&self.guard.file),
        }
    }
}

/// Classifies a failure to open the database in `folder` as damage or as an ordinary I/O error.
///
/// A full disk can leave a file that sled considers corrupt.
fn not_opened(folder: &Path, error: ::sled::Error) -> TableError {
    if let ::sled::Error::Io(source) = &error
        && !indicates_damage(source)
    {
        return failed(ENGINE, "open")(source);
    }

    TableError::Damaged {
        place: folder.display().to_string(),
        what: error.to_string(),
    }
}

/// Syncs the files that sled writes without syncing.
struct Guard {
    folder: PathBuf,
    file: Arc<File>,
    /// The large-page files that have been synced. sled never rewrites one.
    blobs: Mutex<BTreeSet<OsString>>,
}

impl Guard {
    fn open(dir: &Path, folder: PathBuf) -> io::Result<Self> {
        let file = Arc::new(File::open(folder.join("db"))?);
        let guard = Self {
            folder,
            file,
            blobs: Mutex::default(),
        };

        guard.sync()?;
        // sled writes this file once and does not sync it.
        File::open(guard.folder.join(CONFIG))?.sync_all()?;
        sync_dir(&guard.folder)?;
        sync_dir(dir)?;
        Ok(guard)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_blobs()?;
        self.file.sync_data()
    }

    /// Syncs new large-page files. This comes first, because the main file refers to them.
    fn sync_blobs(&self) -> io::Result<()> {
        let mut blobs = self.blobs.lock().unwrap_or_else(PoisonError::into_inner);
        let folder = self.folder.join(BLOBS);
        let mut present = BTreeSet::new();
        for entry in fs::read_dir(&folder)? {
            present.insert(entry?.file_name());
        }

        let mut has_new = false;
        for name in present.difference(&blobs) {
            if let Some(file) = unless_absent(File::open(folder.join(name)))? {
                file.sync_all()?;
                has_new = true;
            }
        }

        *blobs = present;
        if has_new { sync_dir(&folder) } else { Ok(()) }
    }
}

/// The directory of a dropped database, to which sled's background threads may still write.
pub(super) struct DroppedSpace {
    folder: PathBuf,
    file: Arc<File>,
}

impl DroppedSpace {
    /// Returns whether sled's threads have released their lock on the main file.
    pub(super) fn is_unlocked(&self) -> bool {
        self.file.try_lock().is_ok()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "sled does not signal when its threads end, so this polls. It runs only on close \
                  or after a failed copy"
    )]
    /// Waits a limited time for sled's threads to release the file, and returns whether they did.
    pub(super) fn wait(&self) -> bool {
        for _ in 0..CLOSE_TRIES {
            if self.is_unlocked() {
                return true;
            }
            thread::sleep(CLOSE_PAUSE);
        }
        false
    }

    /// Durably deletes the directory from its parent `dir`.
    pub(super) fn remove(self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(&self.folder)?;
        sync_dir(dir)
    }
}
