//! A temporary directory that is removed when it is dropped.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use consortium_admin::{FileError, temporary_path};

use crate::BenchError;

/// Processes that write to the directory must be stopped before this is dropped.
pub struct TempDir(PathBuf);

impl TempDir {
    pub fn create(purpose: &str) -> Result<Self, BenchError> {
        let path = temporary_path(purpose)?;
        fs::create_dir_all(&path).map_err(FileError::at(&path))?;
        Ok(Self(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            let _closed = writeln!(io::stderr(), "note: {}: {error}", self.0.display());
        }
    }
}
