//! Reports on the closed books in an archive, for `verify --archive`.

use consortium_offline::{BookVerdict, verify_book};
use consortium_procedures::closing::open_books;
use tokio::task::block_in_place;

use crate::blocks::Genesis;
use crate::cli::shared::closing::book;
use crate::cli::shared::verification::Found;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{progress, say};
use crate::cli::shell::terminal;
use crate::storage::Access;

/// Returns the number of this ledger's books in the archive at `url`, and the first fault of each.
pub(crate) fn verify_books(
    common: &Common,
    url: &str,
    genesis: &Genesis,
) -> Result<(u64, Vec<Found>), Failure> {
    let books = open_books(url, Access::Read)?;
    let names = block_in_place(|| books.anchors(Some(&genesis.chain())))?;

    let mut faults = Vec::new();
    for name in &names {
        let progress = progress(common, "bytes of a closed prefix");
        match block_in_place(|| verify_book(&books, genesis, name, progress))? {
            BookVerdict::Intact {
                missing_values: 0, ..
            } => {}
            BookVerdict::Intact {
                prefix,
                missing_values,
            } => say(format!(
                "warning: the closed books of {} lack {missing_values} of their forgettable values",
                terminal::bytes(&prefix)
            )),
            BookVerdict::Faulty { object, what } => faults.push(Found {
                file: object,
                height: None,
                what,
                next: book::REPAIR.into(),
            }),
        }
    }

    Ok((names.len() as u64, faults))
}
