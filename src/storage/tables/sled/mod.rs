//! The sled 0.34 engine, with workarounds for its durability and space problems.
//!
//! - sled's `flush` returns before the data is safe from power loss, so the `space` module also
//!   syncs the files.
//! - sled leaks files for large pages, so the `draft` module splits large values into pieces.
//! - sled's main file grows with every write. When it has become too large, the database is
//!   compacted online, which is called a *renewal*. After each write batch, the `renewal` module
//!   copies some rows to a new database. When the copy is complete, the `generation` module marks
//!   it as the current database. During a compaction, each of the two databases has a cache of the
//!   configured size.
//!
//! Invariants:
//! - Flushed data is durable in the current database. Tested by
//!   `every_flush_and_every_sync_of_the_log_is_a_real_one`.
//! - Errors of the current database are reported, even during a renewal. Enforced by `Failure`.
//! - A failed renewal affects only disk usage, unless its completion mark can be neither written
//!   nor removed, which stops all writes. Tested by
//!   `a_renewal_that_fails_halfway_goes_and_another_one_follows`.
//!
//! `docs/internals/decisions.md` has the background.

mod draft;
mod generation;
mod renewal;
mod space;
#[cfg(test)]
mod tests;

use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use draft::Raw;
use generation::Generation;
use renewal::{Failure, Renewal};
use space::{DroppedSpace, Space};

use super::checked::{Edit, Engine};
use super::{Direction, Row, TableError, failed};

/// The name of this engine.
pub(super) const ENGINE: &str = "sled";
/// The format version. Version 1 did not split large values, and version 2 used a single directory.
/// Both can still be read. Version 4 moved the application's entries to a different table, as
/// version 2 of the redb engine did.
pub(super) const VERSION: u32 = 4;

/// A compaction starts when the file exceeds [`GROWTH_FACTOR`] times its size after the last
/// compaction, plus this many bytes. The allowance keeps small databases from being compacted
/// constantly.
const FLOOR_BYTES: u64 = 64 << 20;
/// The factor by which the file may grow after a compaction before the next compaction starts. A
/// newly compacted file is about twice the size of its rows, or three times if the rows are short.
const GROWTH_FACTOR: u64 = 2;

/// An open sled database.
pub(super) struct Sled {
    dir: PathBuf,
    cache_bytes: u64,
    floor_bytes: u64,
    /// The current database. Readers hold the lock so that they see all pieces of a value
    /// consistently. The write lock is held only while a batch is applied or the database is
    /// switched.
    current: RwLock<Arc<Space>>,
    /// Serializes batches, which read before they write.
    writer: Mutex<Writer>,
    /// Set if switching to a compacted copy failed, so that it is unclear which of the two
    /// databases is current. Both have the same rows, and writes are rejected so that this stays
    /// true.
    stopped: OnceLock<TableError>,
}

struct Writer {
    /// The number of the newest database directory. Each compaction creates a new one.
    latest: Generation,
    /// A compaction starts when the file exceeds this size.
    length_max: u64,
    renewal: Option<Renewal>,
    /// An obsolete database that has not been deleted yet. No compaction starts until it is gone.
    remains: Option<DroppedSpace>,
}

impl Sled {
    /// Opens or creates the database in `dir`.
    pub(super) fn open(dir: &Path, cache_bytes: u64) -> Result<Self, TableError> {
        Self::open_with_floor(dir, cache_bytes, FLOOR_BYTES)
    }

    /// Like `open`, but with `floor_bytes` in place of [`FLOOR_BYTES`].
    fn open_with_floor(dir: &Path, cache_bytes: u64, floor_bytes: u64) -> Result<Self, TableError> {
        let found = generation::find(dir)?;
        let current = Space::open(dir, found.newest.folder(dir), cache_bytes)?;
        generation::remove(dir, &found.others).map_err(failed(ENGINE, "remove a directory"))?;

        Ok(Self {
            dir: dir.into(),
            cache_bytes,
            floor_bytes,
            current: RwLock::new(Arc::new(current)),
            writer: Mutex::new(Writer {
                latest: found.newest,
                length_max: length_max(found.whole_bytes, floor_bytes),
                renewal: None,
                remains: None,
            }),
            stopped: OnceLock::new(),
        })
    }

