//! Carries out the erasures from before a closing that the job's own archive has missed.
//!
//! The archive learns of an erasure from a marker among the member's files. A member that rejoins
//! from a checkpoint derives those markers from its state, which no longer has the closed keys.
//! Their book is then the only record of what was erased, so we apply it to the archive.

use std::time::Instant;

use bytes::Bytes;
use consortium_books::{Book, BookError, Books};
use consortium_records::{Closing, Phase};
use tokio::task::block_in_place;

use super::decision::is_period_over;
use super::report::{Kind, Problem};
use super::state::State;
use super::{Connect, Keeper, Subject, now_seconds};
use crate::closing::usable;

impl<C: Connect> Keeper<C> {
    /// Applies each book once in every period, because an archive can go back to an older copy.
    pub(super) fn erase_missed(&mut self, state: &State) {
        let url = self.archives[0].url.clone();
        for (content, closing) in &state.sealed {
            let is_released = closing.is_forgettable && closing.phase >= Phase::Dropping;
            if !is_released || !self.missed.is_due(content, &closing.confirmations) {
                continue;
            }

            let start = Instant::now();
            let record = self.records.get(&url, content);
            let applied_seconds = record.map_or(0, |record| record.applied_seconds);
            let mut problem = None;
            if is_period_over(content, applied_seconds, now_seconds()) {
                match block_in_place(|| self.apply_book(closing)) {
                    Ok(true) => {
                        let record = self.records.change(&url, closing, state.height);
                        record.applied_seconds = now_seconds();
                    }
                    Ok(false) => {}
                    Err(error) => problem = Some(Problem::new(Kind::NotErased, error)),
                }
            }

            let facts = closing.confirmations.clone();
            self.missed.ended(*content, facts, start, problem.is_some());
            let problem = problem.map(|problem| problem.of_book(&closing.prefix).in_archive(&url));
            self.set(Subject::Missed(*content), problem);
        }
    }

    /// Returns `false` if no known archive has an intact copy of the book, which a visit reports.
    fn apply_book(&mut self, closing: &Closing) -> Result<bool, BookError> {
        let Ok(Some(own)) = self.archives[0].open() else {
            return Ok(false);
        };

        let anchor = Books::anchor_name(&self.lineage.chain, &closing.prefix);
        for archive in &mut self.archives {
            if let Ok(Some(books)) = archive.open()
                && let Ok(Some(book)) = usable(&books, &self.genesis, &anchor)
                && Some(book.content) == closing.content
                && apply(&book, &own)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Erases what `book` shows as erased from `archive`, and returns whether all of it was readable.
fn apply(book: &Book, archive: &Books) -> Result<bool, BookError> {
    let chain = book.genesis.chain();
    let mut erased = Ok(());
    let mut next = Some(Bytes::new());
    while let Some(from) = &next
        && let Ok(batch) = book.batch(from)
        && let Ok(versions) = book.erased_versions(&batch)
    {
        // One locked object must not protect the values in later batches.
        erased = erased.and(archive.erase_versions_among_blocks(&chain, versions));
        next = batch.next;
    }

    erased?;
    Ok(next.is_none())
}
