//! What `records` adds to the `verify` command: its proofs, documents and closed books.

mod books;

use std::path::{Path, PathBuf};

use clap::Args;
use consortium_blocks::Genesis;
use consortium_books::ReplayedClosings;
use consortium_cli::commands::verify::{Checks, of_genesis};
use consortium_cli::shared::verification::Report;
use consortium_cli::shared::verification::stored::{self, StoredLedger};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;

use crate::shared::verification::RecordProofs;
use crate::shared::verification::document::check_document;

#[derive(Debug, Args)]
pub(crate) struct FileOption {
    /// Also check that this file is a document that the proof shows.
    #[arg(long, value_name = "FILE", requires = "proof")]
    #[arg(conflicts_with_all = ["evidence", "views"], env = "CONSORTIUM_VERIFY_FILE")]
    file: Option<PathBuf>,
}

impl Checks for FileOption {
    type Proofs = RecordProofs;

    fn needs_one_proof(&self) -> bool {
        self.file.is_some()
    }

    fn check(&self, report: &mut Report) -> Result<(), Failure> {
        match &self.file {
            Some(path) => check_document(report, path),
            None => Ok(()),
        }
    }

    /// Verifies the blocks and the closed books in an archive, which may have only one of the two.
    fn of_archive(
        common: &Common,
        url: &str,
        genesis: &Genesis,
        genesis_file: &Path,
    ) -> Result<Report, Failure> {
        let books = books::verify_books(common, url, genesis)?;
        let mut closings = None;
        let mut report = if books.count > 0 && !stored::expects_blocks(url, genesis)? {
            say("note: this archive has closed books, but no blocks");
            of_genesis(genesis)
        } else {
            let archive = StoredLedger::Archive { url, genesis_file };
            archive.audit(common, genesis, |audit| {
                closings = ReplayedClosings::of(audit)
            })?
        };

        if books.missing_values > 0 {
            *report.missing_values.get_or_insert(0) += books.missing_values;
        }

        report.faults.extend(books.faults);
        if let Some(closings) = closings {
            books::report_absent(url, genesis, &closings, &mut report)?;
        }

        report.ok &= report.faults.is_empty();
        report.closed_books = Some(books.count).filter(|count| *count > 0);
        Ok(report)
    }
}
