//! Submits the separately signed transactions of one request, and proves their results together.

use consortium_api::{self as api, DeferredAnswers, Problem, Refusal, Wait};
use consortium_blocks::SignedGroup;
use consortium_committee::Height;
use consortium_crypto::Digest;
use futures_util::{StreamExt, stream};

use super::admission;
use super::group_proof::Origin;
use super::host::{promise, refusal};
use super::readiness::refuse_if_removed;
use crate::handle::Handle;
use crate::intake::pending_replies::{Refused, Response, Settled, Settlement};

/// Implements [`api::Host::submit_bundle`].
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
    admission::refuse_if_busy(&handle.parts, &client).map_err(refusal)?;

    let submissions = stream::iter(bundle)
        .map(|(sequence, group)| async move { (sequence, submit_one(handle, group, wait).await) });
    let responses: Vec<_> = submissions.buffered(at_once).collect().await;

    let mut all = Settlement {
        transactions: Vec::new(),
        certificate: None,
        client,
    };
    let mut origins = Vec::new();
    let mut rejected = Vec::new();
    for (position, (sequence, response)) in responses.into_iter().enumerate() {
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
        deferred.answers.transactions[position] = api::Settled::Refused(api::Refused {
            client,
            sequence,
            error,
        });
    }
    Ok(deferred)
}

async fn submit_one(handle: &Handle, group: SignedGroup, wait: Wait) -> Result<Response, Problem> {
    let client = group.client;
    let to_problem = |refused: Refused| {
        let refusal = refusal(refused);
        if matches!(refusal, Refusal::NotListed) {
            return super::signers::not_listed(&handle.parts, &client);
        }
        refusal.into()
    };

    let slip = admission::problem(handle, &group).await;
    if let Some(problem) = slip.map_err(to_problem)? {
        return Err(problem);
    }

    let response = handle.submit_group(group, promise(wait), true).await;
    response.map_err(to_problem)
}
