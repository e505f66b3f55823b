//! Compacts a sled database by copying it incrementally while it is being written.
//!
//! A cursor moves through the keys. After each write batch, the batch's changes to keys below the
//! cursor are also applied to the copy. Some more rows are then copied, which advances the cursor.
//!
//! Invariants:
//! - Both databases have the same rows below the cursor, and the copy has no others. Tested by
//!   `rows_are_those_of_a_model_over_many_renewals_and_restarts`.
//! - The work for each batch is bounded, but at least twice what the batch itself wrote, so the
//!   copy finishes however fast the data grows. Tested by
//!   `a_renewal_overtakes_long_keys_that_are_added_above_it`.

use std::fs;
use std::io;
use std::ops::Bound;
use std::path::Path;

use ::sled::{Batch, Db};

use super::super::{TableError, failed, free_below};
use super::draft::Raw;
use super::generation::Generation;
use super::space::Space;
use super::{ENGINE, broken};

/// The minimum number of rows that compaction is allowed to copy after each write batch, however
/// small the batch was.
const ROWS_MIN: usize = 64;
/// The minimum number of bytes that compaction is allowed to copy after each write batch.
const BYTES_MIN: u64 = 1 << 20;
/// How much faster compaction copies than the application writes. After each write batch,
/// compaction may copy the batch's number of rows and bytes multiplied by this factor.
const PACE: usize = 2;
/// The copy is synced after this many bytes, so that no single sync takes long.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;

/// The disk space that a copy must leave free for the log and the current database, because sled
/// does not recover from a full disk.
const ROOM_LEFT_BYTES: u64 = 256 << 20;

/// A copy in progress.
pub(super) struct Renewal {
    pub(super) next: Space,
    /// The lowest key that has not been copied.
    cursor: Vec<u8>,
    unsynced_bytes: u64,
    /// [`ROOM_LEFT_BYTES`], except in a test.
    pub(super) room_left_bytes: u64,
}

/// An error during a compaction. The variant says which of the two databases failed.
pub(super) enum Failure {
    /// The current database failed, which the caller must report.
    Current(TableError),
    /// The copy failed, and can be discarded.
    Next(TableError),
}

impl Renewal {
    /// Creates an empty database for `generation` in `dir`, if there is room for a copy of `length`
    /// bytes.
    ///
    /// # Errors
    ///
    /// Fails if there is too little space or the database cannot be created.
    pub(super) fn begin(
        dir: &Path,
        generation: Generation,
        cache_bytes: u64,
        length: u64,
    ) -> Result<Self, TableError> {
        room(dir, ROOM_LEFT_BYTES.saturating_add(length))?;

        let folder = generation.folder(dir);
        // Fail if the directory exists, because its contents would mix with the copy.
        fs::create_dir(&folder).map_err(failed(ENGINE, "create the directory"))?;
        let next = Space::open(dir, folder.clone(), cache_bytes).inspect_err(|_| {
            // If this fails, the directory is deleted when the tables are next opened.
            fs::remove_dir_all(folder).ok();
        })?;

        Ok(Self {
            next,
            cursor: Vec::new(),
            unsynced_bytes: 0,
            room_left_bytes: ROOM_LEFT_BYTES,
        })
    }

    /// Repeats the batch `raw` on the copy and copies more rows from `current`. Returns the size of
    /// the new file once the copy is complete and durable.
    pub(super) fn advance(&mut self, current: &Db, raw: &Raw) -> Result<Option<u64>, Failure> {
        self.repeat(raw).map_err(Failure::Next)?;

        let written = raw.iter().map(|(key, row)| {
            let row = row.as_ref().map_or(0, |row| row.len());
            (key.len() + row) as u64
        });
        let bytes: u64 = written.sum();
        let rows_max = ROWS_MIN.max(raw.len() * PACE);
        let bytes_max = BYTES_MIN.max(bytes * PACE as u64);
        let is_complete = self.copy(current, rows_max, bytes_max)?;
        if !is_complete && self.unsynced_bytes < UNSYNCED_BYTES_MAX {
            return Ok(None);
        }

        self.next.flush().map_err(Failure::Next)?;
        self.unsynced_bytes = 0;
        if is_complete {
            // The copy is complete, so free disk space no longer needs to be checked. Switching to
            // the copy frees the old file.
            return self.next.length().map(Some).map_err(Failure::Next);
        }

        room(self.next.folder(), self.room_left_bytes).map_err(Failure::Next)?;
        Ok(None)
    }

    fn repeat(&mut self, raw: &Raw) -> Result<(), TableError> {
        let below = (Bound::Unbounded, Bound::Excluded(&self.cursor[..]));
        let mut below = raw.range::<[u8], _>(below).peekable();
        if below.peek().is_none() {
            return Ok(());
        }

        let mut batch = Batch::default();
        for (key, row) in below {
            match row {
                Some(row) => {
                    self.unsynced_bytes += (key.len() + row.len()) as u64;
                    batch.insert(key, row);
                }
                None => batch.remove(key),
            }
        }

        self.next.write(batch)
    }

    /// Copies rows starting at the cursor, and returns whether it reached the end.
    fn copy(&mut self, current: &Db, rows_max: usize, bytes_max: u64) -> Result<bool, Failure> {
        let mut copied_bytes = 0;
        let mut rows = current.range(self.cursor.clone()..);
        for _ in 0..rows_max {
            let Some(row) = rows.next() else {
                return Ok(true);
            };
            let (key, row) = row.map_err(broken("read")).map_err(Failure::Current)?;
            let bytes = (key.len() + row.len()) as u64;
            self.cursor = [&key[..], &[0]].concat();

            // Copy the bytes, because a value that was read may keep its whole page in memory.
            let written = self.next.database.insert(&key[..], &row[..]);
            written
                .map_err(failed(ENGINE, "write"))
                .map_err(Failure::Next)?;

            self.unsynced_bytes += bytes;
            copied_bytes += bytes;
            if copied_bytes >= bytes_max {
                break;
            }
        }

        Ok(false)
    }
}

/// Fails unless at least `bytes` are known to be free on the file system of `dir`.
pub(super) fn room(dir: &Path, bytes: u64) -> Result<(), TableError> {
    let free = free_below(dir).map_err(failed(ENGINE, "get free space"))?;
    if free < bytes {
        return Err(failed(ENGINE, "copy the tables")(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("{free} bytes of disk space are free, but {bytes} are needed"),
        )));
    }
    Ok(())
}
