//! The client's background task, which lets concurrent submissions share their requests.
//!
//! The number of requests in flight is limited. Below that limit, a submission is sent at once.
//! Otherwise it is queued, and the queued submissions are later sent together. A request stays
//! within the size limits, and contains only submissions that wait for the same stage, such as
//! "durable".
//!
//! Invariants:
//! - Transactions share a signature only if the caller has asked for groups, because the proof of
//!   one shows the others. Tested by `concurrent_puts_share_a_proof_only_on_request`.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_blocks::{GROUP_TRANSACTIONS_MAX, SignedGroup, Transaction};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::bundles::GROUP_FRAME_BYTES;
use super::result_quorum::TransactionResult;
use super::safeguard::{QueuedCheck, screen};
use crate::keystore::random_bytes;
use crate::{ClientError, QUEUE_MAX, Shared};

/// The encoding overhead in bytes. A group of transactions adds a count, and each transaction adds
/// its sequence number, expiry and length.
const GROUP_BYTES: usize = 8;
const TRANSACTION_BYTES: usize = 24;

/// A submission, with the channel for its result.
pub(crate) struct Job {
    pub(crate) operation: Bytes,
    /// `None` if the operation needs no further check before it is signed.
    pub(crate) check: Option<Box<dyn QueuedCheck>>,
    pub(crate) wait: Wait,
    /// Whether it must execute in queue order, which a bundle does not guarantee.
    pub(crate) keeps_order: bool,
    pub(crate) reply: oneshot::Sender<TransactionResult>,
}

/// The size limits of a group of transactions that share one signature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupBounds {
    pub(crate) transactions_max: usize,
    pub(crate) bytes_max: usize,
}

/// Drops the jobs at the front of `waiting` whose callers have given up, and returns whether any
/// job is left. If callers time out in a long queue, their writes would otherwise use up the
/// ledger's capacity, and the later callers would time out too.
fn skip_abandoned(waiting: &mut VecDeque<Job>) -> bool {
    // A caller that only queues an operation need not keep the receiver of its result.
    let is_abandoned = |job: &mut Job| !job.keeps_order && job.reply.is_closed();
    while waiting.pop_front_if(is_abandoned).is_some() {}
    !waiting.is_empty()
}

/// Removes from the front of the queue `waiting` the jobs that will be signed and sent together.
/// Takes at least one job unless the queue is empty.
pub(crate) fn take_group(waiting: &mut VecDeque<Job>, bounds: GroupBounds) -> Vec<Job> {
    let Some(wait) = waiting.front().map(|job| job.wait) else {
        return Vec::new();
    };

    let mut bytes = GROUP_BYTES;
    let fits = |job: &&Job| {
        bytes += TRANSACTION_BYTES + job.operation.len();
        job.wait == wait && bytes <= bounds.bytes_max
    };
    let most = bounds.transactions_max.max(1);
    let count = waiting.iter().take(most).take_while(fits).count().max(1);

    waiting.drain(..count).collect()
}

/// Like [`take_group`], for jobs that are signed separately and sent as one bundle.
fn take_bundle(waiting: &mut VecDeque<Job>, bytes_max: usize) -> Vec<Job> {
    let Some(wait) = waiting.front().map(|job| job.wait) else {
        return Vec::new();
    };

    let mut bytes = 0;
    let fits = |job: &&Job| {
        bytes += GROUP_FRAME_BYTES + GROUP_BYTES + TRANSACTION_BYTES + job.operation.len();
        job.wait == wait && !job.keeps_order && bytes <= bytes_max
    };
    let candidates = waiting.iter().take(GROUP_TRANSACTIONS_MAX);
    let count = candidates.take_while(fits).count().max(1);

    waiting.drain(..count).collect()
}

/// The background task of one client.
pub(crate) struct Session {
    shared: Arc<Shared>,
    jobs: mpsc::Receiver<Job>,
    waiting: VecDeque<Job>,
}

impl Session {
    pub(crate) fn new(shared: Arc<Shared>, jobs: mpsc::Receiver<Job>) -> Self {
        Self {
            shared,
            jobs,
            waiting: VecDeque::new(),
        }
    }

