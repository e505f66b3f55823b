//! Checks the closed books in an archive, for `verify --archive`.

use bytes::Bytes;
use consortium_datadir::books::BookError;
use consortium_offline::Book;
use tokio::task::block_in_place;

use super::book;
use crate::blocks::Genesis;
use crate::cli::args::Common;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::{progress, say};
use crate::cli::records::show;
use crate::cli::verify::Found;
use crate::storage::Access;

/// Returns the number of this ledger's books in the archive at `url`, and the first fault of each.
pub(crate) fn verify_books(
    common: &Common,
    url: &str,
    genesis: &Genesis,
) -> Result<(u64, Vec<Found>), Failure> {
    let books = book::open(url, Access::Read)?;
    let names = block_in_place(|| books.anchors(Some(&genesis.chain())))?;

    let mut faults = Vec::new();
    for name in &names {
        let checked =
            block_in_place(|| Book::stored(&books, genesis, name).map(|book| check(common, &book)));
        let (file, what) = match checked.map_err(Failure::from) {
            Ok(Ok(())) => continue,
            Ok(Err(BookError::Objects(error))) => return Err(error.into()),
            Ok(Err(BookError::Invalid { object, what })) => (object, what.to_owned()),
            Ok(Err(error)) => (name.clone(), error.to_string()),
            Err(failure) if failure.exit == Exit::Violation => (name.clone(), failure.what),
            Err(failure) => return Err(failure),
        };
        faults.push(Found {
            file,
            height: None,
            what,
            next: book::REPAIR.into(),
        });
    }

    Ok((names.len() as u64, faults))
}

fn check(common: &Common, book: &Book) -> Result<(), BookError> {
    book.verify_pages(progress(common, "bytes of a closed prefix"))?;

    let books = &book.books;
    let content = &book.content;
    let mut missing = 0_u64;
    let mut next = book.closing.is_forgettable.then(Bytes::new);
    while let Some(from) = next {
        let batch = book.batch(&from)?;
        for stand_in in Book::stand_ins(&batch) {
            let value = block_in_place(|| books.value(content, &stand_in.key, &stand_in.digest))?;
            let is_settled = value.is_some()
                || block_in_place(|| books.is_erased(content, &stand_in.key))?
                || book.is_forgotten(&stand_in)?;
            missing += u64::from(!is_settled);
        }
        next = batch.next;
    }

    // This is only a warning, because a value may never have been uploaded.
    if missing > 0 {
        let prefix = show::text(&book.closing.prefix);
        say(format!(
            "warning: the closed books of {prefix} lack {missing} of their forgettable values"
        ));
    }
    Ok(())
}
