//! Copies a closed prefix from the members to an archive, and verifies the copy by reading it back.
//!
//! Each step first looks at what the archive has, so repeating the command resumes or repairs a
//! copy. The anchor is written last, so readers find only books that were complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use consortium_datadir::books::{BATCH_BYTES, BookError, Books};
use consortium_datadir::forgettable::Salted;
use consortium_offline::{Book, StandIn, batch_bytes};
use tokio::task::block_in_place;

use super::erase::Erased;
use crate::application::records::Closing;
use crate::application::records::closed::PageId;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::{progress, say};
use crate::cli::reads::proved;
use crate::cli::records::read::Reader;
use crate::cli::records::show;
use crate::client::AskError;
use crate::client::confidential::is_private;
use crate::crypto::{Digest, Domain};

/// A copy of one closed prefix that is being made or checked.
pub(super) struct Copier<'a> {
    common: &'a Common,
    reader: &'a Reader,
    book: Book,
}

impl<'a> Copier<'a> {
    /// Fetches the anchor of `closing`, against which everything else is verified.
    pub(super) async fn start(
        common: &'a Common,
        reader: &'a Reader,
        books: &Arc<Books>,
        closing: &Closing,
    ) -> Result<Self, Failure> {
        let targets = &reader.targets;
        let prefix = &closing.prefix;
        let genesis = targets.need_genesis()?;
        let check = |anchor| {
            let book = Book::of(books, genesis, prefix, anchor)?;
            if Some(book.content) != closing.content {
                return Err("it is for an earlier closing".to_owned());
            }
            Ok(book)
        };

        let book = targets.asks().anchor(prefix, &reader.rules, check).await;
        let book = book.map_err(|error| proved::failure(targets, &error))?;

        Ok(Self {
            common,
            reader,
            book,
        })
    }

    /// Returns once the archive has a complete and verified copy.
    pub(super) async fn complete(&self, allows_missing_values: bool) -> Result<(), Failure> {
        let verify = || {
            block_in_place(|| {
                self.book
                    .verify_pages(progress(self.common, "bytes verified"))
            })
        };
        match verify() {
            Err(error @ (BookError::Absent | BookError::Invalid { .. })) => {
                if matches!(error, BookError::Invalid { .. }) {
                    say(format!("warning: {error}, so the copy is being repaired"));
                }
                self.copy_pages().await?;
                verify()?;
            }
            verified => verified?,
        }

        if self.book.closing.is_forgettable {
            let missing = self.copy_values().await;
            // A value may have been forgotten after we fetched it.
            Erased::read(self.reader, &self.book.closing)
                .await?
                .apply(&self.book.books, true)?;
            report_missing(&missing?, allows_missing_values)?;
        }

        self.put_anchor()
    }

    async fn copy_pages(&self) -> Result<(), Failure> {
        let book = &self.book;
        let targets = &self.reader.targets;
        let prefix = &book.closing.prefix;
        let total = book.closing.bytes;
        let mut writer = book.books.write(&book.content);
        let mut next = Some(Bytes::new());
        let mut bytes = 0;
        let mut progress = progress(self.common, "bytes copied");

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
            let batch = targets.asks().closed_pages(prefix, &from, check).await;
            let batch = batch.map_err(|error| proved::failure(targets, &error))?;

            // A batch repeats the ancestors of its first leaf.
            let mut new = batch.pages.iter().filter(|page| page.id.low >= from);
            block_in_place(|| {
                new.try_for_each(|page| writer.add(page.id.low.clone(), page.id.level, &page.bytes))
            })?;

            bytes += batch_bytes(&batch);
            progress(bytes.min(total), total);
            next = batch.next;
        }

        Ok(block_in_place(|| writer.finish())?)
    }

    /// Copies the forgettable values that have not been erased, and returns those that nobody has.
    async fn copy_values(&self) -> Result<Missing, Failure> {
        let book = &self.book;
        let erased = Erased::read(self.reader, &book.closing).await?;
        block_in_place(|| book.books.expect_values(&book.content))?;

        let mut next = Some(Bytes::new());
        let mut missing = Missing::default();
        while let Some(from) = next {
            let batch = block_in_place(|| book.batch(&from))?;
            for stand_in in Book::stand_ins(&batch) {
                let is_settled = erased.has(&stand_in.key)
                    || self.has_value(&stand_in)?
                    || block_in_place(|| book.is_forgotten(&stand_in))?
                    || self.copy_value(&stand_in).await?;
                if !is_settled {
                    missing.count += 1;
                    missing.first.get_or_insert(stand_in.key);
                }
            }
            next = batch.next;
        }

        Ok(missing)
    }

    fn has_value(&self, StandIn { key, digest, .. }: &StandIn) -> Result<bool, Failure> {
        match block_in_place(|| self.book.books.value(&self.book.content, key, digest)) {
            Err(BookError::Invalid { .. }) => Ok(false),
            found => Ok(found?.is_some()),
        }
    }

    /// Returns whether a member had the value, and the archive now has it.
    async fn copy_value(&self, stand_in: &StandIn) -> Result<bool, Failure> {
        let targets = &self.reader.targets;
        let key = stand_in.key.clone();
        let (salt, value) = match targets.asks().salted(&key, stand_in.digest).await {
            Ok(found) => found,
            Err(AskError::Problem(problem)) if matches!(problem.status, 404 | 410) => {
                return Ok(false);
            }
            Err(error) => return Err(proved::failure(targets, &error)),
        };

        let salted = Salted { key, salt, value };
        block_in_place(|| self.book.books.put_value(&self.book.content, &salted))?;
        self.has_value(stand_in)
    }

    /// Stores the anchor, unless the archive has one that is as good.
    fn put_anchor(&self) -> Result<(), Failure> {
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

/// The forgettable values that a copy lacks.
#[derive(Default)]
struct Missing {
    count: u64,
    /// The key of the first one.
    first: Option<Bytes>,
}

fn report_missing(missing: &Missing, is_allowed: bool) -> Result<(), Failure> {
    let Some(first) = &missing.first else {
        return Ok(());
    };

    let what = format!(
        "the copy lacks forgettable values that none of the contacted members has: {} in all, the \
         first under the key {}",
        missing.count,
        show::text(first)
    );
    if is_allowed {
        say(format!("warning: {what}"));
        return Ok(());
    }
    let next = "try again later, or list more members with --api. If the values were never \
                uploaded, add --allow-missing-values";
    Err(Failure::refused(what, next))
}
