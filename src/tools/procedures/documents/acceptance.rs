//! Checks the documents in an agreement before a party signs it.
//!
//! The proposer can withhold or delete the stored bytes at any time, so a party that wants to hold
//! what it has agreed to must save the file first.

use std::path::Path;

use consortium_application::records::Transaction;
use consortium_documents::Document;

use super::{Error, Event, store};
use crate::procedure::Reporter;

/// What a party wants to have checked.
#[derive(Clone, Copy, Debug)]
pub enum Check<'a> {
    Nothing,
    /// The agreement has one document, which is this file.
    File(&'a Path),
    /// The store has the bytes of every document. With `save`, there must be exactly one.
    Store {
        url: &'a str,
        save: Option<&'a Path>,
    },
}

/// Fails unless the documents in the decrypted `transaction` pass `check`.
pub fn check(
    transaction: &Transaction,
    check: Check<'_>,
    report: Reporter<'_, Event>,
) -> Result<(), Error> {
    let documents = documents_in(transaction, None);
    let (url, save) = match check {
        Check::Nothing => {
            documents.iter().for_each(|_| report(Event::NotChecked));
            return Ok(());
        }
        Check::File(path) => {
            if only(&documents)?.has_content_of(&store::describe(path)?) {
                return Ok(());
            }
            let path = path.to_owned();
            return Err(Error::NotProposed { path });
        }
        Check::Store { url, save } => (url, save),
    };

    if save.is_some() {
        only(&documents)?;
    }

    // A value that only looks like a document must not pass as one that was checked.
    let values = transaction.changes.iter().flat_map(|(_, value)| value);
    let digests = values.filter(|value| String::from_utf8_lossy(value).contains("\"sha256\""));
    if digests.count() > documents.len() {
        return Err(Error::Lookalike);
    }
    if documents.is_empty() {
        report(Event::NoDocument);
    }

    for document in &documents {
        store::download(document, url, save, report)?;
    }
    Ok(())
}

/// Returns the one document that the decrypted `transaction` writes. `key` chooses among several.
pub fn proposed(transaction: &Transaction, key: Option<&[u8]>) -> Result<Document, Error> {
    only(&documents_in(transaction, key)).cloned()
}

fn documents_in(transaction: &Transaction, chosen: Option<&[u8]>) -> Vec<Document> {
    let changes = transaction.changes.iter();
    changes
        .filter(|(key, _)| chosen.is_none_or(|chosen| chosen == &key[..]))
        .filter_map(|(_, value)| Document::from_json(value.as_ref()?))
        .collect()
}

fn only(documents: &[Document]) -> Result<&Document, Error> {
    match documents {
        [document] => Ok(document),
        [] => Err(Error::NoneProposed),
        _ => Err(Error::SeveralProposed {
            count: documents.len(),
        }),
    }
}
