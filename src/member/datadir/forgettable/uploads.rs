//! Stores the erasable values that wait for their transactions, as numbered files in one directory.
//!
//! A file has the encoding of those in `files`, so that it can be renamed when its transaction has
//! executed. It is written under its final name, because one sync of the directory then serves a
//! whole request. A crash can leave a torn file, but no member has vouched for that one, and no
//! transaction has its digest.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use consortium_util::fs::sync_dir;

use super::files::{Salted, created, listed, read_bounded, wipe};

/// The subdirectory of a data directory that holds the uploads.
pub const UPLOADS_FOLDER: &str = "uploads";

/// A directory of uploads. It is created when the first one is written.
#[derive(Clone, Debug)]
pub struct UploadFiles(pub PathBuf);

impl UploadFiles {
    /// Returns the directory of uploads in the data directory `data`.
    pub fn of(data: &Path) -> Self {
        Self(data.join(UPLOADS_FOLDER))
    }

    /// Returns the numbers of all files. No symbolic link is followed.
    pub fn numbers(&self) -> io::Result<Vec<u64>> {
        if self.0.is_symlink() {
            return Ok(Vec::new());
        }

        let names = listed(&self.0)?;
        let numbers = names.iter().filter_map(|name| name.parse().ok());
        let is_file = |number: &u64| {
            fs::symlink_metadata(self.path(*number)).is_ok_and(|found| found.is_file())
        };
        Ok(numbers.filter(is_file).collect())
    }

    /// Returns the path of a file.
    pub fn path(&self, number: u64) -> PathBuf {
        self.0.join(number.to_string())
    }

    /// Durably stores each value under its number, which no file may have yet.
    pub fn write(&self, values: &[(u64, &Salted)]) -> io::Result<()> {
        if !self.0.is_dir() {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.0)?;
            self.0.parent().map_or(Ok(()), sync_dir)?;
        }

        // If all files are written first, the file system can commit them together.
        let mut files = Vec::new();
        for (number, salted) in values {
            let mut file = created(&self.path(*number))?;
            file.write_all(&salted.to_bytes())?;
            files.push(file);
        }
        for file in files {
            file.sync_all()?;
        }
        sync_dir(&self.0)
    }

    /// Returns what a file contains, or `None` if it is missing or malformed.
    pub fn read(&self, number: u64) -> io::Result<Option<Salted>> {
        let bytes = read_bounded(&self.path(number))?;
        Ok(bytes.as_ref().and_then(Salted::from_bytes))
    }

    /// Overwrites a file with zeros, syncs it and unlinks it, if it exists.
    pub fn erase(&self, number: u64) -> io::Result<()> {
        wipe(&self.path(number))
    }
}
