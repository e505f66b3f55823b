//! The errors of reading entries from an archive or from one of its books.

use consortium_application::QueryError;
use consortium_client::{ClientError, entries};
use consortium_committee::Height;
use consortium_datadir::member_dir::DirError;
use consortium_offline::ReadArchiveError;
use consortium_storage::ObjectsError;

use crate::BookError;

/// The reason why an archive cannot answer a query.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveQueryError {
    /// The genesis file cannot be read.
    #[error(transparent)]
    Genesis(Box<DirError>),
    /// The address is invalid, or the directory or object store failed.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// The archived blocks cannot be read or executed.
    #[error(transparent)]
    Blocks(#[from] ReadArchiveError),
    /// A closed book cannot be read.
    #[error(transparent)]
    Book(#[from] BookError),
    /// The anchor of a book does not prove its closing.
    #[error("the archive is invalid: {object}: {what}")]
    Anchor {
        /// The name of the object.
        object: String,
        /// What is wrong with it.
        what: String,
    },
    /// No executed block has its own certificate.
    #[error("the archive ends before a certificate that can prove this")]
    Uncertified,
    /// The ledger's application answers no queries.
    #[error("this ledger runs the application {application}, which has no lists and history")]
    NoQueries {
        /// The application's name.
        application: String,
    },
    /// The query asks about a height after the archive's end.
    #[error("height {height} is above the archive's newest certified height, {newest}")]
    AboveArchive {
        /// The height in the query.
        height: u64,
        /// The height of the archived state.
        newest: Height,
    },
    /// The query asks about a height after the anchor of a book.
    #[error("height {height} is above {certified}, at which these books were certified")]
    AboveBook {
        /// The height in the query.
        height: u64,
        /// The height of the anchor.
        certified: Height,
    },
    /// The application cannot answer the request.
    #[error(transparent)]
    Unanswered(#[from] QueryError),
    /// A proof or the genesis file is invalid.
    #[error(transparent)]
    Unproved(#[from] ClientError),
}

impl From<DirError> for ArchiveQueryError {
    fn from(error: DirError) -> Self {
        Self::Genesis(Box::new(error))
    }
}

impl From<ArchiveQueryError> for entries::Error {
    fn from(error: ArchiveQueryError) -> Self {
        if matches!(error, ArchiveQueryError::Book(BookError::Absent)) {
            return Self::NoBook;
        }
        Self::Archive(Box::new(error))
    }
}
