//! Remembers in the file `books.json` which archives have this member's books.
//!
//! The ledger has only a description of each copy, which is meant for the other members and cannot
//! be opened. `space close` therefore notes the address that it was given, so that the `archive`
//! job can look after a book that is kept apart from the blocks. The job notes its own archive in a
//! second file, because it may write only to the directory of the jobs.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use consortium_crypto::Digest;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

/// The name of the file in the member's directory.
pub const LOCATIONS_FILE: &str = "books.json";
/// The file to which the `archive` job adds. It must not end in `.json`, like the jobs' reports.
const JOBS_FILE: &str = "databases/books.archives";

#[derive(Serialize, Deserialize)]
struct Stored {
    chain: Digest,
    archives: BTreeSet<String>,
}

/// Returns the addresses of the archives to which the member in `dir` has copied books of `chain`.
///
/// # Errors
///
/// Fails if the file exists and cannot be read or is damaged.
pub fn read(dir: &Path, chain: &Digest) -> io::Result<BTreeSet<String>> {
    let mut archives = read_file(&dir.join(LOCATIONS_FILE), chain)?;
    archives.append(&mut read_file(&dir.join(JOBS_FILE), chain)?);
    Ok(archives)
}

fn read_file(path: &Path, chain: &Digest) -> io::Result<BTreeSet<String>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        Err(error) => return Err(error),
    };

    // A file that was copied from another ledger's directory must not lead us to its archives.
    let stored: Stored = serde_json::from_slice(&bytes)?;
    if stored.chain != *chain {
        return Ok(BTreeSet::new());
    }
    Ok(stored.archives)
}

/// Adds the archive at `url` to those of the member in `dir`.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn remember(dir: &Path, chain: &Digest, url: &str) -> io::Result<()> {
    add(&dir.join(LOCATIONS_FILE), chain, url)
}

/// Like [`remember`], for the `archive` job.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn remember_as_job(dir: &Path, chain: &Digest, url: &str) -> io::Result<()> {
    let path = dir.join(JOBS_FILE);
    fs::create_dir_all(path.parent().unwrap_or(dir))?;
    add(&path, chain, url)
}

fn add(path: &Path, chain: &Digest, url: &str) -> io::Result<()> {
    let mut archives = read_file(path, chain)?;
    if !archives.insert(absolute(url)?) {
        return Ok(());
    }

    let stored = Stored {
        chain: *chain,
        archives,
    };
    let bytes = serde_json::to_vec_pretty(&stored)?;
    replace_file(path, &bytes)
}

/// Returns `url` in a form that does not depend on the working directory.
///
/// # Errors
///
/// Fails if `url` is empty, or the working directory is unknown.
pub fn absolute(url: &str) -> io::Result<String> {
    if url.contains("://") {
        return Ok(url.trim_end_matches('/').to_owned());
    }

    let path = std::path::absolute(url)?;
    Ok(path.components().as_path().display().to_string())
}
