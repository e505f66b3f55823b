//! Stores *books*, which are the contents of closed prefixes, in an archive.
//!
//! A book consists of the pages of the Merkle B+ tree that members drop. It is named after the
//! closing's content digest and not after the chain, so that a successor ledger can use it too. An
//! *anchor* adds one certified state of one chain, with which a book can be read without a member.
//! Whatever else differs between chains is in their [`Folder`]s. `docs/reference/archive.md`
//! specifies the objects. [`archive_entries`] reads the entries in an archive and in its books, and
//! [`verify_book`] checks a book.
//!
//! Invariants:
//! - A book's index is written after its packs, so an interrupted copy is never read. Tested by
//!   `an_interrupted_copy_is_absent_and_its_packs_are_not_written_again`.
//! - Nothing that is read here is trusted. The application checks each page against its digest.
//!   Enforced by `Walk`.

mod among_blocks;
mod anchor;
mod begun;
mod entries;
mod folder;
mod inventory;
pub mod locations;
mod migrate;
mod pack;
mod values;
mod verify;

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use consortium_blocks::proof::StateProof;
use consortium_crypto::{Digest, Domain};
use consortium_records::closed::{ClosedError, Fetch, PageId};
use consortium_storage::{Objects, ObjectsError};

pub use self::entries::{Archive, ArchiveQueryError, Book, StandIn, archive_entries, batch_bytes};
pub use self::entries::{Rebuilt, rebuild_book};
pub use self::folder::{Folder, Lineage};
pub use self::inventory::Inventory;
use self::pack::{PACK_BYTES_MAX, Pack, Packer, digest_of};
pub use self::values::Keys;
pub use self::verify::absent::{Absence, AbsentBook, ReplayedClosings};
pub use self::verify::book::{BookVerdict, verify_book};

/// The size of one batch of pages. A client repeats the member's reads, so both must use the same.
pub const BATCH_BYTES: usize = 1 << 20;
/// The number of packs that stay in memory.
const CACHED_MAX: usize = 16;
const ANCHORS: &str = "books/anchors";
/// The number of further anchors that one book can have, and that a reader tries.
pub const FURTHER_ANCHORS_MAX: usize = 16;

/// The reason why a book cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BookError {
    /// The directory or object store failed.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// The archive has no complete copy of this book.
    #[error("the archive has no copy of these closed keys")]
    Absent,
    /// An object is missing, damaged or forged.
    #[error("{object}: {what}")]
    Invalid {
        /// The name of the object.
        object: String,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The request needs something that no book has.
    #[error(transparent)]
    Unanswered(ClosedError),
}

fn invalid(object: &str, what: &'static str) -> BookError {
    let object = object.to_owned();
    BookError::Invalid { object, what }
}

type Cache = VecDeque<(String, Arc<Pack>)>;

/// The books in one archive. All methods block.
pub struct Books {
    /// It is `None` only while this is dropped.
    objects: Option<Objects>,
    /// The packs by name, with the most recently used one last.
    cache: Mutex<Cache>,
    erased_objects: AtomicU64,
}

/// The object store has its own runtime, which must not be dropped in asynchronous code.
impl Drop for Books {
    fn drop(&mut self) {
        let objects = self.objects.take();
        std::thread::scope(|scope| {
            scope.spawn(move || drop(objects));
        });
    }
}

impl Books {
    /// Uses the archive in `objects`.
    pub fn new(objects: Objects) -> Self {
        Self {
            objects: Some(objects),
            cache: Mutex::default(),
            erased_objects: AtomicU64::new(0),
        }
    }

    /// Returns the name of the anchor of `prefix`.
    pub fn anchor_name(chain: &Digest, prefix: &[u8]) -> String {
        format!("{ANCHORS}/{chain}/{}", Digest::of(Domain::Archive, prefix))
    }

    /// Lists the names of the anchors of `chain`, or of all chains.
    pub fn anchors(&self, chain: Option<&Digest>) -> Result<BTreeSet<String>, BookError> {
        let folder = chain.map_or_else(|| ANCHORS.into(), |chain| format!("{ANCHORS}/{chain}"));

        // Cloud consoles create empty objects to represent directories.
        let listed = self.objects().list(&folder)?.into_iter();
        Ok(listed
            .filter(|object| object.bytes > 0)
            .map(|object| object.name)
            .collect())
    }

