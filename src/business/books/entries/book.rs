//! Reads one closed prefix from an archive, with proofs against the state in its anchor.
//!
//! A vote can remove grants from the ledger, so no single state need have those of every reader. A
//! book can therefore have further anchors, which are tried if its anchor lacks a reader's grant.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_blocks::Genesis;
use consortium_blocks::proof::{Proof, StateProof};
use consortium_client::confidential::is_private;
use consortium_client::entries::{self, SaltedValue, Source};
use consortium_client::{Page, TrustRoot};
use consortium_crypto::Digest;
use consortium_records::closed::{Batch, Source as ClosedSource};
use consortium_records::{Answer, Closing, Entry, Query, digest_in};

use super::archive::encode;
use super::{ArchiveQueryError, was_forgotten};
use crate::{BATCH_BYTES, BookError, Books, Folder, Lineage};

/// A closed prefix with a verified anchor. Its pages are verified as they are read. All methods
/// block.
pub struct Book {
    /// The books of the archive in which this one is, or to which it is being copied.
    pub books: Arc<Books>,
    /// The proof of the state around the closed prefix.
    pub anchor: StateProof,
    /// That state.
    pub source: ClosedSource,
    /// The closing, as that state has it.
    pub closing: Closing,
    /// The digest of the closed pages, after which the book's objects are named.
    pub content: Digest,
    /// The genesis file against which the anchor was verified.
    pub genesis: Genesis,
    trust: TrustRoot,
    /// The chain's part of the book, once it has been needed.
    folder: OnceLock<Folder>,
}

/// A version whose value is stored outside the pages.
pub struct StandIn {
    /// The stored key.
    pub key: Bytes,
    /// The value's salted digest.
    pub digest: Digest,
    number: u64,
}

/// How much of a query about a confidential space an anchor answers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Usefulness {
    Nothing,
    Space,
    LaterGrants,
    Everything,
}

impl Book {
    /// Verifies that `anchor` is for the closing of `prefix` in the ledger of `genesis`.
    pub fn of(
        books: &Arc<Books>,
        genesis: &Genesis,
        prefix: &[u8],
        anchor: StateProof,
    ) -> Result<Self, String> {
        let trust = TrustRoot::of(genesis).map_err(|error| error.to_string())?;
        let root = trust
            .anchor_root(&anchor)
            .map_err(|error| error.to_string())?;
        let source = ClosedSource::from_anchor(&root, &anchor.map);
        let source = source.map_err(|error| error.to_string())?;

        let closing = source
            .closing_of(prefix)
            .filter(|closing| closing.prefix == prefix);
        let sealed = closing.and_then(|closing| Some((closing.content?, closing)));
        let (content, closing) = sealed.ok_or("its state has no sealed closing of this prefix")?;

        Ok(Self {
            books: Arc::clone(books),
            genesis: genesis.clone(),
            anchor,
            source,
            closing,
            content,
            trust,
            folder: OnceLock::new(),
        })
    }

    /// Returns the book whose anchor is the object `name`.
    pub fn stored(
        books: &Arc<Books>,
        genesis: &Genesis,
        name: &str,
    ) -> Result<Self, ArchiveQueryError> {
        let (prefix, anchor) = books.anchor(name)?;
        Self::of(books, genesis, &prefix, anchor).map_err(|what| {
            let object = name.to_owned();
            ArchiveQueryError::Anchor { object, what }
        })
    }

    /// Returns the part of the book that belongs to the anchor's chain.
    pub fn folder(&self) -> Result<&Folder, BookError> {
        if let Some(folder) = self.folder.get() {
            return Ok(folder);
        }

        let lineage = Lineage::of(&self.genesis);
        let prefix = &self.closing.prefix;
        let folder = self.books.folder(&self.content, prefix, lineage)?;
        Ok(self.folder.get_or_init(|| folder))
    }

