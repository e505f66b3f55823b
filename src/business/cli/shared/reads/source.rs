//! Turns the options of a reading command into its source, which is the members or an archive.

use std::path::Path;
use std::sync::Arc;

use consortium_blocks::proof::Proof;
use consortium_blocks::{Chance, Genesis, time};
use consortium_books::{ArchiveQueryError, Book};
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::error_probability;
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::{Archive, ArchiveOption, genesis_for_archive};
use consortium_cli::shared::reads::proved;
use consortium_cli::shell::failure::{ErrorName, Exit, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_client::Page;
use consortium_client::confidential::is_possible;
use consortium_client::entries::Entries;
use consortium_datadir::member_dir::read_genesis;
use consortium_records::{Answer, Query, Range, check_answer, references_in};
use tokio::task::block_in_place;

use crate::shared::explain::Explained;
use crate::shared::reads::reader::Reader;

/// The advice for a key or a prefix that no query accepts.
pub(crate) const KEY_LIMITS: &str =
    "a key must have 1 to 1024 bytes, and a prefix at most 1024 bytes";

/// The members or the archive that a command reads.
pub(crate) enum ReadSource {
    Members(Box<Reader>),
    /// An archive whose blocks have been executed, with the error probability of its finality.
    Archive(Arc<consortium_books::Archive>, Option<Chance>),
    /// One closed prefix in an archive.
    Book(Arc<Book>),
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
            Some(url) => Self::of_archive(common, url, Archive::at_end(common, url)?)?,
            None => Self::Members(Box::new(Reader::find(common, is_certified).await?)),
        })
    }

    /// Returns the source that answers from the newest certified state in `executed`, which reads
    /// the archive at `url`.
    pub(crate) fn of_archive(
        common: &Common,
        url: &str,
        executed: Archive,
    ) -> Result<Self, Failure> {
        let file = genesis_for_archive(common)?;
        let open = || consortium_books::Archive::open(url, executed.genesis.clone(), &file);
        let archive = block_in_place(open).explained()?;

        let chance = executed.chance();
        archive.answer_from(executed.into_reader());
        Ok(Self::Archive(Arc::new(archive), chance))
    }

    /// Like [`ReadSource::find`], for a command that reads only keys that start with `prefix`. If
    /// the archive has them as closed books, no block needs to be executed.
    pub(crate) async fn of_keys(
        common: &Common,
        from: &ArchiveOption,
        is_certified: bool,
        prefix: &[u8],
    ) -> Result<Self, Failure> {
        if let Some(url) = &from.archive {
            let archive = open_archive(common, url)?;
            if let Some(book) = block_in_place(|| archive.book_of(prefix)).explained()? {
                if has_records_with_parts(&book, prefix) {
                    // The rulebook and the private fields lie outside the book.
                    match Self::find(common, from, is_certified).await {
                        Err(failure) if failure.exit == Exit::Refused => say(format!(
                            "note: private fields are left out, because they need the archive's \
                             blocks: {}",
                            failure.what
                        )),
                        found => return found,
                    }
                }

                note_book(&book);
                return Ok(Self::Book(book));
            }
        }

        Self::find(common, from, is_certified).await
    }

    /// Returns the genesis file against which the pages are verified.
    pub(crate) fn genesis(&self) -> Option<&Genesis> {
        match self {
            Self::Members(reader) => reader.targets.genesis.as_ref(),
            Self::Archive(archive, _) => Some(archive.genesis()),
            Self::Book(book) => Some(&book.genesis),
        }
    }

    /// Returns the members, unless this is an archive.
    pub(crate) fn targets(&self) -> Option<&Targets> {
        match self {
            Self::Members(reader) => Some(&reader.targets),
            Self::Archive(..) | Self::Book(_) => None,
        }
    }

    /// Returns the entries of this source, without a reader's key.
    pub(crate) fn entries(&self) -> Entries {
        match self {
            Self::Members(reader) => reader.entries(),
            Self::Archive(archive, _) => Entries::of_source(archive.clone()),
            Self::Book(book) => Entries::of_source(book.clone()).with_stored_records(),
        }
    }

    /// Returns the first page of `query` as the ledger stores it, from the newest state.
    pub(crate) async fn first(&self, query: Query) -> Result<Page, Failure> {
        encode(&query)?;
        match self {
            Self::Members(reader) => reader.first(query).await,
            Self::Archive(archive, _) => Ok(block_in_place(|| archive.query(&query))
                .inspect(note_future)
                .explained()?),
            Self::Book(book) => Ok(block_in_place(|| book.query(&query)).explained()?),
        }
    }

    /// Returns false only if no private field can be read under the public `prefix`.
    pub(crate) async fn may_have_private_fields(&self, prefix: &[u8]) -> bool {
        if !is_possible(self.genesis()) || matches!(self, Self::Book(_)) {
            return false;
        }

        // A credential for a prefix may not get the proof of the spaces.
        let query = Query::Spaces(Range::of(prefix.to_vec()));
        let Ok(Page { answer, .. }) = self.first(query).await else {
            return true;
        };
        let mut spaces = answer.spaces.iter();
        answer.next.is_some() || spaces.any(|space| space.rules.has_private_fields())
    }

    /// Returns the page after `page`, from the same state.
    pub(crate) async fn next(&self, page: &Page) -> Result<Option<Page>, Failure> {
        if let Self::Members(reader) = self {
            let next = reader
                .targets
                .records_asks()
                .next_page(page, &reader.rules)
                .await;
            return next.map_err(|error| proved::failure(&reader.targets, &error));
        }

        match page.query.after(&page.answer) {
            Some(query) => self.first(query).await.map(Some),
            None => Ok(None),
        }
    }

    /// Says so if the first `page` of an answer is about the future.
    pub(crate) fn note_state(&self, page: &Page) {
        if !matches!(self, Self::Book(_)) {
            note_future(page);
        }
    }

    /// Says so if the listing in `page` shows heights that belong to an earlier ledger.
    pub(crate) fn note_inherited(&self, page: &Page) {
        let Some(genesis) = self.genesis() else {
            return;
        };
        if genesis.successor_of.is_none() || matches!(page.query, Query::Get(..)) {
            return;
        }

        let mut versions = page.answer.versions();
        if versions.any(|version| version.time_us <= genesis.founded_us) {
            say(format!(
                "note: versions up to {} were inherited from an earlier ledger, and have its \
                 heights. To read them with --at, give their times",
                time::write(genesis.founded_us)
            ));
        }
    }

    /// Returns the error probability of finality, if it is probabilistic.
    pub(crate) async fn chance(&self) -> Option<Chance> {
        match self {
            Self::Members(reader) => error_probability::current(&reader.targets).await,
            Self::Archive(_, chance) => *chance,
            Self::Book(book) => {
                let members = Proof::State(book.anchor.clone()).members_count(&book.genesis);
                error_probability::for_members(&book.genesis, members).ok()?
            }
        }
    }

    /// Writes `proof` to `path`.
    pub(crate) async fn write_proof(
        &self,
        path: Option<&Path>,
        proof: &Proof,
        neighbours: NeighboursOption,
    ) -> Result<(), Failure> {
        let Some(path) = path else {
            return Ok(());
        };

        let mut proof = proof.clone();
        if let Some(targets) = self.targets() {
            targets.complete(&mut proof).await?;
        }
        error_probability::write_proof_of(path, &proof, neighbours.choice(), self.genesis())
    }
}

