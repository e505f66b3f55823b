//! Answers queries from the state at the end of an archive, and finds the archive's closed books.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use consortium_application::{QueryError, Service, offers};
use consortium_blocks::proof::Proof;
use consortium_blocks::{Feature, Genesis};
use consortium_client::entries::{self, SaltedValue, Source};
use consortium_client::unstable::lock;
use consortium_client::{Page, Shown, TrustRoot};
use consortium_crypto::Digest;
use consortium_offline::{ArchiveReader, CertifiedState, ReadArchiveError};
use consortium_records::closed::Source as ClosedSource;
use consortium_records::first_key;
use consortium_records::{Phase, Query};
use consortium_storage::{Access, Objects};

use super::{ArchiveQueryError, Book, was_forgotten};
use crate::{BookError, Books};

/// The archive of one ledger. All methods block.
pub struct Archive {
    url: String,
    genesis: Genesis,
    genesis_file: PathBuf,
    trust: TrustRoot,
    books: Arc<Books>,
    shelf: Mutex<Shelf>,
    /// The reader whose state answers the queries, or `None` until one needs it.
    reader: Mutex<Option<ArchiveReader>>,
}

/// What is known about the books.
#[derive(Default)]
struct Shelf {
    /// The names of their anchors, or `None` before the first search.
    anchors: Option<BTreeSet<String>>,
    /// The book that was opened last, with its name. An anchor can have many megabytes.
    recent: Option<(String, Arc<Book>)>,
}

/// The object store has its own runtime, which must not be dropped in asynchronous code.
impl Drop for Archive {
    fn drop(&mut self) {
        let reader = lock(&self.reader).take();
        std::thread::scope(|scope| {
            scope.spawn(move || drop(reader));
        });
    }
}

impl Archive {
    /// Opens the archive at `url`, without reading any of it. If the ledger continues another one,
    /// its initial state must lie next to `genesis_file`.
    pub fn open(
        url: &str,
        genesis: Genesis,
        genesis_file: &Path,
    ) -> Result<Self, ArchiveQueryError> {
        Ok(Self {
            url: url.to_owned(),
            trust: TrustRoot::of(&genesis)?,
            genesis,
            genesis_file: genesis_file.to_owned(),
            books: Arc::new(Books::new(Objects::open(url, Access::Read)?)),
            shelf: Mutex::default(),
            reader: Mutex::default(),
        })
    }

    /// Returns the genesis file against which the archive is verified.
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// Returns a new reader of the archive's blocks, which starts at genesis.
    pub fn blocks(&self) -> Result<ArchiveReader, ArchiveQueryError> {
        let objects = Objects::open(&self.url, Access::Read)?;
        let reader = ArchiveReader::open(objects, self.genesis.clone(), &self.genesis_file);
        Ok(reader.map_err(ReadArchiveError::from)?)
    }

    /// Makes the state of `reader` answer all queries. This is for a caller that executes the
    /// blocks itself, to show progress or to stop before the end.
    pub fn answer_from(&self, reader: ArchiveReader) {
        *lock(&self.reader) = Some(reader);
    }

    /// Returns the book that has all keys that start with `prefix`, if the archive has one.
    pub fn book_of(&self, prefix: &[u8]) -> Result<Option<Arc<Book>>, ArchiveQueryError> {
        if prefix.is_empty() {
            return Ok(None);
        }

        let chain = self.trust.chain();
        let mut shelf = lock(&self.shelf);
        let Shelf { anchors, recent } = &mut *shelf;
        let anchors = match anchors {
            Some(anchors) => anchors,
            None => anchors.insert(self.books.anchors(Some(chain))?),
        };

        let mut found = Vec::new();
        for length in 1..=prefix.len() {
            let name = Books::anchor_name(chain, &prefix[..length]);
            if !anchors.contains(&name) {
                continue;
            }

            let book = match recent.take() {
                Some((known, book)) if known == name => book,
                Some(_) | None => Arc::new(Book::stored(&self.books, &self.genesis, &name)?),
            };
            *recent = Some((name, Arc::clone(&book)));
            found.push(book);
        }

        // Books overlap only if a vote has cancelled the earlier closing.
        Ok(found
            .into_iter()
            .max_by_key(|book| book.anchor.header.height))
    }

    /// Runs a query of `records`, and returns one page.
    pub fn query(&self, query: &Query) -> Result<Page, ArchiveQueryError> {
        self.with_state(|reader, state| self.query_in(reader, state, query))
    }

