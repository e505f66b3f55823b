//! Room on the host's disk for what an application does not want to hold in memory.
//!
//! In: bytes. Out: the same bytes, for as long as the application holds on to them.
//! Holds: nothing here outlives the process: what must, goes to the tables as changes.
//! Elsewhere: the file behind it (`node`), who puts pages there (`tree`).

use std::fmt::Debug;
use std::io;

use bytes::Bytes;

/// Where an application stores bytes that it reads back later.
pub trait Store: Debug + Send + Sync {
    /// Stores `bytes`.
    ///
    /// Errors: there is no room, or the disk failed; the caller keeps them in memory.
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>>;
}

/// Bytes in a [`Store`]; dropping this frees their room.
pub trait Stored: Debug + Send + Sync {
    /// What was stored, from any thread.
    ///
    /// Errors: the disk failed, or gave other bytes.
    fn read(&self) -> io::Result<Bytes>;
}
