//! Converts long-lived key files between their plain and their encrypted form.
//!
//! A consensus key stays plain. It lasts for one view and is never backed up, and a view change
//! must not depend on a KMS.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use consortium_keyfiles::protected;
use rustix::fs::OFlags;

use super::{
    CLIENT_FILE, CLIENT_HEAD, CLIENTS_DIR, Fields, IDENTITY_FILE, IDENTITY_HEAD, KeyError, failed,
    read_secret,
};

/// Returns the files of the identity key and the client keys of the member in `dir`.
///
/// # Errors
///
/// Fails if the directory of client keys cannot be listed.
pub fn member_key_files(dir: &Path) -> Result<Vec<PathBuf>, KeyError> {
    let mut files = vec![dir.join(IDENTITY_FILE)];
    files.extend(super::succession::files(dir));

    let shared_client = dir.join(CLIENT_FILE);
    if shared_client.exists() {
        files.push(shared_client);
    }

    let clients = dir.join(CLIENTS_DIR);
    // A link is not followed, because root must not be led to change keys elsewhere.
    if clients.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        for entry in fs::read_dir(&clients).map_err(failed(&clients))? {
            let path = entry.map_err(failed(&clients))?.path();
            if path.extension() == Some("key".as_ref()) {
                files.push(path);
            }
        }
    }

    Ok(files)
}

/// Encrypts the key file at `path`, or decrypts it if `protect` is false. A file that is already
/// protected is encrypted again, so that it moves to the current key of the KMS.
///
/// `replace` must durably replace the file with the given text. The old contents are then
/// overwritten.
///
/// # Errors
///
/// Fails if the file cannot be used or the key command fails. The key is never lost.
pub fn convert<E: From<KeyError>>(
    path: &Path,
    protect: bool,
    replace: impl FnOnce(&Path, &str) -> Result<(), E>,
) -> Result<(), E> {
    let text = read_secret(path)?;
    if path.is_symlink() {
        let reason = "it is a symbolic link, so its target would keep the old contents";
        return Err(failed(path)(io::Error::other(reason)).into());
    }

    let is_client = Fields::of(path, &text, CLIENT_HEAD).is_ok();
    let head = if is_client {
        CLIENT_HEAD
    } else {
        IDENTITY_HEAD
    };
    let key = Fields::of(path, &text, head)?.secret()?;
    let converted = if protect {
        protected::protected_file(head, &key).map_err(failed(path))?
    } else {
        protected::plain_file(head, &key)
    };

    // Open the old file before it is replaced, because it cannot be reached by name afterwards.
    let flags = OFlags::NOFOLLOW.bits().cast_signed();
    let old = OpenOptions::new()
        .write(true)
        .custom_flags(flags)
        .open(path);
    let old = old.map_err(failed(path))?;
    replace(path, &converted)?;

    let overwrite = || {
        // Another link to the file may be the operator's backup.
        let found = old.metadata()?;
        if found.nlink() == 0 {
            let length = usize::try_from(found.len().min(protected::FILE_BYTES_MAX));
            old.write_all_at(&vec![0; length.unwrap_or_default()], 0)?;
        }
        old.sync_all()
    };
    Ok(overwrite().map_err(failed(path))?)
}
