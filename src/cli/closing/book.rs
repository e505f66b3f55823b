//! Opens the closed books in an archive, and gives the advice for their errors.

use std::sync::Arc;

use consortium_datadir::books::{BookError, Books};
use tokio::task::block_in_place;

use crate::cli::failure::Failure;
use crate::storage::{Access, Objects};

/// The advice for a book with a missing or damaged object.
pub(crate) const REPAIR: &str = "copy the directory `books` from another member's archive, or \
    repeat `consortium space close PREFIX --archive URL` while a member can still serve the keys";

impl From<BookError> for Failure {
    fn from(error: BookError) -> Self {
        match error {
            BookError::Objects(error) => error.into(),
            BookError::Invalid { .. } => {
                Self::violation(format!("the archive is invalid: {error}"), REPAIR)
            }
            BookError::Absent => Self::refused(
                error,
                "use one of the archives that `consortium space show PREFIX` lists",
            ),
            BookError::Unanswered(_) => Self::refused(
                error,
                "closed books have only the keys under their prefix, so ask the members instead",
            ),
        }
    }
}

/// Opens the books in the archive at `url`.
pub(crate) fn open(url: &str, access: Access) -> Result<Arc<Books>, Failure> {
    let objects = block_in_place(|| Objects::open(url, access))?;
    Ok(Arc::new(Books::new(objects)))
}
