//! The error type of the log. It is `Clone` because several batches share one sync, and each of
//! them receives the error if that sync fails.

use std::io;
use std::sync::Arc;

use super::log::Position;
use super::store::StoreId;

/// An error from opening, writing or reading the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    /// An I/O operation failed. After a failed read, the log remains usable. After any other failed
    /// operation, it accepts no more writes until it is reopened.
    #[error("log file {file}: cannot {act}: {source}")]
    Io {
        /// The name of the file.
        file: String,
        /// The operation that failed.
        act: &'static str,
        /// The error from the operating system.
        source: Arc<io::Error>,
    },
    /// The disk is full. The record was not appended, earlier records are intact, and appending
    /// works again when space is available.
    #[error("disk full: no room for log file {file} of {bytes} bytes")]
    Full {
        /// The name of the file that could not be created.
        file: String,
        /// The size of that file in bytes.
        bytes: u32,
    },
    /// Data that was durable is now corrupt. The log was not modified.
    #[error("log file {file:08}.log is damaged at offset {offset}: {what}")]
    Damaged {
        /// The number of the file.
        file: u64,
        /// The byte offset in the file.
        offset: u32,
        /// A description of the damage.
        what: &'static str,
    },
    /// There is a gap in the numbering of the files. The log was not modified.
    #[error("log file {file:08}.log is missing")]
    Missing {
        /// The number of the missing file.
        file: u64,
    },
    /// A file belongs to a different data directory. The log was not modified.
    #[error("log file {file:08}.log belongs to store {found}, not to {expected}")]
    Foreign {
        /// The number of the file.
        file: u64,
        /// The store ID in the file's header.
        found: StoreId,
        /// The store ID of this data directory.
        expected: StoreId,
    },
    /// A file was written by a newer version of the program. The log was not modified.
    #[error(
        "log file {file:08}.log has format {found}, but this program only reads up to {known}; use \
         a newer version"
    )]
    Newer {
        /// The number of the file.
        file: u64,
        /// The format version of the file.
        found: u32,
        /// The newest format version that this program supports.
        known: u32,
    },
    /// The record is larger than a log file. The log was not modified.
    #[error("a record of {bytes} bytes does not fit into a log file; the limit is {bytes_max}")]
    TooLarge {
        /// The size of the payload in bytes.
        bytes: usize,
        /// The maximum payload size.
        bytes_max: usize,
    },
    /// An earlier write or sync failed. The log must be reopened to find out which records are
    /// durable.
    #[error("the log stopped after an earlier failure: {cause}")]
    Poisoned {
        /// The message of the earlier error.
        cause: String,
    },
    /// No record has been written at the requested position.
    #[error("there is no record at {position} yet")]
    NotWritten {
        /// The requested position.
        position: Position,
    },
    /// The requested record has been pruned.
    #[error("the record at {position} was pruned")]
    Pruned {
        /// The requested position.
        position: Position,
    },
    /// The caller cancelled opening the log. The log was not modified.
    #[error("cancelled while reading the log")]
    Ended,
    /// The commit thread has stopped.
    #[error("the log is closed")]
    Closed,
}

/// Returns a closure that converts an I/O error in the file operation `act` into a [`LogError`].
pub(super) fn failed(file: &str, act: &'static str) -> impl FnOnce(io::Error) -> LogError {
    move |source| LogError::Io {
        file: file.to_owned(),
        act,
        source: Arc::new(source),
    }
}