    /// Returns the map's proof of `key`. Returns `None` if the key may be closed, so that only a
    /// query can tell.
    pub fn prove_value(&self, key: &[u8]) -> Result<Option<Proof>, ArchiveQueryError> {
        self.with_state(|reader, state| {
            let closed = ClosedSource::of(&*state.reader);
            if closed.as_ref().is_some_and(|closed| closed.is_dropped(key)) {
                return Ok(None);
            }

            let root = state.header.state.ok_or(QueryError::Uncertified)?;
            let proof = reader.state_proof(state, key, state.reader.prove(key, &root)?);
            let shown = self.trust.check_proof(&proof)?;

            // Without closings, the map's proof is enough to show an absence.
            let is_enough = matches!(shown, Shown::State { value: Some(_), .. })
                || closed.is_none()
                || !self.genesis.rules().has(Feature::Closings);
            Ok(is_enough.then_some(proof))
        })
    }

    /// Calls `read` with the state that answers the queries. The first call executes the blocks.
    fn with_state<T>(
        &self,
        read: impl FnOnce(&ArchiveReader, &CertifiedState) -> Result<T, ArchiveQueryError>,
    ) -> Result<T, ArchiveQueryError> {
        let mut slot = lock(&self.reader);
        let reader = match &mut *slot {
            Some(reader) => reader,
            None => {
                let mut reader = self.blocks()?;
                reader.seek(u64::MAX, &mut |_, _| ())?;
                while reader.advance()? {}
                slot.insert(reader)
            }
        };

        read(
            reader,
            reader.state().ok_or(ArchiveQueryError::Uncertified)?,
        )
    }

    fn query_in(
        &self,
        reader: &ArchiveReader,
        state: &CertifiedState,
        query: &Query,
    ) -> Result<Page, ArchiveQueryError> {
        let application = self.genesis.parameters.application_name();
        if !offers(application, Service::Queries) {
            let application = application.to_owned();
            return Err(ArchiveQueryError::NoQueries { application });
        }

        let newest = state.header.height;
        if let Some(height) = query.height().filter(|height| *height > newest.0) {
            return Err(ArchiveQueryError::AboveArchive { height, newest });
        }

        let request = encode(query)?;
        let closed = ClosedSource::of(&*state.reader).and_then(|source| {
            let content = source.closing_of(first_key(query)?)?.content?;
            Some((source, content))
        });
        let map = match closed {
            Some((source, content)) => self
                .books
                .read(&content, |fetch| source.prove(query, fetch))?,
            None => state.reader.query(&request)?,
        };

        Ok(Page::of(reader.state_proof(state, &[], map), &self.trust)?)
    }

    fn salted(&self, key: &[u8], digest: Digest) -> Result<SaltedValue, ArchiveQueryError> {
        // The values of a closed prefix are read only from its book, which also records the later
        // erasures.
        let closing = self.with_state(|_, state| {
            Ok(ClosedSource::of(&*state.reader).and_then(|source| source.closing_of(key)))
        })?;
        if let Some(closing) = closing.filter(|closing| closing.phase >= Phase::Dropping) {
            let book = self.book_of(key)?;
            let book = book.filter(|book| Some(book.content) == closing.content);
            return book.ok_or(BookError::Absent)?.salted(key, digest);
        }

        // The archive may still hold a forgotten value, if it was copied before it was erased.
        if was_forgotten(key, digest, |query| self.query(query))? {
            return Ok(SaltedValue::Forgotten);
        }

        let found = self.with_state(|reader, _| Ok(reader.salted(key, digest)?))?;
        Ok(found.map_or(SaltedValue::Missing, |found| {
            SaltedValue::Found(found.salt, found.value)
        }))
    }
}

impl Source for Archive {
    fn trust(&self) -> &TrustRoot {
        &self.trust
    }

    fn page(&self, query: &Query) -> Result<Page, entries::Error> {
        Ok(self.query(query)?)
    }

    fn map_proof(&self, key: &[u8]) -> Result<Option<Proof>, entries::Error> {
        Ok(self.prove_value(key)?)
    }

    fn forgettable(&self, key: &[u8], digest: Digest) -> Result<SaltedValue, entries::Error> {
        Ok(self.salted(key, digest)?)
    }

    fn book(&self, prefix: &[u8]) -> Result<Option<Arc<dyn Source>>, entries::Error> {
        Ok(self.book_of(prefix)?.map(|book| book as Arc<dyn Source>))
    }
}

/// Encodes `query`, or fails if its key or prefix is too long.
pub(super) fn encode(query: &Query) -> Result<Vec<u8>, ArchiveQueryError> {
    query.to_bytes().map_err(|error| {
        let reason = error.to_string();
        QueryError::Malformed { reason }.into()
    })
}
