//! The options with which a party checks the documents in an agreement before it signs.

use std::path::PathBuf;

use clap::Args;
use consortium_procedures::documents::Event;
use consortium_procedures::documents::acceptance::{self, Check};

use crate::application::records::Transaction;
use crate::cli::shared::document_report::printer;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::warn;

/// The options of `agreement accept` that concern documents.
#[derive(Debug, Args)]
pub(crate) struct DocumentCheck {
    /// First fetch and check the proposed documents from this directory or object store.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Save the fetched document as FILE.
    #[arg(long, value_name = "FILE", requires = "store")]
    save: Option<PathBuf>,
    /// Accept only if this file is the proposed document.
    #[arg(long, value_name = "FILE", conflicts_with = "save")]
    file: Option<PathBuf>,
}

impl DocumentCheck {
    /// Fails unless the documents in the decrypted `transaction` pass the requested checks.
    pub(crate) fn run(&self, common: &Common, transaction: &Transaction) -> Result<(), Failure> {
        let check = match (&self.file, &self.store) {
            (Some(path), _) => Check::File(path),
            (None, Some(url)) => Check::Store {
                url,
                save: self.save.as_deref(),
            },
            (None, None) => Check::Nothing,
        };

        let mut print = printer(common);
        let mut report = |event| {
            if matches!(event, Event::NotChecked) {
                warn("the agreement has a document, which --store or --file would check");
            } else {
                print(event);
            }
        };
        Ok(acceptance::check(transaction, check, &mut report)?)
    }
}
