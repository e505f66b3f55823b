//! The file-system interface below the log, so that the same code runs on a real directory and on
//! the simulated disk (`simulated`).
//!
//! As with fsync(2), file contents are durable only after [`MediumFile::sync`], and directory
//! entries only after [`Medium::sync_names`].

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use consortium_util::fs::sync_dir;

/// An open file on a [`Medium`].
pub trait MediumFile: Send + Sync + 'static {
    /// Fills `bytes` from `offset`. Reading past the end of the file is an error.
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`. They are durable only after `sync`.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes all earlier writes to this file durable.
    fn sync(&self) -> io::Result<()>;
    /// Returns the size of the file in bytes.
    fn size(&self) -> io::Result<u64>;
}

/// Fills `bytes` from `offset` in a file of `size` bytes, as if the file continued with zeros.
///
/// Log files are preallocated with zeros, and some backup tools omit trailing zeros from a copy.
pub(super) fn read_padded<F: MediumFile>(
    file: &F,
    size: u64,
    offset: u64,
    bytes: &mut [u8],
) -> io::Result<()> {
    let present_bytes = size.saturating_sub(offset).min(bytes.len() as u64) as usize;
    let (present, omitted) = bytes.split_at_mut(present_bytes);
    omitted.fill(0);

    if present.is_empty() {
        return Ok(());
    }
    file.read_at(offset, present)
}

/// A directory without subdirectories.
pub trait Medium: Send + Sync + 'static {
    /// The type of an open file.
    type File: MediumFile;
    /// Returns the names of all files, in any order.
    fn names(&self) -> io::Result<Vec<String>>;
    /// Creates an empty file. The name must not be in use.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Renames a file. The name `to` must not be in use.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creations, renames and removals durable.
    fn sync_names(&self) -> io::Result<()>;
}

/// A [`Medium`] backed by a real directory.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
    writable: bool,
}

impl Directory {
    /// Opens `path` for writing. If it does not exist, it is created and its parent is synced.
    pub fn create(path: &Path) -> io::Result<Self> {
        if !path.is_dir() {
            fs::create_dir_all(path)?;
            if let Some(parent) = path
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty())
            {
                sync_dir(parent)?;
            }
        }

        Ok(Self {
            path: path.into(),
            writable: true,
        })
    }

    /// Opens `path` for reading. Any attempt to modify it fails.
    pub fn read_only(path: &Path) -> Self {
        Self {
            path: path.into(),
            writable: false,
        }
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.writable {
            Ok(())
        } else {
            Err(io::ErrorKind::ReadOnlyFilesystem.into())
        }
    }
}

impl Medium for Directory {
    type File = File;

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        self.check_writable()?;
        OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.path.join(name))
    }

    fn open(&self, name: &str) -> io::Result<File> {
        OpenOptions::new()
            .read(true)
            .write(self.writable)
            .open(self.path.join(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_writable()?;
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_writable()?;
        fs::remove_file(self.path.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        sync_dir(&self.path)
    }
}

impl MediumFile for File {
    fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}
