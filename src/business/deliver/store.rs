//! The directory of one delivery.
//!
//! ```text
//! lock             held by the running process
//! position.json    the ledger, the position, what blocks the delivery, and what was unreadable
//! skip             the ids that the operator has asked to skip, one on each line
//! skipped.jsonl    the events that were skipped
//! ```
//!
//! Invariants:
//! - Only the holder of the lock writes `position.json`. `deliver --skip` needs no lock, because it
//!   only appends to `skip`. Enforced by `Store`.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use consortium_client::feed::Position;
use consortium_crypto::Digest;
use consortium_util::fs::{replace_file, sync_parent};
use serde::{Deserialize, Serialize};

const POSITION_FILE: &str = "position.json";
const SKIP_FILE: &str = "skip";
const SKIPPED_FILE: &str = "skipped.jsonl";

/// The reason why a delivery's directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file cannot be read or written.
    #[error("{}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// Another process holds the lock.
    #[error("another process is running this delivery")]
    Locked,
    /// The position cannot be parsed.
    #[error("the saved position is damaged")]
    Damaged,
    /// The position belongs to another ledger, for example to the one before a restore.
    #[error("the saved position belongs to another ledger")]
    OtherLedger,
    /// The id to skip is not the one that blocks the delivery.
    #[error("only the event or gap that blocks a delivery can be skipped")]
    NotBlocked {
        /// The id that does block it.
        blocked: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    chain: Digest,
    position: String,
    blocked: Option<String>,
    unreadable: Option<Unreadable>,
}

/// The events that lacked private fields, and that the operator has not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unreadable {
    pub(crate) first_id: String,
    pub(crate) count: u64,
}

/// The locked directory of a running delivery.
#[derive(Debug)]
pub struct Store {
    dir: PathBuf,
    chain: Digest,
    position: Option<Position>,
    blocked: Option<String>,
    unreadable: Option<Unreadable>,
    /// The contents of the file.
    saved: Option<Saved>,
    _lock: File,
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    |error| StoreError::File { path, error }
}

/// Reads a file that need not exist.
fn read(path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(Some).map_err(at(path)),
    }
}

fn read_saved(dir: &Path) -> Result<Option<Saved>, StoreError> {
    let parse = |json: Vec<u8>| serde_json::from_slice(&json).map_err(|_| StoreError::Damaged);
    read(&dir.join(POSITION_FILE))?.map(parse).transpose()
}

fn open_to_append(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).append(true).mode(0o600).open(path)
}

/// Appends a line durably. If a crash has cut off the last line, that one is ended first.
fn append_line(path: &Path, line: &[u8]) -> io::Result<()> {
    let mut file = open_to_append(path)?;
    let mut last = *b"\n";
    if let Some(offset) = file.metadata()?.len().checked_sub(1) {
        File::open(path)?.read_exact_at(&mut last, offset)?;
    }

    let start: &[u8] = if last == *b"\n" { b"" } else { b"\n" };
    file.write_all(&[start, line, b"\n"].concat())?;
    file.sync_all()?;
    sync_parent(path)
}

/// Asks the delivery in `dir` to skip the event or gap `id`, whether or not it is running.
///
/// # Errors
///
/// [`StoreError::NotBlocked`] unless `id` blocks the delivery, or is the one in its warning about
/// unreadable records.
pub fn skip(dir: &Path, id: &str) -> Result<(), StoreError> {
    let (blocked, unreadable) = match read_saved(dir)? {
        Some(saved) => (saved.blocked, saved.unreadable),
        None => (None, None),
    };
    let ends_warning = unreadable.is_some_and(|unreadable| unreadable.first_id == id);
    if blocked.as_deref() != Some(id) && !ends_warning {
        return Err(StoreError::NotBlocked { blocked });
    }

    let path = dir.join(SKIP_FILE);
    append_line(&path, id.as_bytes()).map_err(at(&path))
}

impl Store {
    /// Creates and locks `dir` for a delivery from the ledger `chain`.
    ///
    /// # Errors
    ///
    /// Fails if the directory is in use, damaged, or belongs to another ledger.
    pub fn open(dir: &Path, chain: Digest) -> Result<Self, StoreError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        // If a power loss took the directory, the delivery would start again at a later position.
        let synced = created.and_then(|()| dir.ancestors().take(2).try_for_each(sync_parent));
        synced.map_err(at(dir))?;

        let path = dir.join("lock");
        let lock = open_to_append(&path).map_err(at(&path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => StoreError::Locked,
            TryLockError::Error(error) => at(&path)(error),
        })?;

        let saved = read_saved(dir)?;
        if saved.as_ref().is_some_and(|saved| saved.chain != chain) {
            return Err(StoreError::OtherLedger);
        }

