//! Stores the application's entries as a list of sorted runs, like a simple LSM tree.
//!
//! Each commit appends one run with the changed entries, and background merges keep the number of
//! runs and the write amplification logarithmic in the size of the state. There are no lookups by
//! key, because the application has its own state and reads all entries only at startup.
//!
//! One row of [`META`] lists the live runs. A merge takes effect when that row is committed, so an
//! interrupted merge changes nothing, and its rows are deleted later. A large merge is postponed
//! until the disk has enough free space.

use consortium_application::{Change, PutEntry};
use consortium_blocks::codec;
use consortium_storage::{Batch, Direction, Range, TableError, Tables};
use serde::{Deserialize, Serialize};

use super::index::{META, RUNS, STATE};
use super::migrate::old_rows;
use super::sorted_run::{MergeInput, Merged, Run, RunWriter, row_key, run_key};
use super::table_writer::STANDING;

/// The key of the row in [`META`] that lists the live runs.
pub const NAMED: &[u8] = b"runs";

/// A run is merged with all newer runs once their total size is this many times its own size. A
/// higher value writes less but leaves more runs.
const SPREAD: u64 = 8;
/// The oldest sorted run is merged with all newer runs once their total size is this many times its
/// own size. It has a lower threshold than the other runs ([`SPREAD`]) and contains most of the
/// entries.
const SPREAD_LOWEST: u64 = 1;
/// When we decide whether to merge, a tombstone counts as this many average-sized entries of the
/// oldest sorted run. The weight is 2 because a tombstone has two effects: it adds one obsolete
/// entry, and it removes one live entry. This weight keeps the total size of the runs below about
/// twice the size of the live state, unless values become much shorter.
const REMOVED_WEIGHT: u64 = 2;

/// The number of bytes that one step of a merge reads.
const MERGED_AT_ONCE: u64 = 4 << 20;
/// The number of rows in one commit while a long run is written, which is about 4 MiB.
const ROWS_WRITTEN_AT_ONCE: usize = 64;
/// The number of rows of a sorted run that one cleanup step deletes.
const ROWS_REMOVED_AT_ONCE: u32 = 64;
/// The number of rows that one cleanup step deletes from [`STATE`], the table of the old format.
const OLD_ROWS_REMOVED_AT_ONCE: usize = 4096;
/// The number of merge or deletion steps between two flushes of the database. It is small because
/// a sync of the log may have to wait for a whole flush.
const UNFLUSHED_MAX: u32 = 2;

/// The free disk space that a merge should leave for the log and for commits. If less than half of
/// this is free, no large merge starts or continues, even if the database has unused space inside
/// its file.
const ROOM_LEFT_BYTES: u64 = 256 << 20;
/// A merge of up to this many bytes is performed even if disk space is low. Every commit adds a
/// sorted run, so without these small merges the number of runs would grow without limit on a full
/// disk.
const SHORT_BYTES: u64 = if cfg!(test) { 100_000 } else { 16 << 20 };

/// The list of the sorted runs that make up the current state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Named {
    /// Whether the rows of [`STATE`], from the old database format, are still part of the state.
    /// They are older than all runs.
    rows: bool,
    /// The live runs, oldest first.
    runs: Vec<Run>,
    /// The peak total size of all runs, including the output of merges. Subtracting the current
    /// size estimates the unused space inside the database's file, although the engine may have
    /// released some of it.
    most_bytes: u64,
}

impl Named {
    fn read(tables: &dyn Tables) -> Result<Self, TableError> {
        if tables.get(META, STANDING)?.is_none() {
            return Ok(Self::default()); // a restore was interrupted
        }

        let damaged = |what| TableError::Damaged {
            place: format!("table {META}, runs"),
            what,
        };
        let Some(row) = tables.get(META, NAMED)? else {
            // The list of sorted runs is missing. It is always written before any run, so the
            // database is damaged if it contains a run.
            let runs = tables.scan(RUNS, &Range::all(), Direction::Forward, 1)?;
            return if runs.is_empty() {
                Ok(Self {
                    rows: true,
                    ..Self::default()
                })
            } else {
                Err(damaged("it is missing".into()))
            };
        };

        let named = codec::decode(&row, codec::ENCODED_BYTES_MAX);
        named.map_err(|error| damaged(error.to_string()))
    }

