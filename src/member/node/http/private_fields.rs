//! Keeps a value that could publish a secret out of the pool, and so out of the blocks.
//!
//! A plain HTTP caller can send one at any time, so a member refuses a value that has no space, or
//! that the rulebook does not declare.
//!
//! The check depends on this member's newest state, so it applies only to the member's own callers
//! and never to another member's batch.
//!
//! Invariant: a transaction that has already executed is not refused, even if its field has become
//! private since. Tested by `a_retry_is_answered_after_its_field_has_become_private`.

use std::sync::Arc;

use consortium_api::{self as api, Answers, DryRunRequest, Problem};
use consortium_application::Reader;
use consortium_blocks::{SignedGroup, Transaction};
use consortium_crypto::PublicKey;
use consortium_records::Intake;
use consortium_records::RecordsReader;
use consortium_replica::Verdict;

use super::dry_run;
use crate::handle::{Handle, Parts};
use crate::intake::pending_replies::Refused;
use crate::threads::messages::ToReplica;

/// The check of operations against the newest state.
struct Guard {
    state: Arc<dyn Reader>,
    intake: Intake,
}

impl Guard {
    /// Returns `None` if there is nothing to protect.
    fn new(parts: &Parts) -> Option<Self> {
        let state = parts.latest.get();
        let (_, register) = parts.shared_status.register();
        // The time of the newest block would never let a proposal expire on an idle ledger.
        let now_us = dry_run::clock_us();

        let parameters = &parts.who.genesis.parameters;
        let intake = Intake::new(parameters, register.rules_in_effect(), now_us);
        state
            .limits_values(&intake)
            .then_some(Self { state, intake })
    }

    fn problem(&self, operation: &[u8]) -> Option<Problem> {
        let reason = self.state.undeclared(operation, &self.intake)?;
        Some(Problem::undeclared(&reason))
    }
}

/// Returns the error for `group` if it would publish a value that must be protected.
pub(super) async fn problem(
    handle: &Handle,
    group: &SignedGroup,
) -> Result<Option<Problem>, Refused> {
    let Some(guard) = Guard::new(&handle.parts) else {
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
    let guard = Guard::new(parts)?;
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
        proof: None,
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
