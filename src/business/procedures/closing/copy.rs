//! Copies a closed prefix from the members to an archive, and verifies the copy by reading it back.
//!
//! `space close` and the `archive` job (see `keeping`) both use it. Each step first looks at what
//! the archive has, so repeating the steps resumes or repairs a copy. The anchor is written last,
//! so readers find only books that had all their pages.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::NAME_BYTES_MAX;
use consortium_books::{
    BATCH_BYTES, Book, BookError, Books, Folder, Keys, Lineage, StandIn, batch_bytes,
};
use consortium_client::AskError;
use consortium_crypto::{Digest, Domain};
use consortium_datadir::forgettable::Salted;
use consortium_records::closed::{PageId, page_digest};
use consortium_records::{Closing, Confirmation, LOCATION_BYTES_MAX, Phase};
use consortium_storage::in_parallel;
use tokio::task::block_in_place;

use super::erase::{Erased, Erasures};
use super::{AccessError, Error, Event, anchors};
use crate::ledger::{Clients, Ledger};
use crate::procedure::Reporter;

/// What is being done with the closed pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    Copying,
    Verifying,
}

/// The forgettable values that a copy lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingValues {
    pub count: u64,
    pub first_key: Bytes,
    /// The other current members that have confirmed a copy, which may have the values.
    pub keepers: Vec<String>,
    /// The copies that former members have confirmed, which may still have the values.
    pub former_copies: Vec<Confirmation>,
}

/// A copy of one closed prefix that is being made or checked.
pub(crate) struct Copier<'a> {
    ledger: &'a Ledger,
    book: Book,
    folder: Folder,
    /// How many values the copy lacked when they were last copied.
    missing: Cell<Option<u64>>,
    lacks_optional_value: Cell<bool>,
}

impl<'a> Copier<'a> {
    /// Fetches the anchor of `closing`, against which everything else is verified, and reserves
    /// the chain's part of the book.
    pub(crate) async fn start(
        ledger: &'a Ledger,
        books: &Arc<Books>,
        closing: &Closing,
    ) -> Result<Self, AccessError> {
        let prefix = &closing.prefix;
        let genesis = ledger.need_genesis()?;
        let check = |anchor| {
            let book = Book::of(books, genesis, prefix, anchor)?;
            if Some(book.content) != closing.content {
                return Err("it is for an earlier closing".to_owned());
            }
            Ok(book)
        };

        let book = ledger
            .records_asks()
            .anchor(prefix, ledger.trust()?, check)
            .await?;
        let lineage = Lineage::of(genesis);
        let folder = block_in_place(|| books.claim_folder(&book.content, prefix, lineage))?;
        Ok(Self {
            ledger,
            book,
            folder,
            missing: Cell::new(None),
            lacks_optional_value: Cell::new(false),
        })
    }

    pub(crate) fn folder(&self) -> &Folder {
        &self.folder
    }

    /// Returns whether the copy lacked a value that is worth looking for, but does not count as
    /// missing. See [`is_optional`].
    pub(crate) fn lacks_optional_value(&self) -> bool {
        self.lacks_optional_value.get()
    }

    /// Marks the copy as that of `member`, and fails if it is another member's.
    pub(super) fn claim<E>(&self, member: &str) -> Result<(), Error<E>> {
        let keeper = block_in_place(|| self.book.books.claim(&self.folder, member));
        let keeper = keeper.map_err(AccessError::from)?;
        if keeper == member {
            return Ok(());
        }

        let object = self.folder.keeper_name();
        Err(Error::ForeignCopy { keeper, object })
    }

    /// Returns once the archive has all pages, and they have been read back and verified.
    pub(super) async fn complete_pages(
        &self,
        archives: &[Arc<Books>],
        report: Reporter<'_, Event>,
    ) -> Result<(), AccessError> {
        match self.verify_pages(report) {
            Err(BookError::Absent) => {}
            Err(error @ BookError::Invalid { .. }) => report(Event::Repairing(error)),
            verified => return Ok(verified?),
        }

        self.copy_pages(self.ledger, archives, report).await?;
        Ok(self.verify_pages(report)?)
    }