    /// Returns the parts of the current state, oldest first: the rows in the old format, if they
    /// are still in use, and then the sorted runs.
    fn sources(&self) -> impl Iterator<Item = MergeInput> {
        let rows = self.rows.then(|| MergeInput::Rows(Some(Vec::new())));
        let runs = self.runs.iter().map(|run| MergeInput::Run(*run, 0));
        rows.into_iter().chain(runs)
    }

    fn runs_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes).sum()
    }

    /// Returns the total size of the current state's sorted runs and old-format rows. `rows_bytes`
    /// is the size of those rows, which are in [`STATE`].
    fn bytes(&self, rows_bytes: u64) -> u64 {
        self.runs_bytes() + if self.rows { rows_bytes } else { 0 }
    }

    /// Converts an index into the inputs of a merge to an index into `runs`. The two indexes differ
    /// by one while rows in the old database format are still in use, because those rows are
    /// input 0.
    fn run_from(&self, source: usize) -> usize {
        source.saturating_sub(usize::from(self.rows))
    }

    /// Returns the largest merge that is needed and fits into `room` bytes, if there is one.
    /// `rows_bytes` is the size of the rows of [`STATE`].
    fn due(&self, rows_bytes: u64, room: u64) -> Option<Due> {
        let has_room = |bytes| bytes <= room.max(SHORT_BYTES);
        if self.rows && has_room(self.bytes(rows_bytes)) {
            return Some(Due {
                first: 0,
                bytes: self.bytes(rows_bytes),
            });
        }

        let mut bytes = self.runs_bytes();
        let average = self.runs.first().map_or(0, |lowest| {
            lowest.bytes.checked_div(lowest.entries).unwrap_or_default()
        });
        let weight = |run: &Run| run.bytes + run.removed * average * REMOVED_WEIGHT;
        let mut above: u64 = self.runs.iter().map(weight).sum();

        for (place, run) in self.runs.iter().enumerate() {
            above -= weight(run);
            let spread = if place == 0 { SPREAD_LOWEST } else { SPREAD };
            if above >= weight(run).saturating_mul(spread) && has_room(bytes) {
                let first = place + usize::from(self.rows);
                return Some(Due { first, bytes });
            }
            bytes -= run.bytes;
        }

        None
    }
}

/// A merge of sorted runs that is due, given their sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Due {
    /// The index of the oldest source to merge. All newer sources are included.
    first: usize,
    /// The total size of the sources, which is an upper bound for the output.
    bytes: u64,
}

/// Returns the newest entry for each application key in the local database, in key order. The entry
/// of a removed key may be a tombstone.
pub fn entries(tables: &dyn Tables) -> Result<Merged, TableError> {
    Merged::new(Named::read(tables)?.sources(), tables)
}

/// A merge in progress.
struct Merge {
    due: Due,
    /// The number of sorted runs that are being merged.
    count: usize,
    entries: Merged,
    writer: RunWriter,
}

/// Appends, merges and deletes runs.
pub struct StateRuns {
    named: Named,
    /// The number for the next run.
    next: u64,
    merge: Option<Merge>,
    /// The runs to delete, which have been merged or were left by an interrupted merge.
    unused: Vec<Run>,
    /// Whether [`STATE`], the table of the old database format, may still contain obsolete rows
    /// that have to be deleted.
    has_unused_rows: bool,
    /// The total size in bytes of [`STATE`], the table of the old database format. The value is
    /// used only until that table has been merged into a sorted run.
    rows_bytes: u64,
    /// [`ROOM_LEFT_BYTES`], unless a test overrides it.
    room_left_bytes: u64,
    /// Whether all pending merges are waiting for free space. The next commit checks again.
    is_put_off: bool,
    /// Whether the last attempt to start a merge lacked space, so that we warn only once.
    lacked_room: bool,
    unflushed: u32,
    /// A divisor for the size of each step. It is 1 except in tests, which have few entries.
    slices: u16,
}

