//! Writes small files so that a crash leaves either the old contents or the new ones.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Creates or replaces the file at `path`, and returns when the change is durable.
///
/// The bytes go to a temporary file, which is synced and then renamed. An existing file keeps its
/// permissions. If `path` is a symbolic link, the link is kept and its target is replaced.
#[doc(hidden)]
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.into());
    let draft = draft_path(path);
    let mut file = File::create(&draft)?;
    if let Ok(existing) = fs::metadata(path) {
        file.set_permissions(existing.permissions())?;
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    File::open(dir.unwrap_or(Path::new(".")))?.sync_all()
}

/// Like [`replace_file`], but fails with [`io::ErrorKind::AlreadyExists`] if `path` exists.
#[doc(hidden)]
pub fn create_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    replace_file(path, bytes)
}

/// Returns the path of the temporary file that is used to write `path`. A failed write leaves that
/// file behind.
pub(super) fn draft_path(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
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
