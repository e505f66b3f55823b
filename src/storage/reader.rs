//! Random access to log records, concurrently with the writer.
//!
//! Every read verifies the record's checksum, which also covers its store, file and offset.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::error::{LogError, failed};
use super::frame::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FrameHeader, Salt};
use super::log::{FILE_BYTES_MAX, Position, log_name};
use super::medium::{Directory, Medium, MediumFile, read_padded};
use super::store::StoreId;

/// The maximum number of cached file handles. The lowest-numbered file is evicted first.
const OPEN_FILES_MAX: usize = 16;

/// A reader that any thread can use. Clones share one cache of open files.
pub struct LogReader<M: Medium = Directory> {
    shared: Arc<Shared<M>>,
}

impl<M: Medium> Clone for LogReader<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

struct Shared<M: Medium> {
    medium: Arc<M>,
    store: StoreId,
    state: Mutex<State<M::File>>,
}

struct State<F> {
    first: u64,
    /// The last file, and the offset up to which it has been written.
    end: Position,
    open: BTreeMap<u64, Arc<F>>,
}

impl LogReader {
    /// Creates a reader for the log in `dir`, whose store ID is `store`. Another process may be
    /// writing the log. The reader does not know where the log ends, so reading an unwritten
    /// position may return [`LogError::Damaged`] or [`LogError::Io`].
    pub fn read_only(dir: &Path, store: StoreId) -> Self {
        let end = Position {
            file: u64::MAX,
            offset: u32::MAX,
        };
        let medium = Arc::new(Directory::read_only(dir));
        Self::new(medium, store, 0, end, BTreeMap::new())
    }
}

impl<M: Medium> LogReader<M> {
    pub(super) fn new(
        medium: Arc<M>,
        store: StoreId,
        first: u64,
        end: Position,
        open: BTreeMap<u64, Arc<M::File>>,
    ) -> Self {
        let state = Mutex::new(State { first, end, open });
        let shared = Arc::new(Shared {
            medium,
            store,
            state,
        });
        Self { shared }
    }

    /// Returns the kind and payload of the record at `position`.
    ///
    /// # Errors
    ///
    /// Returns [`LogError::NotWritten`], [`LogError::Pruned`], [`LogError::Io`], or
    /// [`LogError::Damaged`] if the checksum does not match.
    pub fn read(&self, position: Position) -> Result<(u8, Vec<u8>), LogError> {
        let file = self.file(position)?;
        let read = self.read_in(&*file, position);

        // If the file was pruned during the read, it may have been recycled and overwritten.
        if read.is_err() && position.file < self.first_file() {
            return Err(LogError::Pruned { position });
        }
        read
    }

    /// Returns the number of the oldest file that has not been pruned.
    pub fn first_file(&self) -> u64 {
        self.state().first
    }

    /// Returns the position after the last readable record.
    pub fn end(&self) -> Position {
        self.state().end
    }

    fn read_in(&self, file: &M::File, position: Position) -> Result<(u8, Vec<u8>), LogError> {
        let name = log_name(position.file);
        let damaged = |what| LogError::Damaged {
            file: position.file,
            offset: position.offset,
            what,
        };

        let size = file.size().map_err(failed(&name, "get the size"))?;
        let start = u64::from(position.offset);
        if start >= size {
            return Err(LogError::NotWritten { position });
        }

        let mut head = [0; FRAME_HEADER_BYTES as usize];
        read_padded(file, size, start, &mut head).map_err(failed(&name, "read"))?;
        let salt = Salt::new(self.shared.store, position.file);
        let header = FrameHeader::decode(salt, position.offset, &head)
            .filter(|header| !header.is_mark)
            .filter(|header| start + header.frame_bytes() <= u64::from(FILE_BYTES_MAX))
            .ok_or_else(|| damaged("invalid record header"))?;

        let mut payload = vec![0; header.length as usize];
        let body = start + u64::from(FRAME_HEADER_BYTES);
        read_padded(file, size, body, &mut payload).map_err(failed(&name, "read"))?;
        if !header.covers(salt, position.offset, &payload) {
            return Err(damaged("found a record that does not match its checksum"));
        }

        Ok((header.kind, payload))
    }

    /// Returns the file that contains `position`. It is opened without holding the lock, so that
    /// the writer is not blocked.
    fn file(&self, position: Position) -> Result<Arc<M::File>, LogError> {
        if let Some(file) = self.open_file(position)? {
            return Ok(file);
        }

        let name = log_name(position.file);
        let opened = self.shared.medium.open(&name);
        let mut state = self.state();
        if position.file < state.first {
            return Err(LogError::Pruned { position }); // It was pruned while we opened it.
        }

        let file = Arc::new(opened.map_err(failed(&name, "open"))?);
        if state.open.len() >= OPEN_FILES_MAX {
            state.open.pop_first();
        }
        state.open.insert(position.file, Arc::clone(&file));
        Ok(file)
    }

    /// Checks that `position` is within the log, and returns its file if that is already open.
    fn open_file(&self, position: Position) -> Result<Option<Arc<M::File>>, LogError> {
        let state = self.state();
        if position.file < state.first {
            return Err(LogError::Pruned { position });
        }
        if position >= state.end || position.offset < FILE_HEADER_BYTES {
            return Err(LogError::NotWritten { position });
        }

        Ok(state.open.get(&position.file).map(Arc::clone))
    }

    pub(super) fn written(&self, end: u32) {
        self.state().end.offset = end;
    }

    pub(super) fn started(&self, number: u64, file: Arc<M::File>) {
        let mut state = self.state();
        assert!(
            number == state.end.file + 1,
            "log files must be numbered without gaps"
        );

        state.end.file = number;
        state.end.offset = FILE_HEADER_BYTES;
        state.open.insert(number, file);
        if state.open.len() > OPEN_FILES_MAX {
            state.open.pop_first();
        }
    }

    pub(super) fn forget(&self, before: u64) {
        let mut state = self.state();
        state.first = state.first.max(before);
        state.open = state.open.split_off(&before);
    }

    fn state(&self) -> MutexGuard<'_, State<M::File>> {
        self.shared
            .state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
