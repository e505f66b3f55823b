//! Opens a log after a clean shutdown, a crash or a power loss, and replays its records.
//!
//! Invariants:
//! - Every synced record in the replayed files is delivered, in order, and no record is invented.
//!   Tested by `power_loss_at_every_write_loses_nothing_synced_and_invents_nothing`.
//! - A torn tail is zeroed before anything is appended. It can occur only in the last file, beyond
//!   the offset that is known to have been synced. Tested by
//!   `an_unfinished_record_never_comes_back_behind_a_later_one`.
//! - Any other unreadable record is an error that names its file and offset. Tested by
//!   `each_of_a_thousand_flipped_bits_is_found_by_file_and_offset`.
//! - A file may be shorter than its preallocated size, for example if a backup tool omitted its
//!   trailing zeros. It must still contain all of its records. Tested by
//!   `a_log_file_that_lost_records_with_its_end_is_refused_by_name`.
//!
//! The caller can skip old files, so that startup time does not grow with the size of the log. Only
//! the headers of skipped files are checked, which detects missing and foreign files. Damage to
//! their records is found when they are read (`reader`) or verified (`verify`), so the caller's
//! recovery must not depend on them.

use std::path::Path;
use std::sync::Arc;

use super::error::{LogError, failed};
use super::frame::{self, FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FileHeader, Salt, Scan};
use super::log::{
    Active, Log, Options, Position, Record, log_name, log_numbers, open_with_size, start,
};
use super::medium::{Directory, Medium, MediumFile, read_padded};
use super::reader::LogReader;
use super::spare_files::Pool;
use super::store::StoreId;

/// The number of bytes replayed between two checks for cancellation.
const CANCEL_CHECK_BYTES: u32 = 1 << 20;

/// Selects the records to replay when a log is opened.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    /// The first file to replay. The last file is always replayed.
    pub file: u64,
    /// Returns `false` to cancel. It is polled for each file and for each MiB of records.
    pub go_on: &'a dyn Fn() -> bool,
}

impl Reading<'_> {
    /// Replays the whole log and never cancels.
    pub const ALL: Self = Self {
        file: 0,
        go_on: &|| true,
    };

    /// Returns [`LogError::Ended`] if the caller has cancelled.
    fn check_cancelled(self) -> Result<(), LogError> {
        if (self.go_on)() {
            Ok(())
        } else {
            Err(LogError::Ended)
        }
    }
}

/// A summary of opening a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Whether the directory had no log files.
    pub is_new: bool,
    /// The number of replayed records.
    pub records: u64,
    /// The number of the oldest file.
    pub first_file: u64,
    /// The position after the last record.
    pub end: Position,
    /// The position of a torn write that was discarded, if there was one.
    pub torn: Option<Position>,
}

