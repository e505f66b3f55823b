//! The files with which a member replaces its identity key.
//!
//! Each step ends with one rename, so the files always show where to continue after a crash:
//!
//! 1. `member identity` creates `identity-offered.key`.
//! 2. The running member loads it, and renames it to `identity-next.key`. Only then does the
//!    command tell the ledger.
//! 3. When the old identity has left the ledger, the member copies `identity.key` to
//!    `identity-previous.key`, and renames the next key to `identity.key`.
//! 4. The command moves the confidential spaces to the new key, and renames the previous key to
//!    `identity-retired-ID.key`. It is not erased, because it may be the only key to some values.

use std::fs;
use std::path::{Path, PathBuf};

use consortium_committee::MemberId;
use consortium_crypto::SecretKey;
use consortium_keyfiles::protected;

use super::{
    IDENTITY_FILE, IDENTITY_HEAD, KeyError, failed, fresh_secret, read_optional_key, read_secret,
    rename, replace_secret,
};

const OFFERED_FILE: &str = "identity-offered.key";
const NEXT_FILE: &str = "identity-next.key";
const PREVIOUS_FILE: &str = "identity-previous.key";

/// Offers a new identity key to the member in `dir`. The key of an earlier attempt is offered
/// again, because that attempt's transaction may still execute.
pub fn offer(dir: &Path) -> Result<SecretKey, KeyError> {
    let path = dir.join(OFFERED_FILE);
    let secret = match read(&path)?.or(next(dir)?) {
        Some(secret) => secret,
        None => fresh_secret(dir)?,
    };

    let text = protected::new_file(IDENTITY_HEAD, &secret).map_err(failed(dir))?;
    replace_secret(&path, text)?;
    Ok(secret)
}

/// Returns whether the member has yet to accept the offered key.
pub fn is_offered(dir: &Path) -> bool {
    dir.join(OFFERED_FILE).exists()
}

/// Returns whether a replacement has begun and is not complete.
pub fn is_unfinished(dir: &Path) -> bool {
    [OFFERED_FILE, NEXT_FILE, PREVIOUS_FILE]
        .iter()
        .any(|name| dir.join(name).exists())
}

/// Deletes an offered key that the member has not accepted.
pub fn withdraw(dir: &Path) -> Result<(), KeyError> {
    let path = dir.join(OFFERED_FILE);
    fs::remove_file(&path).map_err(failed(&path))
}

/// Loads the offered key, if there is one, and makes it the next key.
pub fn accept(dir: &Path) -> Result<Option<SecretKey>, KeyError> {
    let offered = read(&dir.join(OFFERED_FILE))?;
    if offered.is_some() {
        rename(dir, OFFERED_FILE, NEXT_FILE)?;
    }
    Ok(offered)
}

/// Returns the key that the member has accepted as its next identity.
pub fn next(dir: &Path) -> Result<Option<SecretKey>, KeyError> {
    read(&dir.join(NEXT_FILE))
}

/// Makes the next key the member's identity.
pub fn switch(dir: &Path) -> Result<(), KeyError> {
    inherit(dir, dir)?;
    rename(dir, NEXT_FILE, IDENTITY_FILE)
}

/// Saves the identity key in `from` as the previous identity of the member in `dir`.
pub fn inherit(dir: &Path, from: &Path) -> Result<(), KeyError> {
    let text = read_secret(&from.join(IDENTITY_FILE))?;
    replace_secret(&dir.join(PREVIOUS_FILE), text)
}

/// Returns the member's previous identity key, until the replacement is complete.
pub fn previous(dir: &Path) -> Result<Option<SecretKey>, KeyError> {
    read(&dir.join(PREVIOUS_FILE))
}

/// Completes the replacement of the identity `old`, and returns the file that now has its key.
pub fn retire(dir: &Path, old: &MemberId) -> Result<PathBuf, KeyError> {
    let name = format!("identity-retired-{}.key", &old.to_string()[..12]);
    rename(dir, PREVIOUS_FILE, &name)?;
    Ok(dir.join(name))
}

/// Returns the files in `dir` that contain an earlier or a future identity key.
pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("identity-"))
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "key"))
        .collect()
}

fn read(path: &Path) -> Result<Option<SecretKey>, KeyError> {
    read_optional_key(path, IDENTITY_HEAD)
}
