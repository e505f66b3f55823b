//! A member's data directory, with its lock and its random ID.
//!
//! The lock prevents two processes from using the directory at once. The ID is written once and is
//! repeated in every log file and in the member's consensus key files. A member can therefore
//! detect that a key has been separated from the log that records its votes. Signing with such a
//! key could contradict those votes.
//!
//! The first line of the ID file can also name the rules of the ledger that a program must support
//! to use the directory. A program that predates upgrades rejects that line as an unknown format,
//! before it has opened anything else.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_util::fs::replace_file;

const STORE_FILE: &str = "STORE";
const LOCK_FILE: &str = "LOCK";
const STORE_HEAD: &str = "consortium store 1";
/// The start of the first line if the directory has a [`Requirement`].
const REQUIRING_HEAD: &str = "consortium store 2, for ledger format ";
/// How often, and how long each time, we wait for a process that is only testing the lock. Such a
/// test takes microseconds, unless a busy machine suspends that process in the middle of it.
const LOCK_ATTEMPTS: u32 = 200;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The rules of the ledger that a program must support to use a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// The ledger's format.
    pub format: u8,
    /// The revision of the application.
    pub revision: u32,
}

/// The random ID of a data directory. A consensus key that was used with one directory cannot be
/// used with another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoreId(pub [u8; 16]);

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The reason why a data directory cannot be used. Its data was not modified.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process holds the lock. It may still be shutting down.
    #[error("{dir} is in use by another process")]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// The ID file is corrupt.
    #[error("{path} is damaged: it does not contain a valid store id and checksum")]
    Damaged {
        /// The path of the ID file.
        path: PathBuf,
    },
    /// The ID file does not exist. Either the directory has never been used or the file was lost.
    #[error("{path} is missing")]
    Missing {
        /// The path of the ID file.
        path: PathBuf,
    },
    /// The directory was created by an incompatible version of the program.
    #[error("{path} has the format '{found}', but this program reads '{STORE_HEAD}'")]
    OtherFormat {
        /// The path of the ID file.
        path: PathBuf,
        /// The file's first line, which names the format.
        found: String,
    },
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The path that was accessed.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// A locked data directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    id: StoreId,
    _lock: File,
}

impl Store {
    /// Creates `dir` if necessary, locks it and reads its ID. If the directory has no ID yet, the
    /// new ID `fresh` is durably written to it.
    ///
    /// # Errors
    ///
    /// Fails if another process holds the lock, or if the ID file is corrupt, unreadable or in an
    /// unknown format.
    pub fn open(dir: &Path, fresh: StoreId) -> Result<Self, StoreError> {
        fs::create_dir_all(dir).map_err(failed(dir))?;
        let lock = lock(dir)?;

        let id = match Self::read_id(dir) {
            // Writing a new ID is safe even if the old ID file was lost. An existing log then fails
            // to open, because its files contain the old ID.
            Err(StoreError::Missing { path }) => {
                replace_file(&path, id_text(fresh, None).as_bytes()).map_err(failed(&path))?;
                fresh
            }
            read => read?,
        };

        Ok(Self {
            dir: dir.into(),
            id,
            _lock: lock,
        })
    }

    /// Locks `dir` until the returned file is dropped, without reading its ID. Use this to move a
    /// damaged directory away.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::InUse`] if another process holds the lock, or [`StoreError::Io`].
    pub fn hold(dir: &Path) -> Result<File, StoreError> {
        lock(dir)
    }

    /// Reads the ID of `dir` without locking it.
    pub fn read_id(dir: &Path) -> Result<StoreId, StoreError> {
        Ok(Self::read(dir)?.0)
    }

    /// Reads the requirement of `dir`, if it has one.
    pub fn requirement(dir: &Path) -> Result<Option<Requirement>, StoreError> {
        Ok(Self::read(dir)?.1)
    }

    /// Durably sets the requirement of `dir`, which the caller must have locked.
    pub fn require(dir: &Path, requirement: Requirement) -> Result<(), StoreError> {
        let path = dir.join(STORE_FILE);
        let id = Self::read_id(dir)?;
        replace_file(&path, id_text(id, Some(requirement)).as_bytes()).map_err(failed(&path))
    }

