//! Writes a member's secrets and certificates, so that the member can read them and nobody else can
//! change them, even if an administrator runs the command as root.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use consortium_storage::remove_if_present;
use consortium_util::fs::{draft_path, lock_at, sync_parent};
use rustix::fs::OFlags;

use super::{AccessError, access_error};
use crate::keys::IDENTITY_FILE;

/// The permissions of its group that a replaced file keeps, because the member may depend on them.
const GROUP_MODE: u32 = 0o060;

/// Durably creates or replaces a file that only the member's user can read, unless the file that
/// it replaces was also open to its group.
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
        let mut file = lock_new_draft(&draft, mode)?;
        if let Ok(old) = fs::symlink_metadata(path)
            && old.is_file()
        {
            inherit(&file, &old, mode)?;
        }

        file.write_all(text.as_bytes())?;
        file.sync_all()?;

        fs::rename(&draft, path)?;
        // A lock on the token file would tell other commands that the member has loaded it.
        file.unlock().ok();
        sync_parent(path)
    };

    write().map_err(unwritable(path))
}

/// Creates and locks `draft`, after any other writer has finished with it. An existing file is
/// never reused, because it may be a link, or another user may have opened it.
fn lock_new_draft(draft: &Path, mode: u32) -> io::Result<File> {
    loop {
        match create_new(draft, mode) {
            Ok(file) if lock_at(&file, draft)? => return Ok(file),
            // Another writer has removed our draft, because it was not locked yet.
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => remove_leftover(draft)?,
            Err(error) => return Err(error),
        }
    }
}

/// Waits until no writer uses `draft`, and removes it if it is still there, as after a crash.
fn remove_leftover(draft: &Path) -> io::Result<()> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let opened = OpenOptions::new()
        .write(true)
        .custom_flags(flags)
        .open(draft);

    let is_leftover = match &opened {
        Ok(file) => lock_at(file, draft)?,
        // A link or another user's file cannot be locked.
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    };
    if is_leftover {
        remove_if_present(draft)?;
    }
    Ok(())
}

/// Gives `file` the owner, group and permissions of the file that it replaces, as far as this user
/// can. Apart from its group, nobody gets more than `mode` permits.
fn inherit(file: &File, old: &fs::Metadata, mode: u32) -> io::Result<()> {
    let has_group = fchown(file, None, Some(old.gid())).is_ok();
    let mode = old.mode() & if has_group { mode | GROUP_MODE } else { mode };

    // A file stays root's only if the member can still read it.
    let is_shared = mode & 0o004 != 0 || (mode & 0o040 != 0 && old.gid() != 0);
    if old.uid() != 0 || is_shared {
        fchown(file, Some(old.uid()), None).ok();
    }

    file.set_permissions(Permissions::from_mode(mode))
}

/// Creates a file with the permissions `mode` that the member can read. It must not exist yet.
pub fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(mode).open(path)?;
    give_to_member(&file, path)?;
    Ok(file)
}

/// If root has just created `file` at `path`, passes it to the owner of the directory that contains
/// it, or else to the owner of the identity key there. Otherwise a command run with `sudo` would
/// leave a file that the member cannot read.
pub fn give_to_member(file: &File, path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }

    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    let owners = [parent.into(), parent.join(IDENTITY_FILE)].map(fs::metadata);

    match owners.into_iter().flatten().find(|owner| owner.uid() != 0) {
        Some(owner) => fchown(file, Some(owner.uid()), Some(owner.gid())),
        None => Ok(()),
    }
}

/// Returns a function for `map_err` that reports that the file at `path` cannot be written.
pub fn unwritable(path: &Path) -> impl Fn(io::Error) -> AccessError {
    move |error| {
        let help = "run the command as the member's user, and check that the disk is writable";
        access_error(path, format!("the file cannot be written: {error}"), help)
    }
}
