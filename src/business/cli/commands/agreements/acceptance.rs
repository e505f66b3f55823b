//! The options with which a party checks the documents in an agreement before it signs.

use std::path::PathBuf;

use clap::Args;
use consortium_business_procedures::documents::Event;
use consortium_business_procedures::documents::acceptance::{self, Check};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_records::Agreement;

use crate::shared::document_report::{explain, printer};
use crate::shared::writer::Writer;

/// The options of `agreement accept` that concern documents.
#[derive(Debug, Args)]
pub(crate) struct DocumentCheck {
    /// Check the proposed documents that the members do not store in this directory or bucket.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Save the fetched document as FILE.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Accept only if this file is the proposed document.
    #[arg(long, value_name = "FILE", conflicts_with = "save")]
    file: Option<PathBuf>,
    /// Accept without fetching or checking any document.
    #[arg(long, conflicts_with_all = ["save", "file"])]
    skip_documents: bool,
}

impl DocumentCheck {
    /// Fails unless the documents in the decrypted `agreement` pass the checks.
    pub(crate) async fn run(
        &self,
        common: &Common,
        writer: &Writer,
        agreement: &Agreement,
    ) -> Result<(), Failure> {
        if self.skip_documents {
            return Ok(());
        }

        let check = Check {
            file: self.file.as_deref(),
            store: self.store.as_deref(),
            save: self.save.as_deref(),
        };
        let mut print = printer(common);
        let mut is_unchecked = false;
        let report = |event| {
            if matches!(event, Event::NotChecked) {
                is_unchecked = true;
            } else {
                print(event);
            }
        };

        let checked = acceptance::check(&writer.entries, agreement, check, report).await;
        checked.map_err(|error| explain(writer, error))?;
        if is_unchecked {
            return Err(Failure::usage(
                ErrorName::NeedsStore,
                "nothing was signed, because the agreement has a document that was not checked",
                "check it with --store URL or --file FILE, or add --skip-documents",
            ));
        }
        Ok(())
    }
}