    pub(crate) fn verify_pages(&self, report: Reporter<'_, Event>) -> Result<(), BookError> {
        self.book.books.clear_cache();

        let task = Task::Verifying;
        let progress = |bytes, total_bytes| {
            report(Event::Progress {
                task,
                bytes,
                total_bytes,
            })
        };
        block_in_place(|| self.book.verify_pages(progress))
    }

    /// Copies the pages from the same book in one of `archives`, or else from `members`, which have
    /// them in their state or in their own books.
    pub(crate) async fn copy_pages(
        &self,
        members: &Ledger,
        archives: &[Arc<Books>],
        report: Reporter<'_, Event>,
    ) -> Result<(), AccessError> {
        let book = &self.book;
        let prefix = &book.closing.prefix;
        let total_bytes = book.closing.bytes;
        let mut writer = book.books.write(&book.content);
        let mut next = Some(Bytes::new());
        let mut bytes = 0;

        while let Some(from) = next {
            let check = |pages: Vec<Bytes>| {
                let pages = pages.into_iter();
                let pages = pages.filter_map(|page| Some((page_digest(&page)?, page)));
                let pages = BTreeMap::from_iter(pages);
                let fetch = |id: &PageId| pages.get(&id.digest).cloned();
                let batch = book.source.pages(prefix, &from, BATCH_BYTES, &fetch);
                batch.map_err(|_| "it lacks a page of the closed prefix".to_owned())
            };
            let read = |books: &Arc<Books>| {
                let read = books.read(&book.content, |fetch| {
                    book.source.pages(prefix, &from, BATCH_BYTES, fetch)
                });
                read.ok()
            };
            let batch = match block_in_place(|| archives.iter().find_map(read)) {
                Some(batch) => batch,
                None => {
                    members
                        .records_asks()
                        .closed_pages(prefix, &from, check)
                        .await?
                }
            };

            // A batch repeats the ancestors of its first leaf.
            let mut new = batch.pages.iter().filter(|page| page.id.low >= from);
            block_in_place(|| {
                new.try_for_each(|page| writer.add(page.id.low.clone(), page.id.level, &page.bytes))
            })?;

            bytes += batch_bytes(&batch);
            report(Event::Progress {
                task: Task::Copying,
                bytes: bytes.min(total_bytes),
                total_bytes,
            });
            next = batch.next;
        }

        Ok(block_in_place(|| writer.finish())?)
    }

    /// Copies the forgettable values that have not been erased, and returns those that it lacks.
    /// It also erases the others, both from the book and from among the blocks beside it.
    pub(super) async fn copy_values(
        &self,
        archives: &[Arc<Books>],
    ) -> Result<Option<MissingValues>, AccessError> {
        let missing = self.copy_values_from(self.ledger, archives).await;

        let Book { books, closing, .. } = &self.book;
        let chain = self.book.genesis.chain();
        let erasures = self.erasures().await?;
        block_in_place(|| match erasures.of(closing) {
            Erased::All => {
                books.erase_all_among_blocks(&chain, |key| key.starts_with(&closing.prefix))
            }
            Erased::Some(erasures) => books.erase_among_blocks(&chain, &erasures),
        })?;
        missing
    }

    /// Copies the values that the book lacks from `members`, or from the books and blocks in
    /// `archives`, and erases the forgotten ones from the book. Returns those that are missing.
    pub(crate) async fn copy_values_from(
        &self,
        members: &Ledger,
        archives: &[Arc<Books>],
    ) -> Result<Option<MissingValues>, AccessError> {
        let missing = self.fetch_values(members, archives).await;

        // A value may have been forgotten after we fetched it, even if a later one has failed.
        let erased = self.erasures().await?.of(&self.book.closing).keys();
        block_in_place(|| self.book.books.erase(&self.folder, &erased, true))?;

        let missing = missing?;
        let count = missing.as_ref().map_or(0, |missing| missing.count);
        self.missing.set(Some(count));
        Ok(missing)
    }

    async fn erasures(&self) -> Result<Erasures, AccessError> {
        let height = self.book.anchor.header.height;
        Erasures::read(self.ledger, &self.book.closing.prefix, height).await
    }