    fn current(&self) -> Arc<Space> {
        let current = self.current.read();
        Arc::clone(&current.unwrap_or_else(PoisonError::into_inner))
    }

    /// Runs sled's own flush without our sync, for the test that shows that it is not durable.
    #[cfg(test)]
    pub(super) fn flush_unguarded(&self) -> Result<(), TableError> {
        self.current().flush_unguarded()
    }
}

/// Returns a closure that classifies a failure of the operation `act` as damage or a plain error.
fn broken(act: &'static str) -> impl FnOnce(::sled::Error) -> TableError {
    move |error| {
        let is_damage = match &error {
            ::sled::Error::Io(source) => super::indicates_damage(source),
            ::sled::Error::Corruption { .. } | ::sled::Error::ReportableBug(_) => true,
            ::sled::Error::CollectionNotFound(_) | ::sled::Error::Unsupported(_) => false,
        };

        if is_damage {
            TableError::Damaged {
                place: ENGINE.into(),
                what: error.to_string(),
            }
        } else {
            failed(ENGINE, act)(error)
        }
    }
}

fn length_max(whole_bytes: u64, floor_bytes: u64) -> u64 {
    whole_bytes
        .saturating_mul(GROWTH_FACTOR)
        .saturating_add(floor_bytes)
}

impl Sled {
    /// Starts a compaction if the file of the current database has grown too large.
    fn begin(&self, writer: &mut Writer, current: &Space) -> Result<(), TableError> {
        let length = current.length()?;
        if writer.remains.is_some() || length <= writer.length_max {
            return Ok(());
        }

        // Never reuse a directory, because sled's threads for an abandoned copy may still write to
        // it.
        writer.latest = writer.latest.next();
        match Renewal::begin(&self.dir, writer.latest, self.cache_bytes, length) {
            Ok(renewal) => writer.renewal = Some(renewal),
            Err(error) => self.give_up(writer, current, &error)?,
        }
        Ok(())
    }

