//! Reports on the closed books in an archive, and on those that it lacks, for `verify --archive`.

use consortium_api::Encoding;
use consortium_blocks::Genesis;
use consortium_books::{Absence, AbsentBook, BookVerdict, ReplayedClosings, verify_book};
use consortium_business_procedures::closing::open_books;
use consortium_cli::shared::verification::{BookElsewhere, Found, Keeper, Report};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{progress, say};
use consortium_cli::shell::terminal;
use consortium_storage::{Access, Objects};
use tokio::task::block_in_place;

use crate::shared::closing::{book, subject};
use crate::shared::explain::Explained;
use crate::shared::text::joined;

/// The number of books that are kept elsewhere and get a warning of their own.
const WARNINGS_MAX: usize = 10;

/// The results of verifying an archive's books.
#[derive(Default)]
pub(super) struct VerifiedBooks {
    pub(super) count: u64,
    /// The first fault of each book.
    pub(super) faults: Vec<Found>,
    pub(super) missing_values: u64,
}

/// Verifies this ledger's books in the archive at `url`.
pub(super) fn verify_books(
    common: &Common,
    url: &str,
    genesis: &Genesis,
) -> Result<VerifiedBooks, Failure> {
    let books = open_books(url, Access::Read).explained()?;
    let names = block_in_place(|| books.anchors(Some(&genesis.chain()))).explained()?;

    let mut verified = VerifiedBooks::default();
    for name in &names {
        verified.count += 1;
        let progress = progress(common, "bytes of a closed prefix");
        match block_in_place(|| verify_book(&books, genesis, name, progress)).explained()? {
            BookVerdict::Intact {
                missing_values: 0, ..
            } => {}
            BookVerdict::Intact {
                prefix,
                missing_values,
            } => {
                verified.missing_values += missing_values;
                say(format!(
                    "warning: the closed books of {} lack {missing_values} of their forgettable \
                     values",
                    subject::of(&prefix)
                ));
            }
            BookVerdict::Faulty { object, what } => verified.faults.push(fault(object, what)),
        }
    }
    Ok(verified)
}

/// Adds the books to `report` that the ledger has closed, and that the archive at `url` lacks.
pub(super) fn report_absent(
    url: &str,
    genesis: &Genesis,
    replayed: &ReplayedClosings,
    report: &mut Report,
) -> Result<(), Failure> {
    let objects = Objects::open(url, Access::Read)?;
    let books = open_books(url, Access::Read).explained()?;

    for book in block_in_place(|| replayed.absent_books(&objects, &books, genesis)).explained()? {
        let (what, is_fault) = match book.absence {
            Absence::Confirmed => ("was confirmed here, but is gone or incomplete", true),
            Absence::Incomplete => ("is incomplete", true),
            Absence::Inherited => ("cannot be read until `archive` adds its anchor", false),
            Absence::Elsewhere => ("is not in this archive", false),
        };
        let prefix = subject::of(&book.prefix);
        let what = format!("the book of {prefix} {what}");

        if is_fault {
            report.faults.push(fault(book.folder, what));
            continue;
        }
        if report.absent_books.len() < WARNINGS_MAX {
            say(format!("warning: {what}. {}", describe_keepers(&book)));
        }
        report.absent_books.push(elsewhere(book));
    }

    if report.absent_books.len() > WARNINGS_MAX {
        let count = report.absent_books.len();
        say(format!(
            "warning: this archive lacks {count} books in all. List them with -o json"
        ));
    }
    Ok(())
}

fn fault(file: String, what: String) -> Found {
    Found {
        file,
        height: None,
        what,
        next: book::REPAIR.into(),
    }
}

fn describe_keepers(book: &AbsentBook) -> String {
    if book.keepers.is_empty() {
        return "No member had a copy when the archive ended".into();
    }

    let keepers = book.keepers.iter().map(|keeper| {
        let location = keeper.location.as_deref().unwrap_or_default();
        terminal::line(&format!("{} at {location}", keeper.member))
    });
    format!("It is kept by {}", joined(keepers, ", and by "))
}

fn elsewhere(book: AbsentBook) -> BookElsewhere {
    let (prefix, encoding) = Encoding::write(&book.prefix);
    let keepers = book.keepers.into_iter().map(|keeper| Keeper {
        member: keeper.member,
        location: keeper.location.unwrap_or_default(),
    });

    BookElsewhere {
        prefix,
        encoding,
        keepers: keepers.collect(),
    }
}