    async fn fetch_values(
        &self,
        members: &Ledger,
        archives: &[Arc<Books>],
    ) -> Result<Option<MissingValues>, AccessError> {
        let book = &self.book;
        let folder = &self.folder;
        let mut erased = vec![self.erasures().await?.of(&book.closing).keys()];
        let height = book.anchor.header.height;
        block_in_place(|| book.books.note_begun(folder, &book.closing.prefix, height))?;
        block_in_place(|| book.books.expect_values(folder))?;

        // The predecessor may have forgotten values after the state that this ledger inherited.
        if book.genesis.successor_of.is_some() {
            let nothing = Keys::Some([].into());
            block_in_place(|| book.books.erase(folder, &nothing, false))?;
            erased.push(block_in_place(|| book.books.erased(folder))?);
        }

        let mut next = Some(Bytes::new());
        let mut missing = None;
        self.lacks_optional_value.set(false);
        while let Some(from) = next {
            let batch = block_in_place(|| book.batch(&from))?;
            let mut stand_ins = book.stand_ins(&batch)?;
            stand_ins.retain(|stand_in| !erased.iter().any(|keys| keys.has(&stand_in.key)));

            let check = |stand_in: &StandIn| is_settled(book, folder, stand_in);
            let settled = block_in_place(|| in_parallel(&stand_ins, check))?;
            for (stand_in, is_settled) in stand_ins.into_iter().zip(settled) {
                if is_settled || self.copy_value(&stand_in, members, archives).await? {
                    continue;
                }

                if is_optional(book, &stand_in)? {
                    self.lacks_optional_value.set(true);
                } else {
                    let first = MissingValues {
                        count: 0,
                        first_key: stand_in.key,
                        keepers: Vec::new(),
                        former_copies: Vec::new(),
                    };
                    missing.get_or_insert(first).count += 1;
                }
            }
            next = batch.next;
        }

        Ok(missing)
    }

    /// Returns whether a source had the value, and the book now has it.
    async fn copy_value(
        &self,
        stand_in: &StandIn,
        members: &Ledger,
        archives: &[Arc<Books>],
    ) -> Result<bool, AccessError> {
        let key = stand_in.key.clone();
        let found = match members.records_asks().salted(&key, stand_in.digest).await {
            Ok((salt, value)) => Some(Salted { key, salt, value }),
            Err(AskError::Problem(problem)) if matches!(problem.status, 400 | 404 | 410) => {
                block_in_place(|| self.find_in_archives(stand_in, archives))?
            }
            Err(error) => return Err(error.into()),
        };

        match found {
            Some(salted) => Ok(block_in_place(|| put(&self.book, &self.folder, &salted))?),
            None => Ok(false),
        }
    }

    fn find_in_archives(
        &self,
        StandIn { key, digest, .. }: &StandIn,
        archives: &[Arc<Books>],
    ) -> Result<Option<Salted>, BookError> {
        let Book {
            content, closing, ..
        } = &self.book;
        let lineage = Lineage::of(&self.book.genesis);
        for books in archives {
            let folder = books.folder(content, &closing.prefix, lineage);
            let in_book = folder.and_then(|folder| books.readable_value(&folder, key, digest));
            if let Some(salted) = intact(in_book)? {
                return Ok(Some(salted));
            }

            for chain in [lineage.chain].iter().chain(&lineage.predecessor) {
                if let Some(salted) = books.value_among_blocks(chain, key, digest)? {
                    return Ok(Some(salted));
                }
            }
        }
        Ok(None)
    }

    /// Accepts the copy with the values that it has, and stores its anchor.
    pub(super) fn store_anchor(&self) -> Result<(), AccessError> {
        if let Some(count) = self.missing.get() {
            block_in_place(|| self.book.books.accept_missing(&self.folder, count))?;
        }
        self.update_anchor()
    }

    /// Stores the anchor, unless the archive has one that is as good.
    pub(crate) fn update_anchor(&self) -> Result<(), AccessError> {
        Ok(block_in_place(|| anchors::store(&self.book))?)
    }
}

