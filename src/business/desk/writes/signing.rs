//! The only calls that sign changes of records, agreements and closings. Callers check the rights.
//!
//! Writes and proposals always have an id. An acceptance or a rejection needs none, because the
//! agreement's own state lets it happen only once.

use std::fmt::Display;

use consortium_api::{ProblemCode, Submitted, Wait};
use consortium_client::ClientError;
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::{Error, Written};
use consortium_client::unstable::{Acceptance, require_no_effect};
use consortium_crypto::Digest;
use consortium_records::{Agreement, Operation, Proposal, Query, RULEBOOK, Update};
use tokio::time::Instant;

use super::journal::{Attempt, Failure, key_reused, outcome_unknown};
use super::plan::{encode, proposal_of, proposed_terms, signed_by, terms_of};
use super::rejection;
use crate::api::AgreementState;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::Book;

impl Desk {
    /// Returns whether the ledger has a transaction with `id`. If the request `is_repeated`, one
    /// that this desk has signed counts too, because it may still be on its way.
    pub(crate) async fn is_signed(&self, id: Digest, is_repeated: bool) -> Result<bool, Problem> {
        let id = id.to_string();
        let key = self.client.public();
        if is_repeated && self.keystore.kept(&self.chain, &key, &id)?.is_some() {
            return Ok(true);
        }

        self.await_quorum().await?;
        let asked = Box::pin(self.client.is_id_used(&id)).await;
        asked.map_err(unavailable)
    }

    /// Like [`Desk::is_signed`], but does not count transactions that the ledger has rejected. One
    /// request can have several, because the client starts again after a lost race or a new epoch.
    pub(super) async fn may_have_effect(
        &self,
        id: Digest,
        is_repeated: bool,
    ) -> Result<bool, Problem> {
        if !self.is_signed(id, is_repeated).await? {
            return Ok(false);
        }

        self.await_quorum().await?;
        match Box::pin(require_no_effect(&self.entries, &id.to_string())).await {
            Ok(()) => Ok(false),
            Err(Error::Client(ClientError::Refused { problem }))
                if problem.code == ProblemCode::IdInUse =>
            {
                Ok(true)
            }
            Err(error) => Err(unavailable(error)),
        }
    }

    pub(crate) async fn sign_write(
        &self,
        terms: &Update,
        people: &str,
        attempt: Attempt,
        book: &Book,
    ) -> Result<Written, Failure> {
        let named = signed_by(terms.clone(), people)?;
        let send = async || {
            let write = if named.sets.is_empty() {
                self.entries.transact(named.transaction.clone())
            } else {
                self.entries.update(named.clone())
            };
            let written = write.with_id(attempt.id.to_string()).await;
            written.map_err(|error| failure_of(error, terms, book))
        };

        self.resolve_conflict(attempt, send).await
    }

    /// Returns the agreement's id.
    pub(crate) async fn sign_proposal(
        &self,
        proposal: &Proposal,
        people: &str,
        attempt: Attempt,
        book: &Book,
    ) -> Result<Digest, Failure> {
        let send = async || self.send_proposal(proposal, people, attempt.id, book).await;
        self.resolve_conflict(attempt, send).await
    }

    /// Runs `send`, and makes sure that a conflict over the id comes from another request.
    ///
    /// If another desk's attempt executes while the client prepares ours, ours builds on the new
    /// record and has other bytes. The client can compare the two once it finds the first one.
    async fn resolve_conflict<T>(
        &self,
        attempt: Attempt,
        send: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let is_conflict = |sent: &Result<T, Failure>| match sent {
            Ok(_) => false,
            Err(failure) => failure.problem().code == Code::KeyReused,
        };
        let began_at = Instant::now();
        let sent = Box::pin(send()).await;
        match &sent {
            Ok(_) | Err(Failure::Verdict(_)) => self.unconfirmed.on_verdict(),
            Err(Failure::Local(problem)) if problem.code.is_inconclusive() => {
                self.unconfirmed.on_failure(began_at);
            }
            Err(Failure::Local(_)) => {}
        }
        let is_doubtful = |failure: &Failure| failure.problem().code == Code::OutcomeUnknown;
        if !is_conflict(&sent) && !sent.as_ref().is_err_and(is_doubtful) {
            return sent;
        }

        self.await_quorum().await?;
        let is_found = Box::pin(self.entries.is_retry(&attempt.id.to_string())).await;
        let sent = Box::pin(send()).await;

        // Our own earlier attempt can have other bytes, for example under an earlier rulebook.
        if is_conflict(&sent) && (attempt.is_repeated || !is_found.unwrap_or(false)) {
            return Err(outcome_unknown().into());
        }
        sent
    }