    /// Returns the chains that have an anchor in this archive.
    pub fn chains(&self) -> Result<BTreeSet<Digest>, BookError> {
        let chain_of = |name: &String| name.rsplit('/').nth(1)?.parse().ok();
        Ok(self.anchors(None)?.iter().filter_map(chain_of).collect())
    }

    /// Returns the prefix and the unverified anchor in the object `name`.
    pub fn anchor(&self, name: &str) -> Result<(Bytes, StateProof), BookError> {
        let bytes = self
            .get(name, anchor::ANCHOR_BYTES_MAX)?
            .ok_or(BookError::Absent)?;

        let is_named = |(prefix, proof): &(Bytes, StateProof)| {
            Self::anchor_name(&proof.header.chain, prefix) == name
                || further_anchor_name(prefix, proof) == name
        };
        let decoded = anchor::decode(&bytes).filter(is_named);
        decoded.ok_or_else(|| invalid(name, "it is not an anchor, or has the wrong name"))
    }

    /// Stores or replaces the anchor of `prefix`.
    pub fn put_anchor(&self, prefix: &[u8], proof: &StateProof) -> Result<(), BookError> {
        let name = Self::anchor_name(&proof.header.chain, prefix);
        self.put(&name, &anchor::encode(prefix, proof))
    }

    /// Lists the further anchors of `prefix`, which have grants that its anchor lacks.
    pub fn further_anchors(&self, chain: &Digest, prefix: &[u8]) -> Result<Vec<String>, BookError> {
        let listed = self.objects().list(&further_anchors(chain, prefix))?;
        let names = listed.into_iter().filter(|object| object.bytes > 0);
        let names = names.map(|object| object.name);
        Ok(names.take(FURTHER_ANCHORS_MAX).collect())
    }

    /// Stores a further anchor of `prefix`.
    pub fn put_further_anchor(&self, prefix: &[u8], proof: &StateProof) -> Result<(), BookError> {
        let name = further_anchor_name(prefix, proof);
        self.put(&name, &anchor::encode(prefix, proof))
    }

    /// Removes the anchor or the further anchor `name`.
    pub fn remove_anchor(&self, name: &str) -> Result<(), BookError> {
        Ok(self.objects().remove(name)?)
    }

    /// Returns where the archive really is. See [`Objects::location`].
    pub fn location(&self) -> String {
        self.objects().location()
    }

    /// Returns whether the archive has the index of the book `content`.
    pub fn has_index(&self, content: &Digest) -> Result<bool, BookError> {
        self.exists(&index_name(content))
    }

    /// Makes later reads come from the archive, so that they notice what has happened to it.
    pub fn clear_cache(&self) {
        self.cache().clear();
    }

