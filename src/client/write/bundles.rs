//! Sends several transactions as one *bundle*, which shares a request and a proof.
//!
//! Each transaction of a bundle can also be sent alone. A retry relies on that, and so does a write
//! whose bundle the members have refused.

use std::collections::{BTreeSet, VecDeque};

use consortium_api::Wait;
use consortium_blocks::{GROUP_TRANSACTIONS_MAX, SHARED_SIGNATURE_BYTES_MAX, SignedGroup};
use consortium_committee::Height;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::queue::Job;
use super::result_quorum::TransactionResult;
use super::route::denied_too_late;
use crate::connect::denial::is_denial;
use crate::{ClientError, Shared};

/// The bytes of a signed group that are not its transactions: a key, a length and a signature.
pub(super) const GROUP_FRAME_BYTES: usize = 32 + 8 + 64;
/// The encoding overhead in bytes. A group of transactions adds a count, and each transaction adds
/// its sequence number, expiry and length.
pub(super) const GROUP_BYTES: usize = 8;
pub(super) const TRANSACTION_BYTES: usize = 24;
/// The most that an operation grows by when it is signed for a bundle.
const BUNDLED_BYTES_MAX: usize =
    GROUP_FRAME_BYTES + GROUP_BYTES + TRANSACTION_BYTES + SHARED_SIGNATURE_BYTES_MAX;

/// The signed transactions of one request.
#[derive(Default)]
pub(super) struct Bundle {
    /// One group, or several that each have one transaction.
    pub(super) groups: Vec<SignedGroup>,
    /// The sequence number of each transaction.
    pub(super) sequences: Vec<u64>,
    /// The expiry of each transaction if they have ids, and otherwise nothing.
    pub(super) id_expiries: Vec<Height>,
}

/// Returns whether `job` may share a request with others. A repeated transaction has its result in
/// an earlier block, and so would not share their proof.
pub(super) fn may_join_bundle(job: &Job) -> bool {
    match &job.id {
        Some(id) => id.saved.is_none() && job.wait == Wait::Durable,
        None => !job.keeps_order,
    }
}

/// Returns how many jobs at the front of `waiting` are sent as one bundle, which is at least one.
pub(super) fn bundle_length(waiting: &VecDeque<Job>, bytes_max: usize) -> usize {
    let Some(first) = waiting.front() else {
        return 0;
    };

    let mut bytes = 0;
    let mut ids = BTreeSet::new();
    let mut length = 0;
    for job in waiting.iter().take(GROUP_TRANSACTIONS_MAX) {
        bytes += BUNDLED_BYTES_MAX + job.operation.len();
        if bytes > bytes_max || job.wait != first.wait || !may_join_bundle(job) {
            break;
        }

        // One keystore saves the whole bundle, and can save only one transaction for an id.
        if let (Some(own), Some(first)) = (&job.id, &first.id)
            && (!own.keystore.is_same(&first.keystore) || !ids.insert(&own.id))
        {
            break;
        }
        length += 1;
    }
    length.max(1)
}

impl Shared {
    /// Sends `bundle`, and returns the result of each transaction. The timeout counts from `start`.
    pub(super) async fn send_bundle(
        &self,
        bundle: Bundle,
        wait: Wait,
        start: Instant,
    ) -> Vec<TransactionResult> {
        let mut results = self.send_once(&bundle, wait, start).await;
        if bundle.groups.len() == 1 {
            return results;
        }

        // A member may have room for only a part of the bundle. The same bytes execute only once.
        let mut sent_count = results.len();
        loop {
            let is_postponed =
                |index: &usize| matches!(results[*index], Err(ClientError::TimedOut { .. }));
            let rest = Vec::from_iter((0..results.len()).filter(is_postponed));
            if rest.is_empty() || rest.len() == sent_count || self.time_left(start).is_zero() {
                break;
            }

            sent_count = rest.len();
            let again = self.send_once(&bundle.part(&rest), wait, start).await;
            for (index, result) in rest.into_iter().zip(again) {
                results[index] = match result {
                    Err(ClientError::Refused { problem }) if is_denial(&problem) => {
                        Err(denied_too_late(start.elapsed(), &problem))
                    }
                    result => result,
                };
            }
        }

        // A refusal may concern the bundle, or another write in it.
        let bundle = &bundle;
        let settle = |(index, result): (usize, TransactionResult)| async move {
            if !matches!(result, Err(ClientError::Refused { .. })) {
                return result;
            }
            let mut again = self.send_once(&bundle.part(&[index]), wait, start).await;
            again.pop().unwrap_or(result)
        };
        join_all(results.into_iter().enumerate().map(settle)).await
    }

    #[crate::compiled_once]
    async fn send_once(
        &self,
        bundle: &Bundle,
        wait: Wait,
        start: Instant,
    ) -> Vec<TransactionResult> {
        let mut submission = self.bundle(bundle.groups.clone(), wait, start);
        submission.id_expiry = bundle.id_expiries.iter().copied().max();
        self.send(&submission, bundle.sequences.clone()).await
    }
}

impl Bundle {
    /// Returns the transactions at `positions` of a bundle that has several groups.
    fn part(&self, positions: &[usize]) -> Self {
        let mut part = Self::default();
        for position in positions.iter().copied() {
            part.groups.push(self.groups[position].clone());
            part.sequences.push(self.sequences[position]);
            part.id_expiries.extend(self.id_expiries.get(position));
        }
        part
    }
}
