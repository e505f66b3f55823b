//! The store in a local directory, which has one file for each object.
//!
//! A write fills and syncs a draft, and then gives it the object's name in one step. A new object
//! gets a hard link, which fails if the name is taken, even on a network file system. A file system
//! has no compare-and-swap, so a replacement compares and renames while it holds a lock file.
//!
//! The names of drafts and lock files end in `#` and a number, and listings leave those out.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_util::fs::sync_parent;

use super::Listed;
use super::store::{Depth, Store, StoreError, StoreResult, Version};
use crate::unless_absent;

/// How long to wait for another archiver's lock. The holder only needs it for one write.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval for a lock, because a blocking wait has no time limit.
const LOCK_PAUSE: Duration = Duration::from_millis(20);
/// The number in the name of a lock file. Drafts have greater ones.
const LOCK_NUMBER: u32 = 0;

pub(super) struct Folder {
    root: PathBuf,
    lock_timeout: Duration,
}

impl Folder {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            lock_timeout: LOCK_TIMEOUT,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name.trim_matches('/'))
    }

    /// Opens the file of an object, and returns it with its size.
    fn open(&self, name: &str) -> StoreResult<(File, u64)> {
        let file = unless_absent(File::open(self.path(name)))?.ok_or(StoreError::Missing)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(StoreError::Missing);
        }
        Ok((file, metadata.len()))
    }

    /// Waits for the lock that permits replacing the file at `path`. The lock ends when the
    /// returned file is closed.
    #[expect(
        clippy::disallowed_methods,
        reason = "another process holds the lock, and no event announces its release"
    )]
    fn lock(&self, path: &Path) -> io::Result<File> {
        let path = numbered(path, LOCK_NUMBER);
        let file = File::options().create(true).append(true).open(&path)?;

        let deadline = Instant::now() + self.lock_timeout;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::Error(error)) => return Err(error),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => {
                    let what = format!("another archiver holds the lock {}", path.display());
                    return Err(io::Error::other(what));
                }
                Err(TryLockError::WouldBlock) => thread::sleep(LOCK_PAUSE),
            }
        }
    }

    /// Makes `draft` the object `name` if the object's version is still `seen`.
    fn publish(&self, draft: &Path, name: &str, seen: Option<Version>) -> StoreResult<bool> {
        let path = self.path(name);
        if seen.is_none() {
            return match fs::hard_link(draft, &path) {
                Ok(()) => Ok(true),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
                Err(error) => Err(error.into()),
            };
        }

        let _lock = self.lock(&path)?;
        if self.version(name)? != seen {
            return Ok(false);
        }
        fs::rename(draft, &path)?;
        Ok(true)
    }
}

impl Store for Folder {
    fn list(
        &self,
        folder: &str,
        depth: Depth,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> StoreResult<Vec<Listed>> {
        let mut found = Vec::new();
        let mut folders = vec![folder.trim_matches('/').to_owned()];

        // A directory is only created with its first file, and any entry can vanish meanwhile.
        while let Some(folder) = folders.pop() {
            let Some(entries) = unless_absent(fs::read_dir(self.path(&folder)))? else {
                continue;
            };
            for entry in entries {
                let entry = entry?;
                let Some(metadata) = unless_absent(fs::metadata(entry.path()))? else {
                    continue;
                };

                let name = Path::new(&folder).join(entry.file_name());
                let name = name.to_string_lossy().into_owned();
                if metadata.is_dir() && depth == Depth::Any {
                    folders.push(name);
                } else if metadata.is_file() && !is_numbered(&name) && is_wanted(&name) {
                    let bytes = metadata.len();
                    found.push(Listed { name, bytes });
                }
            }
        }
        Ok(found)
    }

    fn get(&self, name: &str, most: u64) -> StoreResult<Bytes> {
        let (file, size) = self.open(name)?;
        StoreError::check_length(size, most)?;
        read_start(file, size)
    }

    fn beginning(&self, name: &str, bytes: u64) -> StoreResult<Bytes> {
        let (file, size) = self.open(name)?;
        read_start(file, size.min(bytes))
    }

    fn version(&self, name: &str) -> StoreResult<Option<Version>> {
        let metadata = unless_absent(fs::metadata(self.path(name)))?;
        Ok(metadata.filter(Metadata::is_file).map(|file| {
            let changed = (file.mtime(), file.mtime_nsec());
            Version {
                tag: Some(format!("{} {changed:?} {}", file.ino(), file.len())),
                id: None,
            }
        }))
    }

    fn check_version(&self, _name: &str, _id: &str) -> StoreResult<()> {
        // A directory retains no old versions.
        Err(StoreError::Missing)
    }

    fn put(&self, name: &str, bytes: &Bytes, seen: Option<Version>) -> StoreResult<bool> {
        let path = self.path(name);
        create_parents(&self.root, &path)?;
        let (mut file, draft) = create_draft(&path)?;
        let is_replacement = seen.is_some();

        let filled = file.write_all(bytes).and_then(|()| file.sync_all());
        drop(file);
        let published = match filled {
            Ok(()) => self.publish(&draft, name, seen),
            Err(error) => Err(error.into()),
        };

        // After a rename, the draft's name is free, and may already be another writer's.
        let was_renamed = matches!(published, Ok(true)) && is_replacement;
        if !was_renamed {
            fs::remove_file(&draft)?;
        }
        sync_parent(&path)?;
        published
    }

    fn remove(&self, name: &str) -> StoreResult<()> {
        let path = self.path(name);
        unless_absent(fs::remove_file(&path))?.ok_or(StoreError::Missing)?;
        Ok(sync_parent(&path)?)
    }
}

fn read_start(mut file: File, length: u64) -> StoreResult<Bytes> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

/// Durably creates the directories between `root` and the file at `path`. It never creates `root`,
/// whose absence can mean that a disk is not mounted.
fn create_parents(root: &Path, path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    if parent == root || parent.is_dir() {
        return Ok(());
    }

    create_parents(root, parent)?;
    match fs::create_dir(parent) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => sync_parent(parent),
    }
}

/// Creates an empty draft beside `path`, under a name that no other writer has.
fn create_draft(path: &Path) -> io::Result<(File, PathBuf)> {
    let mut number = LOCK_NUMBER;
    loop {
        number += 1;
        let draft = numbered(path, number);
        match File::create_new(&draft) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => return Ok((created?, draft)),
        }
    }
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!("#{number}"));
    name.into()
}

fn is_numbered(name: &str) -> bool {
    name.rsplit_once('#')
        .is_some_and(|(_, number)| number.parse::<u64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::super::Objects;
    use super::*;

    #[test]
    fn a_lock_that_is_never_released_is_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder {
            root: dir.path().into(),
            lock_timeout: Duration::ZERO,
        };
        let objects = Objects::of(folder, String::new());
        let write = |text: &'static str| objects.advance("chain/tail", &text.into(), || Ok(true));
        assert!(write("1").unwrap());

        let path = dir.path().join("chain/tail#0");
        let holder = File::create(&path).unwrap();
        holder.lock().unwrap();
        let error = write("2").unwrap_err().to_string();
        assert!(error.contains(&path.display().to_string()), "{error}");

        drop(holder);
        assert!(write("3").unwrap());
        assert_eq!(objects.get("chain/tail", 4).unwrap(), &b"3"[..]);

        // Only the object and its lock file remain, and no draft.
        assert_eq!(fs::read_dir(dir.path().join("chain")).unwrap().count(), 2);
    }
}
