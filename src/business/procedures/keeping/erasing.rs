//! Applies the ledger's erasures to every known archive, and discards cancelled books.
//!
//! This does not depend on whose copy an archive has, so observers and the members that share an
//! archive do it too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use consortium_books::{BookError, Books};
use consortium_crypto::Digest;
use consortium_records::{Closing, Erasure, Phase};
use tokio::task::block_in_place;

use super::decision::is_period_over;
use super::records::{Record, Tally};
use super::report::{Event, Kind, Problem};
use super::state::State;
use super::{Connect, Keeper, Subject, now_seconds};
use crate::closing::{Erased, discard, usable};
use crate::procedure::Reporter;

/// What all books of one archive share while they are erased.
struct Round {
    books: Arc<Books>,
    /// The chains that use the archive, once they have been needed.
    chains: Option<BTreeSet<Digest>>,
    /// The result of erasing the values of removed spaces from among the blocks. That reads every
    /// value's key, so it is done once for all books.
    removed_spaces: Option<Result<(), String>>,
}

impl Tally {
    fn of(erased: &Erased<'_>) -> Self {
        let Erased::Some(erasures) = erased else {
            return Self::All;
        };

        let times = erasures.iter().map(|erasure| erasure.stamp.time_us);
        Self::Some {
            count: erasures.len(),
            newest_us: times.max().unwrap_or(0),
        }
    }
}

/// Returns the erasures that `applied` does not include, or all of them if that is unclear.
fn unapplied<'a>(erasures: &[&'a Erasure], applied: Option<Tally>) -> Vec<&'a Erasure> {
    let Some(Tally::Some { count, newest_us }) = applied else {
        return erasures.to_vec();
    };

    let mut later = erasures.to_vec();
    later.retain(|erasure| erasure.stamp.time_us > newest_us);
    if count + later.len() == erasures.len() {
        return later;
    }
    erasures.to_vec()
}

impl<C: Connect> Keeper<C> {
    /// Applies the erasures that are due to the archive `index`.
    pub(super) fn erase(&mut self, state: &State, index: usize) {
        let mut round = None;
        for (content, closing) in &state.sealed {
            let erased = state.erasures.of(closing);
            let tally = Tally::of(&erased);

            // A successor also applies what its predecessor erases, which the ledger does not show.
            let has_none = matches!(tally, Tally::Some { count: 0, .. });
            let may_inherit = closing.is_forgettable && self.lineage.predecessor.is_some();
            let task = (*content, index);
            if has_none && !may_inherit || !self.erasures.is_due(&task, &tally) {
                continue;
            }

            let start = Instant::now();
            let url = self.archives[index].url.clone();
            let done =
                block_in_place(|| self.erase_book(state, index, closing, &erased, &mut round));
            let problem = match done {
                Ok(None) => None,
                Ok(Some(directory)) => Some(Problem::new(Kind::OtherChain, directory)),
                // The values have gone with their bucket.
                Err(_) if self.deleted_location(state, closing, index).is_some() => None,
                Err(reason) if has_none => Some(Problem::new(Kind::NotChecked, reason)),
                Err(reason) => Some(Problem::new(Kind::NotErased, reason)),
            };

            self.erasures.ended(task, tally, start, problem.is_some());
            let problem = problem.map(|problem| problem.of_book(&closing.prefix).in_archive(&url));
            self.set(Subject::Erasure(*content, index), problem);
        }
    }

    /// Erases one book's values from one archive. Returns a directory in which another chain still
    /// has one of them.
    fn erase_book(
        &mut self,
        state: &State,
        index: usize,
        closing: &Closing,
        erased: &Erased<'_>,
        round: &mut Option<Round>,
    ) -> Result<Option<String>, String> {
        let Some(books) = self.archives[index].open()? else {
            return Ok(None);
        };
        let round = round.get_or_insert_with(|| Round {
            books,
            chains: None,
            removed_spaces: None,
        });

        let url = self.archives[index].url.clone();
        let content = &closing.content.expect("only a sealed closing has a book");
        let mut record = self.records.get(&url, content).cloned().unwrap_or_default();
        let before = record.clone();
        let is_thorough = record.erased.is_none()
            || is_period_over(content, record.erased_seconds, now_seconds());

        // The copies among the blocks are erased even if the book is protected, and the reverse.
        let applied = if is_thorough { None } else { record.erased };
        let new = match erased {
            Erased::Some(erasures) => Erased::Some(unapplied(erasures, applied)),
            Erased::All if applied == Some(Tally::All) => Erased::Some(Vec::new()),
            Erased::All => Erased::All,
        };
        let among_blocks = self.erase_among_blocks(state, &new, record.erased, round);
        let in_book = self.erase_values(closing, erased, &new, &mut record, round);
        let other_copy = in_book.map_err(|error| self.archives[index].failed(&error))?;
        among_blocks?;

        record.erased = Some(Tally::of(erased));
        record.has_other_copy = other_copy.is_some();
        if is_thorough {
            record.erased_seconds = now_seconds();
        }
        if record != before {
            let stored = self.records.change(&url, closing, state.height);
            *stored = Record {
                prefix: stored.prefix.clone(),
                height: stored.height,
                ..record
            };
        }
        Ok(other_copy)
    }

