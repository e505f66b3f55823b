//! The client's background task, which signs and sends all its transactions.
//!
//! If no request is in flight, a job is sent at once. Otherwise it waits, and the waiting jobs are
//! later signed and sent together. A request stays within the size limits, and contains only jobs
//! that wait for the same stage, such as "durable".
//!
//! Jobs without an id may have to keep their order, so [`Options`](crate::Options) limits their
//! requests. Jobs with an id have no order and wait in a list of their own. They wait only in order
//! to share a request, so one that has no room for more leaves at once.

use std::collections::VecDeque;
use std::sync::Arc;

use consortium_blocks::GROUP_TRANSACTIONS_MAX;
use consortium_crypto::{Digest, Domain};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::bundles::{Bundle, GROUP_BYTES, TRANSACTION_BYTES, bundle_length, may_join_bundle};
use super::queue::{Inbox, Job};
use super::result_quorum::TransactionResult;
use super::safeguard::screen;
use super::signing::{sign_and_save, sign_without_ids};
use crate::error::timed_out;
use crate::{ClientError, Kept, QUEUE_MAX, Shared};

/// The most requests with ids that a client has in flight. Each occupies a connection until it
/// commits, and a member serves 256 connections for all of its clients.
pub(crate) const REQUESTS_WITH_IDS_MAX: usize = 64;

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

/// The background task of one client.
pub(super) struct Session {
    shared: Arc<Shared>,
    inbox: Inbox,
    without_ids: VecDeque<Job>,
    with_ids: VecDeque<Job>,
    /// Whether a request with ids is in flight that had room for more.
    is_gathering: bool,
    /// When the members last answered a request with ids.
    answered_at: Instant,
}

/// The jobs with ids that leave in one request.
struct RequestWithIds {
    jobs: Vec<Job>,
    has_room: bool,
    /// The time from which its timeout counts.
    start: Instant,
}

/// How a [`RequestWithIds`] has ended.
struct Ended {
    had_room: bool,
    is_answered: bool,
}

impl Session {
    pub(super) fn new(shared: Arc<Shared>, inbox: Inbox) -> Self {
        Self {
            shared,
            inbox,
            without_ids: VecDeque::new(),
            with_ids: VecDeque::new(),
            is_gathering: false,
            answered_at: Instant::now(),
        }
    }

    /// Runs until every clone of the client has been dropped and all jobs are finished.
    pub(super) async fn run(mut self) {
        let requests_max = self.shared.options.groups_under_way_max.max(1);
        let mut sending = FuturesUnordered::new();
        let mut sending_with_ids = FuturesUnordered::new();
        let mut is_open = true;
        loop {
            self.take_arrivals();
            while sending.len() < requests_max && skip_abandoned(&mut self.without_ids) {
                let jobs = self.take_without_ids();
                sending.push(send_without_ids(Arc::clone(&self.shared), jobs));
            }
            while sending_with_ids.len() < REQUESTS_WITH_IDS_MAX
                && let Some(request) = self.take_with_ids()
            {
                sending_with_ids.push(send_with_ids(Arc::clone(&self.shared), request));
            }

            if sending.is_empty() && sending_with_ids.is_empty() {
                if !self.inbox.jobs.is_empty() {
                    continue;
                }
                if !is_open {
                    return;
                }
            }

            tokio::select! {
                Some(()) = sending.next(), if !sending.is_empty() => {}
                Some(ended) = sending_with_ids.next(), if !sending_with_ids.is_empty() => {
                    self.on_ended(&ended);
                }
                woken = self.inbox.wake.recv(), if is_open => is_open = woken.is_some(),
            }
        }
    }

    fn take_arrivals(&mut self) {
        while self.without_ids.len() + self.with_ids.len() < QUEUE_MAX
            && let Ok(job) = self.inbox.jobs.try_recv()
        {
            match job.id {
                Some(_) => self.with_ids.push_back(job),
                None => self.without_ids.push_back(job),
            }
        }
    }

    fn take_without_ids(&mut self) -> Vec<Job> {
        let bytes_max = self.shared.bounds.group_bytes_max();
        let group_size = self.shared.options.group_transactions_max;
        let members = self.shared.known_members();
        let apis = members.transport.doors();

        // A custom transport expects one group in each request.
        if group_size <= 1 && !apis.is_empty() {
            let length = bundle_length(&self.without_ids, bytes_max);
            return self.without_ids.drain(..length).collect();
        }

        // Members suggest a smaller size while large groups delay other clients.
        let now = Instant::now();
        let sizes = apis.iter().filter_map(|api| api.group_size.suggested(now));
        let bounds = GroupBounds {
            transactions_max: sizes.fold(group_size.min(GROUP_TRANSACTIONS_MAX), usize::min),
            bytes_max,
        };
        take_group(&mut self.without_ids, bounds)
    }

