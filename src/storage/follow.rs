//! Tails a log that another process may be writing, without modifying it.
//!
//! Each complete record is delivered once, in order. Unreadable bytes at the end of the last file
//! may be a write in progress, so they are read again on the next call. Unreadable bytes in an
//! earlier file are an error.

use std::path::Path;

use super::error::{LogError, failed};
use super::frame::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FrameHeader, Salt};
use super::log::{Position, Record, log_name, log_numbers, open_with_size};
use super::medium::{Directory, Medium, MediumFile, read_padded};
use super::recovery::read_header;
use super::store::StoreId;

/// The size of the read buffer. It grows for a record that is larger.
const READ_BYTES: u64 = 1 << 20;

/// A read-only cursor that moves forward through a log.
pub struct Follower {
    medium: Directory,
    store: StoreId,
    /// The position of the next record, or `None` before the first read.
    at: Option<Position>,
}

impl Follower {
    /// Creates a cursor before the first record of the log in `dir`. The log's store ID must match.
    pub fn read_only(dir: &Path, store: StoreId) -> Self {
        Self {
            medium: Directory::read_only(dir),
            store,
            at: None,
        }
    }

    /// Returns the number of bytes before the cursor and the total size of the log files.
    ///
    /// # Errors
    ///
    /// Fails if the directory or the size of a file cannot be read.
    pub fn progress(&self) -> Result<(u64, u64), LogError> {
        let at = self.at.unwrap_or(Position { file: 0, offset: 0 });
        let mut done = 0;
        let mut total = 0;

        for number in self.numbers()? {
            let name = log_name(number);
            let Ok(file) = self.medium.open(&name) else {
                continue;
            };

            let bytes = file.size().map_err(failed(&name, "get the size"))?;
            total += bytes;
            done += match number.cmp(&at.file) {
                std::cmp::Ordering::Less => bytes,
                std::cmp::Ordering::Equal => bytes.min(at.offset.into()),
                std::cmp::Ordering::Greater => 0,
            };
        }

        Ok((done, total))
    }

    /// Passes each new record to `visit`, until there are no more or `visit` returns `false`.
    ///
    /// If the file at the cursor has been pruned, reading resumes at the oldest remaining file. The
    /// caller must detect the gap from the records themselves.
    ///
    /// # Errors
    ///
    /// Fails if a file is missing, damaged or unreadable.
    pub fn advance(&mut self, visit: &mut dyn FnMut(Record<'_>) -> bool) -> Result<(), LogError> {
        loop {
            let numbers = self.numbers()?;
            let Some(first) = numbers.first() else {
                return Ok(());
            };

            let at = match self.at {
                Some(at) if at.file >= *first => at,
                Some(_) | None => start_of(*first),
            };

            let next = numbers.iter().copied().find(|number| *number > at.file);
            match self.finish_file(at, next, visit) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                // The writer may have removed the file since we listed it, or may be filling it
                // with zeros in order to reuse it.
                Err(_) if self.is_pruned(at.file) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Moves the cursor from `at` towards the end of its file, which the file `next` follows.
    /// Returns whether it has arrived in that next file.
    fn finish_file(
        &mut self,
        at: Position,
        next: Option<u64>,
        visit: &mut dyn FnMut(Record<'_>) -> bool,
    ) -> Result<bool, LogError> {
        // A file is complete before its successor is created, and the successor's header records
        // where it ends.
        let end = match next {
            None => None,
            Some(next) if next == at.file + 1 => {
                Some(read_header(&self.medium, next, Some(self.store))?.previous_end)
            }
            Some(_) => return Err(LogError::Missing { file: at.file + 1 }),
        };

        let (at, is_over) = self.file(at, visit)?;
        self.at = Some(at);
        if !is_over {
            return Ok(false);
        }

        // The last file may still grow, so the cursor stays in it.
        let Some(end) = end else {
            return Ok(false);
        };
        if at.offset < end {
            return Err(LogError::Damaged {
                file: at.file,
                offset: at.offset,
                what: "records are missing at the end of this file",
            });
        }

        self.at = Some(start_of(at.file + 1));
        Ok(true)
    }

    /// Returns whether the log now begins after the file with this number.
    fn is_pruned(&self, file: u64) -> bool {
        self.numbers()
            .is_ok_and(|numbers| numbers.first().is_some_and(|first| *first > file))
    }

    /// Visits the records of one file, from the position `at`. Returns the new position, and
    /// `false` if `visit` asked to stop.
    fn file(
        &self,
        mut at: Position,
        visit: &mut dyn FnMut(Record<'_>) -> bool,
    ) -> Result<(Position, bool), LogError> {
        let name = log_name(at.file);
        let header = read_header(&self.medium, at.file, Some(self.store))?;
        let (file, actual_size) = open_with_size(&self.medium, &name)?;
        let capacity = u64::from(header.capacity);
        let salt = Salt::new(self.store, at.file);
        let header_bytes = u64::from(FRAME_HEADER_BYTES);

        let mut buffer_start = 0;
        let mut buffer = Vec::new();

        // Reads a range of the file through the buffer.
        let mut read = |start: u64, length: u64| -> Result<Option<Vec<u8>>, LogError> {
            if start + length > capacity {
                return Ok(None);
            }

            if start < buffer_start || start + length > buffer_start + buffer.len() as u64 {
                let buffer_bytes = READ_BYTES.max(length).min(capacity - start);
                buffer_start = start;
                buffer = vec![0; buffer_bytes as usize];
                read_padded(&file, actual_size, start, &mut buffer)
                    .map_err(failed(&name, "read"))?;
            }

            let first = (start - buffer_start) as usize;
            Ok(Some(buffer[first..first + length as usize].to_vec()))
        };

        loop {
            let start = u64::from(at.offset);
            let Some(found) = read(start, header_bytes)? else {
                return Ok((at, true));
            };
            let Some(header) =
                FrameHeader::decode(salt, at.offset, &found).filter(|header| !header.is_mark)
            else {
                return Ok((at, true));
            };

            let Some(payload) = read(start + header_bytes, header.length.into())? else {
                return Ok((at, true));
            };
            if !header.covers(salt, at.offset, &payload) {
                return Ok((at, true));
            }

            let record = Record {
                position: at,
                kind: header.kind,
                payload: &payload,
            };
            at.offset += header.frame_bytes() as u32;
            if !visit(record) {
                return Ok((at, false));
            }
        }
    }

    fn numbers(&self) -> Result<Vec<u64>, LogError> {
        let names = self.medium.names().map_err(failed("directory", "list"))?;
        Ok(log_numbers(&names))
    }
}

/// Returns the position of the first record in a file.
fn start_of(file: u64) -> Position {
    Position {
        file,
        offset: FILE_HEADER_BYTES,
    }
}