impl Log<Directory> {
    /// Opens or creates the log of `store` in `dir`, and passes the records that `reading` selects
    /// to `visit` in order.
    ///
    /// # Errors
    ///
    /// After an error, discard the records that `visit` has seen. The directory is unchanged unless
    /// the error is [`LogError::Io`] or [`LogError::Full`].
    pub fn open(
        dir: &Path,
        store: StoreId,
        options: Options,
        reading: Reading<'_>,
        visit: impl FnMut(Record<'_>),
    ) -> Result<(Self, Recovered), LogError> {
        let shown = dir.display().to_string();
        let medium = Directory::create(dir).map_err(failed(&shown, "create the directory"))?;
        Self::recover(Arc::new(medium), store, options, reading, visit)
    }
}

impl<M: Medium> Log<M> {
    /// Opens or creates a log on any medium, and passes every record to `visit` in order.
    pub fn open_on(
        medium: Arc<M>,
        store: StoreId,
        options: Options,
        visit: impl FnMut(Record<'_>),
    ) -> Result<(Self, Recovered), LogError> {
        Self::recover(medium, store, options, Reading::ALL, visit)
    }

    pub(crate) fn recover(
        medium: Arc<M>,
        store: StoreId,
        options: Options,
        reading: Reading<'_>,
        mut visit: impl FnMut(Record<'_>),
    ) -> Result<(Self, Recovered), LogError> {
        let options = options.clamped();
        let names = medium.names().map_err(failed("directory", "list"))?;

        let mut records = 0;
        let mut count = |record: Record<'_>| {
            records += 1;
            visit(record);
        };
        let files = read_headers(&*medium, &names, Some(store), reading)?;
        let last = scan_files(&*medium, &files, reading, &mut count)?;
        reading.check_cancelled()?;

        let next = files.last().map_or(1, |header| header.file + 1);
        let pool = Pool::open(Arc::clone(&medium), options, &names, next)?;
        let (active, torn) = match last {
            Some((header, scan)) => reopen(&*medium, header, scan)?,
            None => (start(&*medium, &pool, store, 1, 0, 0)?, None),
        };
        // A killed process may have left directory entries that are not yet durable.
        medium.sync_names().map_err(failed("directory", "sync"))?;

        let end = Position {
            file: active.number,
            offset: active.end,
        };
        let first_file = files.first().map_or(active.number, |header| header.file);
        let open = [(end.file, Arc::clone(&active.file))].into();
        let reader = LogReader::new(Arc::clone(&medium), store, first_file, end, open);

        let recovered = Recovered {
            is_new: files.is_empty(),
            records,
            first_file,
            end,
            torn,
        };
        let log = Self {
            medium,
            options,
            store,
            pool,
            reader,
            active,
            buffer: Vec::new(),
            poison: None,
            counts: Arc::default(),
        };
        Ok((log, recovered))
    }
}

/// Reads the headers of the log files among `names`, in order. Fails if a file is missing, has a
/// corrupt header or has a store ID other than `store`.
pub(super) fn read_headers<M: Medium>(
    medium: &M,
    names: &[String],
    store: Option<StoreId>,
    reading: Reading<'_>,
) -> Result<Vec<FileHeader>, LogError> {
    let numbers = log_numbers(names);
    let mut headers: Vec<FileHeader> = Vec::with_capacity(numbers.len());
    for file in numbers {
        reading.check_cancelled()?;
        if let Some(before) = headers.last()
            && before.file + 1 != file
        {
            return Err(LogError::Missing {
                file: before.file + 1,
            });
        }

        headers.push(read_header(medium, file, store)?);
    }

    Ok(headers)
}

/// Reads and checks the header of one log file. The file may be shorter than the header states (see
/// [`is_truncated`]).
pub(super) fn read_header<M: Medium>(
    medium: &M,
    file: u64,
    store: Option<StoreId>,
) -> Result<FileHeader, LogError> {
    let name = log_name(file);
    let damaged = |offset, what| LogError::Damaged { file, offset, what };

    let (open, size) = open_with_size(medium, &name)?;
    let mut bytes = [0; FILE_HEADER_BYTES as usize];
    if size < bytes.len() as u64 {
        return Err(damaged(size as u32, "the file is truncated"));
    }
    open.read_at(0, &mut bytes).map_err(failed(&name, "read"))?;
    let header = FileHeader::decode(&bytes)
        .filter(|header| header.file == file)
        .ok_or_else(|| damaged(0, "invalid file header"))?;

    if let Some(expected) = store
        && expected != header.store
    {
        return Err(LogError::Foreign {
            file,
            found: header.store,
            expected,
        });
    }
    if header.version > frame::FORMAT_VERSION {
        return Err(LogError::Newer {
            file,
            found: header.version,
            known: frame::FORMAT_VERSION,
        });
    }
    if size > u64::from(header.capacity) {
        let what = "the file is longer than its header says";
        return Err(damaged(header.capacity, what));
    }

    Ok(header)
}

/// Returns whether truncation may have removed records from the last log file, whose actual size is
/// `size`. A shortened file is known to be complete only if its last record is followed by a mark
/// frame (the empty frame that is written after each sync).
pub(super) fn is_truncated(size: u64, header: &FileHeader, scan: &Scan) -> bool {
    size < u64::from(header.capacity) && !scan.is_marked
}

/// The error text for a file for which [`is_truncated`] is true.
pub(super) const TRUNCATED: &str = "the file is truncated and may have lost records";

/// Reads a whole log file, restoring any trailing zeros that a copy omitted.
pub(super) fn read_whole<M: Medium>(medium: &M, header: &FileHeader) -> Result<Vec<u8>, LogError> {
    let name = log_name(header.file);
    let (file, size) = open_with_size(medium, &name)?;
    let mut data = vec![0; header.capacity as usize];
    read_padded(&file, size, 0, &mut data).map_err(failed(&name, "read"))?;
    Ok(data)
}

/// Returns the end of a file's records according to the next file's header, or `None` for the last
/// file.
pub(super) fn known_end(headers: &[FileHeader], index: usize) -> Option<u32> {
    headers.get(index + 1).map(|next| next.previous_end)
}

/// Checks whether damage has destroyed durable records in a scanned file. If so, returns the offset
/// and a description of the damage.
pub(super) fn lost_records(scan: &Scan, known_end: Option<u32>) -> Option<(u32, &'static str)> {
    match (known_end, scan.flaw) {
        // All records up to the known end were read, so any later flaw is harmless.
        (Some(end), _) if scan.end == end => None,
        (Some(_), Some(flaw)) => Some((flaw.offset, flaw.what.text())),
        (Some(_), None) => Some((scan.end, "records are missing at the end of this file")),
        (None, Some(flaw)) if flaw.was_durable => Some((flaw.offset, flaw.what.text())),
        (None, _) => None,
    }
}

fn scan_files<M: Medium>(
    medium: &M,
    headers: &[FileHeader],
    reading: Reading<'_>,
    visit: &mut dyn FnMut(Record<'_>),
) -> Result<Option<(FileHeader, Scan)>, LogError> {
    // Always scan the last file, because appending continues there.
    let below = headers.partition_point(|header| header.file < reading.file);
    let below = below.min(headers.len().saturating_sub(1));

    let mut last = None;
    for (index, header) in headers.iter().enumerate().skip(below) {
        reading.check_cancelled()?;
        let file = header.file;
        let data = read_whole(medium, header)?;
        let salt = Salt::new(header.store, file);

        let mut checked_at = 0;
        let mut goes_on = true;
        let mut on_record = |offset: u32, kind, payload: &[u8]| {
            if offset - checked_at >= CANCEL_CHECK_BYTES {
                checked_at = offset;
                goes_on = goes_on && (reading.go_on)();
            }
            if !goes_on {
                return;
            }
            visit(Record {
                position: Position { file, offset },
                kind,
                payload,
            });
        };
        let scan = frame::scan(salt, &data, FILE_HEADER_BYTES, &mut on_record);
        if !goes_on {
            return Err(LogError::Ended);
        }

        if let Some((offset, what)) = lost_records(&scan, known_end(headers, index)) {
            return Err(LogError::Damaged { file, offset, what });
        }
        if known_end(headers, index).is_none() {
            let (_, size) = open_with_size(medium, &log_name(file))?;
            if is_truncated(size, header, &scan) {
                return Err(LogError::Damaged {
                    file,
                    offset: size as u32,
                    what: TRUNCATED,
                });
            }
        }

        last = Some((*header, scan));
    }

    Ok(last)
}

/// Prepares the last file for appending, by zeroing everything after its records and syncing it.
fn reopen<M: Medium>(
    medium: &M,
    header: FileHeader,
    scan: Scan,
) -> Result<(Active<M::File>, Option<Position>), LogError> {
    let name = log_name(header.file);
    let (file, size) = open_with_size(medium, &name)?;
    let mut data = vec![0; header.capacity as usize];
    read_padded(&file, size, 0, &mut data).map_err(failed(&name, "read"))?;

    if size < u64::from(header.capacity) {
        // Restore the preallocation, so that appends do not grow the file.
        let missing = &data[size as usize..];
        let filled = file.write_at(size, missing);
        filled.map_err(failed(&name, "fill with zeros"))?;
        // Sync the file at its restored size before erasing the marker frame that follows the last
        // record. While the file is still truncated on disk, that frame is the only proof that it
        // lost no records.
        file.sync().map_err(failed(&name, "sync"))?;
    }

    // Rewrite the records that are not known to have been synced, so that the sync below really
    // writes them. If a sync failed in the previous process, the kernel may have marked their pages
    // as clean although they never reached the disk.
    let unproven = scan.proven as usize..scan.end as usize;
    file.write_at(u64::from(scan.proven), &data[unproven])
        .map_err(failed(&name, "write"))?;

    let rest = &mut data[scan.end as usize..];
    let torn = scan.flaw.map(|_| Position {
        file: header.file,
        offset: scan.end,
    });
    if let Some(dirty) = frame::last_non_zero(rest) {
        // Erase everything after the last valid record. Otherwise a later append could end exactly
        // where a leftover record starts, and that record would be read as valid again.
        let rest = &mut rest[..=dirty];
        rest.fill(0);
        file.write_at(u64::from(scan.end), rest)
            .map_err(failed(&name, "wipe"))?;
    }
    file.sync().map_err(failed(&name, "sync"))?;

    let salt = Salt::new(header.store, header.file);
    if scan.end + FRAME_HEADER_BYTES <= header.capacity {
        let mark = frame::encode_mark(salt, scan.end);
        file.write_at(u64::from(scan.end), &mark)
            .map_err(failed(&name, "write a mark"))?;
    }

    let active = Active {
        file: Arc::new(file),
        number: header.file,
        salt,
        capacity: header.capacity,
        end: scan.end,
        durable: scan.end,
    };
    Ok((active, torn))
}
