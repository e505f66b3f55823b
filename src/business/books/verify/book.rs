//! Verifies a closed book in an archive: its anchor, its pages and its forgettable values.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::Genesis;
use consortium_storage::in_parallel;

use crate::entries::{ArchiveQueryError, Book};
use crate::{BookError, Books};

/// The result of verifying one book.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BookVerdict {
    /// The book has every page of its closing.
    Intact {
        /// The closed prefix.
        prefix: Bytes,
        /// The number of forgettable values that are neither there nor erased. They are not
        /// faults, because a value may never have been uploaded.
        missing_values: u64,
    },
    /// The first fault of the book.
    Faulty {
        /// The name of the object that is missing, damaged or forged.
        object: String,
        /// What is wrong with it.
        what: String,
    },
}

/// Verifies the book whose anchor is the object `name`. `progress` gets the verified and the total
/// bytes.
///
/// # Errors
///
/// Fails only if the archive cannot be read.
pub fn verify_book(
    books: &Arc<Books>,
    genesis: &Genesis,
    name: &str,
    progress: impl FnMut(u64, u64),
) -> Result<BookVerdict, ArchiveQueryError> {
    let faulty = |what: String| {
        let object = name.to_owned();
        Ok(BookVerdict::Faulty { object, what })
    };

    let book = match Book::stored(books, genesis, name) {
        Err(error @ ArchiveQueryError::Anchor { .. }) => return faulty(error.to_string()),
        Err(ArchiveQueryError::Book(error @ BookError::Invalid { .. })) => {
            return faulty(format!("the archive is invalid: {error}"));
        }
        stored => stored?,
    };

    let verified = book.verify_pages(progress);
    match verified.and_then(|()| count_missing_values(&book)) {
        Ok(missing_values) => Ok(BookVerdict::Intact {
            prefix: book.closing.prefix,
            missing_values,
        }),
        Err(BookError::Objects(error)) => Err(error.into()),
        Err(BookError::Invalid { object, what }) => {
            let what = what.to_owned();
            Ok(BookVerdict::Faulty { object, what })
        }
        Err(error @ (BookError::Absent | BookError::Unanswered(_))) => faulty(error.to_string()),
    }
}

fn count_missing_values(book: &Book) -> Result<u64, BookError> {
    let books = &book.books;
    let folder = book.folder()?;
    folder.check_claim()?;

    let mut missing = 0_u64;
    let mut next = book.closing.is_forgettable.then(Bytes::new);
    while let Some(from) = next {
        let batch = book.batch(&from)?;
        let settled = in_parallel(&book.stand_ins(&batch)?, |stand_in| {
            let value = books.value(folder, &stand_in.key, &stand_in.digest)?;
            let is_settled = value.is_some()
                || books.is_erased(folder, &stand_in.key)?
                || book.is_forgotten(stand_in)?;
            Ok::<_, BookError>(is_settled)
        })?;

        missing += settled.iter().filter(|is_settled| !**is_settled).count() as u64;
        next = batch.next;
    }

    Ok(missing)
}
