//! Reads one closed prefix from an archive, with proofs against the state in its anchor.

use std::sync::Arc;

use bytes::Bytes;
use consortium_datadir::books::{BATCH_BYTES, BookError, Books};
use consortium_datadir::member_dir::read_genesis;
use tokio::task::block_in_place;

use crate::application::records::closed::{Batch, Source};
use crate::application::records::{Closing, Query, digest_in};
use crate::blocks::proof::{Proof, StateProof};
use crate::blocks::{Chance, Genesis, time};
use crate::cli::args::Common;
use crate::cli::error_probability;
use crate::cli::failure::Failure;
use crate::cli::output::say;
use crate::cli::reads::source::encode;
use crate::cli::records::show;
use crate::cli::verify::trusted_genesis;
use crate::client::confidential::Fetched;
use crate::client::{Page, Rules};
use crate::crypto::Digest;
use crate::storage::{Access, Objects};

/// The advice for a book with a missing or damaged object.
pub(crate) const REPAIR: &str = "copy the directory `books` from another member's archive, or \
    repeat `consortium space close PREFIX --archive URL` while a member can still serve the keys";

impl From<BookError> for Failure {
    fn from(error: BookError) -> Self {
        match error {
            BookError::Objects(error) => error.into(),
            BookError::Invalid { .. } => {
                Self::violation(format!("the archive is invalid: {error}"), REPAIR)
            }
            BookError::Absent => Self::refused(
                error,
                "use one of the archives that `consortium space show PREFIX` lists",
            ),
            BookError::Unanswered(_) => Self::refused(
                error,
                "closed books have only the keys under their prefix, so ask the members instead",
            ),
        }
    }
}

/// Opens the books in the archive at `url`.
pub(crate) fn open(url: &str, access: Access) -> Result<Arc<Books>, Failure> {
    let objects = block_in_place(|| Objects::open(url, access))?;
    Ok(Arc::new(Books::new(objects)))
}

/// A closed prefix with a verified anchor. Its pages are verified as they are read.
pub(crate) struct Book {
    pub(super) books: Arc<Books>,
    pub(super) anchor: StateProof,
    pub(super) source: Source,
    pub(super) closing: Closing,
    pub(super) content: Digest,
    rules: Rules,
    pub(crate) genesis: Genesis,
}

/// A version whose value is stored outside the pages.
pub(super) struct StandIn {
    pub(super) key: Bytes,
    number: u64,
    pub(super) digest: Digest,
}

