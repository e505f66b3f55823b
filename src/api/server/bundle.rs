//! Submits a *bundle*: several transactions in one request, each with a signature of its own.
//!
//! The proof of a transaction contains everything that was signed together with it. A bundle lets a
//! client share the request and the response's proof between unrelated writes, without those writes
//! appearing in each other's proofs. It exists only in the request, so the ledger never sees it.

use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Bounds, GROUP_TRANSACTIONS_MAX, SignedGroup};
use tokio::time::timeout;

use super::deferred::DeferredAnswers;
use super::extract::{GROUP_FRAME_BYTES, read_group};
use super::host::Answer;
use super::state::Member;
use crate::{Problem, Refusal, Wait};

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
    let (host, limit) = (Arc::clone(&member.host), member.state.limits.wait_max);
    let task = tokio::spawn(async move {
        let _permits = permits;
        timeout(limit, host.submit_bundle(bundle, count, wait)).await
    });
    Box::pin(async move {
        let answers = task.await.ok().and_then(Result::ok);
        answers.unwrap_or_else(|| {
            let reason = "the submission of a bundle was interrupted".into();
            Err(Refusal::Failed { reason })
        })
    })
}

/// Splits a body into the signed groups that follow each other in it. There is at least one.
pub(super) fn read_groups(body: &Bytes) -> Result<Vec<SignedGroup>, Problem> {
    let (mut rest, mut groups) = (body.clone(), Vec::new());
    loop {
        // If the length is wrong, `read_group` says so.
        let size = first_group_bytes(&rest).unwrap_or(usize::MAX);
        groups.push(read_group(&rest.split_to(size.min(rest.len())))?);
        if rest.is_empty() {
            return Ok(groups);
        }
        if groups.len() == GROUP_TRANSACTIONS_MAX {
            let message = format!("a bundle has at most {GROUP_TRANSACTIONS_MAX} transactions");
            return Err(Problem::malformed(message));
        }
    }
}

fn first_group_bytes(body: &[u8]) -> Option<usize> {
    let length = u64::from_le_bytes(body.get(32..40)?.try_into().ok()?);
    usize::try_from(length).ok()?.checked_add(GROUP_FRAME_BYTES)
}

/// Checks that several groups form a bundle, and returns the sequence numbers of its transactions.
/// A single group is not a bundle, so it is not checked and the result is empty.
pub(super) fn sequences(groups: &[SignedGroup], bounds: &Bounds) -> Result<Vec<u64>, Problem> {
    let bad = |why: &str| Problem::malformed(format!("invalid bundle: {why}"));
    let mut sequences = Vec::new();
    if groups.len() == 1 {
        return Ok(sequences);
    }
    for group in groups {
        if group.client != groups[0].client {
            return Err(bad("all of its transactions must be signed by one key"));
        }
        let transactions = group.transactions(bounds);
        let transactions = transactions.map_err(|why| bad(&why.to_string()))?;
        let [only] = transactions.as_slice() else {
            return Err(bad("each of its transactions must be signed alone"));
        };
        if sequences.contains(&only.sequence) {
            return Err(bad("two of its transactions have the same sequence number"));
        }
        sequences.push(only.sequence);
    }
    Ok(sequences)
}
