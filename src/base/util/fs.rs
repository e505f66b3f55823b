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
    let file = lock_empty_draft(draft, mode)?;
    fill_then_rename(file, draft, path, bytes, mode)
}

/// Like [`write_then_rename`], but fails with [`io::ErrorKind::AlreadyExists`] if `path` exists. Of
/// several writers that use the same draft, only the first one succeeds.
pub fn create_then_rename(
    draft: &Path,
    path: &Path,
    bytes: &[u8],
    mode: FileMode,
) -> io::Result<()> {
    let file = lock_empty_draft(draft, mode)?;
    if path.exists() {
        fs::remove_file(draft)?;
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    fill_then_rename(file, draft, path, bytes, mode)
}

fn fill_then_rename(
    mut file: File,
    draft: &Path,
    path: &Path,
    bytes: &[u8],
    mode: FileMode,
) -> io::Result<()> {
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
/// The lock ends when the returned file is closed, so rename or remove the draft before that.
pub fn lock_empty_draft(draft: &Path, mode: FileMode) -> io::Result<File> {
    let mut options = OpenOptions::new();
    if mode == FileMode::OwnerOnly {
        options.mode(0o600);
    }
    options.write(true).create(true).truncate(false);

    loop {
        let file = options.open(draft)?;
        if lock_at(&file, draft)? {
            file.set_len(0)?;
            return Ok(file);
        }
    }
}

/// Waits for the lock on `file`, which was opened as `path`, and returns whether it still has that
/// name. The previous holder of the lock may have renamed or removed it.
pub fn lock_at(file: &File, path: &Path) -> io::Result<bool> {
    loop {
        match file.lock() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Some network file systems have no locks. A single writer is still safe there.
            Ok(()) | Err(_) => break,
        }
    }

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
    create_then_rename(&draft_path(path), path, bytes, FileMode::Inherit)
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
    fn only_one_of_several_concurrent_writers_creates_a_file() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for round in 0..20 {
            let path = &dir.path().join(round.to_string());
            let start = &std::sync::Barrier::new(4);

            std::thread::scope(|scope| {
                for writer in 1..=4u8 {
                    scope.spawn(move || {
                        start.wait();
                        let created = create_file(path, &[writer]).map_err(|error| error.kind());
                        if fs::read(path).expect("it is readable") == [writer] {
                            assert_eq!(created, Ok(()));
                        } else {
                            assert_eq!(created, Err(io::ErrorKind::AlreadyExists));
                        }
                    });
                }
            });

            assert!(!draft_path(path).exists());
        }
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
