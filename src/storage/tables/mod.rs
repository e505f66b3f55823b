//! Ordered key-value tables for data that can be rebuilt from the log and the chain.
//!
//! Promises to other members, such as votes, belong in the log instead. The engine is redb, sled or
//! an in-memory map, and `checked` gives all of them the same behaviour.
//!
//! Invariants:
//! - A batch is atomic across all tables, even in a crash. Tested by
//!   `each_lasting_engine_survives_a_kill_with_whole_batches_and_all_that_was_flushed`.
//! - A batch that was committed before a successful `flush` is durable. Tested by
//!   `redb_keeps_every_flushed_batch_when_power_is_lost_at_any_write`.
//! - Every value is stored with a checksum over its table, key and contents. Enforced by `Checked`.

mod checked;
mod damage;
mod guard;
mod marker;
mod memory;
mod page_file;
mod redb;
mod seal;
#[cfg(feature = "sled")]
mod sled;
#[cfg(any(test, feature = "testing"))]
mod tapped;
mod temporary;
mod verify;

use std::path::Path;

#[cfg(test)]
use checked::Edit;
use checked::{Checked, Engine, bytes_below};
pub use damage::{damaged_tables, remade_tables, remove_tables};
pub use page_file::{PAGE_FILE, PageFile, PageSlot, TEMPORARY_PAGE_FILE};
#[cfg(any(test, feature = "testing"))]
pub use tapped::Tapped;
pub use temporary::{TemporaryRows, TemporaryTable};
pub use verify::{TablesReport, copy_tables, verify_tables};

/// Tables above this size are not verified when they are opened, because startup would take
/// minutes.
const VERIFIED_BYTES_MAX: u64 = 1 << 30;

/// The maximum size of a key in bytes.
pub const KEY_BYTES_MAX: usize = 1024;
/// The maximum size of a value in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// A set of named, ordered key-value tables.
pub trait Tables: Send + Sync {
    /// Returns the value of `key` in `table`.
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, TableError>;

    /// Returns at most `limit` rows in `range`, in ascending or descending key order.
    fn scan(
        &self,
        table: &str,
        range: &Range,
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError>;

    /// Applies `batch` atomically. It is durable after the next `flush`.
    fn commit(&self, batch: Batch) -> Result<(), TableError>;

    /// Makes all committed batches durable. An error is fatal, and all later reads and writes fail.
    fn flush(&self) -> Result<(), TableError>;

    /// Returns the total size of the files in bytes.
    fn size_on_disk(&self) -> Result<u64, TableError>;

    /// Estimates how many more bytes can be stored. This is the free disk space, plus `removed`
    /// (the size of deleted rows) if the engine reuses the space of deleted rows.
    fn room(&self, removed: u64) -> Result<u64, TableError>;

    /// Verifies the checksum of every row and returns the number of rows.
    fn check(&self) -> Result<u64, TableError>;

    /// Describes any damage found since the tables were opened. Damaged tables reject writes and
    /// cannot be opened again.
    fn damage(&self) -> Option<String> {
        None
    }
}

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Ascending key order.
    Forward,
    /// Descending key order.
    Reverse,
}

/// A half-open range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The inclusive lower bound.
    pub from: Vec<u8>,
    /// The exclusive upper bound, or `None` for no bound.
    pub to: Option<Vec<u8>>,
}

impl Range {
    /// Returns the range of all keys.
    pub fn all() -> Self {
        Self::default()
    }

    /// Returns the range `from..to`.
    pub fn between(from: &[u8], to: &[u8]) -> Self {
        Self {
            from: from.to_vec(),
            to: Some(to.to_vec()),
        }
    }

    /// Returns the range `from..`.
    pub fn starting_at(from: &[u8]) -> Self {
        Self {
            from: from.to_vec(),
            to: None,
        }
    }

    /// Returns the range of keys that start with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        let kept = prefix.iter().rposition(|byte| *byte != u8::MAX);
        let to = kept.map(|last| {
            let mut to = prefix[..=last].to_vec();
            to[last] += 1;
            to
        });