    fn read(dir: &Path) -> Result<(StoreId, Option<Requirement>), StoreError> {
        let path = dir.join(STORE_FILE);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(StoreError::Missing { path });
            }
            Err(source) => return Err(StoreError::Io { path, source }),
        };

        match parse_id(&text) {
            Some(found) => Ok(found),
            None => Err(unreadable(path, &text)),
        }
    }

    /// Returns whether any process currently holds the lock on `dir`.
    pub fn is_owned(dir: &Path) -> bool {
        let file = File::open(dir.join(LOCK_FILE));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Returns the ID of the directory.
    pub fn id(&self) -> StoreId {
        self.id
    }

    /// Returns the path of the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the subdirectory for the log.
    pub fn log_dir(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Returns the path of the subdirectory for the tables.
    pub fn tables_dir(&self) -> PathBuf {
        self.dir.join("tables")
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "another process releases the lock, and no event announces that"
)]
fn lock(dir: &Path) -> Result<File, StoreError> {
    lock_with(dir, || std::thread::sleep(LOCK_PAUSE))
}

/// Locks `dir`. [`Store::is_owned`] briefly holds a shared lock, which must not be mistaken for an
/// owner, so this calls `pause` and tries again if the lock is only shared.
fn lock_with(dir: &Path, pause: impl Fn()) -> Result<File, StoreError> {
    let path = dir.join(LOCK_FILE);
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(failed(&path))?;

    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Store::is_owned(dir) => break,
            Err(TryLockError::WouldBlock) => pause(),
            Err(TryLockError::Error(source)) => return Err(StoreError::Io { path, source }),
        }
    }
    Err(StoreError::InUse { dir: dir.into() })
}

fn id_text(id: StoreId, requirement: Option<Requirement>) -> String {
    let head = match requirement {
        None => format!("{STORE_HEAD}\n{id}\n"),
        Some(Requirement { format, revision }) => {
            format!("{REQUIRING_HEAD}{format} revision {revision}\n{id}\n")
        }
    };

    let crc = crc32c::crc32c(head.as_bytes());
    format!("{head}{crc:08x}\n")
}

fn parse_id(text: &[u8]) -> Option<(StoreId, Option<Requirement>)> {
    let mut lines = std::str::from_utf8(text).ok()?.lines();
    let requirement = lines.next()?.strip_prefix(REQUIRING_HEAD).and_then(|rest| {
        let (format, revision) = rest.split_once(" revision ")?;
        Some(Requirement {
            format: format.parse().ok()?,
            revision: revision.parse().ok()?,
        })
    });

    let mut id = StoreId([0; 16]);
    hex::decode_to_slice(lines.next()?, &mut id.0).ok()?;

    // Comparing the whole text detects any flipped bit, even one that only changes the case of a
    // hex digit.
    (id_text(id, requirement).as_bytes() == text).then_some((id, requirement))
}

/// Returns the error for an ID file that could not be parsed. If the file's checksum is valid, the
/// error reports an unsupported format. Otherwise it reports damage.
fn unreadable(path: PathBuf, text: &[u8]) -> StoreError {
    let first_line = std::str::from_utf8(text).ok().and_then(|text| {
        let (head, crc) = text.trim_end().rsplit_once('\n')?;
        let head = format!("{head}\n");
        let is_intact = format!("{:08x}", crc32c::crc32c(head.as_bytes())) == crc;
        is_intact.then(|| head.lines().next().unwrap_or_default().to_owned())
    });

    match first_line {
        Some(found) if found != STORE_HEAD => StoreError::OtherFormat { path, found },
        Some(_) | None => StoreError::Damaged { path },
    }
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| StoreError::Io { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_only_tests_the_lock_does_not_prevent_a_start() {
        let dir = tempfile::tempdir().expect("a directory");
        let tester = File::create(dir.path().join(LOCK_FILE)).expect("it is writable");
        tester.lock_shared().expect("nobody holds it");

        let owner = lock_with(dir.path(), || tester.unlock().expect("it is ours"));
        let _owner = owner.expect("the directory has no owner");

        let second = lock_with(dir.path(), || panic!("an owner is not waited for"));
        assert!(
            matches!(second, Err(StoreError::InUse { .. })),
            "{second:?}"
        );
    }
}
