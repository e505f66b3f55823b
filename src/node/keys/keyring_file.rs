//! The keyring of a member as a file: one key a line, the first encrypts.
//!
//! In: a member's directory. Out: a keyring. Holds: it is as private as every key file, and is
//! replaced whole. Elsewhere: what may be done to a keyring (`net::keyring`).

use std::path::Path;

use super::{KeyError, check_folder, read_secret, replace_secret};
use crate::net::keyring::{Keyring, KeyringError};

const KEYRING_FILE: &str = "keyring.key";

/// The keyring of the member in `dir`; an empty one without a file.
///
/// Errors: [`KeyError`].
pub(crate) fn read(dir: &Path) -> Result<Keyring, KeyError> {
    let path = dir.join(KEYRING_FILE);
    let text = match read_secret(&path) {
        Err(KeyError::Missing { .. }) => return Ok(Keyring::default()),
        read => read?,
    };
    Keyring::parse(&text).map_err(|error| {
        let what = match error {
            KeyringError::Empty => "it has no key; delete it to do without a keyring",
            KeyringError::Full => "it has more than 8 keys; take the oldest out",
            KeyringError::NoKey | KeyringError::Absent { .. } | KeyringError::InUse { .. } => {
                "each line is a key of 32 bytes in base64; copy it from another member"
            }
        };
        KeyError::Damaged { path, what }
    })
}

/// Replaces the keyring of the member in `dir`.
///
/// Errors: [`KeyError`].
pub(crate) fn write(dir: &Path, keyring: &Keyring) -> Result<(), KeyError> {
    check_folder(dir)?;
    replace_secret(&dir.join(KEYRING_FILE), keyring.reveal())
}