        Self {
            from: prefix.to_vec(),
            to,
        }
    }
}

/// A list of changes that are applied in order and atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    changes: Vec<(String, Change)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    DeleteRange(Range),
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `key` to `value` in `table`.
    pub fn put(&mut self, table: &str, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.changes
            .push((table.into(), Change::Put(key.into(), value.into())));
    }

    /// Removes `key` from `table` if it is present.
    pub fn delete(&mut self, table: &str, key: impl Into<Vec<u8>>) {
        self.changes
            .push((table.into(), Change::Delete(key.into())));
    }

    /// Removes all keys in `range` from `table`.
    pub fn delete_range(&mut self, table: &str, range: Range) {
        self.changes
            .push((table.into(), Change::DeleteRange(range)));
    }

    /// Returns whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the number of changes.
    pub fn len(&self) -> usize {
        self.changes.len()
    }
}

/// Options for [`open_tables`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableOptions {
    /// The names of all tables that will be used. A directory supports at most 255 names over its
    /// lifetime.
    pub tables: Vec<String>,
    /// The size of the engine's cache in bytes.
    pub cache_bytes: u64,
}

/// An error from opening, reading or writing tables.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TableError {
    /// The requested engine is not part of this build.
    #[error("this program has no table engine '{asked}'; the available engines are: {known}")]
    NoEngine {
        /// The name of the requested engine.
        asked: String,
        /// The names of the available engines.
        known: String,
    },
    /// The directory was created by a different engine. It was not modified.
    #[error("the tables in {dir} were created by engine '{found}', not by '{asked}'")]
    OtherEngine {
        /// The directory of the tables.
        dir: String,
        /// The engine that created it.
        found: String,
        /// The requested engine.
        asked: String,
    },
    /// The directory was written by a newer version of the program. It was not modified.
    #[error(
        "the '{engine}' tables in {dir} have format {found}, but this program's '{engine}' only \
         reads up to {known}; use a newer version"
    )]
    Newer {
        /// The directory of the tables.
        dir: String,
        /// The name of the engine.
        engine: String,
        /// The format version of the directory.
        found: u32,
        /// The newest format version that this program supports.
        known: u32,
    },
    /// The table was not listed in [`TableOptions::tables`].
    #[error("no table '{table}'")]
    NoTable {
        /// The name of the table.
        table: String,
    },
    /// A key or value is too long, or there are too many tables. Nothing was changed.
    #[error("the {what} is too large: {bytes} exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The quantity that exceeds its limit: a key, a value or the number of tables.
        what: &'static str,
        /// The actual size or count.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// A value or a file is corrupt.
    #[error("{place} is damaged: {what}")]
    Damaged {
        /// The affected file, or the table and key.
        place: String,
        /// A description of the damage.
        what: String,
    },
    /// An I/O operation or the engine failed.
    #[error("tables ({engine}): cannot {act}: {what}")]
    Engine {
        /// The name of the engine.
        engine: &'static str,
        /// The operation that failed.
        act: &'static str,
        /// The underlying error message.
        what: String,
    },
    /// An earlier flush failed. The tables must be reopened to find out which batches are durable.
    #[error("the tables stopped after an earlier failure: {cause}")]
    Poisoned {
        /// The message of the earlier error.
        cause: String,
    },
}

/// Returns the sorted names of the engines in this build.
pub fn engines() -> Vec<&'static str> {
    let mut engines = vec![memory::ENGINE, redb::ENGINE];
    #[cfg(feature = "sled")]
    engines.push(sled::ENGINE);
    engines.sort_unstable();
    engines
}

