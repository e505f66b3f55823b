//! Remembers in the file `books.json` which archives have this member's books.
//!
//! The ledger has only a description of each copy, which is meant for the other members and cannot
//! be opened. `space close` therefore notes the address that it was given, so that the `archive`
//! job can look after a book that is kept apart from the blocks. The job notes its own archive in a
//! second file, because it may write only to the directory of the jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use consortium_crypto::Digest;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

/// The name of the file in the member's directory.
pub const LOCATIONS_FILE: &str = "books.json";
/// The file to which the `archive` job adds. It must not end in `.json`, like the jobs' reports.
const JOBS_FILE: &str = "databases/books.archives";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    chain: Digest,
    archives: BTreeSet<String>,
    /// The archive that the operator has named for each closing, by its prefix in hexadecimal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    chosen: BTreeMap<String, String>,
}

impl Stored {
    fn load(path: &Path, chain: &Digest) -> io::Result<Self> {
        let empty = Self {
            chain: *chain,
            archives: BTreeSet::new(),
            chosen: BTreeMap::new(),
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

/// Returns the archive that the operator has named for the book of `prefix`, unless it has been
/// removed from the member's archives since.
///
/// # Errors
///
/// Fails if the file exists and cannot be read or is damaged.
pub fn chosen(dir: &Path, chain: &Digest, prefix: &[u8]) -> io::Result<Option<String>> {
    let mut stored = Stored::load(&dir.join(LOCATIONS_FILE), chain)?;
    let url = stored.chosen.remove(&hex::encode(prefix));
    Ok(url.filter(|url| stored.archives.contains(url)))
}

/// Adds the archive at `url` to those of the member in `dir`, for the book of `prefix`.
///
/// # Errors
///
/// Fails if the file cannot be read or written.
pub fn remember(dir: &Path, chain: &Digest, prefix: &[u8], url: &str) -> io::Result<()> {
    let url = absolute(url)?;
    change(&dir.join(LOCATIONS_FILE), chain, |stored| {
        stored.archives.insert(url.clone());
        stored.chosen.insert(hex::encode(prefix), url);
    })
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
    change(&path, chain, |stored| {
        stored.archives.insert(url);
    })
}

fn change(path: &Path, chain: &Digest, edit: impl FnOnce(&mut Stored)) -> io::Result<()> {
    let before = Stored::load(path, chain)?;
    let mut stored = before.clone();
    edit(&mut stored);
    if stored == before {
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
