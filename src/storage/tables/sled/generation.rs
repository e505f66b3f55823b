//! Determines which directory contains the current sled database.
//!
//! Each renewal (compaction) creates the next generation: `sled`, `sled-1`, `sled-2` and so on. The
//! current one is the newest that is marked as complete. The first generation needs no mark. If the
//! current generation is unreadable, opening fails, because falling back to an older one would
//! silently lose writes.
//!
//! The mark is a file named `WHOLE`. It contains the size of the main file when the copy was
//! completed, and the CRC32C of that line:
//!
//! ```text
//! bytes 67108864
//! sum a1b2c3d4
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use consortium_util::fs::{replace_file, sync_dir};

use super::super::{TableError, failed};
use super::ENGINE;
use crate::{remove_if_present, unless_absent};

const FOLDER: &str = "sled";
const WHOLE: &str = "WHOLE";

/// The sequence number of a database directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Generation(u64);

/// The generations that were found in a directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// The current generation, or the first one if the directory is empty.
    pub(super) newest: Generation,
    /// The file size that was recorded when this generation was marked as complete, or 0 if it has
    /// no such mark.
    pub(super) whole_bytes: u64,
    /// Unfinished copies and superseded generations, which can be deleted.
    pub(super) others: Vec<Generation>,
}

impl Generation {
    pub(super) const FIRST: Self = Self(0);

    pub(super) fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the path of this generation under `dir`.
    pub(super) fn folder(self, dir: &Path) -> PathBuf {
        dir.join(self.name())
    }

    fn name(self) -> String {
        match self {
            Self::FIRST => FOLDER.into(),
            Self(number) => format!("{FOLDER}-{number}"),
        }
    }

    /// Parses the name of a generation's directory.
    fn named(name: &str) -> Option<Self> {
        let generation = match name.strip_prefix(FOLDER)? {
            "" => Self::FIRST,
            number => Self(number.strip_prefix('-')?.parse().ok()?),
        };
        (generation.name() == name).then_some(generation)
    }
}

/// Finds the current and obsolete generations in `dir`.
pub(super) fn find(dir: &Path) -> Result<Found, TableError> {
    let mut others = list(dir).map_err(failed(ENGINE, "list the directories"))?;
    others.sort_unstable_by(|a, b| b.cmp(a));

    let mut found = Found {
        newest: Generation::FIRST,
        whole_bytes: 0,
        others: Vec::new(),
    };
    for generation in &others {
        if *generation == Generation::FIRST {
            break;
        }
        if let Some(whole_bytes) = read(&generation.folder(dir))? {
            found.newest = *generation;
            found.whole_bytes = whole_bytes;
            break;
        }
    }

    // If no generation is marked as complete, the first generation must still exist, because it is
    // deleted only after a later one has been marked.
    if !others.is_empty() && !others.contains(&found.newest) {
        return Err(TableError::Damaged {
            place: dir.display().to_string(),
            what: format!("there are copies of '{FOLDER}', but none is complete"),
        });
    }

    others.retain(|generation| *generation != found.newest);
    found.others = others;
    Ok(found)
}

fn list(dir: &Path) -> io::Result<Vec<Generation>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(generation) = Generation::named(&entry.file_name().to_string_lossy())
            && entry.file_type()?.is_dir()
        {
            found.push(generation);
        }
    }
    Ok(found)
}

/// Durably deletes the directories of `generations`.
pub(super) fn remove(dir: &Path, generations: &[Generation]) -> io::Result<()> {
    for generation in generations {
        fs::remove_dir_all(generation.folder(dir))?;
    }
    if generations.is_empty() {
        Ok(())
    } else {
        sync_dir(dir)
    }
}

/// Durably marks the database in `folder` as complete, which makes it the current one.
pub(super) fn mark(folder: &Path, whole_bytes: u64) -> io::Result<()> {
    replace_file(&folder.join(WHOLE), text(whole_bytes).as_bytes())
}

/// Durably removes any mark that a failed call to [`mark`] left behind.
pub(super) fn unmark(folder: &Path) -> io::Result<()> {
    // The mark is missing if its rename did not happen.
    if remove_if_present(&folder.join(WHOLE))? {
        sync_dir(folder)?;
    }
    Ok(())
}

/// Returns the file size recorded in the completion mark in `folder`, or `None` if there is no
/// mark.
///
/// A crash leaves either no mark or a valid one, so a corrupt mark is an error. Flushed rows may
/// exist only in this generation, and using an older one would hide their loss.
fn read(folder: &Path) -> Result<Option<u64>, TableError> {
    let path = folder.join(WHOLE);
    let found = unless_absent(fs::read(&path)).map_err(failed(ENGINE, "read the mark"))?;
    let Some(found) = found else {
        return Ok(None);
    };

    let damaged = || TableError::Damaged {
        place: path.display().to_string(),
        what: "the marker file does not match its checksum".into(),
    };
    parse(&found).map(Some).ok_or_else(damaged)
}

fn text(whole_bytes: u64) -> String {
    let line = format!("bytes {whole_bytes}\n");
    let sum = crc32c::crc32c(line.as_bytes());
    format!("{line}sum {sum:08x}\n")
}

fn parse(found: &[u8]) -> Option<u64> {
    let found = std::str::from_utf8(found).ok()?;
    let (line, _) = found.split_once('\n')?;
    let whole_bytes = line.strip_prefix("bytes ")?.parse().ok()?;
    (text(whole_bytes) == found).then_some(whole_bytes)
}
