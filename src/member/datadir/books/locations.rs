//! Remembers in the file `books.json` which archives have this member's books.
//!
//! The ledger has only a description of each copy, which is meant for the other members and cannot
//! be opened. `space close` therefore notes the address that it was given, so that the `archive`
//! job can look after a book that is kept apart from the blocks.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use consortium_crypto::Digest;
use consortium_util::fs::replace_file;
use serde::{Deserialize, Serialize};

/// The name of the file in the member's directory.
pub const LOCATIONS_FILE: &str = "books.json";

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
    let bytes = match fs::read(dir.join(LOCATIONS_FILE)) {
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
    let mut archives = read(dir, chain)?;
    if !archives.insert(absolute(url)?) {
        return Ok(());
    }

    let stored = Stored {
        chain: *chain,
        archives,
    };
    let bytes = serde_json::to_vec_pretty(&stored)?;
    replace_file(&dir.join(LOCATIONS_FILE), &bytes)
}

/// Returns `url` in a form that does not depend on the working directory.
fn absolute(url: &str) -> io::Result<String> {
    if url.contains("://") {
        return Ok(url.trim_end_matches('/').to_owned());
    }

    let path = std::path::absolute(url)?;
    Ok(path.components().as_path().display().to_string())
}
