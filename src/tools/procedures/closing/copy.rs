//! Copies a closed prefix from the members to an archive, and verifies the copy by reading it back.
//!
//! Each step first looks at what the archive has, so repeating the procedure resumes or repairs a
//! copy. The anchor is written last, so readers find only books that were complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::records::closed::PageId;
use consortium_application::records::{Closing, LOCATION_BYTES_MAX};
use consortium_blocks::NAME_BYTES_MAX;
use consortium_client::AskError;
use consortium_client::confidential::is_private;
use consortium_crypto::{Digest, Domain};
use consortium_datadir::books::{BATCH_BYTES, BookError, Books};
use consortium_datadir::forgettable::Salted;
use consortium_offline::{Book, StandIn, batch_bytes};
use consortium_storage::without_secrets;
use tokio::task::block_in_place;

use super::erase::Erased;
use super::{AccessError, Error, Event};
use crate::ledger::Ledger;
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
}

/// A copy of one closed prefix that is being made or checked.
pub(super) struct Copier<'a> {
    ledger: &'a Ledger,
    book: Book,
}

impl<'a> Copier<'a> {
    /// Fetches the anchor of `closing`, against which everything else is verified.
    pub(super) async fn start(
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

        let book = ledger.asks().anchor(prefix, ledger.trust()?, check).await?;
        Ok(Self { ledger, book })
    }

    /// Marks the copy as that of `member`, and fails if it is another member's.
    pub(super) fn claim<E>(&self, member: &str) -> Result<(), Error<E>> {
        let Book { books, content, .. } = &self.book;
        let keeper = block_in_place(|| books.claim(content, member)).map_err(AccessError::from)?;
        if keeper == member {
            return Ok(());
        }

        let object = Books::keeper_name(content);
        Err(Error::ForeignCopy { keeper, object })
    }

    /// Returns once the archive has all pages, and they have been read back and verified.
    pub(super) async fn complete_pages(
        &self,
        report: Reporter<'_, Event>,
    ) -> Result<(), AccessError> {
        match self.verify_pages(report) {
            Err(BookError::Absent) => {}
            Err(error @ BookError::Invalid { .. }) => report(Event::Repairing(error)),
            verified => return Ok(verified?),
        }

        self.copy_pages(report).await?;
        Ok(self.verify_pages(report)?)
    }

    fn verify_pages(&self, report: Reporter<'_, Event>) -> Result<(), BookError> {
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

    async fn copy_pages(&self, report: Reporter<'_, Event>) -> Result<(), AccessError> {
        let book = &self.book;
        let prefix = &book.closing.prefix;
        let total_bytes = book.closing.bytes;
        let mut writer = book.books.write(&book.content);
        let mut next = Some(Bytes::new());
        let mut bytes = 0;

        while let Some(from) = next {
            let check = |pages: Vec<Bytes>| {
                let pages = BTreeMap::from_iter(
                    pages
                        .into_iter()
                        .map(|page| (Digest::of(Domain::Map, &page), page)),
                );
                let fetch = |id: &PageId| pages.get(&id.digest).cloned();
                let batch = book.source.pages(prefix, &from, BATCH_BYTES, &fetch);
                batch.map_err(|_| "it lacks a page of the closed prefix".to_owned())
            };
            let batch = self
                .ledger
                .asks()
                .closed_pages(prefix, &from, check)
                .await?;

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

    /// Copies the forgettable values that have not been erased, and returns those that nobody has.
    pub(super) async fn copy_values(
        &self,
        report: Reporter<'_, Event>,
    ) -> Result<Option<MissingValues>, AccessError> {
        let missing = self.fetch_values(report).await;

        // A value may have been forgotten after we fetched it, even if a later one has failed.
        let erased = Erased::read(self.ledger, &self.book.closing, report).await?;
        erased.apply(&self.book.books, true)?;
        missing
    }

    async fn fetch_values(
        &self,
        report: Reporter<'_, Event>,
    ) -> Result<Option<MissingValues>, AccessError> {
        let book = &self.book;
        let erased = Erased::read(self.ledger, &book.closing, report).await?;
        block_in_place(|| book.books.expect_values(&book.content))?;

        let mut next = Some(Bytes::new());
        let mut missing = None;
        while let Some(from) = next {
            let batch = block_in_place(|| book.batch(&from))?;
            for stand_in in Book::stand_ins(&batch) {
                let is_settled = erased.has(&stand_in.key)
                    || self.has_value(&stand_in)?
                    || block_in_place(|| book.is_forgotten(&stand_in))?
                    || self.copy_value(&stand_in).await?;
                if !is_settled {
                    let first = MissingValues {
                        count: 0,
                        first_key: stand_in.key,
                    };
                    missing.get_or_insert(first).count += 1;
                }
            }
            next = batch.next;
        }

        Ok(missing)
    }

    fn has_value(&self, StandIn { key, digest, .. }: &StandIn) -> Result<bool, AccessError> {
        match block_in_place(|| self.book.books.value(&self.book.content, key, digest)) {
            Err(BookError::Invalid { .. }) => Ok(false),
            found => Ok(found?.is_some()),
        }
    }

    /// Returns whether a member had the value, and the archive now has it.
    async fn copy_value(&self, stand_in: &StandIn) -> Result<bool, AccessError> {
        let key = stand_in.key.clone();
        let (salt, value) = match self.ledger.asks().salted(&key, stand_in.digest).await {
            Ok(found) => found,
            Err(AskError::Problem(problem)) if matches!(problem.status, 404 | 410) => {
                return Ok(false);
            }
            Err(error) => return Err(error.into()),
        };

        let salted = Salted { key, salt, value };
        block_in_place(|| self.book.books.put_value(&self.book.content, &salted))?;
        self.has_value(stand_in)
    }

    /// Stores the anchor, unless the archive has one that is as good.
    pub(super) fn store_anchor(&self) -> Result<(), AccessError> {
        let book = &self.book;
        let prefix = &self.book.closing.prefix;
        let name = Books::anchor_name(&book.genesis.chain(), prefix);
        let stored = || block_in_place(|| Book::stored(&book.books, &book.genesis, &name));
        match stored().ok() {
            // A vote has cancelled the earlier closing.
            Some(stored) if stored.content != book.content => {
                block_in_place(|| book.books.discard(&stored.content, &name))?
            }
            // In a confidential space, a newer anchor has the grants of later readers.
            Some(_) if !is_private(prefix) => return Ok(()),
            Some(_) | None => {}
        }

        block_in_place(|| book.books.put_anchor(prefix, &book.anchor))?;
        stored()?;
        Ok(())
    }
}

/// Describes the archive at `url` for the other members. A directory gets this machine's name, so
/// that equal paths on two machines count as two copies.
pub(super) fn location_of(url: &str) -> String {
    let path = url.strip_prefix("file://").unwrap_or(url);
    let location = match std::fs::canonicalize(path) {
        Ok(path) => {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            format!("{}:{}", host.trim(), path.display())
        }
        Err(_) => without_secrets(url).trim_end_matches('/').to_owned(),
    };

    let mut location = location.replace(char::is_control, "?");
    // Leave room for a member's name in brackets.
    let most = LOCATION_BYTES_MAX - NAME_BYTES_MAX - " ()".len();
    while location.len() > most {
        location.pop();
    }
    location
}
