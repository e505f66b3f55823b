//! The client's background task, which batches submissions into groups that share one signature.
//!
//! The number of requests in flight is limited. Below that limit, a submission is sent at once.
//! Otherwise it is queued, and the queued submissions are later sent in order as one transaction
//! group. A transaction group stays within the size limits, and contains only submissions that wait
//! for the same stage, such as "durable".

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_blocks::{SignedGroup, Transaction};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::guard::{Check, screen};
use super::result_quorum::TransactionResult;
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
    pub(crate) check: Option<Check>,
    pub(crate) wait: Wait,
    pub(crate) reply: oneshot::Sender<TransactionResult>,
}

/// The size limits of a group of transactions that share one signature.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupBounds {
    pub(crate) transactions_max: usize,
    pub(crate) bytes_max: usize,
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
            transactions_max: options
                .group_transactions_max
                .min(consortium_blocks::GROUP_TRANSACTIONS_MAX),
            bytes_max: self.shared.bounds.group_bytes_max(),
        };

        let mut in_flight = FuturesUnordered::new();
        let mut is_open = true;
        loop {
            while in_flight.len() < in_flight_max && !self.waiting.is_empty() {
                let bounds = self.suggested(bounds);
                let group = take_group(&mut self.waiting, bounds);
                in_flight.push(sign_and_send(Arc::clone(&self.shared), group));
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

    /// Moves the jobs from the channel to the queue `waiting`, so that they can share a signature.
    fn take_waiting(&mut self) {
        while self.waiting.len() < QUEUE_MAX
            && let Ok(job) = self.jobs.try_recv()
        {
            self.waiting.push_back(job);
        }
    }
}

/// Signs the transactions in `jobs` with one signature, sends them, and passes each job its result.
async fn sign_and_send(shared: Arc<Shared>, jobs: Vec<Job>) {
    let start = Instant::now();
    let mut jobs = screen(&shared, jobs).await;
    if jobs.is_empty() {
        return;
    }

    let results = match sign(&shared, &mut jobs).await {
        Ok((group, sequences)) => {
            let wait = jobs.first().map_or(Wait::Durable, |job| job.wait);
            let submission = shared.submission(group, wait, start);
            shared.send(&submission, sequences).await
        }
        Err(error) => jobs.iter().map(|_| Err(error.clone())).collect(),
    };

    for (job, result) in jobs.into_iter().zip(results) {
        // The caller may have stopped waiting.
        let _gone = job.reply.send(result);
    }
}

async fn sign(
    shared: &Arc<Shared>,
    jobs: &mut [Job],
) -> Result<(SignedGroup, Vec<u64>), ClientError> {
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

    let group = SignedGroup::sign(shared.rules.chain(), &shared.secret, &transactions);
    let sequences = transactions.iter().map(|transaction| transaction.sequence);
    Ok((group, sequences.collect()))
}