    /// Waits for a current read, so that lagging members cannot deny a write that we have seen.
    async fn await_quorum(&self) -> Result<(), Problem> {
        let page = Box::pin(self.client.query(Query::Get(RULEBOOK.into(), None))).await;
        if page.is_ok() {
            return Ok(());
        }
        Err(Code::Unavailable.because("too few members respond, so try again later"))
    }

    async fn send_proposal(
        &self,
        proposal: &Proposal,
        people: &str,
        id: Digest,
        book: &Book,
    ) -> Result<Digest, Failure> {
        let plain = proposed_terms(proposal);
        let explain = |error| failure_of(error, &plain, book);

        let id = id.to_string();
        let mut terms = signed_by(plain.clone(), people)?;
        if !terms.sets.is_empty() {
            let merged = self.entries.without_secret_sets(terms, Some(&id)).await;
            terms = merged.map_err(explain)?;
        }

        let mut named = proposal_of(terms, proposal.parties.clone(), proposal.seconds);
        if let Some(title) = proposal.title() {
            named = named.with_title(title).map_err(Problem::internal)?;
        }
        let operation = encode(&Operation::Propose(named))?;

        self.client.expire_spaces();
        let checked = self.entries.check(operation).await.map_err(explain)?;
        let saved_as = Some((&self.keystore, id.as_str()));
        let submitted = self.entries.submit(&checked, saved_as, Wait::Durable).await;
        let result = result_of(&submitted.map_err(explain)?, &plain, book)?;
        Ok(result.parse().map_err(Problem::internal)?)
    }

    /// Accepts an agreement, and returns its new state. `opened` explains a rejection.
    pub(crate) async fn sign_acceptance(
        &self,
        acceptance: Acceptance,
        opened: &Agreement,
        people: &str,
        book: &Book,
    ) -> Result<AgreementState, Problem> {
        // A signature without its person would defeat an inspection, so it is not sent instead.
        if acceptance.encode(Some(people)).is_err() {
            return Err(Code::TooLarge.because(
                "the terms leave no room for the name of the person who accepts, so ask the \
                 proposer to split them",
            ));
        }

        let terms = terms_of(opened);
        let submitted = Box::pin(acceptance.submit(Some(people))).await;
        let submitted = submitted.map_err(|error| rejection::of_error(error, &terms, book))?;
        state_after_acceptance(&result_of(&submitted, &terms, book)?)
    }

    /// Consents to a closing, or declines it.
    pub(crate) async fn sign_answer(&self, answer: &Operation, book: &Book) -> Result<(), Problem> {
        let submitted = self.client.submit(encode(answer)?, Wait::Durable).await?;
        result_of(&submitted, &Update::default(), book)?;
        Ok(())
    }

    pub(crate) async fn sign_rejection(&self, id: Digest, book: &Book) -> Result<(), Problem> {
        let submitted = self.client.reject(id).await?;
        result_of(&submitted, &Update::default(), book)?;
        Ok(())
    }
}

fn unavailable(error: impl Display) -> Problem {
    Code::Unavailable.because(format!("the ledger is unavailable: {error}"))
}

fn failure_of(error: Error, terms: &Update, book: &Book) -> Failure {
    if let Error::Client(error) | Error::Confidential(ConfidentialError::Client(error)) = &error {
        if *error == ClientError::Conflict {
            return Failure::Verdict(key_reused());
        }
        if let ClientError::Refused { problem } = error
            && matches!(problem.code, ProblemCode::IdInUse | ProblemCode::Expired)
        {
            return outcome_unknown().into();
        }
    }

    if matches!(error, Error::Rejected { .. }) {
        return Failure::Verdict(rejection::of_error(error, terms, book));
    }
    rejection::of_error(error, terms, book).into()
}

/// Returns the text of a successful result.
fn result_of(submitted: &Submitted, terms: &Update, book: &Book) -> Result<String, Failure> {
    let Some(outcome) = &submitted.result else {
        return Err(Code::Unavailable
            .because("the members have not sent the result")
            .into());
    };
    if outcome.code != 0 {
        return Err(Failure::Verdict(rejection::of_outcome(
            outcome, terms, None, book,
        )));
    }

    let bytes = outcome.encoding.read(&outcome.value).unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Parses the result of a successful acceptance.
fn state_after_acceptance(result: &str) -> Result<AgreementState, Problem> {
    match result.split_once(' ') {
        Some(("executed", _)) => Ok(AgreementState::Executed),
        Some(("waiting", _)) => Ok(AgreementState::Open),
        Some(_) | None => Err(Problem::internal("an acceptance has an unknown result")),
    }
}
