//! Remembers in the file `books.json` which archives have this member's books.
//!
//! The ledger has only a description of each copy, which is meant for the other members and cannot
//! be opened. The `archive` job therefore notes its address, from which the member then serves the
//! books. It has a file of its own, because it may write only to the directory of the jobs. On a
//! member without that job, `space close` notes the address.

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

impl Stored {
    fn load(path: &Path, chain: &Digest) -> io::Result<Self> {
        let empty = Self {
            chain: *chain,
            archives: BTreeSet::new(),
        };
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(empty),
            Err(error) => return Err(error),
        };

        // A file that was copied from another ledger's directory must not lead us to its archives.
        let stored: Self = serde_json::from_slice(&bytes)?;
        if stored.chain != *chain {
            return Ok(empty);
        }
        Ok(stored)
    }
}

/// Returns the addresses of the archives to which the member in `dir` has copied books of `chain`.
///
/// # Errors
///
/// Fails if the file exists and cannot be read or is damaged.
pub fn read(dir: &Path, chain: &Digest) -> io::Result<BTreeSet<String>> {
    let mut archives = Stored::load(&dir.join(LOCATIONS_FILE), chain)?.archives;
    archives.append(&mut Stored::load(&dir.join(JOBS_FILE), chain)?.archives);
    Ok(archives)
}

/// Adds the archive at `url` to those of the member in `dir`.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn remember(dir: &Path, chain: &Digest, url: &str) -> io::Result<()> {
    add(&dir.join(LOCATIONS_FILE), chain, absolute(url)?)
}

/// Adds the archive at `url` to those of the member in `dir`, for its `archive` job.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn remember_as_job(dir: &Path, chain: &Digest, url: &str) -> io::Result<()> {
    let url = absolute(url)?;
    let path = dir.join(JOBS_FILE);
    fs::create_dir_all(path.parent().unwrap_or(dir))?;
    add(&path, chain, url)
}

fn add(path: &Path, chain: &Digest, url: String) -> io::Result<()> {
    let mut stored = Stored::load(path, chain)?;
    if !stored.archives.insert(url) {
        return Ok(());
    }

    replace_file(path, &serde_json::to_vec_pretty(&stored)?)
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
