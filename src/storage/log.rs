//! The write-ahead log: opaque, checksummed records appended to numbered files.
//!
//! Files are filled with zeros in advance, so appending does not change their size and a sync does
//! not have to update metadata. Pruning removes whole files. `frame` defines the format, `recovery`
//! opens an existing log and `commit` batches syncs.
//!
//! Invariants:
//! - A record that was appended before a successful `sync` survives a power loss. Tested by
//!   `power_loss_at_every_write_loses_nothing_synced_and_invents_nothing`.
//! - Every file except the last is complete and durable, and the next file's header records where
//!   its records end. Enforced by `rotate`.
//! - After a failed write or sync the log is poisoned, and accepts nothing until it is reopened.
//!   Tested by `a_failed_sync_stops_the_log_for_good`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::error::{LogError, failed};
use super::frame::{self, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FileHeader, Salt};
use super::medium::{Directory, Medium, MediumFile};
use super::reader::LogReader;
use super::spare_files::{Pool, is_full};
use super::store::StoreId;

/// The buffer is written to the file when it reaches this size, even without a sync.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// The minimum size of a log file.
pub const FILE_BYTES_MIN: u32 = 4096;
/// The maximum size of a log file. It is small enough to leave the top bit of a frame's length
/// field unused. The format uses that bit to identify the empty frame that is written after each
/// sync.
pub const FILE_BYTES_MAX: u32 = 1 << 30;
/// The size of the first file. Each later file is twice as large, up to `Options::file_bytes`.
const FIRST_FILE_BYTES: u32 = 1 << 20;

/// The location of a record. Later records have greater positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The number of the log file.
    pub file: u64,
    /// The byte offset in that file.
    pub offset: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08}.log:{}", self.file, self.offset)
    }
}

/// A record that was read from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The location of the record.
    pub position: Position,
    /// The record type that the writer specified.
    pub kind: u8,
    /// The bytes that the writer appended.
    pub payload: &'a [u8],
}

/// The sizes and preallocation of log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The size of a full log file. It is clamped to [`FILE_BYTES_MIN`] and [`FILE_BYTES_MAX`] and
    /// rounded down to a multiple of 8. The first files are smaller, so that a new log uses little
    /// disk space.
    pub file_bytes: u32,
    /// The number of zero-filled spare files that [`Pool::prepare`] keeps ready.
    pub spares_min: usize,
    /// The maximum number of spare files. Beyond it, pruned files are deleted instead of recycled.
    pub spares_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            file_bytes: 64 << 20,
            spares_min: 1,
            spares_max: 1,
        }
    }
}

impl Options {
    /// Returns the options with `file_bytes` adjusted to the limits of the format.
    pub(super) fn clamped(self) -> Self {
        let file_bytes = self.file_bytes.clamp(FILE_BYTES_MIN, FILE_BYTES_MAX) & !7;
        Self { file_bytes, ..self }
    }

    /// Returns the normal size of file `number`. A large record can make the file larger.
    pub(super) fn bytes_of(&self, number: u64) -> u32 {
        let doublings = number.saturating_sub(1).min(u64::from(u32::MAX)) as u32;
        let doublings_max = FILE_BYTES_MAX.ilog2() - FIRST_FILE_BYTES.ilog2();
        (FIRST_FILE_BYTES << doublings.min(doublings_max)).min(self.file_bytes)
    }

    /// Returns the size of file `number` if it must fit a frame of size `frame_bytes`.
    fn bytes_for(&self, number: u64, frame_bytes: u64) -> u32 {
        let needed = u64::from(FILE_HEADER_BYTES) + frame_bytes;
        let needed = needed.next_power_of_two().min(self.file_bytes.into()) as u32;
        self.bytes_of(number).max(needed)
    }

    /// Returns the total size of the files numbered below `number`, assuming that none was enlarged
    /// for a large record.
    pub fn bytes_below(&self, number: u64) -> u64 {
        let full_from = 1 + u64::from(FILE_BYTES_MAX.ilog2() - FIRST_FILE_BYTES.ilog2());
        let first = (1..number.min(full_from)).map(|number| u64::from(self.bytes_of(number)));
        let full = number.saturating_sub(full_from);
        first.sum::<u64>() + full * u64::from(self.file_bytes)
    }
}

/// Counters of a log's activity since it was opened. Any thread can read them.
#[derive(Debug, Default)]
pub struct LogCounts {
    syncs: AtomicU64,
    bytes: AtomicU64,
}