        let position = saved.as_ref().map(|saved| saved.position.parse());
        Ok(Self {
            dir: dir.to_owned(),
            chain,
            position: position.transpose().map_err(|_| StoreError::Damaged)?,
            blocked: None,
            unreadable: saved.as_ref().and_then(|saved| saved.unreadable.clone()),
            saved,
            _lock: lock,
        })
    }

    /// Returns the position at which to resume, or `None` if the delivery is new.
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    /// Makes the position durable, if it has changed.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn save(&mut self) -> Result<(), StoreError> {
        let current = self.position.map(|position| Saved {
            chain: self.chain,
            position: position.to_string(),
            blocked: self.blocked.clone(),
            unreadable: self.unreadable.clone(),
        });
        if current == self.saved {
            return Ok(());
        }

        let path = self.dir.join(POSITION_FILE);
        let json = serde_json::json!(current);
        replace_file(&path, format!("{json}\n").as_bytes()).map_err(at(&path))?;
        self.saved = current;
        Ok(())
    }

    pub(crate) fn advance(&mut self, position: Position) {
        self.position = Some(position);
    }

    /// Saves the position together with the id that blocks the delivery.
    pub(crate) fn save_blocked(&mut self, id: Option<&str>) -> Result<(), StoreError> {
        self.blocked = id.map(str::to_owned);
        self.save()
    }

    /// Returns whether the operator has asked to skip `id`. The request stays, because a crash can
    /// make the delivery repeat the event.
    pub(crate) fn is_skipped(&self, id: &str) -> Result<bool, StoreError> {
        let ids = read(&self.dir.join(SKIP_FILE))?.unwrap_or_default();
        let line = format!("{id}\n");
        let mut lines = ids.split_inclusive(|byte| *byte == b'\n');
        Ok(lines.any(|listed| listed == line.as_bytes()))
    }

    /// Counts the event `id`, which has lacked private fields. It is saved with the position.
    pub(crate) fn add_unreadable(&mut self, id: &str) {
        let unreadable = self.unreadable.get_or_insert_with(|| Unreadable {
            first_id: id.into(),
            count: 0,
        });
        unreadable.count += 1;
    }

    /// Returns the events that have lacked fields, after forgetting them if the operator has asked
    /// for that. They are saved first, so that `skip` accepts the id in a warning.
    pub(crate) fn unreadable(&mut self) -> Result<Option<Unreadable>, StoreError> {
        let Some(unreadable) = &self.unreadable else {
            return Ok(None);
        };

        if self.is_skipped(&unreadable.first_id)? {
            self.unreadable = None;
        }
        if self
            .saved
            .as_ref()
            .is_none_or(|saved| saved.unreadable != self.unreadable)
        {
            self.save()?;
        }
        Ok(self.unreadable.clone())
    }

    /// Keeps a skipped event, and returns the file that has it.
    pub(crate) fn set_aside(&self, json: &[u8]) -> Result<PathBuf, StoreError> {
        let path = self.dir.join(SKIPPED_FILE);
        append_line(&path, json).map_err(at(&path))?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_resumed_only_if_it_is_whole_unlocked_and_of_this_ledger() {
        let home = tempfile::tempdir().expect("a directory");
        let dir = home.path().join("deliveries/erp");
        let open = |chain| Store::open(&dir, chain);
        let mut store = open(Digest::ZERO).expect("it is new");
        assert_eq!(store.position(), None);
        store.advance(17.into());
        store.save().expect("it is writable");
        assert!(matches!(open(Digest::ZERO), Err(StoreError::Locked)));
        drop(store);
        assert!(matches!(
            open(Digest([1; 32])),
            Err(StoreError::OtherLedger)
        ));
        let position = open(Digest::ZERO).expect("it is free").position();
        assert_eq!(position, Some(17.into()));

        let path = dir.join(POSITION_FILE);
        let whole = fs::read(&path).expect("it was saved");
        for length in 0..whole.len() - 1 {
            fs::write(&path, &whole[..length]).expect("it is writable");
            assert!(matches!(open(Digest::ZERO), Err(StoreError::Damaged)));
        }
    }

    #[test]
    fn only_the_id_that_blocks_is_skipped_even_after_a_torn_request() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = Store::open(dir.path(), Digest::ZERO).expect("it is new");
        store.advance(17.into());
        store.save_blocked(Some("17.bob.1")).expect("writable");
        fs::write(dir.path().join(SKIP_FILE), "17.bob.1").expect("writable");
        skip(dir.path(), "17.bob.10").expect_err("it does not block");
        assert!(!store.is_skipped("17.bob.1").expect("readable"));
        skip(dir.path(), "17.bob.1").expect("it blocks");
        assert!(store.is_skipped("17.bob.1").expect("readable"));
        assert!(!store.is_skipped("17.bob.10").expect("readable"));
    }
}
