//! Submits the separately signed transactions of one request, and proves their results together.

use consortium_api::{DeferredAnswers, Problem, Refusal, Wait};
use consortium_blocks::SignedGroup;
use consortium_committee::Height;
use consortium_crypto::Digest;
use futures_util::{StreamExt, stream};

use super::group_proof::Origin;
use super::host::promise;
use super::readiness::refuse_if_removed;
use super::{admission, answers};
use crate::forgettable::QUESTIONS_MAX;
use crate::handle::Handle;
use crate::intake::pending_replies::{Refused, Response, Settled, Settlement};

/// Implements [`consortium_api::Host::submit_bundle`].
pub(super) async fn submit(
    handle: &Handle,
    bundle: Vec<(u64, SignedGroup)>,
    at_once: usize,
    wait: Wait,
) -> Result<DeferredAnswers, Refusal> {
    refuse_if_removed(&handle.parts)?;
    let Some(client) = bundle.first().map(|(_, group)| group.client) else {
        let reason = "the bundle is empty".into();
        return Err(Refusal::Malformed { reason });
    };
    admission::refuse_if_busy(&handle.parts, &client)?;

    let mut responses = Vec::with_capacity(bundle.len());
    for part in bundle.chunks(at_once) {
        responses.extend(submit_part(handle, part, wait).await);
    }

    let mut all = Settlement {
        transactions: Vec::new(),
        certificate: None,
        client,
    };
    let mut origins = Vec::new();
    let mut rejected = Vec::new();
    let sequences = bundle.iter().map(|(sequence, _)| *sequence);
    for (position, (sequence, response)) in sequences.zip(responses).enumerate() {
        let group = match response {
            Ok(response) => {
                all.transactions.extend(response.settlement.transactions);
                let both = [all.certificate, response.settlement.certificate];
                all.certificate = both
                    .into_iter()
                    .flatten()
                    .max_by_key(|certificate| certificate.ballot.height);
                response.group
            }
            Err(error) => {
                // This entry has no receipt. It only holds the position until it is replaced.
                all.transactions
                    .push((sequence, Settled::Ordered(Height(0))));
                rejected.push((position, sequence, error));
                Digest::ZERO
            }
        };
        origins.push(Origin { group, index: 0 });
    }

    let mut deferred = handle.prove_results(origins, all, wait).await?;
    for (position, sequence, error) in rejected {
        deferred.answers.transactions[position] = answers::refused(client, sequence, error);
    }
    Ok(deferred)
}

/// Submits together those transactions of `part` that may be ordered, and returns the outcome of
/// each transaction.
async fn submit_part(
    handle: &Handle,
    part: &[(u64, SignedGroup)],
    wait: Wait,
) -> Vec<Result<Response, Problem>> {
    let to_problem = |refused: Refused| {
        let refusal = Refusal::from(refused);
        if matches!(refusal, Refusal::NotListed) {
            return super::signers::not_listed(&handle.parts, &part[0].1.client);
        }
        refusal.into()
    };

    // A check can wait for other members, so several run at once.
    let mut checks = Vec::with_capacity(part.len());
    for (_, group) in part {
        checks.push(admission::problem(handle, group));
    }
    let checked: Vec<_> = stream::iter(checks).buffered(QUESTIONS_MAX).collect().await;

    let mut problems = Vec::with_capacity(part.len());
    let mut allowed = Vec::with_capacity(part.len());
    for ((_, group), problem) in part.iter().zip(checked) {
        let problem = problem.unwrap_or_else(|refused| Some(to_problem(refused)));
        if problem.is_none() {
            allowed.push(group.clone());
        }
        problems.push(problem);
    }

    let outcomes = handle.submit_groups(allowed, promise(wait)).await;
    let mut outcomes = outcomes.into_iter();
    let outcome_of = |problem: Option<Problem>| {
        if let Some(problem) = problem {
            return Err(problem);
        }
        let outcome = outcomes.next();
        let outcome = outcome.expect("each submitted group must have an outcome");
        outcome.map_err(to_problem)
    };
    problems.into_iter().map(outcome_of).collect()
}
