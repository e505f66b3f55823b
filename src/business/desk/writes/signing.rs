//! Signs changes of records, agreements and closings. Callers check the rights.
//!
//! Writes and proposals always have an id. An acceptance or a rejection needs none, because the
//! agreement's own state lets it happen only once.

use consortium_api::{Submitted, Wait};
use consortium_client::entries::{Error, PendingWrite, Written};
use consortium_client::unstable::Acceptance;
use consortium_crypto::Digest;
use consortium_records::{Agreement, Operation, Proposal, Update};
use tokio::time::Instant;

use super::journal::{Failure, key_reused, outcome_unknown};
use super::plan::{encode, proposed_terms, signed_by, terms_of};
use super::rejection;
use crate::api::AgreementState;
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

impl Desk {
    pub(crate) async fn sign_write(
        &self,
        terms: &Update,
        people: &str,
        id: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<Written, Failure> {
        let named = signed_by(terms.clone(), people)?;
        let write = if named.sets.is_empty() {
            self.entries.transact(named.transaction)
        } else {
            self.entries.update(named)
        };

        // The parties could decrypt a rejected write, even one that needed their approval.
        self.send(write.tried_first(), id, terms, rulebook).await
    }

    /// Returns the agreement's id.
    pub(crate) async fn sign_proposal(
        &self,
        proposal: &Proposal,
        people: &str,
        id: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<Digest, Failure> {
        let plain = proposed_terms(proposal);
        let write = self.entries.propose(proposed_by(proposal, people)?);
        let Some(submitted) = self.send(write, id, &plain, rulebook).await?.submitted else {
            // An earlier attempt has succeeded, and the members have pruned its result.
            return Err(outcome_unknown().into());
        };
        let result = result_of(&submitted, &plain, rulebook)?;
        Ok(result.parse().map_err(Problem::internal)?)
    }

    /// Returns the agreement that `proposal` has opened with `id` at any desk, if it provably has.
    pub(crate) async fn earlier_agreement(
        &self,
        proposal: &Proposal,
        people: &str,
        id: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Digest>, Failure> {
        let plain = proposed_terms(proposal);
        let operation = encode(&Operation::Propose(proposed_by(proposal, people)?))?;
        let id = id.to_string();
        let earlier = self.entries.earlier_result(&operation, &id).await;
        let Some(submitted) = earlier.map_err(|error| failure_of(error, &plain, rulebook))? else {
            return Ok(None);
        };
        Ok(result_of(&submitted, &plain, rulebook)?.parse().ok())
    }

    /// Hands `write` to the client, which sends it together with the others that are waiting.
    async fn send(
        &self,
        write: PendingWrite,
        id: Digest,
        terms: &Update,
        rulebook: &ActiveRulebook,
    ) -> Result<Written, Failure> {
        let began_at = Instant::now();
        let sent = write.with_id(id.to_string()).await;
        let sent = sent.map_err(|error| failure_of(error, terms, rulebook));

        match &sent {
            Ok(_) | Err(Failure::Verdict(_)) => self.unconfirmed.on_verdict(),
            Err(Failure::Local(problem)) if problem.code.is_inconclusive() => {
                self.unconfirmed.on_failure(began_at);
            }
            Err(Failure::Local(_)) => {}
        }
        sent
    }

    /// Accepts an agreement, and returns its new state. `opened` explains a rejection.
    pub(crate) async fn sign_acceptance(
        &self,
        acceptance: Acceptance,
        opened: &Agreement,
        people: &str,
        rulebook: &ActiveRulebook,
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
        let submitted = submitted.map_err(|error| rejection::of_error(error, &terms, rulebook))?;
        state_after_acceptance(&result_of(&submitted, &terms, rulebook)?)
    }

    /// Consents to a closing, or declines it.
    pub(crate) async fn sign_answer(
        &self,
        answer: &Operation,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let submitted = self.client.submit(encode(answer)?, Wait::Durable).await?;
        result_of(&submitted, &Update::default(), rulebook)?;
        Ok(())
    }
}

/// Returns `proposal` with the names of the `people` who make it.
fn proposed_by(proposal: &Proposal, people: &str) -> Result<Proposal, Problem> {
    let terms = signed_by(proposed_terms(proposal), people)?;
    let named = Proposal::of_terms(proposal.parties.clone(), proposal.seconds, terms);
    match proposal.title() {
        Some(title) => named.with_title(title).map_err(Problem::internal),
        None => Ok(named),
    }
}

fn failure_of(error: Error, terms: &Update, rulebook: &ActiveRulebook) -> Failure {
    if error.is_in_doubt() {
        return outcome_unknown().into();
    }
    if error.is_conflict() {
        return Failure::Verdict(key_reused());
    }

    if matches!(error, Error::Rejected { .. }) {
        return Failure::Verdict(rejection::of_error(error, terms, rulebook));
    }
    rejection::of_error(error, terms, rulebook).into()
}

/// Returns the text of a successful result.
fn result_of(
    submitted: &Submitted,
    terms: &Update,
    rulebook: &ActiveRulebook,
) -> Result<String, Failure> {
    let Some(outcome) = &submitted.result else {
        return Err(Code::Unavailable
            .because("the members have not sent the result")
            .into());
    };
    if outcome.code != 0 {
        return Err(Failure::Verdict(rejection::of_outcome(
            outcome, terms, None, rulebook,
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