    /// Starts a copy of the book `content`. It keeps the intact objects of an earlier attempt.
    pub fn write(&self, content: &Digest) -> BookWriter<'_> {
        BookWriter {
            books: self,
            content: *content,
            packer: Packer::new(),
        }
    }

    /// Calls `read` with a function that supplies the pages of the book `content`.
    pub fn read<T>(
        &self,
        content: &Digest,
        read: impl FnOnce(Fetch<'_>) -> Result<T, ClosedError>,
    ) -> Result<T, BookError> {
        let failure = Cell::new(None);
        let fetch = |id: &PageId| {
            let page = self.page(content, &id.low, id.level);
            page.map_err(|error| failure.set(Some(error))).ok()
        };

        read(&fetch).map_err(|error| {
            if !matches!(
                error,
                ClosedError::Missing {
                    prefix: Some(_),
                    ..
                }
            ) {
                return BookError::Unanswered(error);
            }

            let wrong = || invalid(&index_name(content), "it leads to a page of another book");
            failure.take().unwrap_or_else(wrong)
        })
    }

    fn page(&self, content: &Digest, low: &Bytes, level: u8) -> Result<Bytes, BookError> {
        let mut name = index_name(content);
        let mut pack = self.pack(&name, None)?.ok_or(BookError::Absent)?;

        // This ends, because packs that are named after their digests cannot form a cycle.
        loop {
            let lacking = || invalid(&name, "it lacks a page of the book");
            let body = pack.find(low, level).ok_or_else(lacking)?;
            if pack.depth == 0 {
                return Ok(body.clone());
            }

            let digest = Digest(body[..].try_into().map_err(|_| lacking())?);
            name = pack_name(content, &digest);
            let below = self.pack(&name, Some(digest))?;
            pack = below.ok_or_else(|| invalid(&name, "it is missing"))?;
        }
    }

    fn pack(&self, name: &str, digest: Option<Digest>) -> Result<Option<Arc<Pack>>, BookError> {
        let cached = {
            let mut cache = self.cache();
            let position = cache
                .iter()
                .position(|(cached_name, _)| cached_name == name);
            position.and_then(|index| cache.remove(index))
        };

        let pack = match cached {
            Some((_, pack)) => pack,
            None => {
                let Some(bytes) = self.get(name, PACK_BYTES_MAX)? else {
                    return Ok(None);
                };

                let is_intact = digest.is_none_or(|expected| expected == digest_of(&bytes));
                match Pack::decode(&bytes) {
                    Some(pack) if is_intact => Arc::new(pack),
                    Some(_) | None => return Err(invalid(name, "it is damaged")),
                }
            }
        };

        let mut cache = self.cache();
        if cache.len() >= CACHED_MAX {
            cache.pop_front();
        }
        cache.push_back((name.to_owned(), Arc::clone(&pack)));
        Ok(Some(pack))
    }

    /// Returns the object `name`, or `None` if it does not exist.
    fn get(&self, name: &str, most: u64) -> Result<Option<Bytes>, BookError> {
        match self.objects().get(name, most) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(ObjectsError::Missing { .. }) => Ok(None),
            Err(ObjectsError::TooLong { .. }) => Err(invalid(name, "it is too long")),
            Err(error) => Err(error.into()),
        }
    }

    fn exists(&self, name: &str) -> Result<bool, BookError> {
        match self.objects().beginning(name, 0) {
            Ok(_) => Ok(true),
            Err(ObjectsError::Missing { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Counts the objects in `folder`, without keeping their names in memory.
    fn count(&self, folder: &str) -> Result<u64, BookError> {
        let count = AtomicU64::new(0);
        self.objects().list_only(folder, |_| {
            count.fetch_add(1, Ordering::Relaxed);
            false
        })?;
        Ok(count.into_inner())
    }

    /// Makes the object `name` contain `bytes`. It is overwritten only if it differs.
    fn put(&self, name: &str, bytes: &Bytes) -> Result<(), BookError> {
        match self.get(name, bytes.len() as u64) {
            Ok(Some(stored)) if stored == *bytes => false,
            Ok(None) => self.objects().create(name, bytes.clone())?,
            Ok(Some(_)) | Err(BookError::Invalid { .. }) => {
                self.objects().advance(name, bytes, || Ok(true))?
            }
            Err(error) => return Err(error),
        };

        Ok(())
    }

    fn put_packs(&self, content: &Digest, packs: &[Bytes]) -> Result<(), BookError> {
        let put = |pack: &Bytes| self.put(&pack_name(content, &digest_of(pack)), pack);
        packs.iter().try_for_each(put)
    }

    fn objects(&self) -> &Objects {
        let objects = self.objects.as_ref();
        objects.expect("the store must exist until it is dropped")
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A copy of a book that is being written.
pub struct BookWriter<'a> {
    books: &'a Books,
    content: Digest,
    packer: Packer,
}

impl BookWriter<'_> {
    /// Adds the next page, in the order in which the application lists them.
    pub fn add(&mut self, low: Bytes, level: u8, page: &[u8]) -> Result<(), BookError> {
        let packs = self.packer.add(low, level, page);
        self.books.put_packs(&self.content, &packs)
    }

    /// Completes the copy. Later reads come from the archive, so that they can verify it.
    pub fn finish(self) -> Result<(), BookError> {
        let (packs, index) = self.packer.finish();
        self.books.put_packs(&self.content, &packs)?;
        self.books.clear_cache();
        self.books.put(&index_name(&self.content), &index)
    }
}

fn further_anchors(chain: &Digest, prefix: &[u8]) -> String {
    let digest = Digest::of(Domain::Archive, prefix);
    format!("books/further-anchors/{chain}/{digest}")
}

fn further_anchor_name(prefix: &[u8], proof: &StateProof) -> String {
    let header = &proof.header;
    let folder = further_anchors(&header.chain, prefix);
    format!("{folder}/{}", header.height.0)
}

fn index_name(content: &Digest) -> String {
    format!("books/{content}/index")
}

fn pack_name(content: &Digest, digest: &Digest) -> String {
    format!("books/{content}/packs/{digest}")
}
