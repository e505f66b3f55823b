//! The archive from which a member serves closed keys, according to the setting `closed_books`.

use std::path::Path;
use std::sync::OnceLock;

use consortium_datadir::books::{BookError, Books};
use consortium_storage::{Access, Objects};
use tokio::sync::Semaphore;

/// The number of requests that may use the archive at once. A store that hangs would otherwise
/// take all the threads on which the member reads its own disk.
const READERS_MAX: usize = 16;

/// A member's access to closed books.
pub(crate) struct ServedBooks {
    url: String,
    /// The archive is opened on first use, so that a member starts even if it is unavailable.
    books: OnceLock<Books>,
    readers: Semaphore,
}

impl ServedBooks {
    /// Returns `None` if `url` is empty. A path is relative to the member's directory `dir`.
    pub(crate) fn new(url: &str, dir: &Path) -> Option<Self> {
        if url.is_empty() {
            return None;
        }

        let url = if url.contains(":/") {
            url.into()
        } else {
            dir.join(url).to_string_lossy().into_owned()
        };
        Some(Self {
            url,
            books: OnceLock::new(),
            readers: Semaphore::new(READERS_MAX),
        })
    }

    /// Calls `read`, or returns `None` if too many other requests are using the archive.
    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&Books) -> Result<T, BookError>,
    ) -> Option<Result<T, BookError>> {
        let _permit = self.readers.try_acquire().ok()?;
        Some(self.open().and_then(read))
    }

    fn open(&self) -> Result<&Books, BookError> {
        if let Some(books) = self.books.get() {
            return Ok(books);
        }

        let opened = Books::new(Objects::open(&self.url, Access::Read)?);
        Ok(self.books.get_or_init(|| opened))
    }
}
