//! A temporary directory that is removed when it is dropped.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cli::failure::Failure;
use crate::cli::output::say;

/// Processes that write to the directory must be stopped before this is dropped.
pub(crate) struct Folder(PathBuf);

impl Folder {
    pub(crate) fn make(what: &str) -> Result<Self, Failure> {
        let path = crate::cli::dev::temporary(what)?;
        fs::create_dir_all(&path).map_err(|error| Failure::file(&path, &error))?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            say(format!("note: {}: {error}", self.0.display()));
        }
    }
}
