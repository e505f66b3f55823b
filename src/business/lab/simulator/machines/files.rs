//! Lists, copies and removes whole directories.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Returns the files below `dir` in a fixed order. A missing directory has none.
pub(crate) fn below(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            files.extend(below(entry.path()));
        } else {
            files.push(entry.path());
        }
    }

    files.sort();
    files
}

/// Makes `target` a copy of `source`, which a program may be changing.
pub(crate) fn mirror(source: &str, target: &str) -> io::Result<()> {
    for file in below(target) {
        ignore_missing(fs::remove_file(file))?;
    }

    fs::create_dir_all(target)?;
    for file in below(source) {
        let copy = Path::new(target).join(file.strip_prefix(source).map_err(io::Error::other)?);
        fs::create_dir_all(copy.with_file_name(""))?;
        ignore_missing(fs::copy(&file, copy).map(drop))?;
    }
    Ok(())
}

pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
