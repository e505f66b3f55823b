//! Temporary disk space for data that an application does not want to keep in memory.
//!
//! The data does not survive a restart. Anything that must be durable has to be returned from
//! `drain_changes` as well.

use std::fmt::Debug;
use std::io;

use bytes::Bytes;

/// Temporary storage that a member provides to an application.
pub trait Store: Debug + Send + Sync {
    /// Stores `bytes`, and returns a handle for reading them back.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full or faulty. The caller should then keep the bytes in memory.
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>>;
}

/// A handle to bytes in a [`Store`]. Dropping it frees their space.
pub trait Stored: Debug + Send + Sync {
    /// Reads the stored bytes. Any thread may call this.
    ///
    /// # Errors
    ///
    /// Fails if the disk cannot be read or the data is corrupt.
    fn read(&self) -> io::Result<Bytes>;
}
