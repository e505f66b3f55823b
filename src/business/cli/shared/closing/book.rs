//! Advice for the errors of the closed books in an archive.

use consortium_books::BookError;
use consortium_cli::shell::failure::{ErrorName, Failure};

use crate::shared::explain::Explain;

/// The advice for a book with a missing or damaged object.
pub(crate) const REPAIR: &str = "copy the directory `books` from another member's archive, or \
    repeat `consortium space close PREFIX --archive URL` while a member can still serve the keys";

impl Explain for BookError {
    fn explain(self) -> Failure {
        match self {
            BookError::Objects(error) => error.into(),
            BookError::Invalid { .. } => Failure::violation(
                ErrorName::InvalidArchive,
                format!("the archive is invalid: {self}"),
                REPAIR,
            ),
            BookError::Absent => Failure::refused(
                ErrorName::NoBook,
                self,
                "use one of the archives that `consortium space show PREFIX` lists",
            ),
            BookError::Unanswered(_) => Failure::refused(
                ErrorName::OutsideBook,
                self,
                "closed books have only the keys under their prefix, so ask the members instead",
            ),
        }
    }
}
