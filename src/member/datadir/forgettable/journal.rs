//! Tells `archive` which keys' files have changed, so that it need not compare all of them.
//!
//! The journal is a file with the number of changes so far (u64), followed by a ring of the latest
//! [`Place`]s. It is only a hint and is never synced, so a reader must still compare everything
//! now and then.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use consortium_crypto::Digest;

use super::files::Place;

/// The name of the file in a member's directory.
const FILE: &str = "forgettable.journal";
/// The number of changes in the ring. It takes 8 MiB, and lasts 43 minutes at 100 changes a second.
const SLOTS: u64 = if cfg!(test) { 64 } else { 1 << 18 };
const COUNT_BYTES: u64 = 8;
const SLOT_BYTES: u64 = 32;

/// The journal of one member. Its file is created with the first change.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    /// Keeps two threads from writing the same slot.
    writing: Mutex<()>,
}

impl Journal {
    /// Returns the journal of the member in `dir`.
    pub fn of(dir: &Path) -> Self {
        Self {
            path: dir.join(FILE),
            writing: Mutex::default(),
        }
    }

    /// Records that the files at `place` have changed.
    pub fn note(&self, place: &Place) -> io::Result<()> {
        let _lock = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut options = OpenOptions::new();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.mode(0o600).open(&self.path)?;

        let count = read_count(&file).unwrap_or(0);
        file.write_all_at(place.0.as_bytes(), offset(count))?;
        file.write_all_at(&count.wrapping_add(1).to_le_bytes(), 0)
    }

    /// Returns the number of changes so far, or `None` if there is no readable journal.
    pub fn count(&self) -> Option<u64> {
        read_count(&File::open(&self.path).ok()?).ok()
    }

    /// Returns the places that changed between two results of [`Journal::count`], or `None` if the
    /// journal no longer has all of them.
    pub fn between(&self, from: u64, until: u64) -> Option<BTreeSet<Place>> {
        let is_in_ring = |count: u64| {
            count
                .checked_sub(from)
                .is_some_and(|distance| distance < SLOTS)
        };
        let file = File::open(&self.path).ok()?;
        if !is_in_ring(until) {
            return None;
        }

        let places = (from..until).map(|index| {
            let mut digest = [0; SLOT_BYTES as usize];
            file.read_exact_at(&mut digest, offset(index)).ok()?;
            Some(Place(Digest(digest)))
        });
        let places = places.collect::<Option<_>>()?;

        // The member may have overwritten the first slots meanwhile.
        is_in_ring(read_count(&file).ok()?).then_some(places)
    }
}

fn offset(index: u64) -> u64 {
    COUNT_BYTES + index % SLOTS * SLOT_BYTES
}

fn read_count(file: &File) -> io::Result<u64> {
    let mut count = [0; COUNT_BYTES as usize];
    file.read_exact_at(&mut count, 0)?;
    Ok(u64::from_le_bytes(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_lost_once_the_ring_wraps_around() {
        let folder = tempfile::tempdir().expect("a folder");
        let journal = Journal::of(folder.path());
        let [a, b] = [b"p/a", b"p/b"].map(|key| Place::of(key));
        for place in [a, b, a] {
            journal.note(&place).expect("a disk");
        }
        assert_eq!(journal.between(2, 3), Some([a].into()));

        for _ in 0..SLOTS {
            journal.note(&b).expect("a disk");
        }
        assert_eq!(journal.between(2, 3), None);
        assert_eq!(journal.between(4, SLOTS + 3), Some([b].into()));
    }
}