/// Returns those of `archives`, other than `target`, that respond and have the book `content`.
pub(crate) fn other_copies(
    archives: impl Iterator<Item = Arc<Books>>,
    target: &Books,
    content: &Digest,
) -> Vec<Arc<Books>> {
    let has_copy = |books: &Arc<Books>| {
        books.location() != target.location() && books.has_index(content).unwrap_or(false)
    };
    block_in_place(|| archives.filter(has_copy).collect())
}

/// Returns the `voters` that have confirmed a copy of `closing`, apart from our `own` members.
pub(crate) fn keepers(closing: &Closing, voters: &BTreeSet<String>, own: &[&str]) -> Vec<String> {
    let copies = closing.confirmations.iter();
    let copies = copies.filter(|copy| copy.location.is_some());

    let mut keepers = Vec::from_iter(copies.map(|copy| copy.member.clone()));
    keepers.retain(|keeper| voters.contains(keeper) && !own.contains(&keeper.as_str()));
    keepers
}

/// Returns a clause that names `keepers`.
pub fn describe_keepers(keepers: &[String]) -> String {
    format!("a copy has been confirmed by {}", keepers.join(", "))
}

/// Returns the copies of `closing` that were confirmed by members that are no longer `voters`.
pub(crate) fn former_copies(closing: &Closing, voters: &BTreeSet<String>) -> Vec<Confirmation> {
    let mut copies = closing.confirmations.clone();
    copies.retain(|copy| copy.location.is_some() && !voters.contains(&copy.member));
    copies
}

/// Returns a clause that names the keepers and locations of `copies` from former members.
pub fn describe_former(copies: &[Confirmation]) -> String {
    let clauses = copies.iter().map(|copy| {
        let location = copy.location.as_deref().unwrap_or_default();
        format!(
            "the former member {} has confirmed a copy at {location}",
            copy.member
        )
    });
    Vec::from_iter(clauses).join(", and ")
}

/// Returns whether the value need not be fetched. It is copied if the chain's predecessor has it.
fn is_settled(book: &Book, folder: &Folder, stand_in: &StandIn) -> Result<bool, BookError> {
    let StandIn { key, digest, .. } = stand_in;
    if intact(book.books.value(folder, key, digest))?.is_some() || book.is_forgotten(stand_in)? {
        return Ok(true);
    }

    match intact(book.books.inherited_value(folder, key, digest))? {
        Some(salted) => put(book, folder, &salted),
        None => Ok(false),
    }
}

/// Returns whether a copy is complete even without this value.
///
/// A stored book can lack the value of the version in its anchor. If the members have dropped that
/// value, it may exist nowhere, which is no reason to withdraw the rest of the book.
fn is_optional(book: &Book, stand_in: &StandIn) -> Result<bool, BookError> {
    Ok(book.closing.phase >= Phase::Dropping && book.is_in_anchor(stand_in)?)
}

/// Stores a value, and returns whether it can be read back.
fn put(book: &Book, folder: &Folder, salted: &Salted) -> Result<bool, BookError> {
    book.books.put_value(folder, salted)?;
    let stored = book.books.value(folder, &salted.key, &salted.digest());
    Ok(intact(stored)?.is_some())
}

/// Treats a damaged value as an absent one.
fn intact(found: Result<Option<Salted>, BookError>) -> Result<Option<Salted>, BookError> {
    match found {
        Err(BookError::Invalid { .. }) => Ok(None),
        found => found,
    }
}

/// Describes the copy that `keeper` has in the store at `place` for the other members.
///
/// The ledger counts different texts as different copies. Two machines can have the same name and
/// path, so the text names the keeper. The keeper's mark in the archive, and not this text, keeps
/// two members from confirming one copy.
pub(crate) fn location_of(place: &str, keeper: &str) -> String {
    let mut shown = place.replace(char::is_control, "?");

    // The digest keeps two long locations apart that begin alike.
    let bytes_max = LOCATION_BYTES_MAX - NAME_BYTES_MAX - " ()".len();
    if shown.len() > bytes_max {
        let digest = Digest::of(Domain::Archive, place.as_bytes());
        let end = format!("...{}", hex::encode(&digest.as_bytes()[..4]));
        while shown.len() + end.len() > bytes_max {
            shown.pop();
        }
        shown.push_str(&end);
    }
    format!("{shown} ({keeper})")
}