    /// Continues the compaction `renewal` after a batch that changed the rows in `raw`.
    fn renew(
        &self,
        writer: &mut Writer,
        mut renewal: Renewal,
        current: &Space,
        raw: &Raw,
    ) -> Result<(), TableError> {
        match renewal.advance(&current.database, raw) {
            Ok(None) => writer.renewal = Some(renewal),
            Ok(Some(whole_bytes)) => {
                self.switch_to(writer, current, renewal.next, whole_bytes)?;
            }
            Err(failure) => {
                let remains = renewal.next.remains();
                drop(renewal);

                // Delete the failed copy promptly, because it may be what filled the disk.
                remains.wait();
                writer.remains = Some(remains);
                self.clear(writer);

                match failure {
                    Failure::Next(error) => self.give_up(writer, current, &error)?,
                    Failure::Current(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Switches to the compacted copy, which must durably contain every row of the old database.
    fn switch_to(
        &self,
        writer: &mut Writer,
        current: &Space,
        next: Space,
        whole_bytes: u64,
    ) -> Result<(), TableError> {
        if let Err(error) = generation::mark(next.folder(), whole_bytes) {
            // Marking the copy as complete failed, so durably remove any marker file that was left.
            // Without this, the marker could appear after a power loss. The copy would then become
            // current, and all later writes to the old database would be lost.
            if let Err(error) = generation::unmark(next.folder()) {
                // The copy stays on disk, because it may be the current database. The next open
                // must find it unlocked.
                let copy = next.remains();
                drop(next);
                copy.wait();

                let error = failed(ENGINE, "remove the compaction mark")(error);
                return Err(self.stopped.get_or_init(|| error).clone());
            }

            writer.remains = Some(next.remains());
            drop(next);
            return self.give_up(writer, current, &error);
        }

        writer.length_max = length_max(whole_bytes, self.floor_bytes);
        writer.remains = Some(current.remains());

        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let old = mem::replace(&mut *current, Arc::new(next));
        drop(current);

        tracing::debug!(from = %old.folder().display(), whole_bytes, "compacted the tables");
        Ok(())
    }

    /// Postpones the compaction until the file has grown by another `floor_bytes`.
    fn give_up(
        &self,
        writer: &mut Writer,
        current: &Space,
        error: &dyn std::fmt::Display,
    ) -> Result<(), TableError> {
        tracing::warn!(%error, "postponed the compaction of the tables");
        writer.length_max = current.length()?.saturating_add(self.floor_bytes);
        Ok(())
    }

    /// Deletes the obsolete database once sled has released it.
    fn clear(&self, writer: &mut Writer) {
        let is_unlocked = |remains: &mut DroppedSpace| remains.is_unlocked();
        if let Some(remains) = writer.remains.take_if(is_unlocked)
            && let Err(error) = remains.remove(&self.dir)
        {
            // It will be deleted when the tables are next opened.
            tracing::warn!(%error, "could not remove an old copy of the tables");
        }
    }
}

impl Engine for Sled {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        let row = current.database.get(key).map_err(broken("read"))?;
        row.map(|row| draft::whole(&current.database, key, &row))
            .transpose()
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        direction: Direction,
        limit: usize,
    ) -> Result<Vec<Row>, TableError> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        let rows = current.database.range(from..to);

        let owned = |row: ::sled::Result<(::sled::IVec, ::sled::IVec)>| {
            let (key, row) = row.map_err(broken("read"))?;
            Ok((key.to_vec(), draft::whole(&current.database, &key, &row)?))
        };
        match direction {
            Direction::Forward => rows.take(limit).map(owned).collect(),
            Direction::Reverse => rows.rev().take(limit).map(owned).collect(),
        }
    }

    fn apply(&self, edits: Vec<Edit>) -> Result<(), TableError> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(error) = self.stopped.get() {
            return Err(error.clone());
        }

        let current = self.current();
        let raw = draft::draft(&current.database, edits)?;
        let mut batch = ::sled::Batch::default();
        for (key, row) in &raw {
            match row {
                Some(row) => batch.insert(key, row),
                None => batch.remove(key),
            }
        }

        // Take the compaction in progress out of `writer` first. If an error occurs below, the
        // compaction is then dropped, which is necessary because its copy has missed this batch.
        let renewal = writer.renewal.take();
        let exclusive = self.current.write().unwrap_or_else(PoisonError::into_inner);
        exclusive.write(batch)?;
        drop(exclusive);

        self.clear(&mut writer);
        match renewal {
            Some(renewal) => self.renew(&mut writer, renewal, &current, &raw),
            None => self.begin(&mut writer, &current),
        }
    }

    fn flush(&self) -> Result<(), TableError> {
        // A compaction may switch databases during this call. That is safe, because all earlier
        // commits are durable in the new database before the switch.
        self.current().flush()
    }

    fn id(&self) -> &'static str {
        ENGINE
    }

    fn reuses_space(&self) -> bool {
        false // sled reuses only part of the freed space.
    }

    fn verify_integrity(&mut self) -> Result<(), TableError> {
        // sled verifies the checksum of every page that it reads.
        let mut rows = self.current().database.iter();
        let checked = rows.try_for_each(|row| row.map(drop));
        checked.map_err(broken("read"))
    }

    fn close(self: Box<Self>) -> bool {
        let flushed = self.flush().is_ok();
        let Self {
            dir,
            current,
            writer,
            stopped,
            ..
        } = *self;
        let current = current.into_inner().unwrap_or_else(PoisonError::into_inner);
        let writer = writer.into_inner().unwrap_or_else(PoisonError::into_inner);

        let unfinished = writer.renewal.map(|renewal| renewal.next.remains());
        let old = current.remains();
        drop(current);

        let unused = [writer.remains, unfinished].into_iter().flatten();
        // A database that cannot be deleted now is deleted when the tables are next opened.
        let mut is_tidy = true;
        for remains in unused {
            is_tidy &= remains.wait() && remains.remove(&dir).is_ok();
        }

        // Wait even after a failure, because the tables cannot be opened again while sled's threads
        // hold the lock.
        let is_unlocked = old.wait();
        is_tidy && flushed && stopped.get().is_none() && is_unlocked
    }
}
