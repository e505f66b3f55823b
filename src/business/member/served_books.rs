//! The archives from which a member serves closed books.
//!
//! Ordinary reads of closed keys use only the archive in the setting `closed_books`. A member that
//! copies a book must find one even if nobody has changed a setting, so its requests may also use
//! this member's own archives. Only directories are used for that, because the member's process has
//! no credentials for the job's bucket, and must not connect to anything that it was not told to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use consortium_books::{BookError, Books, locations};
use consortium_crypto::Digest;
use consortium_node::jobs;
use consortium_storage::{Access, Objects};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The number of requests that may use the archives at once. A store that hangs would otherwise
/// take all the threads on which the member reads its own disk.
const READERS_MAX: usize = 16;
/// The number of the member's own archives that stay open. Each has a thread and a cache of packs.
const OPEN_MAX: usize = 4;

/// A member's access to closed books.
pub(crate) struct ServedBooks {
    dir: PathBuf,
    chain: Digest,
    /// The address in `closed_books`, if that is set.
    url: Option<String>,
    /// That archive. It is opened on first use, so that a member starts even if it is unavailable.
    configured: OnceLock<Books>,
    /// Those of the member's own archives that have recently had a book.
    own: Mutex<BTreeMap<String, Arc<Books>>>,
    readers: Semaphore,
}

/// One request's turn to use the archives.
pub(crate) struct Turn<'a> {
    served: &'a ServedBooks,
    _permit: SemaphorePermit<'a>,
}

impl ServedBooks {
    /// `url` may be empty. A path is relative to the member's directory `dir`.
    pub(crate) fn new(url: &str, dir: &Path, chain: Digest) -> Self {
        let url = if url.is_empty() {
            None
        } else if url.contains(":/") {
            Some(url.into())
        } else {
            Some(dir.join(url).to_string_lossy().into_owned())
        };

        Self {
            dir: dir.into(),
            chain,
            url,
            configured: OnceLock::new(),
            own: Mutex::default(),
            readers: Semaphore::new(READERS_MAX),
        }
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.url.is_some()
    }

    /// Returns `None` if too many other requests are using the archives.
    pub(crate) fn turn(&self) -> Option<Turn<'_>> {
        Some(Turn {
            served: self,
            _permit: self.readers.try_acquire().ok()?,
        })
    }

    fn open_configured(&self) -> Result<&Books, BookError> {
        if let Some(books) = self.configured.get() {
            return Ok(books);
        }

        let url = self.url.as_deref().ok_or(BookError::Absent)?;
        let opened = Books::new(Objects::open(url, Access::Read)?);
        Ok(self.configured.get_or_init(|| opened))
    }

    /// Returns the addresses of the directories to which this member copies books or blocks.
    fn own_directories(&self) -> Vec<String> {
        // The `archive` job reports a file that cannot be read.
        let mut addresses = locations::read(&self.dir, &self.chain).unwrap_or_default();
        addresses.extend(jobs::archive_names(&self.dir));

        let is_directory = |address: &String| {
            Objects::directory_of(address).is_some_and(|path| path.is_absolute())
        };
        addresses.into_iter().filter(is_directory).collect()
    }

    fn read_own<T>(
        &self,
        address: &str,
        read: impl Fn(&Books) -> Result<T, BookError>,
    ) -> Result<T, BookError> {
        let open = self.own().get(address).cloned();
        let books = match open {
            Some(books) => books,
            None => Arc::new(Books::new(Objects::open(address, Access::Read)?)),
        };

        let found = read(&books);
        let mut own = self.own();
        if found.is_err() {
            // Its cache may have a damaged index, which the job is about to repair.
            own.remove(address);
        } else if !own.contains_key(address) {
            if own.len() >= OPEN_MAX {
                own.pop_first();
            }
            own.insert(address.into(), books);
        }
        found
    }

    fn own(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Books>>> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Turn<'_> {
    /// Calls `read` with the archive in `closed_books`. Without one, every book is absent.
    pub(crate) fn read_configured<T>(
        &self,
        read: impl Fn(&Books) -> Result<T, BookError>,
    ) -> Result<T, BookError> {
        self.served.open_configured().and_then(read)
    }

    /// Calls `read` with each of the member's own directories, until it succeeds. Failures are not
    /// reported, because the `archive` job checks those copies.
    pub(crate) fn read_own<T>(&self, read: impl Fn(&Books) -> Result<T, BookError>) -> Option<T> {
        let mut addresses = self.served.own_directories().into_iter();
        addresses.find_map(|address| self.served.read_own(&address, &read).ok())
    }
}

#[cfg(test)]
mod tests {
    use consortium_api::JobReport;

    use super::*;

    #[test]
    fn only_directories_of_this_chain_are_served_and_only_to_a_few_readers() {
        let dir = tempfile::tempdir().unwrap();
        let chain = Digest([1; 32]);
        for address in ["/books", "s3://books/ledger"] {
            locations::remember(dir.path(), &chain, b"year/", address).unwrap();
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

        let served = ServedBooks::new("", dir.path(), chain);
        assert_eq!(served.own_directories(), ["/books", "file:///blocks"]);
        let of_another_chain = ServedBooks::new("", dir.path(), Digest::ZERO);
        assert_eq!(of_another_chain.own_directories(), ["file:///blocks"]);

        let turns = Vec::from_iter((0..=READERS_MAX).filter_map(|_| served.turn()));
        assert_eq!(turns.len(), READERS_MAX);
    }
}
