//! Verifies signatures in batches on background threads, while the replay continues.
//!
//! If `JOBS_MAX` batches are queued, the replay waits.

use std::panic;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Scope, ScopedJoinHandle};

use consortium_committee::Height;
use consortium_crypto::{Check, Digest, Verifier};
use consortium_storage::Position;

use super::FAULTS_MAX;

/// The number of signatures that are verified as one batch.
const GROUP: usize = 256;
/// The number of threads.
const THREADS: usize = 2;
/// The maximum number of queued batches.
const JOBS_MAX: usize = 16;

/// The source of some signatures: a batch of transactions, a block or a vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// A logged batch with this digest.
    Batch(Digest, Position),
    /// An inline batch in the block at this height.
    Inline(Height, Position),
    /// A certificate or a vote for this height.
    Votes(Height, Position),
}

impl Subject {
    pub(super) fn position(&self) -> Position {
        let (Self::Batch(_, position) | Self::Inline(_, position) | Self::Votes(_, position)) =
            self;
        *position
    }

    /// Describes the fault if one of the subject's signatures is invalid.
    pub(super) fn fault(&self) -> &'static str {
        match self {
            Self::Batch(..) | Self::Inline(..) => "a client's signature is invalid",
            Self::Votes(..) => "a member's signature is invalid",
        }
    }
}

/// Signatures to verify together. `subjects` says where they come from. Each of its entries is a
/// batch of transactions, a block or a vote, with the number of signatures that it contributed.
#[derive(Default)]
struct Job {
    subjects: Vec<(Subject, usize)>,
    checks: Vec<Check>,
}

/// Collects signatures and passes them to the threads.
pub(super) struct Checker {
    jobs: SyncSender<Job>,
    job: Job,
    count: u64,
}

/// The threads that verify signatures.
pub(super) struct Workers<'scope>(Vec<ScopedJoinHandle<'scope, Vec<Subject>>>);

impl Checker {
    /// Starts the threads.
    pub(super) fn start<'scope>(scope: &'scope Scope<'scope, '_>) -> (Self, Workers<'scope>) {
        let (jobs, queue) = sync_channel(JOBS_MAX);
        let queue = Arc::new(Mutex::new(queue));
        let worker = |_| {
            let queue = Arc::clone(&queue);
            scope.spawn(move || work(&queue))
        };
        let workers = Workers((0..THREADS).map(worker).collect());

        let checker = Self {
            jobs,
            job: Job::default(),
            count: 0,
        };
        (checker, workers)
    }

    /// Queues the signatures of one batch, block, certificate or vote.
    pub(super) fn add(&mut self, subject: Subject, checks: Vec<Check>) {
        self.count += checks.len() as u64;
        self.job.subjects.push((subject, checks.len()));
        self.job.checks.extend(checks);

        if self.job.checks.len() >= GROUP {
            self.send();
        }
    }

    /// Passes the remaining signatures to the threads, and returns the total number of signatures.
    pub(super) fn finish(mut self) -> u64 {
        self.send();
        self.count
    }

    fn send(&mut self) {
        // This fails only if the threads have panicked, which `Workers::join` reports.
        self.jobs.send(std::mem::take(&mut self.job)).ok();
    }
}

impl Workers<'_> {
    /// Waits for the threads, and returns the subjects with invalid signatures, at most
    /// [`FAULTS_MAX`] per thread.
    pub(super) fn join(self) -> Vec<Subject> {
        let join = |worker: ScopedJoinHandle<'_, Vec<Subject>>| {
            worker
                .join()
                .unwrap_or_else(|panic| panic::resume_unwind(panic))
        };
        self.0.into_iter().flat_map(join).collect()
    }
}

fn work(queue: &Mutex<Receiver<Job>>) -> Vec<Subject> {
    let verifier = Verifier::ed25519();
    let mut wrong = Vec::new();
    while let Some(job) = next(queue) {
        if verifier.all_valid(&job.checks) {
            continue;
        }

        // At least one signature is invalid, so verify each subject separately to find out which.
        let mut rest = &job.checks[..];
        for (subject, count) in job.subjects {
            let (own, others) = rest.split_at(count);
            rest = others;
            if wrong.len() < FAULTS_MAX && !verifier.all_valid(own) {
                wrong.push(subject);
            }
        }
    }
    wrong
}

/// Returns the next set of signatures to verify, or `None` if no more will come.
fn next(queue: &Mutex<Receiver<Job>>) -> Option<Job> {
    let queue = queue.lock().unwrap_or_else(PoisonError::into_inner);
    queue.recv().ok()
}
