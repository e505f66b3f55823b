//! Writes a member's secrets and certificates, so that the member can read them and nobody else can
//! change them, even if an administrator runs the command as root.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::Path;

use consortium_util::fs::{draft_path, sync_parent};

use super::AccessError;

/// Durably creates or replaces a file that only the member's user can read.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn replace_private(path: &Path, text: &str) -> Result<(), AccessError> {
    replace_with_mode(path, text, 0o600)
}

/// Like [`replace_private`], for any permissions. A symbolic link is replaced and not followed,
/// because root must not be led to overwrite a file elsewhere.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn replace_with_mode(path: &Path, text: &str, mode: u32) -> Result<(), AccessError> {
    let draft = draft_path(path);
    let write = || {
        fs::remove_file(&draft).ok(); // a crash may have left one
        let mut file = create_new(&draft, mode)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        sync_parent(path)
    };
    write().map_err(unwritable(path))
}

pub(super) fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(mode).open(path)?;
    give_to_member(path)?;
    Ok(file)
}

/// If root has just created `path`, passes it to the owner of the directory that contains it.
/// Otherwise a command run with `sudo` would leave a file that the member cannot read.
pub(super) fn give_to_member(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let owner = fs::metadata(parent.unwrap_or(Path::new(".")))?;
    if rustix::process::geteuid().is_root() && owner.uid() != 0 {
        lchown(path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

pub(super) fn unwritable(path: &Path) -> impl Fn(io::Error) -> AccessError {
    move |error| {
        let help = "run the command as the member's user, and check that the disk is writable";
        AccessError::new(path, format!("the file cannot be written: {error}"), help)
    }
}
