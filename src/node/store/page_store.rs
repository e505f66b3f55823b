//! A temporary file to which the application can move data that it does not keep in memory.
//!
//! The file is unlinked as soon as it is created, so it disappears with the process and is never
//! synced or copied. Each item has a checksum, and freed space is reused. `application::store`
//! defines the interface.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use consortium_application::{Store, Stored};

/// Space is allocated in whole pages, so that a write never has to read a page first.
const UNIT: usize = 4096;

/// The file's name between its creation and its removal.
pub const NAME: &str = "scratch.tmp";

/// The temporary store of one application.
#[derive(Debug)]
pub(crate) struct Scratch(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    file: File,
    room: Mutex<Room>,
}

#[derive(Debug, Default)]
struct Room {
    /// The size of the file.
    end: u64,
    /// The offsets of the free slots, by slot size.
    free: BTreeMap<usize, Vec<u64>>,
}

#[derive(Debug)]
struct Slot {
    shared: Arc<Shared>,
    offset: u64,
    length: u32,
    checksum: u32,
}

impl Scratch {
    /// Creates an empty store on the file system that contains `dir`.
    pub(crate) fn new(dir: &Path) -> io::Result<Self> {
        let (path, mut options) = (dir.join(NAME), File::options());
        let options = options.read(true).write(true).create(true).truncate(true);
        let file = options.mode(0o600).open(&path)?;
        fs::remove_file(path)?;
        let room = Mutex::default();
        Ok(Self(Arc::new(Shared { file, room })))
    }
}

impl Shared {
    fn room(&self) -> MutexGuard<'_, Room> {
        self.room.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store for Scratch {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let mut padded = bytes.to_vec();
        padded.resize(bytes.len().next_multiple_of(UNIT), 0);
        let mut room = self.0.room();
        let free = room.free.get_mut(&padded.len()).and_then(Vec::pop);
        let offset = free.unwrap_or(room.end);
        room.end = room.end.max(offset + padded.len() as u64);
        drop(room);
        let slot = Slot {
            shared: Arc::clone(&self.0),
            offset,
            length,
            checksum: crc32c::crc32c(bytes),
        };
        self.0.file.write_all_at(&padded, offset)?;
        Ok(Box::new(slot))
    }
}

impl Stored for Slot {
    fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length as usize];
        self.shared.file.read_exact_at(&mut bytes, self.offset)?;
        if crc32c::crc32c(&bytes) == self.checksum {
            Ok(bytes.into())
        } else {
            Err(io::Error::other(
                "data read from the scratch file does not match its checksum",
            ))
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let fits = (self.length as usize).next_multiple_of(UNIT);
        let mut room = self.shared.room();
        room.free.entry(fits).or_default().push(self.offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back_room_is_used_again_and_damage_is_told() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let scratch = Scratch::new(folder.path()).expect("it opens");
        assert_eq!(fs::read_dir(folder.path()).expect("listed").count(), 0);
        let kept = scratch.put(&[1; 5000]).expect("stored");
        for round in 0..100 {
            let passing = scratch.put(&[round; 100]).expect("stored");
            assert_eq!(passing.read().expect("read"), [round; 100][..]);
        }
        assert_eq!(kept.read().expect("read"), [1; 5000][..]);
        let length = scratch.0.file.metadata().expect("it is there").len();
        assert_eq!(length, 3 * UNIT as u64);
        scratch.0.file.write_all_at(&[2], 4999).expect("written");
        assert!(kept.read().is_err());
    }
}
