//! The archives from which a member serves closed books, which are all its own.
//!
//! The `archive` job and `space close` note an archive in the member's directory before they copy a
//! book to it. A job's report also names one, but can arrive over HTTP, so it never makes the
//! member connect to a bucket.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consortium_books::{BookError, Books, locations};
use consortium_crypto::Digest;
use consortium_node::jobs;
use consortium_storage::{Access, Objects};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The number of requests that may use the archives at once. A store that hangs would otherwise
/// take all the threads on which the member reads its own disk.
const READERS_MAX: usize = 16;
/// The number of archives that stay open. Each has a thread and a cache of packs.
const OPEN_MAX: usize = 4;

/// A member's access to closed books.
pub(crate) struct ServedBooks {
    dir: PathBuf,
    chain: Digest,
    /// The archives that have recently been used, by their addresses.
    open: Mutex<BTreeMap<String, Arc<Books>>>,
    readers: Semaphore,
}

/// One request's turn to use the archives.
pub(crate) struct Turn<'a> {
    served: &'a ServedBooks,
    _permit: SemaphorePermit<'a>,
}

impl ServedBooks {
    pub(crate) fn new(dir: &Path, chain: Digest) -> Self {
        Self {
            dir: dir.into(),
            chain,
            open: Mutex::default(),
            readers: Semaphore::new(READERS_MAX),
        }
    }

    /// Returns `None` if too many other requests are using the archives.
    pub(crate) fn turn(&self) -> Option<Turn<'_>> {
        Some(Turn {
            served: self,
            _permit: self.readers.try_acquire().ok()?,
        })
    }

    /// Returns the addresses of the member's archives, with the directories first.
    fn addresses(&self) -> Vec<String> {
        let is_directory = |address: &String| {
            Objects::directory_of(address).is_some_and(|path| path.is_absolute())
        };

        // The `archive` job reports a file that cannot be read.
        let mut all = locations::read(&self.dir, &self.chain).unwrap_or_default();
        all.extend(
            jobs::archive_names(&self.dir)
                .into_iter()
                .filter(is_directory),
        );

        let mut all = Vec::from_iter(all);
        all.sort_by_key(|address| !is_directory(address));
        all
    }

    fn read_at<T>(
        &self,
        address: &str,
        read: impl Fn(&Books) -> Result<T, BookError>,
    ) -> Result<T, BookError> {
        let known = self.open().get(address).cloned();
        let books = match known {
            Some(books) => books,
            None => Arc::new(Books::new(Objects::open(address, Access::Read)?)),
        };

        let found = read(&books);
        let mut open = self.open();
        if found.as_ref().is_err_and(is_damage) {
            // Its cache may have a damaged index, which the job is about to repair.
            open.remove(address);
        } else if !open.contains_key(address) {
            if open.len() >= OPEN_MAX {
                open.pop_first();
            }
            open.insert(address.into(), books);
        }
        found
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Books>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Turn<'_> {
    /// Calls `read` with each archive until it succeeds. Otherwise it returns the first error that
    /// [`is_damage`], or else that the book is absent.
    pub(crate) fn read<T>(
        &self,
        read: impl Fn(&Books) -> Result<T, BookError>,
    ) -> Result<T, BookError> {
        let mut damage = None;
        for address in self.served.addresses() {
            match self.served.read_at(&address, &read) {
                Ok(found) => return Ok(found),
                Err(error) if is_damage(&error) => damage = damage.or(Some(error)),
                Err(_) => {}
            }
        }
        Err(damage.unwrap_or(BookError::Absent))
    }
}

/// Returns whether `error` means that an archive cannot be read, and not that it lacks a book.
pub(crate) fn is_damage(error: &BookError) -> bool {
    matches!(error, BookError::Objects(_) | BookError::Invalid { .. })
}

#[cfg(test)]
mod tests {
    use consortium_api::JobReport;

    use super::*;

    #[test]
    fn only_own_archives_of_this_chain_are_served_and_only_to_a_few_readers() {
        let dir = tempfile::tempdir().unwrap();
        let chain = Digest([1; 32]);
        for address in ["/books", "az://books/ledger"] {
            locations::remember(dir.path(), &chain, address).unwrap();
        }
        for (command, name) in [
            ("archive", "file:///blocks"),
            ("archive", "az://blocks"),
            ("archive", "relative"),
            ("deliver", "/events"),
        ] {
            let mut report = JobReport::default();
            (report.command, report.name) = (command.into(), name.into());
            jobs::store(dir.path(), &report, serde_json::Map::new()).unwrap();
        }

        let served = ServedBooks::new(dir.path(), chain);
        let expected = ["/books", "file:///blocks", "az://books/ledger"];
        assert_eq!(served.addresses(), expected);
        let of_another_chain = ServedBooks::new(dir.path(), Digest::ZERO);
        assert_eq!(of_another_chain.addresses(), ["file:///blocks"]);

        let turns = Vec::from_iter((0..=READERS_MAX).filter_map(|_| served.turn()));
        assert_eq!(turns.len(), READERS_MAX);
    }
}