    /// Returns the next request with ids, unless its jobs should wait for more to join them.
    fn take_with_ids(&mut self) -> Option<RequestWithIds> {
        if !skip_abandoned(&mut self.with_ids) {
            return None;
        }

        let mut length = 1;
        let mut has_room = false;
        let takes_bundles = !self.shared.known_members().transport.doors().is_empty();
        if takes_bundles && may_join_bundle(&self.with_ids[0]) {
            length = bundle_length(&self.with_ids, self.shared.bounds.group_bytes_max());
            has_room = length == self.with_ids.len();
        }
        if has_room && self.is_gathering {
            return None;
        }
        self.is_gathering |= has_room;

        // The timeout restarts whenever an earlier request is answered. A long queue is therefore
        // no error, but all of it fails soon if the members stop answering.
        let jobs = Vec::from_iter(self.with_ids.drain(..length));
        let starts = jobs.iter().flat_map(|job| &job.id).map(|id| id.start);
        let start = starts.fold(self.answered_at, Instant::max);
        Some(RequestWithIds {
            jobs,
            has_room,
            start,
        })
    }

    fn on_ended(&mut self, ended: &Ended) {
        if ended.had_room {
            self.is_gathering = false;
        }
        if ended.is_answered {
            self.answered_at = Instant::now();
        }
    }
}

/// Checks, signs and sends `jobs`, and passes each its result.
async fn send_without_ids(shared: Arc<Shared>, jobs: Vec<Job>) {
    let start = Instant::now();
    let jobs = screen(&shared, jobs).await;
    let Some(wait) = jobs.first().map(|job| job.wait) else {
        return;
    };

    let group_size = shared.options.group_transactions_max;
    let refreshed = shared.refresh_height().await;
    let signed = refreshed.and_then(|()| sign_without_ids(&shared, &jobs, group_size));
    let (groups, sequences) = match signed {
        Ok(signed) => signed,
        Err(error) => return fail_all(jobs, &error),
    };

    let bundle = Bundle {
        groups,
        sequences,
        id_expiries: Vec::new(),
    };
    reply_all(jobs, shared.send_bundle(bundle, wait, start).await);
}

/// Signs, saves and sends the jobs of `request`, and passes each its result.
async fn send_with_ids(shared: Arc<Shared>, request: RequestWithIds) -> Ended {
    let mut ended = Ended {
        had_room: request.has_room,
        is_answered: false,
    };
    let saved = match transactions_of(&shared, &request).await {
        Ok(saved) => saved,
        Err(error) => {
            fail_all(request.jobs, &error);
            return ended;
        }
    };

    let mut jobs = Vec::new();
    let mut bundle = Bundle::default();
    for (job, kept) in request.jobs.into_iter().zip(saved) {
        let is_own = kept.operation == Digest::of(Domain::Operation, &job.operation)
            && kept.group.client == shared.secret.public();
        if !is_own {
            fail_all(vec![job], &ClientError::Conflict);
            continue;
        }

        jobs.push(job);
        bundle.groups.push(kept.group);
        bundle.sequences.push(kept.sequence);
        bundle.id_expiries.push(kept.expiry);
    }
    let Some(wait) = jobs.first().map(|job| job.wait) else {
        return ended;
    };

    let results = shared.send_bundle(bundle, wait, request.start).await;
    ended.is_answered = results.iter().any(|result| {
        !matches!(
            result,
            Err(ClientError::TimedOut { .. } | ClientError::Unreachable { .. })
        )
    });
    reply_all(jobs, results);
    ended
}

/// Returns the saved transaction of each job of `request`, after signing them if necessary.
async fn transactions_of(
    shared: &Arc<Shared>,
    request: &RequestWithIds,
) -> Result<Vec<Kept>, ClientError> {
    if shared.time_left(request.start).is_zero() {
        let reason = "earlier writes with an id got no response, so this one was not sent";
        return Err(timed_out(shared.options.limit, reason));
    }

    let first = request.jobs[0].id.as_ref();
    let first = first.expect("the job must have an id");
    if let Some(saved) = &first.saved {
        assert_eq!(request.jobs.len(), 1, "a retry is sent alone");
        return Ok(vec![saved.clone()]);
    }

    shared.refresh_height().await?;
    sign_and_save(shared, &first.keystore, &request.jobs).await
}

fn reply_all(jobs: Vec<Job>, results: Vec<TransactionResult>) {
    for (job, result) in jobs.into_iter().zip(results) {
        // The caller may have stopped waiting.
        job.reply.send(result).ok();
    }
}

fn fail_all(jobs: Vec<Job>, error: &ClientError) {
    let results = vec![Err(error.clone()); jobs.len()];
    reply_all(jobs, results);
}