    /// Returns this book as the further anchor `name` shows it, or `None` if that is unusable.
    pub fn with_further_anchor(&self, name: &str) -> Result<Option<Self>, BookError> {
        match Self::stored(&self.books, &self.genesis, name) {
            Ok(book) if book.content == self.content => Ok(Some(book)),
            Err(ArchiveQueryError::Book(error @ BookError::Objects(_))) => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Runs a query, and returns one page.
    pub fn query(&self, query: &Query) -> Result<Page, ArchiveQueryError> {
        let mut best = self.query_anchor(query);
        let Query::Confidential {
            key, reader, from, ..
        } = query
        else {
            return best;
        };
        if !is_private(key) {
            return best;
        }

        // A reader asks for the grants from the epoch that it needs, but can do with a later one
        // if it only looks for a hidden name.
        let usefulness = |page: &Result<Page, ArchiveQueryError>| {
            let Ok(Page { answer, .. }) = page else {
                return Usefulness::Nothing;
            };
            match (&answer.confidential, reader, answer.grants.first()) {
                (None, ..) => Usefulness::Nothing,
                (_, None, _) => Usefulness::Everything,
                (_, _, Some(first)) if first.grant.epoch == *from => Usefulness::Everything,
                (_, _, Some(_)) => Usefulness::LaterGrants,
                (_, _, None) => Usefulness::Space,
            }
        };
        if usefulness(&best) == Usefulness::Everything {
            return best;
        }

        let chain = self.trust.chain();
        for name in self.books.further_anchors(chain, &self.closing.prefix)? {
            let Some(further) = self.with_further_anchor(&name)? else {
                continue;
            };
            let page = further.query_anchor(query);
            if usefulness(&page) > usefulness(&best) {
                best = page;
            }
        }
        best
    }

    fn query_anchor(&self, query: &Query) -> Result<Page, ArchiveQueryError> {
        encode(query)?;

        let certified = self.anchor.header.height;
        if let Some(height) = query.height().filter(|height| *height > certified.0) {
            return Err(ArchiveQueryError::AboveBook { height, certified });
        }

        let map = self
            .books
            .read(&self.content, |fetch| self.source.prove(query, fetch))?;
        let proof = StateProof {
            map: map.into(),
            ..self.anchor.clone()
        };
        Ok(Page::of(Proof::State(proof), &self.trust)?)
    }

    /// Returns the archive's copy of the forgettable value of `key` with the salted `digest`.
    pub(super) fn salted(
        &self,
        key: &[u8],
        digest: Digest,
    ) -> Result<SaltedValue, ArchiveQueryError> {
        let folder = self.folder()?;
        if let Some(found) = self.books.readable_value(folder, key, &digest)? {
            return Ok(SaltedValue::Found(found.salt, found.value));
        }
        if self.books.is_erased(folder, key)? {
            return Ok(SaltedValue::Forgotten);
        }

        // A value that was forgotten before the closing was never copied.
        if was_forgotten(key, digest, |query| self.query(query))? {
            return Ok(SaltedValue::Forgotten);
        }
        Ok(SaltedValue::Missing)
    }

    /// Reads the batch of pages that starts at `from` from the archive, and verifies it.
    pub fn batch(&self, from: &[u8]) -> Result<Batch, BookError> {
        let prefix = &self.closing.prefix;
        self.books.read(&self.content, |fetch| {
            self.source.pages(prefix, from, BATCH_BYTES, fetch)
        })
    }

    /// Verifies that the archive has all pages. `progress` gets the verified and the total bytes.
    pub fn verify_pages(&self, mut progress: impl FnMut(u64, u64)) -> Result<(), BookError> {
        let mut next = Some(Bytes::new());
        let mut bytes = 0;
        let total = self.closing.bytes;

        while let Some(from) = next {
            let batch = self.batch(&from)?;
            bytes += batch_bytes(&batch);
            progress(bytes.min(total), total);
            next = batch.next;
        }

        Ok(())
    }

    /// Returns the versions that belong to `batch` and have a forgettable value.
    pub fn stand_ins(&self, batch: &Batch) -> Result<Vec<StandIn>, BookError> {
        let entries = versions_of(&self.source, &self.closing.prefix, batch)?;
        let stand_ins = entries.into_iter().filter_map(|entry| {
            let version = entry.version?;
            Some(StandIn {
                key: entry.key,
                number: version.number,
                digest: digest_in(&version.value?)?,
            })
        });
        Ok(stand_ins.collect())
    }

    /// Returns whether this version is in the anchor, and not in a page.
    pub fn is_in_anchor(&self, stand_in: &StandIn) -> Result<bool, BookError> {
        if stand_in.key != self.closing.prefix {
            return Ok(false);
        }

        let entry = newest_at_prefix(&self.source, &self.closing.prefix)?;
        let newest = entry.and_then(|entry| entry.version);
        Ok(newest.is_some_and(|version| version.number == stand_in.number))
    }

    /// Returns whether this version was forgotten before its prefix was closed.
    pub fn is_forgotten(&self, stand_in: &StandIn) -> Result<bool, BookError> {
        let answer = self.version(&stand_in.key, stand_in.number)?;
        let mut entries = answer.entries.into_iter();
        Ok(entries.any(|entry| entry.version.is_some_and(|version| version.is_forgotten)))
    }

    /// Returns the keys in `batch` that had lost values before the closing, each with a version up
    /// to which all were forgotten or no longer retained.
    pub fn erased_versions(&self, batch: &Batch) -> Result<BTreeMap<Bytes, u64>, BookError> {
        let mut versions = Vec::new();
        for entry in versions_of(&self.source, &self.closing.prefix, batch)? {
            versions.extend(entry.version.map(|version| (entry.key, version.number)));
        }

        let mut erased = BTreeMap::new();
        for (key, number) in versions {
            // A version's own row does not say whether it is forgotten, or the oldest one.
            let mut answer = self.version(&key, number)?;
            let is_oldest = answer.next.is_none();
            let number = match answer.entries.pop().and_then(|entry| entry.version) {
                Some(version) if version.is_forgotten => version.number,
                Some(version) if is_oldest && version.number > 1 => version.number - 1,
                Some(_) | None => continue,
            };

            let highest = erased.entry(key).or_default();
            *highest = number.max(*highest);
        }
        Ok(erased)
    }

    /// Returns the page of the history of `key` that has only the version `number`.
    fn version(&self, key: &Bytes, number: u64) -> Result<Answer, BookError> {
        let query = Query::History {
            key: key.clone(),
            from: Some(number),
            limit: 1,
        };
        self.books
            .read(&self.content, |fetch| self.source.answer(&query, fetch))
    }
}

impl Source for Book {
    fn trust(&self) -> &TrustRoot {
        &self.trust
    }

    fn page(&self, query: &Query) -> Result<Page, entries::Error> {
        Ok(self.query(query)?)
    }

    fn map_proof(&self, _: &[u8]) -> Result<Option<Proof>, entries::Error> {
        Ok(None)
    }

    fn forgettable(&self, key: &[u8], digest: Digest) -> Result<SaltedValue, entries::Error> {
        Ok(self.salted(key, digest)?)
    }

    fn book(&self, _: &[u8]) -> Result<Option<Arc<dyn Source>>, entries::Error> {
        Ok(None)
    }
}

/// Returns the versions that belong to `batch`. The newest version of a key that equals the prefix
/// is in none of the closed pages, so it counts as part of the last batch.
pub(super) fn versions_of(
    source: &ClosedSource,
    prefix: &Bytes,
    batch: &Batch,
) -> Result<Vec<Entry>, BookError> {
    let mut entries = Vec::from_iter(batch.pages.iter().flat_map(|page| page.versions()));
    if batch.next.is_none() {
        entries.extend(newest_at_prefix(source, prefix)?);
    }
    Ok(entries)
}

fn newest_at_prefix(source: &ClosedSource, prefix: &Bytes) -> Result<Option<Entry>, BookError> {
    let answer = source.answer(&Query::Get(prefix.clone(), None), &|_| None);
    Ok(answer.map_err(BookError::Unanswered)?.entries.pop())
}

/// Returns the size of the leaves in `batch`.
pub fn batch_bytes(batch: &Batch) -> u64 {
    let leaves = batch.pages.iter().filter(|page| page.id.level == 0);
    leaves.map(|page| page.bytes.len() as u64).sum()
}
