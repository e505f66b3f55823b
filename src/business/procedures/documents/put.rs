//! Records a file under a key, or proposes that to other parties.
//!
//! Every upload has a new secret, which is saved nowhere but in the entry. A run that follows an
//! interrupted one therefore uploads the file again. The earlier pieces stay in the store, because
//! the earlier write may have executed.

use std::path::Path;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::kv;
use consortium_client::entries::Entries;
use consortium_documents::Document;
use consortium_records::{Operation, Proposal, Transaction, Who};

use super::{Error, Event, store};
use crate::procedure::Reporter;

/// What to record, and where.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub key: &'a str,
    pub path: &'a Path,
    /// The directory or object store for the bytes. Without it, only the digest is recorded.
    pub store: Option<&'a str>,
    /// The parties to whom the document is proposed. If there are none, it is written at once.
    pub parties: &'a [Who],
    /// How long the parties have to accept.
    pub lifetime_seconds: u32,
}

impl Request<'_> {
    /// Returns the operation with a placeholder for the document, for checks before the upload.
    pub fn trial(&self) -> Result<Bytes, Error> {
        // A space can declare the fields of its values, so the placeholder needs all of them.
        let outline = store::outline(self.path);
        match self.store {
            Some(_) => self.operation(&outline.placeholder(None).to_json()),
            None => self.operation(&outline.to_json()),
        }
    }

    fn operation(&self, value: &[u8]) -> Result<Bytes, Error> {
        if self.parties.is_empty() {
            let key = self.key.as_bytes();
            let bytes = kv::Operation::Put { key, value }.to_bytes();
            return bytes.map(Bytes::from).map_err(|why| Error::InvalidKey {
                reason: why.to_string(),
            });
        }

        let put = Transaction::default().put(self.key.to_owned(), value.to_vec());
        let parties = self.parties.iter().cloned().collect();
        let proposal = Proposal::new(parties, self.lifetime_seconds, put);
        let bytes = Operation::Propose(proposal).to_bytes();
        bytes
            .map(Bytes::from)
            .map_err(|why| Error::InvalidProposal {
                reason: why.to_string(),
            })
    }
}

/// The transaction for a document, which the ledger may have rejected.
pub struct Outcome {
    pub document: Document,
    pub operation: Bytes,
    pub submitted: Submitted,
}

/// Uploads the file if there is a store, and then submits its document.
pub async fn put(
    entries: &Entries,
    request: Request<'_>,
    report: Reporter<'_, Event>,
) -> Result<Outcome, Error> {
    // A wrong key or signer is noticed before a long upload.
    let trial = request.trial()?;
    entries.check(trial.clone()).await?;
    entries.seal_for_dry_run(trial).await?;

    let document = match request.store {
        Some(url) => store::upload(request.path, url, report)?,
        None => store::describe(request.path)?,
    };
    let operation = request.operation(&document.to_json())?;
    let (submitted, _) = entries
        .submit(operation.clone(), None, Wait::Durable)
        .await?;

    // The block of a rejected write may still have the secret of the pieces.
    let is_rejected = submitted
        .result
        .as_ref()
        .is_some_and(|result| result.code != 0);
    if is_rejected && let Some(url) = request.store {
        store::remove(&document, url, report);
    }
    Ok(Outcome {
        document,
        operation,
        submitted,
    })
}
