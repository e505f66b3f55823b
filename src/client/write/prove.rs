//! Fetches the offline proof of a transaction from the first member that can provide it.
//!
//! Further members are asked after a delay that doubles, so a member that hangs or sends an invalid
//! proof costs little time.

use std::sync::Arc;
use std::time::Duration;

use consortium_api::{Outcome, Submitted};
use consortium_blocks::Genesis;
use consortium_blocks::proof::Proof;

use super::known_members::KnownMembers;
use super::safeguard::Safeguard;
use crate::connect::denial::Denials;
use crate::connect::gather::{Next, Patience, Plan, Response, gather};
use crate::error::{malformed, timed_out, unproved};
use crate::read::prover::Prover;
use crate::verify::trust_root::{Shown, TrustRoot};
use crate::{AskError, Client, ClientError, Shared};

/// The initial delay before another member is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(100);
/// The pause after a failure, which gives a member that is a block behind time to catch up.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Client {
    /// Returns the offline proof of a submitted transaction, verified if `genesis` is given.
    ///
    /// It contains all transactions that were signed together with this one, so pass it to
    /// [`Neighbours::check`](crate::Neighbours::check) before you hand it to an outsider.
    ///
    /// # Errors
    ///
    /// Retries until `limit` has passed. It then fails with [`ClientError::Unproved`] if the last
    /// response was an invalid proof, and with [`ClientError::TimedOut`] otherwise. If every member
    /// denies access, it fails at once with [`ClientError::Refused`].
    pub async fn prove(
        &self,
        submitted: &Submitted,
        genesis: Option<&Genesis>,
        limit: Duration,
    ) -> Result<Proof, ClientError> {
        let own = &self.shared.rules;
        let rules = match genesis {
            Some(genesis) if own.genesis() != Some(genesis) => TrustRoot::of(genesis)?,
            Some(_) | None => own.clone().with_complete_proofs(),
        };

        let members = self.shared.known_members();
        let prover = Prover::new(Arc::clone(&members.transport), rules);
        let safeguard = self.safeguard.as_deref();
        members
            .prove(&prover, submitted, genesis.is_some(), safeguard, limit)
            .await
    }
}

impl Shared {
    /// Like [`Client::prove`] with the client's own genesis file, but returns a short proof.
    pub async fn short_proof(
        &self,
        submitted: &Submitted,
        safeguard: &dyn Safeguard,
        limit: Duration,
    ) -> Result<Proof, ClientError> {
        let members = self.known_members();
        let prover = members.prover.short();
        let must_verify = prover.rules.is_checked();
        members
            .prove(&prover, submitted, must_verify, Some(safeguard), limit)
            .await
    }
}

impl KnownMembers {
    #[crate::compiled_once]
    async fn prove(
        &self,
        prover: &Prover,
        submitted: &Submitted,
        must_verify: bool,
        safeguard: Option<&dyn Safeguard>,
        limit: Duration,
    ) -> Result<Proof, ClientError> {
        let name = (submitted.client, submitted.sequence);
        let listed = self.transport.members_count();
        let first = self.stats.member_order().preferred();
        let plan = Plan {
            order: (first..listed).chain(0..first).collect(),
            in_flight: 1,
            hedge_delay: HEDGE_DELAY,
            retry_pause: Some(RETRY_PAUSE),
            limit,
        };

        let question = |member, limit| async move {
            let proof = prover.transaction(member, name, limit).await?;
            let none = || AskError::Broken("the response contains no proof".into());
            let proof = proof.ok_or_else(none)?;
            if !must_verify {
                return Ok(proof);
            }
            match check(&proof, &prover.rules, submitted, safeguard) {
                Ok(()) => Ok(proof),
                Err(ClientError::Unproved { reason }) => Err(AskError::Malformed(reason)),
                Err(error) => Err(malformed(error)),
            }
        };

        let mut outcome = Err(timed_out(limit, "no response"));
        let mut denials = Denials::default();
        let rule = |response: Response<Proof>| {
            outcome = match response.result {
                Ok(proof) => Ok(proof),
                Err(AskError::Malformed(reason)) => Err(unproved(reason)),
                Err(error) => {
                    denials.note(&error);
                    Err(timed_out(limit, error))
                }
            };
            if outcome.is_ok() {
                return Next::Done;
            }
            self.stats.member_order().pass_over(response.member);
            Next::Ask(1, Patience::Full)
        };
        gather(plan, question, rule).await;

        if let Some(mut problem) = denials.of_all(listed) {
            let lead = "the transaction was accepted, but its proof was denied: ";
            problem.message.insert_str(0, lead);
            return Err(ClientError::Refused { problem });
        }
        outcome
    }
}

/// Checks that `proof` is valid for the submitted transaction.
fn check(
    proof: &Proof,
    rules: &TrustRoot,
    submitted: &Submitted,
    safeguard: Option<&dyn Safeguard>,
) -> Result<(), ClientError> {
    match rules.check_proof(proof)? {
        Shown::Transaction(proved)
            if proved.client == submitted.client
                && proved.transaction.sequence == submitted.sequence
                && proved.height == submitted.height
                && submitted.result.as_ref().is_none_or(|result| {
                    *result == Outcome::new(proved.outcome.code, &proved.outcome.bytes)
                        || safeguard.is_some_and(|guard| guard.reports_as(&proved, result))
                }) =>
        {
            Ok(())
        }
        Shown::Transaction(_) | Shown::State { .. } => Err(unproved(
            "the member's proof is for a different transaction or result",
        )),
    }
}
