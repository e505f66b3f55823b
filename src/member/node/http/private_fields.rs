//! Keeps a value that could publish a secret out of the pool, and so out of the blocks.
//!
//! Clients of earlier releases and plain HTTP callers can send one at any time. Edition 2 refuses
//! whatever its rulebook does not declare. Edition 1 refuses private fields, and the values that a
//! proposed rulebook would protect if the signer's company supports it.
//!
//! The check depends on this member's newest state, so it applies only to the member's own callers
//! and never to another member's batch.
//!
//! Invariant: a transaction that has already executed is not refused, even if its field has become
//! private since. Tested by `a_retry_is_answered_after_its_field_has_become_private`.

use std::sync::Arc;

use consortium_api::{self as api, Answers, DryRunRequest, Problem};
use consortium_application::Reader;
use consortium_blocks::{SignedGroup, Signer, Transaction};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_machine::business_mutants::Bug;
use consortium_membership::register::Register;
use consortium_replica::Verdict;

use super::closed::own_name;
use super::dry_run;
use crate::handle::{Handle, Parts};
use crate::intake::pending_replies::Refused;
use crate::threads::messages::ToReplica;

/// The check of one signer's operations against the newest state.
struct Guard {
    state: Arc<dyn Reader>,
    /// The company whose proposed rulebooks count, or `None` if no proposal protects anything.
    company: Option<String>,
    now_us: u64,
}

impl Guard {
    /// Returns `None` if there is nothing to protect. `signer` is called only if it is needed.
    fn new(
        parts: &Parts,
        signer: impl FnOnce(&Register, Height) -> Option<Signer>,
    ) -> Option<Self> {
        let state = parts.latest.get();
        // The time of the newest block would never let a proposal expire on an idle ledger.
        let now_us = dry_run::clock_us();

        let mut company = None;
        if state.has_proposed_protection(now_us) && !Bug::EarlyWrite.is_planted() {
            let (height, register) = parts.shared_status.register();
            let signer = signer(&register, height.next());
            // A key without a name most likely belongs to the company whose member it calls.
            company = match signer.as_ref().and_then(Signer::member) {
                Some(member) => Some(member.to_owned()),
                None => own_name(parts),
            };
        }

        if company.is_none() && !state.has_private_fields() && !state.has_declarations() {
            return None;
        }
        Some(Self {
            state,
            company,
            now_us,
        })
    }

    fn problem(&self, operation: &[u8]) -> Option<Problem> {
        if self.state.has_declarations()
            && let Some(reason) = self.state.undeclared(operation, self.now_us)
        {
            return Some(Problem::undeclared(&reason));
        }
        if self.state.has_private_fields()
            && let Some(prefix) = self.state.exposes_private_field(operation)
        {
            return Some(Problem::private_field(&prefix));
        }

        let company = self.company.as_deref()?;
        let prefix = self
            .state
            .precedes_rulebook(operation, company, self.now_us)?;
        Some(Problem::early_write(&prefix, company))
    }
}

/// Returns the error for `group` if it would publish a value that must be protected.
pub(super) async fn problem(
    handle: &Handle,
    group: &SignedGroup,
) -> Result<Option<Problem>, Refused> {
    let guard = Guard::new(&handle.parts, |register, height| {
        Some(register.signer(&group.client, height))
    });
    let Some(guard) = guard else {
        return Ok(None);
    };

    for transaction in transactions(handle, group) {
        if let Some(problem) = guard.problem(&transaction.operation)
            && !has_executed(handle, group.client, transaction).await?
        {
            return Ok(Some(problem));
        }
    }
    Ok(None)
}

/// Like [`problem`], for a dry run. An invalid request is left to the dry run itself.
pub(super) fn dry_run_problem(parts: &Parts, request: &DryRunRequest) -> Option<Problem> {
    let guard = Guard::new(parts, |register, height| {
        dry_run::signer(register, height, &request.signer).ok()
    })?;
    guard.problem(&request.operation_bytes(&*parts.application).ok()?)
}

/// Like [`problem`], but returns a response that refuses each transaction of `group`. They share
/// one signature, so none can be ordered without the others.
pub(super) async fn refuse(
    handle: &Handle,
    group: &SignedGroup,
) -> Result<Option<Answers>, Refused> {
    let Some(error) = problem(handle, group).await? else {
        return Ok(None);
    };

    let refused = |transaction: &Transaction| {
        api::Settled::Refused(api::Refused {
            client: group.client,
            sequence: transaction.sequence,
            error: error.clone(),
        })
    };
    Ok(Some(Answers {
        certificate: None,
        transactions: transactions(handle, group).iter().map(refused).collect(),
    }))
}

/// Returns nothing for a malformed group, which the verifier refuses with its own error.
fn transactions(handle: &Handle, group: &SignedGroup) -> Vec<Transaction> {
    let bounds = handle.genesis().parameters.bounds();
    group.transactions(&bounds).unwrap_or_default()
}

/// Returns whether the ledger remembers this very operation under its sequence number.
async fn has_executed(
    handle: &Handle,
    client: PublicKey,
    transaction: Transaction,
) -> Result<bool, Refused> {
    if let Some(executed) = handle.recall(client, transaction.sequence).await? {
        return Ok(executed.operation == transaction.digest());
    }

    let verdict = handle.ask_replica(|reply| ToReplica::JudgeId(client, transaction, reply));
    Ok(matches!(verdict.await?, Some(Verdict::Completed(_))))
}
