//! Selects where a reading command gets its verified pages: from the members or from an archive.

use std::path::Path;

use bytes::Bytes;
use clap::Args;

use super::archive::Archive;
use super::proved;
use crate::application::records::Query;
use crate::blocks::proof::Proof;
use crate::blocks::{Chance, Genesis, time};
use crate::cli::args::Common;
use crate::cli::closing::book::Book;
use crate::cli::failure::Failure;
use crate::cli::output::say;
use crate::cli::records::read::Reader;
use crate::cli::{error_probability, forgettable};
use crate::client::Page;
use crate::committee::Height;

/// The option with which a command reads an archive.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ArchiveOption {
    /// Read this archive instead of asking the members. Needs --genesis.
    // `CONSORTIUM_ARCHIVE` is often set for `verify` and `restore`, and must not make reads stale.
    #[arg(long, value_name = "URL", env = "CONSORTIUM_READ_ARCHIVE")]
    pub(crate) archive: Option<String>,
}

/// The members or the archive that a command reads.
pub(crate) enum ReadSource {
    Members(Box<Reader>),
    Archive(Box<Archive>),
    /// One closed prefix in an archive.
    Book(Box<Book>),
}

impl ReadSource {
    /// Returns the archive in `from`, or else the members. If `is_certified` is set, the members'
    /// responses must be verifiable. An archive's always are.
    pub(crate) async fn find(
        common: &Common,
        from: &ArchiveOption,
        is_certified: bool,
    ) -> Result<Self, Failure> {
        Ok(match &from.archive {
            Some(url) => Self::Archive(Box::new(Archive::at_end(common, url)?)),
            None => Self::Members(Box::new(Reader::find(common, is_certified).await?)),
        })
    }

    /// Like [`ReadSource::find`], for a command that reads only keys that start with `prefix`. If
    /// the archive has them as closed books, no block needs to be executed.
    pub(crate) async fn of_keys(
        common: &Common,
        from: &ArchiveOption,
        is_certified: bool,
        prefix: &[u8],
    ) -> Result<Self, Failure> {
        if let Some(url) = &from.archive
            && !prefix.is_empty()
            && let Some(book) = Book::covering(common, url, prefix)?
        {
            return Ok(Self::Book(Box::new(book)));
        }

        Self::find(common, from, is_certified).await
    }

    /// Returns the genesis file against which the pages are verified.
    pub(crate) fn genesis(&self) -> Option<&Genesis> {
        match self {
            Self::Members(reader) => reader.targets.genesis.as_ref(),
            Self::Archive(archive) => Some(&archive.genesis),
            Self::Book(book) => Some(&book.genesis),
        }
    }

    /// Returns the first page of `query`, from the newest state.
    pub(crate) async fn first(&self, query: Query) -> Result<Page, Failure> {
        match self {
            Self::Members(reader) => reader.first(query).await,
            Self::Archive(archive) => archive.page(&query).inspect(note_future),
            Self::Book(book) => book.page(&query),
        }
    }

    /// Returns the page after `page`, from the same state.
    pub(crate) async fn next(&self, page: &Page) -> Result<Option<Page>, Failure> {
        match self {
            Self::Members(reader) => {
                let next = reader.targets.asks().next_page(page, &reader.rules).await;
                next.map_err(|error| proved::failure(&reader.targets, &error))
            }
            Self::Archive(archive) => after(page, |query| archive.page(query)),
            Self::Book(book) => after(page, |query| book.page(query)),
        }
    }

    /// Returns the actual value of `key` at `height`, given the bytes `held` that the ledger
    /// stores. The two differ only in a forgettable space.
    pub(crate) async fn reveal(
        &self,
        key: &[u8],
        height: Height,
        held: Bytes,
    ) -> Result<Bytes, Failure> {
        match self {
            Self::Members(reader) => {
                forgettable::bytes_of(&reader.targets, key, height, held).await
            }
            Self::Archive(archive) => archive.reveal(key, held),
            Self::Book(book) => book.reveal(key, held),
        }
    }

    /// Returns the error probability of finality, if it is probabilistic.
    pub(crate) async fn chance(&self) -> Option<Chance> {
        match self {
            Self::Members(reader) => error_probability::current(&reader.targets).await,
            Self::Archive(archive) => archive.chance(),
            Self::Book(book) => book.chance(),
        }
    }

    /// Writes `proof` to `path`.
    pub(crate) async fn write_proof(&self, path: &Path, proof: &Proof) -> Result<(), Failure> {
        let mut proof = proof.clone();
        self.complete(&mut proof).await?;
        error_probability::write_proof_of(path, &proof, self.genesis())
    }

    /// Adds the committee changes since genesis to a proof that is about to be saved.
    pub(crate) async fn complete(&self, proof: &mut Proof) -> Result<(), Failure> {
        match self {
            Self::Members(reader) => reader.targets.complete(proof).await,
            Self::Archive(_) | Self::Book(_) => Ok(()),
        }
    }
}

/// Runs the query for the page after `page`, if there is one.
fn after(
    page: &Page,
    read: impl FnOnce(&Query) -> Result<Page, Failure>,
) -> Result<Option<Page>, Failure> {
    page.query
        .after(&page.answer)
        .as_ref()
        .map(read)
        .transpose()
}

/// Encodes `query`, or fails if the user's key or prefix is too long.
pub(crate) fn encode(query: &Query) -> Result<Vec<u8>, Failure> {
    let next = "a key must have 1 to 1024 bytes, and a prefix at most 1024 bytes";
    query.to_bytes().map_err(|why| Failure::usage(why, next))
}

/// Prints a note if the query of `page` asks about a time after the state that was read.
pub(crate) fn note_future(page: &Page) {
    if page.query.looks_beyond(page.time_us) {
        let height = page.height;
        let time = time::write(page.time_us);
        say(format!(
            "note: the requested point in history is after the newest block, so this shows the \
             state at block {height} ({time})"
        ));
    }
}