impl StateRuns {
    /// Loads the list of live runs, and finds the leftover runs that have to be deleted.
    pub fn open(tables: &dyn Tables) -> Result<Self, TableError> {
        let named = Named::read(tables)?;

        let mut next = 0;
        let mut unused = Vec::new();
        let number = |key: &[u8]| key.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        loop {
            let above = Range::starting_at(&run_key(next));
            let rows = tables.scan(RUNS, &above, Direction::Forward, 1)?;
            let Some(found) = rows.first().and_then(|(key, _)| number(key)) else {
                break;
            };

            if !named.runs.iter().any(|run| run.number == found) {
                let of_run = Range::prefix(&run_key(found));
                let last = tables.scan(RUNS, &of_run, Direction::Reverse, 1)?;
                let last = last.first().and_then(|(key, _)| key.last_chunk());
                unused.push(Run {
                    number: found,
                    rows: last.map_or(0, |bytes| u32::from_be_bytes(*bytes)) + 1,
                    ..Run::default()
                });
            }

            next = found + 1;
        }

        Ok(Self {
            has_unused_rows: !named.rows,
            named,
            next,
            merge: None,
            unused,
            rows_bytes: 0,
            room_left_bytes: ROOM_LEFT_BYTES,
            is_put_off: false,
            lacked_room: false,
            unflushed: 0,
            slices: 1,
        })
    }

    /// Records that startup read `bytes` bytes of application entries. The amount by which this
    /// exceeds the size of the sorted runs is taken as the size of the rows in the old database
    /// format.
    pub(crate) fn having_read(mut self, bytes: u64) -> Self {
        self.rows_bytes = bytes.saturating_sub(self.named.runs_bytes());
        self
    }

    /// Returns the number of live runs.
    pub fn count(&self) -> usize {
        self.named.runs.len()
    }

    /// Adds to the write batch a sorted run with the changed entries, together with the new list of
    /// runs. If a key changed more than once, the last change wins.
    pub fn add(&mut self, mut changes: Vec<Change>, batch: &mut Batch) {
        changes.sort_by(|one, other| one.0.cmp(&other.0)); // the sort is stable

        let mut writer = self.writer();
        for same in changes.chunk_by(|one, next| one.0 == next.0) {
            let (key, value) = &same[same.len() - 1];
            writer.add(key, value.as_deref(), batch);
        }

        self.append(finished(writer, batch), batch);
    }

