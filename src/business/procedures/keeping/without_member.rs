//! Checks the books against their own anchors, for a run whose member is stopped.
//!
//! Nothing is written, because only the ledger can say what is to be copied or erased.

use std::sync::Arc;

use bytes::Bytes;
use consortium_books::{Book, BookError, Books};
use tokio::task::block_in_place;

use super::report::{Kind, Problem};
use super::{Connect, Keeper, Subject};
use crate::closing::usable;

impl<C: Connect> Keeper<C> {
    pub(super) fn check_without_member(&mut self) {
        for index in 0..self.archives.len() {
            let url = self.archives[index].url.clone();
            let checked = self.archives[index].open().and_then(|books| {
                let checked = block_in_place(|| self.check_archive(&url, books.as_ref()));
                checked.map_err(|error| error.to_string())
            });

            let problems =
                checked.unwrap_or_else(|reason| vec![Problem::new(Kind::NotChecked, reason)]);
            for (number, problem) in problems.into_iter().enumerate() {
                self.set(
                    Subject::Unaided(index, number),
                    Some(problem.in_archive(&url)),
                );
            }
        }
    }

    fn check_archive(
        &self,
        url: &str,
        books: Option<&Arc<Books>>,
    ) -> Result<Vec<Problem>, BookError> {
        let chain = &self.lineage.chain;
        let anchors = books.map(|books| books.anchors(Some(chain))).transpose()?;
        let anchors = anchors.unwrap_or_default();

        let mut problems = Vec::new();
        for (_, record) in self.records.of_archive(url) {
            let prefix = Bytes::from(hex::decode(&record.prefix).unwrap_or_default());
            if record.was_kept && !anchors.contains(&Books::anchor_name(chain, &prefix)) {
                problems.push(Problem::new(Kind::Lost, BookError::Absent).of_book(&prefix));
            }
        }

        let Some(books) = books else {
            return Ok(problems);
        };
        for name in &anchors {
            let Some(book) = usable(books, &self.genesis, name)? else {
                problems.push(Problem::new(Kind::Lost, format!("{name}: it is damaged")));
                continue;
            };
            if let Some(damage) = self.damage_of(url, &book)? {
                problems.push(Problem::new(Kind::Lost, damage).of_book(&book.closing.prefix));
            }
        }
        Ok(problems)
    }

    /// Verifies the pages of `book`, unless it looks as it did when it was last found complete.
    fn damage_of(&self, url: &str, book: &Book) -> Result<Option<BookError>, BookError> {
        let found = book.books.inventory(book.folder()?, &book.closing.prefix)?;
        let record = self.records.get(url, &book.content);
        if record.is_some_and(|record| record.inventory == Some(found)) {
            return Ok(None);
        }

        match book.verify_pages(|_, _| {}) {
            Err(error @ BookError::Objects(_)) => Err(error),
            verified => Ok(verified.err()),
        }
    }
}