impl Book {
    /// Verifies that `anchor` is for the closing of `prefix` in the ledger of `genesis`.
    pub(super) fn of(
        books: &Arc<Books>,
        genesis: &Genesis,
        prefix: &[u8],
        anchor: StateProof,
    ) -> Result<Self, String> {
        let rules = Rules::of(genesis).map_err(|error| error.to_string())?;
        let root = rules
            .anchor_root(&anchor)
            .map_err(|error| error.to_string())?;
        let source = Source::from_anchor(&root, &anchor.map).map_err(|error| error.to_string())?;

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
            rules,
        })
    }

    /// Returns the book whose anchor is the object `name`.
    pub(super) fn stored(
        books: &Arc<Books>,
        genesis: &Genesis,
        name: &str,
    ) -> Result<Self, Failure> {
        let (prefix, anchor) = block_in_place(|| books.anchor(name))?;
        let invalid = |why| format!("the archive is invalid: {name}: {why}");
        Self::of(books, genesis, &prefix, anchor)
            .map_err(|why| Failure::violation(invalid(why), REPAIR))
    }

    /// Returns the book that has all keys that start with `key`, if the archive at `url` has one.
    pub(crate) fn covering(
        common: &Common,
        url: &str,
        key: &[u8],
    ) -> Result<Option<Self>, Failure> {
        let genesis = read_genesis(trusted_genesis(common)?)?;
        let books = open(url, Access::Read)?;
        let chain = genesis.chain();
        let anchors = block_in_place(|| books.anchors(Some(&chain)))?;

        let names = (1..=key.len()).map(|length| Books::anchor_name(&chain, &key[..length]));
        let found = names.filter(|name| anchors.contains(name));
        let found = found.map(|name| Self::stored(&books, &genesis, &name));
        // Books overlap only if a vote has cancelled the earlier closing.
        let found = found.collect::<Result<Vec<_>, _>>()?.into_iter();
        let newest = found.max_by_key(|book| book.anchor.header.height);

        Ok(newest.inspect(|book| {
            let header = &book.anchor.header;
            let prefix = show::text(&book.closing.prefix);
            let height = header.height;
            let time = time::write(header.timestamp_us);
            say(format!(
                "note: these are the closed books of {prefix}, certified in block {height} ({time})"
            ));
        }))
    }

    /// Runs a query, and returns one page.
    pub(crate) fn page(&self, query: &Query) -> Result<Page, Failure> {
        encode(query)?;
        let certified = self.anchor.header.height;
        if let Some(height) = query.height().filter(|height| *height > certified.0) {
            return Err(Failure::refused(
                format!(
                    "height {height} is above {certified}, at which these books were certified"
                ),
                format!("closed keys never change, so use the height {certified}"),
            ));
        }

        let prove = || {
            self.books
                .read(&self.content, |fetch| self.source.prove(query, fetch))
        };
        let proof = StateProof {
            map: block_in_place(prove)?.into(),
            ..self.anchor.clone()
        };
        Ok(Page::of(Proof::State(proof), &self.rules)?)
    }

    /// Returns the archive's copy of the forgettable value behind `stand_in`.
    pub(crate) fn forgettable(&self, key: &[u8], stand_in: &[u8]) -> Result<Fetched, Failure> {
        let Some(digest) = digest_in(stand_in) else {
            return Ok(Fetched::Absent);
        };

        if block_in_place(|| self.books.is_erased(&self.content, key))? {
            return Ok(Fetched::Forgotten);
        }

        let found = block_in_place(|| self.books.value(&self.content, key, &digest))?;
        Ok(found.map_or(Fetched::Absent, |salted| Fetched::Envelope(salted.value)))
    }

    /// Returns the actual value of `key`, given the bytes `held` that the ledger stores.
    pub(crate) fn reveal(&self, key: &[u8], held: Bytes) -> Result<Bytes, Failure> {
        if !self.closing.is_forgettable || digest_in(&held).is_none() {
            return Ok(held);
        }

        let shown = show::text(key);
        let found = self.forgettable(key, &held)?;
        if let Fetched::Envelope(value) = found {
            return Ok(value);
        }

        if matches!(found, Fetched::Absent) && !self.was_forgotten(key, &held)? {
            let what = format!("the archive does not have the forgettable value of {shown}");
            return Err(Failure::refused(what, "try another member's archive"));
        }

        Err(Failure::refused(
            format!("the value of {shown} was forgotten"),
            "the command 'history' still shows who wrote the key and when",
        ))
    }

    /// Returns whether a version of `key` that had `held` was forgotten before the closing.
    fn was_forgotten(&self, key: &[u8], held: &Bytes) -> Result<bool, Failure> {
        let mut next = Some(Query::History {
            key: Bytes::copy_from_slice(key),
            from: None,
            limit: 100,
        });
        while let Some(query) = next {
            let answer = self.page(&query)?.answer;
            let mut versions = answer
                .entries
                .iter()
                .filter_map(|entry| entry.version.as_ref());
            if versions.any(|version| version.is_forgotten && version.value.as_ref() == Some(held))
            {
                return Ok(true);
            }

            next = query.after(&answer);
        }

        Ok(false)
    }

    /// Returns the error probability of finality, if it is probabilistic.
    pub(crate) fn chance(&self) -> Option<Chance> {
        let members = Proof::State(self.anchor.clone()).members_count(&self.genesis);
        error_probability::for_members(&self.genesis, members).ok()?
    }

    /// Reads the batch of pages that starts at `from` from the archive, and verifies it.
    pub(super) fn batch(&self, from: &[u8]) -> Result<Batch, BookError> {
        let source = &self.source;
        let prefix = &self.closing.prefix;
        let read = || {
            self.books.read(&self.content, |fetch| {
                source.pages(prefix, from, BATCH_BYTES, fetch)
            })
        };
        block_in_place(read)
    }

    /// Verifies that the archive has all pages. `progress` gets the verified and the total bytes.
    pub(super) fn verify_pages(&self, mut progress: impl FnMut(u64, u64)) -> Result<(), BookError> {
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

    /// Returns the versions in `batch` that have a forgettable value.
    pub(super) fn stand_ins(batch: &Batch) -> Vec<StandIn> {
        let entries = batch.pages.iter().flat_map(|page| page.versions());
        let stand_ins = entries.filter_map(|entry| {
            let version = entry.version?;
            Some(StandIn {
                key: entry.key,
                number: version.number,
                digest: digest_in(&version.value?)?,
            })
        });
        stand_ins.collect()
    }

    /// Returns whether this version was forgotten before its prefix was closed.
    pub(super) fn is_forgotten(&self, stand_in: &StandIn) -> Result<bool, BookError> {
        let query = Query::History {
            key: stand_in.key.clone(),
            from: Some(stand_in.number),
            limit: 1,
        };
        let read = || {
            self.books
                .read(&self.content, |fetch| self.source.answer(&query, fetch))
        };
        let mut entries = block_in_place(read)?.entries.into_iter();
        Ok(entries.any(|entry| entry.version.is_some_and(|version| version.is_forgotten)))
    }
}

/// Returns the size of the leaves in `batch`.
pub(super) fn batch_bytes(batch: &Batch) -> u64 {
    let leaves = batch.pages.iter().filter(|page| page.id.level == 0);
    leaves.map(|page| page.bytes.len() as u64).sum()
}