    /// Like [`StateRuns::add`], for the entries that `write` passes to its argument in key order.
    /// Their rows are committed as they arrive, but only the commit of `batch` makes them take
    /// effect. The database must already contain a list of runs.
    pub(crate) fn add_sorted(
        &mut self,
        tables: &dyn Tables,
        batch: &mut Batch,
        write: impl FnOnce(PutEntry<'_>) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let mut rows = Batch::new();
        let writer = self.write_in_pieces(tables, &mut rows, write)?;
        if !rows.is_empty() {
            tables.commit(rows)?;
        }

        self.append(finished(writer, batch), batch);
        Ok(())
    }

    fn append(&mut self, run: Option<Run>, batch: &mut Batch) {
        self.named.runs.extend(run);
        self.note_bytes(0);
        batch.put(META, NAMED, codec::encode(&self.named));
        self.is_put_off = false;
    }

    /// Starts a run with the entries from `write`. It commits and flushes `rows` whenever they are
    /// many, so that the disk never has much to write at once.
    fn write_in_pieces(
        &mut self,
        tables: &dyn Tables,
        rows: &mut Batch,
        write: impl FnOnce(PutEntry<'_>) -> Result<(), TableError>,
    ) -> Result<RunWriter, TableError> {
        let mut writer = self.writer();
        let mut committed = Ok(());
        write(&mut |key, value| {
            if committed.is_ok() {
                writer.add(key, value, rows);
                if rows.len() >= ROWS_WRITTEN_AT_ONCE {
                    let piece = std::mem::take(rows);
                    committed = tables.commit(piece).and_then(|()| tables.flush());
                }
            }
        })?;

        committed.map(|()| writer)
    }

    /// Replaces all entries with those that `write` passes to its argument in key order. Their rows
    /// are committed as they arrive, but only the commit of `batch` makes them take effect.
    pub fn replace(
        &mut self,
        tables: &dyn Tables,
        batch: &mut Batch,
        write: impl FnOnce(PutEntry<'_>) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        assert!(self.merge.is_none(), "runs must not be replaced in a merge");

        // Reuse the space of an earlier attempt, which may have failed on a full disk.
        if !self.unused.is_empty() {
            while !self.unused.is_empty() {
                self.tidy(tables)?;
            }
            tables.flush()?;
        }

        // The list of runs must exist before any run does.
        batch.put(META, NAMED, codec::encode(&self.named));
        let writer = self.write_in_pieces(tables, batch, write)?;
        let runs = Vec::from_iter(finished(writer, batch));

        self.note_bytes(runs.iter().map(|run| run.bytes).sum());
        self.unused.append(&mut self.named.runs);
        self.has_unused_rows |= self.named.rows;
        self.named.runs = runs;
        self.named.rows = false;

        batch.put(META, NAMED, codec::encode(&self.named));
        Ok(())
    }

    /// Updates the recorded peak size of the stored state. The current size is the size of the live
    /// data plus `more` bytes.
    fn note_bytes(&mut self, more: u64) {
        let bytes = self.named.bytes(self.rows_bytes) + more;
        self.named.most_bytes = self.named.most_bytes.max(bytes);
    }

    fn writer(&mut self) -> RunWriter {
        self.next += 1;
        RunWriter::new(self.next - 1)
    }

    /// Returns whether there is nothing to merge or delete at the moment.
    pub fn is_tidy(&self) -> bool {
        let is_clean = self.unused.is_empty() && !self.has_unused_rows && self.merge.is_none();
        is_clean && (self.is_put_off || self.due(u64::MAX).is_none())
    }

    fn due(&self, room: u64) -> Option<Due> {
        self.named.due(self.rows_bytes, room)
    }

    /// Performs one bounded step of merging or deleting runs. This does not change the live
    /// entries.
    pub fn tidy(&mut self, tables: &dyn Tables) -> Result<(), TableError> {
        let mut batch = Batch::new();
        if let Some(run) = self.unused.pop() {
            self.remove(run, &mut batch);
        } else if self.has_unused_rows {
            self.has_unused_rows = self.remove_old_rows(tables, &mut batch)?;
        } else if let Some(merge) = self.merge.take() {
            self.continue_merge(merge, tables, &mut batch)?;
        } else if let Some(wanted) = self.due(u64::MAX) {
            self.begin(wanted, tables, &mut batch)?;
        }

        if batch.is_empty() {
            return Ok(());
        }

        tables.commit(batch)?;
        self.unflushed += 1;
        if self.unflushed == UNFLUSHED_MAX {
            self.unflushed = 0;
            tables.flush()?;
            self.heed_room(tables)?;
        }

        Ok(())
    }

    /// Starts the `wanted` merge if there is space for it, or else the largest pending merge that
    /// fits.
    fn begin(
        &mut self,
        wanted: Due,
        tables: &dyn Tables,
        batch: &mut Batch,
    ) -> Result<(), TableError> {
        let bytes = self.named.bytes(self.rows_bytes);
        let gaps = self.named.most_bytes.saturating_sub(bytes);
        let room = if self.is_full(tables)? {
            0
        } else {
            tables.room(gaps)?.saturating_sub(self.room_left_bytes)
        };

        let due = self.due(room);
        let lacks_room = due != Some(wanted);
        if lacks_room && !self.lacked_room {
            let wanted = wanted.bytes.saturating_add(self.room_left_bytes);
            tracing::warn!(
                "the disk is too full to compact the local database: {wanted} bytes of free space \
                 are needed"
            );
        }
        self.lacked_room = lacks_room;

        let Some(due) = due else {
            self.is_put_off = true;
            return Ok(());
        };

        self.merge = Some(Merge {
            due,
            count: self.named.runs.len() - self.named.run_from(due.first),
            entries: Merged::new(self.named.sources().skip(due.first), tables)?,
            writer: self.writer(),
        });

        if self.named.runs.is_empty() {
            // Write the list of sorted runs before writing any run. The list does not exist yet if
            // the database was just upgraded from the old format.
            batch.put(META, NAMED, codec::encode(&self.named));
        }

        Ok(())
    }

    /// Returns whether the disk is too full for a large merge, ignoring unused space in the
    /// database.
    fn is_full(&self, tables: &dyn Tables) -> Result<bool, TableError> {
        Ok(tables.room(0)? < self.room_left_bytes / 2)
    }

    /// Abandons a large merge if the disk has become too full.
    fn heed_room(&mut self, tables: &dyn Tables) -> Result<(), TableError> {
        let is_long = |merge: &mut Merge| merge.due.bytes > SHORT_BYTES;
        if self.is_full(tables)?
            && let Some(merge) = self.merge.take_if(is_long)
        {
            // The last row of the abandoned run was never committed, but deleting a missing row is
            // harmless.
            self.unused.push(merge.writer.finish(&mut Batch::new()));
            // The estimate of unused space was too high, so reset it.
            self.named.most_bytes = 0;
        }
        Ok(())
    }

    /// Deletes some rows from the end of a run.
    fn remove(&mut self, mut run: Run, batch: &mut Batch) {
        let left = run
            .rows
            .saturating_sub(ROWS_REMOVED_AT_ONCE / u32::from(self.slices));
        for row in left..run.rows {
            batch.delete(RUNS, row_key(run.number, row));
        }

        run.rows = left;
        if left > 0 {
            self.unused.push(run);
        }
    }

    /// Deletes some rows of [`STATE`], and returns whether more may remain.
    fn remove_old_rows(&self, tables: &dyn Tables, batch: &mut Batch) -> Result<bool, TableError> {
        let most = OLD_ROWS_REMOVED_AT_ONCE / usize::from(self.slices);
        let next = old_rows(tables, &[], most, |(key, _)| batch.delete(STATE, key))?;
        Ok(next.is_some())
    }

    fn continue_merge(
        &mut self,
        mut merge: Merge,
        tables: &dyn Tables,
        batch: &mut Batch,
    ) -> Result<(), TableError> {
        let first = merge.due.first;
        let end = merge.entries.passed_bytes() + MERGED_AT_ONCE / u64::from(self.slices);

        while let Some((key, value)) = merge.entries.next(tables)? {
            // A tombstone can be dropped if no older source could contain its key.
            if first > 0 || value.is_some() {
                merge.writer.add(key, value, batch);
            }
            if merge.entries.passed_bytes() >= end {
                self.merge = Some(merge);
                return Ok(());
            }
        }

        let merged = finished(merge.writer, batch);
        self.note_bytes(merged.map_or(0, |run| run.bytes));
        let from = self.named.run_from(first);
        let range = from..from + merge.count;
        self.unused.extend(self.named.runs.splice(range, merged));
        if first == 0 {
            self.has_unused_rows |= self.named.rows;
            self.named.rows = false;
        }

        batch.put(META, NAMED, codec::encode(&self.named));
        Ok(())
    }
}

/// Finishes a run, and returns it unless it is empty.
fn finished(writer: RunWriter, batch: &mut Batch) -> Option<Run> {
    let run = writer.finish(batch);
    (run.rows > 0).then_some(run)
}

#[cfg(test)]
mod tests;
