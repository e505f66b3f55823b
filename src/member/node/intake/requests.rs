//! Chooses where and when the submission in a request is checked.
//!
//! A large group or a bundle goes to the verifier threads, unless its key is busy (see
//! [`busy_keys`](super::busy_keys)). A small group may first wait for others (see
//! [`crowd`](super::crowd)). While the ledger is quiet, it is then checked on the thread that
//! serves the request, because waking a verifier would cost about as much as the check.
//!
//! Invariants:
//! - A held submission is checked even if its request is dropped. Enforced by `gather`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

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

/// A group up to this size is small. Checking it costs little more than its signature.
const SMALL_BYTES_MAX: usize = 2048;
/// The most submissions that are held. A larger batch of signatures is hardly cheaper for each, and
/// checking it would keep a thread from other requests for more than a millisecond.
const HELD_MAX: usize = 32;

/// The entrance for the submissions of a member's callers.
pub(crate) struct Requests {
    checker: SubmissionChecker,
    queue: SubmissionQueue,
    state: Mutex<State>,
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

/// Returns whether `group` is cheap enough to be checked even if its key is busy.
pub(crate) fn is_small(group: &SignedGroup) -> bool {
    group.bytes.len() <= SMALL_BYTES_MAX
}

impl Requests {
    pub(crate) fn new(checker: SubmissionChecker, queue: SubmissionQueue) -> Arc<Self> {
        Arc::new(Self {
            checker,
            queue,
            state: Mutex::default(),
        })
    }

    /// Fails if the pool has just had no room for `client`.
    pub(crate) fn refuse_if_busy(&self, client: &PublicKey) -> Result<(), Refused> {
        let now = Instant::now();
        match self.state().busy_keys.retry_after_ms(client, now) {
            Some(retry_after_ms) => Err(Denied::Busy { retry_after_ms }.into()),
            None => Ok(()),
        }
    }

    /// Submits a large group or one of a bundle, and waits for its outcome.
    pub(crate) async fn submit_bulk(
        &self,
        group: SignedGroup,
        promise: Promise,
    ) -> Result<Response, Refused> {
        let client = group.client;
        let (reply, answer) = oneshot::channel();
        let is_queued = self.queue.submit(Submission {
            group,
            promise,
            reply,
        });

        let outcome = answer.await.unwrap_or(Err(Refused::Ending));
        if is_queued && let Err(Refused::Denied(Denied::Busy { retry_after_ms })) = outcome {
            let now = Instant::now();
            self.state().busy_keys.refused(client, retry_after_ms, now);
        }
        outcome
    }

    /// Submits a small group that is the only one of its request, and waits for its outcome.
    pub(crate) async fn submit_small(
        self: &Arc<Self>,
        group: SignedGroup,
        promise: Promise,
    ) -> Result<Response, Refused> {
        let client = group.client;
        let received = Instant::now();
        let (reply, answer) = oneshot::channel();
        let submission = Submission {
            group,
            promise,
            reply,
        };
        self.check(self.gather(submission, received));

        let response = answer.await.unwrap_or(Err(Refused::Ending))?;

        // The time for which it was held must not count, or each wait would lengthen the next.
        let now = Instant::now();
        let mut state = self.state();
        let checked = state.released_at.map_or(received, |at| at.max(received));
        state.crowd.answered(client, now - checked, now);
        Ok(response)
    }

    /// Adds `submission` to those that are held, and returns those that must be checked now.
    fn gather(self: &Arc<Self>, submission: Submission, now: Instant) -> Vec<Submission> {
        let mut state = self.state();
        let deadline = match state.crowd.arrived(submission.group.client, now) {
            Arrival::Stranger => return vec![submission],
            Arrival::Last if state.held.is_empty() => return vec![submission],
            Arrival::Last => now,
            Arrival::Early(deadline) => deadline,
        };

        state.held.push(submission);
        if deadline <= now || state.held.len() == HELD_MAX {
            return state.release(now);
        }

        state.timer.get_or_insert_with(|| {
            let requests = Arc::clone(self);
            let task = tokio::spawn(async move {
                sleep_until(deadline).await;
                let held = requests.state().release(Instant::now());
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
        if self.checker.inbox.is_quiet() {
            return self.checker.submit_directly(submissions);
        }

        for submission in submissions {
            self.queue.submit(submission);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
