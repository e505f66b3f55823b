//! Submits a *bundle*: several transactions in one request, each with a signature of its own.
//!
//! The proof of a transaction contains everything that was signed together with it. A bundle lets a
//! client share the request and the response's proof between unrelated writes, without those writes
//! appearing in each other's proofs. It exists only in the request, so the ledger never sees it.

use std::sync::Arc;

use consortium_blocks::{GROUP_TRANSACTIONS_MAX, SignedGroup};
use tokio::time::timeout;

use super::deferred::DeferredAnswers;
use super::host::Answer;
use super::state::Member;
use crate::{Refusal, Wait};

/// The most transactions of all bundles that are passed to the member at once, so that the queue
/// for verifying signatures keeps room for other submissions.
pub(super) const BUNDLED_MAX: usize = 8 * GROUP_TRANSACTIONS_MAX;
/// A bundle that exceeds [`BUNDLED_MAX`] is submitted this many transactions at a time. It does not
/// wait for room, because one client could then hold up everybody else's bundles.
const CROWDED_AT_ONCE: usize = 16;

/// Submits a bundle, whose transactions are given with their sequence numbers.
pub(super) fn submit(
    member: &Member,
    bundle: Vec<(u64, SignedGroup)>,
    wait: Wait,
) -> Answer<'_, DeferredAnswers> {
    let count = bundle.len();
    let room = Arc::clone(&member.state.bundled).try_acquire_many_owned(count as u32);
    let Ok(permits) = room else {
        return member.host.submit_bundle(bundle, CROWDED_AT_ONCE, wait);
    };

    // The transactions stay queued if the request ends early, so their permits must outlive it.
    let host = Arc::clone(&member.host);
    let limit = member.state.limits.wait_max;
    let task = tokio::spawn(async move {
        let _permits = permits;
        timeout(limit, host.submit_bundle(bundle, count, wait)).await
    });

    Box::pin(async move {
        if let Ok(Ok(answers)) = task.await {
            return answers;
        }
        let reason = "the submission of a bundle was interrupted".into();
        Err(Refusal::Failed { reason })
    })
}
