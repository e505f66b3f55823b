//! Verifies clients' submissions on threads of their own, and passes them to the replica.
//!
//! Each thread takes all submissions that are waiting, and verifies their signatures together.
//!
//! Invariants:
//! - A client is registered for its result before the replica sees its group. Enforced by `check`.
//! - The queue is bounded. If it is full, the client is told that we are busy. Enforced by
//!   `SubmissionQueue`.

use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use consortium_blocks::SignedGroup;
use consortium_replica::Denied;
use consortium_replica::pool::RETRY_AFTER_MS;
use tokio::sync::oneshot;

use super::pending_replies::{PendingReplies, Promise, Refused, Response};
use super::verifier::Checks;
use crate::threads::messages::{CheckedGroup, InboxItem, SUBMISSIONS_MAX};
use crate::threads::wakeup::WakingSender;

/// The maximum number of clients' signatures that are verified together.
const SIGNATURES_AT_ONCE: usize = 256;

/// A client's signed group of transactions that is waiting to be verified.
pub(crate) struct Submission {
    /// The signed transactions.
    pub(crate) group: SignedGroup,
    /// The stage that the client is waiting for.
    pub(crate) promise: Promise,
    /// The channel for the response.
    pub(crate) reply: oneshot::Sender<Result<Response, Refused>>,
}

/// The queue for clients' submissions.
#[derive(Clone)]
pub(crate) struct SubmissionQueue(pub(crate) SyncSender<Submission>);

impl SubmissionQueue {
    /// Queues a submission, or responds that the member is busy or shutting down.
    pub(crate) fn submit(&self, submission: Submission) {
        let (submission, why) = match self.0.try_send(submission) {
            Ok(()) => return,
            Err(TrySendError::Full(submission)) => (submission, Refused::BUSY),
            Err(TrySendError::Disconnected(submission)) => (submission, Refused::Ending),
        };
        submission.reply.send(Err(why)).ok();
    }
}

/// Checks submissions, and passes the valid ones to the replica.
#[derive(Clone)]
pub(crate) struct SubmissionChecker {
    pub(crate) checks: Arc<Checks>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    pub(crate) inbox: WakingSender<InboxItem>,
}

impl SubmissionChecker {
    /// Starts `threads` threads, and returns their queue. They stop when its clones are dropped or
    /// the replica has stopped.
    pub(crate) fn start(&self, threads: usize) -> std::io::Result<SubmissionQueue> {
        let (queue, waiting) = sync_channel(SUBMISSIONS_MAX);
        let waiting = Arc::new(Mutex::new(waiting));
        for number in 0..threads {
            let checker = self.clone();
            let waiting = Arc::clone(&waiting);
            let thread = thread::Builder::new().name(format!("verify-client-{number}"));
            thread.spawn(move || checker.serve(&waiting))?;
        }
        Ok(SubmissionQueue(queue))
    }

    fn serve(&self, waiting: &Mutex<Receiver<Submission>>) {
        while let Some(submissions) = next_submissions(waiting) {
            let groups = self.check(submissions);
            if !groups.is_empty() && self.inbox.enqueue(InboxItem::Groups(groups)).is_err() {
                return;
            }
            self.inbox.help();
        }
    }

    /// Does the work of a verifier thread for a caller that must not wait for the replica.
    pub(super) fn submit_directly(&self, submissions: Vec<Submission>) {
        let groups = self.check(submissions);
        if groups.is_empty() {
            return;
        }

        let Err(TrySendError::Full(item) | TrySendError::Disconnected(item)) =
            self.inbox.try_enqueue(InboxItem::Groups(groups))
        else {
            return self.inbox.help();
        };

        if let InboxItem::Groups(groups) = item {
            for checked in groups {
                let (_, group) = &*checked.group;
                let why = Denied::Busy {
                    retry_after_ms: RETRY_AFTER_MS,
                };
                self.pending_replies
                    .denied(&group.digest, &group.client, why);
            }
        }
    }

    /// Responds to the invalid submissions, and returns the groups of the others.
    fn check(&self, submissions: Vec<Submission>) -> Vec<CheckedGroup> {
        let signed = submissions.iter().map(|submission| &submission.group);
        let verdicts = self.checks.verify_groups(signed);

        let mut groups = Vec::with_capacity(submissions.len());
        for (Submission { promise, reply, .. }, verdict) in submissions.into_iter().zip(verdicts) {
            match verdict {
                Ok(checked) => {
                    if self.pending_replies.wait(&checked.group.1, promise, reply) {
                        groups.push(checked);
                    }
                }
                // The client may have stopped waiting.
                Err(refused) => drop(reply.send(Err(refused))),
            }
        }
        groups
    }
}

/// Waits for a submission, and returns it with any others that are queued. Returns `None` at
/// shutdown. Holding the lock while waiting is harmless, because the other threads would find
/// nothing either.
fn next_submissions(waiting: &Mutex<Receiver<Submission>>) -> Option<Vec<Submission>> {
    let waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
    let first = waiting.recv().ok()?;
    let more = waiting.try_iter().take(SIGNATURES_AT_ONCE - 1);
    Some(std::iter::once(first).chain(more).collect())
}
