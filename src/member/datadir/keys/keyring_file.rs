//! Reads and writes a member's keyring file, which has one key per line, with the encryption key
//! first.
//!
//! It needs the same permissions as the other key files, and is replaced atomically.

use std::path::Path;

use consortium_net::keyring::{Keyring, KeyringError};

use super::{KeyError, check_folder, read_secret, replace_secret};

const KEYRING_FILE: &str = "keyring.key";

/// Reads the keyring in `dir`. The keyring is empty if the file does not exist.
pub fn read(dir: &Path) -> Result<Keyring, KeyError> {
    let path = dir.join(KEYRING_FILE);
    let text = match read_secret(&path) {
        Err(KeyError::Missing { .. }) => return Ok(Keyring::default()),
        read => read?,
    };

    Keyring::parse(&text).map_err(|error| {
        let what = match error {
            KeyringError::Empty => "it has no key. Delete the file to run without a keyring",
            KeyringError::Full => "it has more than 8 keys. Remove the oldest ones",
            KeyringError::NoKey | KeyringError::Absent { .. } | KeyringError::InUse { .. } => {
                "each line must be a key of 32 bytes in base64. Copy the file from another member"
            }
        };
        KeyError::Damaged { path, what }
    })
}

/// Replaces the keyring in `dir`.
pub fn write(dir: &Path, keyring: &Keyring) -> Result<(), KeyError> {
    check_folder(dir)?;
    replace_secret(&dir.join(KEYRING_FILE), keyring.reveal())
}
