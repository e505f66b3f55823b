//! The queue between a client's callers and its background task, which is the *session*.
//!
//! A caller adds its job, yields to the scheduler once, and only then wakes the session. All the
//! jobs that one task has ready therefore leave in one request, and none waits for a timer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use consortium_api::Wait;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::result_quorum::TransactionResult;
use super::safeguard::QueuedCheck;
use crate::{ClientError, Kept, Keystore, QUEUE_MAX};

/// A submission, with the channel for its result.
pub(crate) struct Job {
    pub(crate) operation: Bytes,
    /// `None` if the operation needs no further check before it is signed.
    pub(crate) check: Option<Box<dyn QueuedCheck>>,
    pub(crate) wait: Wait,
    /// Whether it must execute in queue order, which a bundle does not guarantee.
    pub(crate) keeps_order: bool,
    pub(crate) id: Option<Box<JobId>>,
    pub(crate) reply: oneshot::Sender<TransactionResult>,
}

/// The additional state of a job that has an idempotency id.
pub(crate) struct JobId {
    pub(super) id: String,
    /// Where the signed transaction is saved before it is sent.
    pub(super) keystore: Keystore,
    /// The transaction that an earlier attempt has saved, which is sent instead of a new one.
    pub(super) saved: Option<Kept>,
    /// When the call began.
    pub(super) start: Instant,
}

/// The callers' end of the queue.
#[derive(Clone)]
pub(super) struct Queue {
    jobs: mpsc::Sender<Job>,
    wake: mpsc::Sender<()>,
    waiters: Arc<Waiters>,
}

/// The session's end of the queue.
pub(super) struct Inbox {
    pub(super) jobs: mpsc::Receiver<Job>,
    /// It closes when every clone of the client has been dropped.
    pub(super) wake: mpsc::Receiver<()>,
}

/// The callers that wait for the result of a job.
#[derive(Default)]
struct Waiters {
    count: AtomicUsize,
    one_has_left: Notify,
}

/// Counts as one of the [`Waiters`] until it is dropped.
struct Waiter<'a>(&'a Waiters);

impl Waiters {
    fn enter(&self) -> Waiter<'_> {
        self.count.fetch_add(1, Ordering::SeqCst);
        Waiter(self)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::SeqCst);
        self.0.one_has_left.notify_waiters();
    }
}

impl Queue {
    pub(super) fn new() -> (Self, Inbox) {
        let (job_sender, jobs) = mpsc::channel(QUEUE_MAX);
        let (wake_sender, wake) = mpsc::channel(1);
        let queue = Self {
            jobs: job_sender,
            wake: wake_sender,
            waiters: Arc::default(),
        };
        (queue, Inbox { jobs, wake })
    }

    /// Adds `job`, and wakes the session at once.
    pub(super) async fn push(&self, job: Job) -> Result<(), ClientError> {
        self.jobs.send(job).await.map_err(|_| ClientError::Closed)?;
        self.wake_session();
        Ok(())
    }

    /// Adds `job`, and returns what its `result` receives.
    pub(super) async fn run(
        &self,
        job: Job,
        result: oneshot::Receiver<TransactionResult>,
    ) -> TransactionResult {
        // The session must also wake for a full queue whose callers have all given up.
        if self.jobs.capacity() == 0 {
            self.wake_session();
        }

        let _waiter = self.waiters.enter();
        self.jobs.send(job).await.map_err(|_| ClientError::Closed)?;
        yield_now().await;
        self.wake_session();
        result.await.map_err(|_| ClientError::Closed)?
    }

    /// Waits until a call of [`Queue::run`] ends, unless none is under way.
    pub(super) async fn next_result(&self) {
        let one_has_left = self.waiters.one_has_left.notified();
        if self.waiters.count.load(Ordering::SeqCst) > 0 {
            one_has_left.await;
        }
    }

    fn wake_session(&self) {
        // If the channel is full, the session is going to wake anyway.
        self.wake.try_send(()).ok();
    }
}
