//! Records a file under a key, or proposes that to other parties.
//!
//! Every upload has a new secret, which is saved nowhere but in the entry. A run that follows an
//! interrupted one therefore uploads the file again. The earlier pieces stay in the store, because
//! the earlier write may have executed.
//!
//! Invariants:
//! - No entry refers to bytes that have not been uploaded. Enforced by `next_step`. Tested by
//!   `interrupted_runs_record_and_fetch_a_document_in_every_kind_of_space`.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::kv;
use consortium_client::entries::Entries;
use consortium_documents::Document;
use consortium_records::{Operation, Proposal, Transaction, Who};

use super::{Error, Event, store};
use crate::procedure::{History, Next, Procedure, Reporter};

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Notices a wrong key or signer before a long upload.
    Check,
    /// Computes the digest, and uploads the bytes if there is a store.
    ReadFile,
    Submit,
    /// Removes the pieces of a rejected document, because its block may still have their secret.
    RemovePieces,
}

/// The transaction for a document, which the ledger may have rejected.
#[derive(Clone)]
pub struct Outcome {
    pub document: Document,
    pub operation: Bytes,
    pub submitted: Submitted,
}

/// What this run has produced.
#[derive(Clone, Default)]
pub struct State {
    pub(super) document: Option<Document>,
    pub(super) outcome: Option<Outcome>,
}

pub(super) fn next_step(state: &State, history: &History<Step, !>) -> Next<Step, !, Outcome> {
    if !history.has_taken(&Step::Check) {
        return Next::Step(Step::Check);
    }
    let Some(document) = &state.document else {
        return Next::Step(Step::ReadFile);
    };
    let Some(outcome) = &state.outcome else {
        return Next::Step(Step::Submit);
    };

    let result = outcome.submitted.result.as_ref();
    let is_rejected = result.is_some_and(|result| result.code != 0);
    if is_rejected && document.id().is_some() && !history.has_taken(&Step::RemovePieces) {
        return Next::Step(Step::RemovePieces);
    }
    Next::Done(outcome.clone())
}

/// The recording of one file.
pub struct Put<'a> {
    entries: &'a Entries,
    request: Request<'a>,
    state: State,
}

impl<'a> Put<'a> {
    pub fn new(entries: &'a Entries, request: Request<'a>) -> Self {
        Self {
            entries,
            request,
            state: State::default(),
        }
    }

    fn document(&self) -> &Document {
        let document = self.state.document.as_ref();
        document.expect("the file is read before the later steps")
    }
}

impl Procedure for Put<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = Event;
    type Outcome = Outcome;
    type Error = Error;

    async fn observe(
        &mut self,
        _: &History<Step, !>,
        _: Reporter<'_, Event>,
    ) -> Result<State, Error> {
        Ok(self.state.clone())
    }

    fn next_step(
        state: &State,
        history: &History<Step, !>,
    ) -> Result<Next<Step, !, Outcome>, Error> {
        Ok(next_step(state, history))
    }

    async fn execute(&mut self, step: &Step, report: Reporter<'_, Event>) -> Result<(), Error> {
        let request = self.request;
        match step {
            Step::Check => {
                let trial = request.trial()?;
                self.entries.check(trial.clone()).await?;
                self.entries.seal_for_dry_run(trial).await?;
            }
            Step::ReadFile => {
                self.state.document = Some(match request.store {
                    Some(url) => store::upload(request.path, url, report)?,
                    None => store::describe(request.path)?,
                });
            }
            Step::Submit => {
                let document = self.document().clone();
                let operation = request.operation(&document.to_json())?;
                let write = self.entries.submit(operation.clone(), None, Wait::Durable);
                let (submitted, _) = write.await?;

                self.state.outcome = Some(Outcome {
                    document,
                    operation,
                    submitted,
                });
            }
            Step::RemovePieces => {
                let url = request.store.expect("only an uploaded document has pieces");
                store::remove(self.document(), url, report);
            }
        }
        Ok(())
    }

    /// Every step has had its effect when it returns.
    fn timeout(&self) -> Duration {
        Duration::ZERO
    }
}