    /// Runs until every clone of the client has been dropped and all jobs are finished.
    pub(crate) async fn run(mut self) {
        let options = &self.shared.options;
        let in_flight_max = options.groups_under_way_max.max(1);
        let bounds = GroupBounds {
            transactions_max: options.group_transactions_max.min(GROUP_TRANSACTIONS_MAX),
            bytes_max: self.shared.bounds.group_bytes_max(),
        };

        // A custom transport expects one group in each request.
        let has_doors = !self.shared.link().transport.doors().is_empty();
        let sends_bundles = bounds.transactions_max <= 1 && has_doors;

        let mut in_flight = FuturesUnordered::new();
        let mut is_open = true;
        loop {
            while in_flight.len() < in_flight_max && skip_abandoned(&mut self.waiting) {
                let jobs = if sends_bundles {
                    take_bundle(&mut self.waiting, bounds.bytes_max)
                } else {
                    let bounds = self.suggested(bounds);
                    take_group(&mut self.waiting, bounds)
                };
                let shared = Arc::clone(&self.shared);
                in_flight.push(sign_and_send(shared, jobs, bounds.transactions_max));
            }
            if !is_open && in_flight.is_empty() {
                return;
            }

            tokio::select! {
                Some(()) = in_flight.next(), if !in_flight.is_empty() => {}
                job = self.jobs.recv(), if is_open && self.waiting.len() < QUEUE_MAX => match job {
                    Some(job) => {
                        self.waiting.push_back(job);
                        self.take_waiting();
                    }
                    None => is_open = false,
                },
            }
        }
    }

    /// Lowers `bounds` to the size that members suggest while large groups delay other clients.
    fn suggested(&self, bounds: GroupBounds) -> GroupBounds {
        let now = Instant::now();
        let link = self.shared.link();
        let apis = link.transport.doors().iter();
        let sizes = apis.filter_map(|api| api.group_size.suggested(now));

        GroupBounds {
            transactions_max: sizes.fold(bounds.transactions_max, usize::min),
            ..bounds
        }
    }

    /// Moves the jobs from the channel to the queue `waiting`, so that they can share a request.
    fn take_waiting(&mut self) {
        while self.waiting.len() < QUEUE_MAX
            && let Ok(job) = self.jobs.try_recv()
        {
            self.waiting.push_back(job);
        }
    }
}

/// Signs the transactions in `jobs` in groups of at most `group_size`, sends them, and passes each
/// job its result.
async fn sign_and_send(shared: Arc<Shared>, jobs: Vec<Job>, group_size: usize) {
    let start = Instant::now();
    let mut jobs = screen(&shared, jobs).await;
    if jobs.is_empty() {
        return;
    }

    let wait = jobs[0].wait;
    let results = match sign(&shared, &mut jobs, group_size).await {
        Ok((groups, sequences)) => send(&shared, groups, &sequences, wait, start).await,
        Err(error) => jobs.iter().map(|_| Err(error.clone())).collect(),
    };

    for (job, result) in jobs.into_iter().zip(results) {
        // The caller may have stopped waiting.
        let _gone = job.reply.send(result);
    }
}

/// Sends one group or a bundle, and returns the result of each transaction.
async fn send(
    shared: &Shared,
    groups: Vec<SignedGroup>,
    sequences: &[u64],
    wait: Wait,
    start: Instant,
) -> Vec<TransactionResult> {
    let submission = shared.bundle(groups, wait, start);
    let results = shared.send(&submission, sequences.to_vec()).await;
    if submission.groups.len() == 1 {
        return results;
    }

    // A refusal may concern the bundle, or another write in it. The same bytes execute only once.
    let groups = &submission.groups;
    let settle = |(index, result): (usize, TransactionResult)| async move {
        if !matches!(result, Err(ClientError::Refused { .. })) {
            return result;
        }
        let alone = shared.submission(groups[index].clone(), wait, start);
        let mut again = Box::pin(shared.send(&alone, [sequences[index]])).await;
        again.pop().unwrap_or(result)
    };
    join_all(results.into_iter().enumerate().map(settle)).await
}

async fn sign(
    shared: &Arc<Shared>,
    jobs: &mut [Job],
    group_size: usize,
) -> Result<(Vec<SignedGroup>, Vec<u64>), ClientError> {
    shared.refresh_height().await?;
    let expiry = shared.expiry_without_id();

    // The numbers are random, so that several processes can sign with one key without coordinating
    // their numbers.
    let mut random = ChaCha12Rng::from_seed(random_bytes()?);
    let transaction = |job: &mut Job| Transaction {
        sequence: random.next_u64(),
        expiry,
        operation: std::mem::take(&mut job.operation),
    };
    let transactions: Vec<Transaction> = jobs.iter_mut().map(transaction).collect();

    let groups = transactions
        .chunks(group_size.max(1))
        .map(|group| SignedGroup::sign(shared.rules.chain(), &shared.secret, group));
    let sequences = transactions.iter().map(|transaction| transaction.sequence);
    Ok((groups.collect(), sequences.collect()))
}
