//! The files that hold forgettable (erasable) values.
//!
//! The ledger contains only a salted digest of such a value, and the value itself is a file that
//! can be erased. A running member (`node::forgettable`) decides which values to keep. This module
//! defines how they are stored, in a data directory and in an archive alike.

pub mod files;
mod journal;
mod open_values;
pub mod uploads;

use std::io;
use std::path::{Path, PathBuf};

pub use self::files::{FOLDER, Salted};
use self::files::{Files, Name};
pub use self::journal::Journal;
pub use self::open_values::OpenValues;

/// The subdirectory of a data directory that holds the values of open agreements.
pub const PROPOSED_FOLDER: &str = "proposed";

/// Returns the directory that holds a new ledger's inherited erasable values. The directory is next
/// to the ledger's genesis file `document`.
pub fn successor_folder(document: &Path) -> PathBuf {
    document.with_extension(FOLDER)
}

/// Returns whether the data directory `data` holds the value of a key, of an open agreement or of
/// an upload.
pub fn has_values(data: &Path) -> io::Result<bool> {
    for files in [FOLDER, PROPOSED_FOLDER].map(|folder| Files(data.join(folder))) {
        for place in files.places() {
            let Ok(place) = place? else {
                continue;
            };
            let names = files.names(&place)?;
            if names.iter().any(|name| matches!(name, Name::Value(..))) {
                return Ok(true);
            }
        }
    }
    Ok(!uploads::UploadFiles::of(data).numbers()?.is_empty())
}
