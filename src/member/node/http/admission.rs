//! Keeps a value that could publish a secret out of the pool, and so out of the blocks.
//!
//! A plain HTTP caller can send one at any time, so a member refuses what the
//! [`Admission`](crate::services::Admission) of its application does not allow. It also refuses a
//! transaction whose erasable values too few members hold (see `custody`).
//!
//! The check depends on this member's newest state, so it applies only to the member's own callers
//! and never to another member's batch.
//!
//! Invariant: a transaction that has already executed is not refused, even if its field has become
//! private since. Tested by `a_retry_is_answered_after_its_field_has_become_private`.

use consortium_api::{Answers, DryRunRequest, Problem};
use consortium_blocks::{SignedGroup, Transaction};
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_replica::Verdict;
use futures_util::{StreamExt, stream};

use super::{answers, custody};
use crate::forgettable::{Claim, QUESTIONS_MAX};
use crate::handle::services::Guard;
use crate::handle::{Handle, Parts};
use crate::intake::pending_replies::Refused;

/// Returns the check of operations against the newest state, unless there is nothing to protect.
fn guard(parts: &Parts) -> Option<Guard> {
    let (services, member) = parts.services()?;
    services.guard(member)
}

/// Fails if the pool has just had no room for `client`. A member's own key is always checked,
/// because the pool reserves room for its governance operations.
pub(super) fn refuse_if_busy(parts: &Parts, client: &PublicKey) -> Result<(), Refused> {
    let Err(busy) = parts.requests.refuse_if_busy(client) else {
        return Ok(());
    };

    let (_, register) = parts.shared_status.register();
    match register.get(&MemberId::of(client)) {
        Some(_) => Ok(()),
        None => Err(busy),
    }
}

/// Returns the error for `group` if it would publish a value that must be protected, or write one
/// that could be lost.
pub(super) async fn problem(
    handle: &Handle,
    group: &SignedGroup,
) -> Result<Option<Problem>, Refused> {
    let guard = guard(&handle.parts);
    let holdings = custody::required_by(&handle.parts);
    if guard.is_none() && holdings.is_none() {
        return Ok(None);
    }

    let mut confirmations = Vec::new();
    for transaction in transactions(handle, group) {
        if let Some(guard) = &guard
            && let Some(problem) = guard(&transaction.operation)
        {
            if has_executed(handle, group.client, transaction).await? {
                continue;
            }
            return Ok(Some(problem));
        }

        if let Some(holdings) = holdings {
            let claims = custody::claims(&handle.parts, holdings, group.client, &transaction);
            if !claims.is_empty() {
                confirmations.push(confirm(handle, group.client, transaction, claims));
            }
        }
    }

    let mut confirmations = stream::iter(confirmations).buffer_unordered(QUESTIONS_MAX);
    while let Some(confirmed) = confirmations.next().await {
        if let Some(problem) = confirmed? {
            return Ok(Some(problem));
        }
    }
    Ok(None)
}

/// Returns the error for a new `transaction` if too few members vouch for one of its `claims`.
async fn confirm(
    handle: &Handle,
    client: PublicKey,
    transaction: Transaction,
    claims: Vec<Claim>,
) -> Result<Option<Problem>, Refused> {
    let Err(problem) = custody::confirm(handle, claims).await else {
        return Ok(None);
    };
    let has_executed = has_executed(handle, client, transaction).await?;
    Ok((!has_executed).then_some(problem))
}

/// Like [`problem`], for a dry run. An invalid request is left to the dry run itself.
pub(super) fn dry_run_problem(parts: &Parts, request: &DryRunRequest) -> Option<Problem> {
    let guard = guard(parts)?;
    guard(&request.operation_bytes(&*parts.application).ok()?)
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
        answers::refused(group.client, transaction.sequence, error.clone())
    };
    let all = transactions(handle, group).iter().map(refused).collect();
    Ok(Some(answers::unproved(all)))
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

    let verdict = handle.judge_id(client, transaction).await?;
    Ok(matches!(verdict, Some(Verdict::Completed(_))))
}