/// Returns whether the first versions under `prefix` in `book` refer to private fields.
fn has_records_with_parts(book: &Book, prefix: &[u8]) -> bool {
    let query = Query::histories(prefix.to_vec(), None);
    let Ok(page) = block_in_place(|| book.query(&query)) else {
        return false;
    };

    let versions = page.answer.versions();
    let mut values = versions.flat_map(|version| &version.value);
    values.any(|value| references_in(value).is_some())
}

fn note_book(book: &Book) {
    let header = &book.anchor.header;
    let prefix = terminal::bytes(&book.closing.prefix);
    let height = header.height;
    let time = time::write(header.timestamp_us);
    say(format!(
        "note: these are the closed books of {prefix}, certified in block {height} ({time})"
    ));
}

/// Encodes `query`, or fails if the user's key or prefix is too long.
pub(crate) fn encode(query: &Query) -> Result<Vec<u8>, Failure> {
    query
        .to_bytes()
        .map_err(|why| Failure::usage(ErrorName::InvalidKey, why, KEY_LIMITS))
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

/// Runs `query` after the last block that `archive` has executed, if its header has a state root.
pub(crate) fn peek(archive: &Archive, query: &Query) -> Result<Option<Answer>, Failure> {
    let Some(root) = archive.header().state else {
        return Ok(None);
    };

    let proof = archive
        .reader()
        .application()
        .reader()
        .query(&encode(query)?);
    let proof = proof.map_err(ArchiveQueryError::from).explained()?;
    let answer = check_answer(&root, &proof.into());
    let (_, answer) = answer.expect("our own proof must match the header that we computed");
    Ok(Some(answer))
}

/// Opens the archive at `url`, without reading any of it.
pub(crate) fn open_archive(
    common: &Common,
    url: &str,
) -> Result<consortium_books::Archive, Failure> {
    let file = genesis_for_archive(common)?;
    let genesis = read_genesis(&file)?;
    block_in_place(|| consortium_books::Archive::open(url, genesis, &file)).explained()
}
