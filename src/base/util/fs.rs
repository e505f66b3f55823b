//! Writes small files so that a crash leaves either the old contents or the new ones.
//!
//! The bytes go to a temporary file (the draft), which is synced and then renamed. The directory is
//! synced last, because a rename is not durable before that.
//!
//! A running member and a command can write the same file at the same time. Each writer therefore
//! locks the draft, so that it never renames a draft that another writer is still filling.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The permissions of a file that [`write_then_rename`] writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileMode {
    /// The permissions of the file that is replaced, or the default ones if there is no such file.
    Inherit,
    /// Mode 0600. It is set when the file is created, so that no other user can ever open it.
    OwnerOnly,
}

/// Writes `bytes` to the temporary file `draft`, and durably renames that file to `path`.
///
/// Both paths must be in the same directory. A failed write leaves the draft behind, and the next
/// write overwrites it. Writers that use the same draft take turns, and the last one wins.
pub fn write_then_rename(
    draft: &Path,
    path: &Path,
    bytes: &[u8],
    mode: FileMode,
) -> io::Result<()> {
    let mut file = lock_empty_draft(draft, mode)?;
    if mode == FileMode::Inherit
        && let Ok(existing) = fs::metadata(path)
    {
        file.set_permissions(existing.permissions())?;
    }

    file.write_all(bytes)?;
    file.sync_all()?;

    fs::rename(draft, path)?;
    sync_parent(path)
}

/// Opens `draft`, waits until no other writer uses it, and empties it.
///
/// The lock ends when the returned file is closed.
fn lock_empty_draft(draft: &Path, mode: FileMode) -> io::Result<File> {
    let mut options = OpenOptions::new();
    if mode == FileMode::OwnerOnly {
        options.mode(0o600);
    }
    options.write(true).create(true).truncate(false);

    loop {
        let file = options.open(draft)?;
        match file.lock() {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            // Some network file systems have no locks. A single writer is still safe there.
            Err(_) => {}
        }

        // The writer that we waited for has renamed its draft, so our file may now be the real one.
        if is_still_at(&file, draft)? {
            file.set_len(0)?;
            return Ok(file);
        }
    }
}

/// Returns whether `path` still names the open `file`.
fn is_still_at(file: &File, path: &Path) -> io::Result<bool> {
    let opened = file.metadata()?;
    match fs::metadata(path) {
        Ok(named) => Ok(named.dev() == opened.dev() && named.ino() == opened.ino()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Creates or replaces the file at `path`, and returns when the change is durable.
///
/// An existing file keeps its permissions. If `path` is a symbolic link, the link is kept and its
/// target is replaced.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.into());
    write_then_rename(&draft_path(path), path, bytes, FileMode::Inherit)
}

/// Like [`replace_file`], but fails with [`io::ErrorKind::AlreadyExists`] if `path` exists.
pub fn create_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    replace_file(path, bytes)
}

/// Returns the path of the temporary file that [`replace_file`] uses to write `path`.
pub fn draft_path(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
}

/// Makes all creations, renames and removals in `dir` durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Calls [`sync_dir`] on the directory that contains `path`.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    sync_dir(dir.unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_failed_write_leaves_the_old_contents() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("member.toml");
        create_file(&path, b"old").expect("it is new");
        let again = create_file(&path, b"new").expect_err("it exists");
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
        fs::create_dir(draft_path(&path)).expect("the name is free");
        replace_file(&path, b"new").expect_err("the temporary file cannot be created");
        assert_eq!(fs::read(&path).expect("it is readable"), b"old");
    }

    #[test]
    fn concurrent_writers_all_succeed_and_never_mix_their_contents() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = &dir.path().join("members.json");

        std::thread::scope(|scope| {
            for writer in 1..=4u8 {
                scope.spawn(move || {
                    for _ in 0..50 {
                        let contents = vec![writer; usize::from(writer) * 1_000];
                        replace_file(path, &contents).expect("every write succeeds");

                        let stored = fs::read(path).expect("it is readable");
                        assert_eq!(stored, vec![stored[0]; usize::from(stored[0]) * 1_000]);
                    }
                });
            }
        });

        assert!(!draft_path(path).exists());
    }

    #[test]
    fn a_longer_leftover_draft_leaves_no_trace() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("member.toml");
        fs::write(draft_path(&path), b"left by a crash").expect("it is writable");
        replace_file(&path, b"new").expect("it is writable");
        assert_eq!(fs::read(&path).expect("it is readable"), b"new");
    }

    #[test]
    fn an_owner_only_file_does_not_inherit_wider_permissions() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, draft) = (dir.path().join("key"), dir.path().join("key.new"));
        create_file(&path, b"old").expect("it is new");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("it is ours");
        write_then_rename(&draft, &path, b"new", FileMode::OwnerOnly).expect("it is writable");
        assert_eq!(fs::read(&path).expect("it is readable"), b"new");
        let mode = fs::metadata(&path).expect("it exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!draft.exists());
    }

    #[test]
    fn a_replaced_file_keeps_its_permissions_and_its_link() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, link) = (dir.path().join("real"), dir.path().join("link"));
        create_file(&path, b"old").expect("it is new");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
        symlink(&path, &link).expect("the name is free");
        replace_file(&link, b"new").expect("it is writable");
        assert_eq!(fs::read(&path).expect("it is readable"), b"new");
        let mode = fs::metadata(&path).expect("it exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
