//! Chooses where and when the submissions in a request are checked.
//!
//! A large request goes to the verifier threads. A small one may first wait for others (see
//! `crowd`). While the ledger is quiet, it is then checked on the thread that serves the request,
//! because waking a verifier would cost about as much as the check.
//!
//! Invariants:
//! - A held submission is checked even if its request is dropped. Enforced by `gather`.

use std::sync::{Arc, Mutex};

use consortium_blocks::SignedGroup;
use consortium_crypto::PublicKey;
use consortium_replica::Denied;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use super::busy_keys::BusyKeys;
use super::crowd::{Arrival, Crowd};
use super::pending_replies::{Promise, Refused, Response};
use super::submissions::{Submission, SubmissionChecker, SubmissionQueue};
use crate::threads::lock;

/// The largest small group. Hashing it takes a tenth of the time of checking its signature.
const SMALL_BYTES_MAX: usize = 2048;
/// The most groups in a small request, and the number at which held ones are released. A larger
/// batch of signatures is hardly cheaper for each, and checking it would keep a thread from other
/// requests for more than a millisecond.
const SMALL_GROUPS_MAX: usize = 32;

/// The entrance for the submissions of a member's callers.
pub(crate) struct Requests {
    checker: SubmissionChecker,
    queue: SubmissionQueue,
    state: Mutex<State>,
    /// The thread that checks submissions itself holds this lock. Invalid ones leave the ledger
    /// quiet, and could otherwise occupy all threads that serve requests.
    direct_check: Mutex<()>,
}

#[derive(Default)]
struct State {
    crowd: Crowd,
    held: Vec<Submission>,
    /// The task that releases the held submissions at their deadline.
    timer: Option<AbortHandle>,
    /// When submissions of the crowd were last released.
    released_at: Option<Instant>,
    busy_keys: BusyKeys,
}

impl State {
    fn release(&mut self, now: Instant) -> Vec<Submission> {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        self.released_at = Some(now);
        std::mem::take(&mut self.held)
    }
}

/// Returns whether `group` costs little more to check than its signature.
pub(crate) fn is_small(group: &SignedGroup) -> bool {
    group.bytes.len() <= SMALL_BYTES_MAX
}

/// Returns the delay that the pool has asked for, if it has refused the group as busy.
fn delay_asked_by_pool(outcome: &Result<Response, Refused>) -> Option<u64> {
    match outcome {
        // A full queue gives this refusal, before any signature has been verified.
        Err(refused) if *refused == Refused::BUSY => None,
        Err(Refused::Denied(Denied::Busy { retry_after_ms })) => Some(*retry_after_ms),
        Ok(_) | Err(_) => None,
    }
}

impl Requests {
    pub(crate) fn new(checker: SubmissionChecker, queue: SubmissionQueue) -> Arc<Self> {
        Arc::new(Self {
            checker,
            queue,
            state: Mutex::default(),
            direct_check: Mutex::default(),
        })
    }

    /// Fails if the pool has just had no room for `client`.
    pub(crate) fn refuse_if_busy(&self, client: &PublicKey) -> Result<(), Refused> {
        let now = Instant::now();
        match lock(&self.state).busy_keys.retry_after_ms(client, now) {
            Some(retry_after_ms) => Err(Denied::Busy { retry_after_ms }.into()),
            None => Ok(()),
        }
    }

    /// Submits the groups of one request, which all have the same key, and returns their outcomes.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        groups: Vec<SignedGroup>,
        promise: Promise,
    ) -> Vec<Result<Response, Refused>> {
        let Some(client) = groups.first().map(|group| group.client) else {
            return Vec::new();
        };
        let is_small = groups.len() <= SMALL_GROUPS_MAX && groups.iter().all(is_small);

        let with_reply = |group| {
            let (reply, answer) = oneshot::channel();
            let submission = Submission {
                group,
                promise,
                reply,
            };
            (submission, answer)
        };
        let (submissions, answers): (Vec<_>, Vec<_>) = groups.into_iter().map(with_reply).unzip();

        let received = Instant::now();
        if is_small {
            self.check(self.gather(client, submissions, received));
        } else {
            self.enqueue(submissions);
        }

        let mut outcomes = Vec::with_capacity(answers.len());
        for answer in answers {
            outcomes.push(answer.await.unwrap_or(Err(Refused::Ending)));
        }

        let now = Instant::now();
        let mut state = lock(&self.state);
        if let Some(retry_after_ms) = outcomes.iter().find_map(delay_asked_by_pool) {
            state.busy_keys.refused(client, retry_after_ms, now);
        } else if is_small && outcomes.iter().all(Result::is_ok) {
            // The time for which it was held must not count, or each wait would lengthen the next.
            let checked = state.released_at.map_or(received, |at| at.max(received));
            state.crowd.answered(client, now - checked, now);
        }
        outcomes
    }

    /// Adds `submissions` to those that are held, and returns those that must be checked now.
    fn gather(
        self: &Arc<Self>,
        client: PublicKey,
        submissions: Vec<Submission>,
        now: Instant,
    ) -> Vec<Submission> {
        let mut state = lock(&self.state);
        let deadline = match state.crowd.arrived(client, now) {
            Arrival::Stranger => return submissions,
            Arrival::Last if state.held.is_empty() => return submissions,
            Arrival::Last => now,
            Arrival::Early(deadline) => deadline,
        };

        state.held.extend(submissions);
        if deadline <= now || state.held.len() >= SMALL_GROUPS_MAX {
            return state.release(now);
        }

        state.timer.get_or_insert_with(|| {
            let requests = Arc::clone(self);
            let task = tokio::spawn(async move {
                sleep_until(deadline).await;
                let held = lock(&requests.state).release(Instant::now());
                requests.check(held);
            });
            task.abort_handle()
        });
        Vec::new()
    }

    fn check(&self, submissions: Vec<Submission>) {
        if submissions.is_empty() {
            return;
        }

        match self.direct_check.try_lock() {
            Ok(_turn) if self.checker.inbox.is_quiet() => self.checker.submit_directly(submissions),
            Ok(_) | Err(_) => self.enqueue(submissions),
        }
    }

    fn enqueue(&self, submissions: Vec<Submission>) {
        for submission in submissions {
            self.queue.submit(submission);
        }
    }
}
