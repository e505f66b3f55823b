//! Checks the documents in an agreement before a party signs it.
//!
//! The proposer can withhold or delete the stored bytes at any time, so a party that wants to hold
//! what it has agreed to must save the file first.

use std::path::PathBuf;

use clap::Args;
use consortium_documents::Document;

use super::store;
use crate::application::records::Transaction;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::warn;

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
        let documents = documents_in(transaction);

        if let Some(path) = &self.file {
            if only(&documents)?.has_content_of(&store::describe(path)?) {
                return Ok(());
            }
            let what = format!("{} is not the proposed document", path.display());
            return Err(Failure::violation(
                what,
                "ask the proposer for the right file",
            ));
        }

        if self.save.is_some() {
            only(&documents)?;
        }
        if self.store.is_some() {
            // A value that only looks like a document must not pass as one that was checked.
            let values = transaction.changes.iter().flat_map(|(_, value)| value);
            let digests =
                values.filter(|value| String::from_utf8_lossy(value).contains("\"sha256\""));
            if digests.count() > documents.len() {
                let what = "a value in the agreement has a digest, but is not a valid document";
                return Err(Failure::refused(what, "ask for a new proposal"));
            }
            if documents.is_empty() {
                warn("the agreement has no document, so nothing was fetched or checked");
            }
        }

        for document in &documents {
            match &self.store {
                Some(url) => store::download(common, document, url, self.save.as_deref())?,
                None => warn("the agreement has a document, which --store or --file would check"),
            }
        }
        Ok(())
    }
}

pub(super) fn documents_in(transaction: &Transaction) -> Vec<Document> {
    let values = transaction.changes.iter().flat_map(|(_, value)| value);
    values
        .filter_map(|value| Document::from_json(value))
        .collect()
}

pub(super) fn only(documents: &[Document]) -> Result<&Document, Failure> {
    match documents {
        [document] => Ok(document),
        [] => Err(Failure::refused(
            "the agreement has no such document",
            "see its terms with 'agreement show', and name a reader with --as or --key",
        )),
        _ => Err(Failure::usage(
            format!("the agreement has {} documents", documents.len()),
            "save each with `consortium file get KEY --agreement ID`, and accept with only --store",
        )),
    }
}
