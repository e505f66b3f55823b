//! Operations on files that need not exist.

use std::path::Path;
use std::{fs, io};

/// Turns the error [`io::ErrorKind::NotFound`] into `None`, and passes on all other errors.
pub fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Removes a file, and returns whether it existed.
pub fn remove_if_present(path: &Path) -> io::Result<bool> {
    Ok(unless_absent(fs::remove_file(path))?.is_some())
}