    fn erase_among_blocks(
        &self,
        state: &State,
        new: &Erased<'_>,
        applied: Option<Tally>,
        round: &mut Round,
    ) -> Result<(), String> {
        let chain = &self.lineage.chain;
        let books = &round.books;
        if let Erased::Some(erasures) = new {
            let erased = books.erase_among_blocks(chain, erasures);
            return erased.map_err(|error| error.to_string());
        }

        // No member has these values any more, so they cannot return.
        if applied == Some(Tally::All) {
            return Ok(());
        }

        let erase = || {
            let all = state.sealed.values();
            let removed = all.filter(|closing| matches!(state.erasures.of(closing), Erased::All));
            let prefixes = BTreeSet::from_iter(removed.map(|closing| closing.prefix.to_vec()));
            let is_erased = |key: &[u8]| {
                let before = prefixes.range(..=key.to_vec()).next_back();
                before.is_some_and(|prefix| key.starts_with(prefix))
            };
            let erased = books.erase_all_among_blocks(chain, is_erased);
            erased.map_err(|error| error.to_string())
        };
        round.removed_spaces.get_or_insert_with(erase).clone()
    }

    /// Erases the book's values, of which those in `new` may have returned despite their markers.
    fn erase_values(
        &self,
        closing: &Closing,
        erased: &Erased<'_>,
        new: &Erased<'_>,
        record: &mut Record,
        round: &mut Round,
    ) -> Result<Option<String>, BookError> {
        let books = &round.books;
        let content = &closing.content.expect("only a sealed closing has a book");
        let folder = &books.folder(content, &closing.prefix, self.lineage)?;
        let all = erased.keys();
        let new = new.keys();

        let mut count = 0;
        if !new.is_empty() {
            count += books.erase(folder, &new, true)?;
        }
        count += books.erase(folder, &all, false)?;
        if let Some(inventory) = &mut record.inventory {
            inventory.values = inventory.values.saturating_sub(count);
        }

        let suspects = if record.has_other_copy { &all } else { &new };
        if suspects.is_empty() {
            return Ok(None);
        }
        let chains = match round.chains.take() {
            Some(chains) => chains,
            None => books.chains()?,
        };
        books.other_copy(folder, suspects, round.chains.insert(chains))
    }

    /// Discards the books of cancelled closings from the archive `index`. Nothing would erase their
    /// values, and they could mislead a reader.
    pub(super) fn discard_cancelled(
        &mut self,
        state: &State,
        index: usize,
        report: Reporter<'_, Event>,
    ) {
        // Only an unfinished closing can be cancelled. One that we never saw may have been followed
        // by another that has already ended.
        let unfinished = state.unfinished.iter().map(|closing| closing.content);
        let facts = (Vec::from_iter(unfinished), state.sealed.len());
        if !self.discards.is_due(&index, &facts) {
            return;
        }

        let start = Instant::now();
        let url = self.archives[index].url.clone();

        // An archive that cannot be read is reported for the books that the member keeps in it.
        let Ok(Some(books)) = self.archives[index].open() else {
            return self.discards.ended(index, facts, start, false);
        };
        let cancelled = block_in_place(|| self.find_cancelled(state, index, &books));
        let mut problem = None;
        for (content, prefix) in cancelled.unwrap_or_default() {
            match block_in_place(|| discard(&books, &self.genesis, &content, &prefix)) {
                Ok(()) => {
                    self.records.remove(&url, &content);
                    report(Event::Discarded { prefix });
                }
                Err(error) => {
                    let failed = Problem::new(Kind::NotDiscarded, error);
                    problem = Some(failed.of_book(&prefix).in_archive(&url));
                }
            }
        }

        self.discards.ended(index, facts, start, problem.is_some());
        self.set(Subject::Discard(index), problem);
    }

    /// Returns the books that this chain had at a lower height than `state`, which lacks them.
    fn find_cancelled(
        &mut self,
        state: &State,
        index: usize,
        books: &Arc<Books>,
    ) -> Result<BTreeMap<Digest, Bytes>, BookError> {
        let archive = &mut self.archives[index];
        let is_cancelled =
            |content: &Digest, height| !state.sealed.contains_key(content) && height < state.height;

        let mut cancelled = BTreeMap::new();
        for (content, record) in self.records.of_archive(&archive.url) {
            if is_cancelled(content, record.height)
                && let Ok(prefix) = hex::decode(&record.prefix)
            {
                cancelled.insert(*content, prefix.into());
            }
        }

        let chain = &self.lineage.chain;
        for content in books.begun(chain)? {
            if !state.sealed.contains_key(&content)
                && let Some((height, prefix)) = books.begun_at(chain, &content)?
                && is_cancelled(&content, height)
            {
                cancelled.insert(content, prefix);
            }
        }

        // An anchor is named after its prefix, so only its content shows which closing it is for.
        // It need not be read again once it has been found to be that of a final closing.
        let is_final = |closing: &&Closing| closing.phase >= Phase::Dropping;
        let mut names = books.anchors(Some(chain))?;
        for (content, closing) in &state.sealed {
            let record = self.records.get(&archive.url, content);
            let is_checked = record.is_some_and(|record| record.inventory.is_some());
            if is_final(&closing) && (is_checked || archive.final_books.contains(content)) {
                names.remove(&Books::anchor_name(chain, &closing.prefix));
            }
        }
        for name in &names {
            let Some(book) = usable(books, &self.genesis, name)? else {
                continue;
            };
            if is_cancelled(&book.content, book.anchor.header.height) {
                cancelled.insert(book.content, book.closing.prefix);
            } else if state.sealed.get(&book.content).filter(is_final).is_some() {
                archive.final_books.insert(book.content);
            }
        }
        Ok(cancelled)
    }
}