/// Opens or creates the tables in `dir` with `engine`. Tables of up to 1 GiB are verified in full,
/// so that corruption is found at startup.
///
/// # Errors
///
/// Fails if the engine is unknown or did not create the directory, if the format is too new, or if
/// the files are damaged or inaccessible.
pub fn open_tables(
    dir: &Path,
    engine: &str,
    options: &TableOptions,
) -> Result<Box<dyn Tables>, TableError> {
    let (id, version) = required(engine)?;
    let names = marker::check(dir, id, version, &options.tables)?;
    guard::install_panic_hook();

    let skips_verification = can_skip_verification(dir, id)?;
    seal::unseal(dir).map_err(failed(id, "remove the seal"))?;

    // An engine may panic on a corrupt file. Report that as damage, so that the tables are rebuilt.
    let place = || dir.display().to_string();
    let store = guard::guarded(place, || {
        let mut store = open_engine(dir, id, options.cache_bytes)?;
        if !skips_verification {
            store.verify_integrity()?;
        }
        Ok(store)
    })?;

    Ok(Box::new(Checked::new(dir, store, names)))
}

/// Checks that [`open_tables`] would accept `engine` for `dir`, without changing any file.
///
/// # Errors
///
/// Fails if the engine is unknown or did not create the directory, or if the format is too new.
pub fn check_engine(dir: &Path, engine: &str) -> Result<(), TableError> {
    let (id, version) = required(engine)?;
    marker::check_engine(dir, id, version)
}

/// Returns the name of `engine` and the version of its files, or fails if this program lacks it.
fn required(engine: &str) -> Result<(&'static str, u32), TableError> {
    match engine {
        #[cfg(feature = "sled")]
        sled::ENGINE => Ok((sled::ENGINE, sled::VERSION)),
        redb::ENGINE => Ok((redb::ENGINE, redb::VERSION)),
        memory::ENGINE => Ok((memory::ENGINE, 1)),
        _ => Err(TableError::NoEngine {
            asked: engine.into(),
            known: engines().join(", "),
        }),
    }
}

/// Returns whether the pages of the tables in `dir` should be verified at startup, under the same
/// rule as their rows. Call this before [`open_tables`], which removes the record of a clean
/// shutdown.
pub fn pages_need_verification(dir: &Path) -> bool {
    !seal::exists(dir) && bytes_below(dir).is_ok_and(|bytes| bytes <= VERIFIED_BYTES_MAX)
}

/// Returns whether the engine's own integrity check can be skipped. It is skipped if the files
/// match their seal (the checksums recorded at the last clean shutdown), or if they are too large
/// to check.
///
/// # Errors
///
/// Returns [`TableError::Damaged`] if the files differ from their seal or are marked as damaged.
fn can_skip_verification(dir: &Path, id: &'static str) -> Result<bool, TableError> {
    let damaged = |what| TableError::Damaged {
        place: dir.display().to_string(),
        what,
    };

    if let Some(what) = damage::noted(dir).map_err(failed(id, "look for damage"))? {
        return Err(damaged(what));
    }
    if bytes_below(dir).map_err(failed(id, "get the size"))? > VERIFIED_BYTES_MAX {
        return Ok(true);
    }

    match seal::changed(dir).map_err(failed(id, "compare the seal"))? {
        None => Ok(false),
        Some(None) => Ok(true),
        Some(Some((file, offset, what))) => Err(damaged(format!("{file}, byte {offset}: {what}"))),
    }
}

fn open_engine(dir: &Path, id: &str, cache_bytes: u64) -> Result<Box<dyn Engine>, TableError> {
    match id {
        #[cfg(feature = "sled")]
        sled::ENGINE => Ok(Box::new(sled::Sled::open(dir, cache_bytes)?)),
        redb::ENGINE => Ok(Box::new(redb::Redb::open(dir, cache_bytes)?)),
        _ => Ok(Box::new(memory::Memory::default())),
    }
}

/// Returns the free space on the file system that contains `dir`.
fn free_below(dir: &Path) -> std::io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Returns a closure that converts an error in the operation `act` into [`TableError::Engine`].
fn failed<E: std::fmt::Display>(
    engine: &'static str,
    act: &'static str,
) -> impl FnOnce(E) -> TableError {
    move |error| TableError::Engine {
        engine,
        act,
        what: error.to_string(),
    }
}

/// Returns whether an engine's I/O error indicates a corrupt file rather than a failed system call.
fn indicates_damage(error: &std::io::Error) -> bool {
    use std::io::ErrorKind;
    matches!(
        error.kind(),
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof
    )
}

#[cfg(test)]
mod tests;