impl LogCounts {
    /// Returns the number of file and directory syncs.
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes written for records, including their framing.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn count(&self, syncs: u64, bytes: usize) {
        self.syncs.fetch_add(syncs, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// The writer of a log. One thread owns it, and other threads read through a [`LogReader`].
pub struct Log<M: Medium = Directory> {
    pub(super) medium: Arc<M>,
    pub(super) options: Options,
    pub(super) store: StoreId,
    pub(super) pool: Pool<M>,
    pub(super) reader: LogReader<M>,
    pub(super) active: Active<M::File>,
    pub(super) buffer: Vec<u8>,
    pub(super) poison: Option<String>,
    pub(super) counts: Arc<LogCounts>,
}

/// The file to which records are currently appended.
pub(super) struct Active<F> {
    pub(super) file: Arc<F>,
    pub(super) number: u64,
    pub(super) salt: Salt,
    pub(super) capacity: u32,
    /// The end of the last record, including buffered records.
    pub(super) end: u32,
    /// The end of the last synced record.
    pub(super) durable: u32,
}

impl<M: Medium> Log<M> {
    /// Appends a record and returns its position. The record is durable only after the next
    /// [`Log::sync`].
    ///
    /// # Errors
    ///
    /// After [`LogError::TooLarge`] or [`LogError::Full`] the log is unchanged. Any other error
    /// poisons it.
    pub fn append(&mut self, kind: u8, payload: &[u8]) -> Result<Position, LogError> {
        self.check_alive()?;
        if payload.len() > self.record_bytes_max() {
            let bytes_max = self.record_bytes_max();
            return Err(LogError::TooLarge {
                bytes: payload.len(),
                bytes_max,
            });
        }

        let bytes = frame::frame_bytes(payload.len());
        if u64::from(self.active.end) + bytes > u64::from(self.active.capacity) {
            self.rotate(bytes)?;
        }

        let active = &mut self.active;
        let offset = active.end;
        frame::encode(
            active.salt,
            offset,
            active.durable,
            kind,
            payload,
            &mut self.buffer,
        );
        active.end += bytes as u32;
        assert!(
            active.end <= active.capacity,
            "a frame must not extend past the end of its log file"
        );

        if self.buffer.len() >= BUFFER_BYTES_MAX {
            self.write()?;
        }

        Ok(Position {
            file: self.active.number,
            offset,
        })
    }

    /// Makes all appended records durable. This does nothing if there are no new records.
    ///
    /// # Errors
    ///
    /// Any error is fatal, because the contents of the disk are unknown after a failed sync. Later
    /// calls return [`LogError::Poisoned`].
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.check_alive()?;
        if self.active.durable == self.active.end {
            return Ok(());
        }

        self.write()?;
        self.sync_active()?;

        // The mark lets recovery tell damage to the last records from a torn write.
        let end = self.active.end;
        if end + FRAME_HEADER_BYTES <= self.active.capacity {
            let mark = frame::encode_mark(self.active.salt, end);
            let marked = self.active.file.write_at(u64::from(end), &mark);
            self.fatal(marked, "write a mark")?;
        }
        Ok(())
    }

    /// Syncs the active file and begins another one, whose number it returns.
    pub(super) fn begin_file(&mut self) -> Result<u64, LogError> {
        self.check_alive()?;
        self.rotate(0)?;
        Ok(self.active.number)
    }

    /// Removes or recycles the files numbered below `before`, and returns how many there were. The
    /// active file is never pruned.
    ///
    /// # Errors
    ///
    /// Any error poisons the log.
    pub fn prune(&mut self, before: u64) -> Result<usize, LogError> {
        self.check_alive()?;
        let first = self.reader.first_file();
        let before = before.min(self.active.number);
        if before <= first {
            return Ok(0);
        }

        self.reader.forget(before);
        let pruned = self.recycle(first..before);
        self.poisoning(pruned)?;
        Ok((before - first) as usize)
    }

    /// Returns a reader that any thread can use.
    pub fn reader(&self) -> LogReader<M> {
        self.reader.clone()
    }

    /// Returns the activity counters.
    pub fn counts(&self) -> Arc<LogCounts> {
        Arc::clone(&self.counts)
    }

    /// Returns the pool of spare files, so that another thread can prepare them in advance.
    pub fn pool(&self) -> Pool<M> {
        self.pool.clone()
    }

    /// Writes out the buffer and returns the kind and payload of the record at `position`.
    pub fn read(&mut self, position: Position) -> Result<(u8, Vec<u8>), LogError> {
        if self.poison.is_none() {
            self.write()?;
        }
        self.reader.read(position)
    }

    /// Returns the number of the oldest file that has not been pruned.
    pub fn first_file(&self) -> u64 {
        self.reader.first_file()
    }

    /// Returns the position of the next record, provided that it fits in the active file.
    pub fn end(&self) -> Position {
        Position {
            file: self.active.number,
            offset: self.active.end,
        }
    }

    /// Returns the maximum payload size of a record.
    pub fn record_bytes_max(&self) -> usize {
        (self.options.file_bytes - FILE_HEADER_BYTES - FRAME_HEADER_BYTES) as usize
    }

    /// Returns the ID of the data directory to which the log belongs.
    pub fn store(&self) -> StoreId {
        self.store
    }

    fn check_alive(&self) -> Result<(), LogError> {
        match &self.poison {
            Some(cause) => Err(LogError::Poisoned {
                cause: cause.clone(),
            }),
            None => Ok(()),
        }
    }

    fn poisoning<T>(&mut self, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result {
            self.poison.get_or_insert_with(|| error.to_string());
        }
        result
    }

    fn fatal(&mut self, result: std::io::Result<()>, act: &'static str) -> Result<(), LogError> {
        let named = result.map_err(|error| failed(&log_name(self.active.number), act)(error));
        self.poisoning(named)
    }

    /// Writes the buffered frames to the file, which makes them visible to readers.
    fn write(&mut self) -> Result<(), LogError> {
        if self.buffer.is_empty() {
            return Ok(());
        }

        let start = u64::from(self.active.end) - self.buffer.len() as u64;
        let written = self.active.file.write_at(start, &self.buffer);
        self.fatal(written, "write")?;

        self.counts.count(0, self.buffer.len());
        self.buffer.clear();
        self.reader.written(self.active.end);
        Ok(())
    }

    fn sync_active(&mut self) -> Result<(), LogError> {
        assert!(
            self.buffer.is_empty(),
            "buffered records must be written before a sync"
        );

        let synced = self.active.file.sync();
        self.fatal(synced, "sync")?;
        self.counts.count(1, 0);
        self.active.durable = self.active.end;
        Ok(())
    }

    /// Switches to a new file that has room for a frame of size `frame_bytes`. The old file is
    /// synced first, so unreadable records in any file but the last are always damage.
    fn rotate(&mut self, frame_bytes: u64) -> Result<(), LogError> {
        self.write()?;
        // Sync even if all records are durable. An empty marker frame is written after each sync,
        // and the last one may still be unsynced. Without this sync, a crash could tear that frame
        // after we have moved to a new file, and recovery would report damage.
        self.sync_active()?;

        let number = self.active.number + 1;
        let started = start(
            &*self.medium,
            &self.pool,
            self.store,
            number,
            self.active.end,
            frame_bytes,
        );
        let active = match started {
            Err(full @ LogError::Full { .. }) => return Err(full),
            other => self.poisoning(other)?,
        };

        // Starting the new file synced its header and the directory.
        self.counts.count(2, 0);
        self.active = active;
        self.reader.started(number, Arc::clone(&self.active.file));
        Ok(())
    }

    fn recycle(&self, files: std::ops::Range<u64>) -> Result<(), LogError> {
        for number in files {
            let name = log_name(number);
            let (_, bytes) = open_with_size(&*self.medium, &name)?;
            self.pool.recycle(&name, bytes)?;
        }

        self.medium
            .sync_names()
            .map_err(failed("directory", "sync"))
    }
}

/// Turns a preallocated spare file into log file `number`, with room for a frame of `frame_bytes`.
/// The header is synced before the rename, so a file with a log name always has a complete header.
pub(super) fn start<M: Medium>(
    medium: &M,
    pool: &Pool<M>,
    store: StoreId,
    number: u64,
    previous_end: u32,
    frame_bytes: u64,
) -> Result<Active<M::File>, LogError> {
    let capacity = pool.options().bytes_for(number, frame_bytes);
    let version = frame::FORMAT_VERSION;
    let header = FileHeader {
        version,
        capacity,
        store,
        file: number,
        previous_end,
    };

    let spare = pool.take(capacity)?;
    let name = log_name(number);
    let make = || {
        let file = medium.open(&spare)?;
        file.write_at(0, &header.encode())?;
        file.sync()?;
        medium.rename(&spare, &name)?;
        Ok(file)
    };

    let file = make().map_err(|source: std::io::Error| {
        pool.give_back(spare.clone());
        if is_full(&source) {
            return LogError::Full {
                file: name.clone(),
                bytes: capacity,
            };
        }
        failed(&name, "start")(source)
    })?;

    // The new file now records where the previous one ends, so that one must not grow any more. An
    // error here is therefore fatal, even if the disk is merely full.
    medium.sync_names().map_err(failed(&name, "start"))?;

    pool.expect(number + 1);
    Ok(Active {
        file: Arc::new(file),
        number,
        salt: Salt::new(store, number),
        capacity,
        end: FILE_HEADER_BYTES,
        durable: FILE_HEADER_BYTES,
    })
}

/// Returns the name of log file `number`.
pub(super) fn log_name(number: u64) -> String {
    format!("{number:08}.log")
}

/// Parses the number from the name of a log file.
pub(super) fn log_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".log")?.parse().ok()?;
    (log_name(number) == name).then_some(number)
}

/// Returns the numbers of the log files among `names`, in ascending order.
pub(super) fn log_numbers(names: &[String]) -> Vec<u64> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| log_number(name)).collect();
    numbers.sort_unstable();
    numbers
}

/// Opens the file `name`, and returns it with its actual size.
pub(super) fn open_with_size<M: Medium>(
    medium: &M,
    name: &str,
) -> Result<(M::File, u64), LogError> {
    let file = medium.open(name).map_err(failed(name, "open"))?;
    let size = file.size().map_err(failed(name, "get the size"))?;
    Ok((file, size))
}
