//! Group commit for the log (Gawlick and Kinkade, 1985).
//!
//! A sync is far more expensive than a write. One thread therefore appends all batches that other
//! threads have queued, and makes them durable with a single sync. A thread that would only wait
//! for that sync can do the work itself ([`CommitHelper`]), which saves waking the commit thread.
//!
//! Invariants:
//! - Each accepted batch is completed exactly once, in submission order. Tested by
//!   `group_commit_answers_every_batch_once_in_order_and_only_when_durable`.
//! - A batch is reported as successful only after the sync that covers it. Tested by
//!   `group_commit_answers_every_batch_once_in_order_and_only_when_durable`. Asserted in `finish`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle, Thread};

use bytes::Bytes;

use super::error::{LogError, failed};
use super::log::{Log, LogCounts, Position};
use super::medium::{Directory, Medium};
use super::reader::LogReader;
use super::spare_files::{Fill, Pool};

/// Limits for the queue and for the size of one group of batches that share a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupOptions {
    /// The capacity of the queue, in batches. When it is full, `submit` blocks.
    pub waiting_max: usize,
    /// The log is synced once the unsynced batches have this many payload bytes, even if more
    /// batches are queued. This bounds the latency of the first batch.
    pub group_bytes_max: usize,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            waiting_max: 1024,
            group_bytes_max: 8 << 20,
        }
    }
}

type Answer = Result<Vec<Position>, LogError>;
type Done<T> = Box<dyn FnOnce(Result<T, LogError>) + Send>;

enum Job {
    Batch(Vec<(u8, Bytes)>, Done<Vec<Position>>),
    Prune(u64, Done<usize>),
    BeginFile(Done<u64>),
}

/// A handle to a thread that owns a log. Dropping it completes all submitted work and then stops
/// the thread.
pub struct GroupCommit<M: Medium = Directory> {
    jobs: Option<SyncSender<Job>>,
    helper: CommitHelper<M>,
    reader: LogReader<M>,
    counts: Arc<LogCounts>,
    threads: Vec<JoinHandle<()>>,
}

impl<M: Medium> GroupCommit<M> {
    /// Starts the commit thread and a second thread that prepares spare files.
    ///
    /// # Errors
    ///
    /// Returns [`LogError::Io`] if a thread cannot be spawned.
    pub fn start(log: Log<M>, options: GroupOptions) -> Result<Self, LogError> {
        let waiting_max = options.waiting_max.max(1);
        let (jobs, received) = sync_channel(waiting_max);

        // A channel of capacity 1 is enough. Each time the preallocation thread wakes up, it
        // prepares all the spare log files that are missing.
        let (wake_up, wake_ups) = sync_channel(1);
        let reader = log.reader();
        let pool = log.pool();
        let counts = log.counts();
        let spare = spawn("log-spare", move || prepare_spares(&pool, &wake_ups))?;
        wake_up
            .try_send(())
            .expect("a new channel must have room for one wake-up message");

        let writer = Writer {
            log,
            options,
            jobs: received,
            wake_up,
        };
        let shared = Arc::new(Shared {
            writer: Mutex::new(Some(writer)),
            queued: AtomicUsize::new(0),
            has_helper: AtomicBool::new(false),
        });
        let committer = Committer(Arc::clone(&shared));
        let commit = spawn("log-commit", move || committer.run())?;

        Ok(Self {
            jobs: Some(jobs),
            helper: CommitHelper {
                shared,
                committer: commit.thread().clone(),
            },
            reader,
            counts,
            threads: vec![commit, spare],
        })
    }

    /// Queues `batch`, blocking while the queue is full. Once the batch is durable, the callback
    /// `done` is called with the position of each record. No other batch is written while `done`
    /// runs, so it must be quick. It may submit another batch only if the queue cannot be full.
    ///
    /// If `done` receives [`LogError::TooLarge`] or [`LogError::Full`], the log remains usable, but
    /// a prefix of the batch may have been written. Any other error means that the log has stopped.
    pub fn submit(
        &self,
        batch: Vec<(u8, Bytes)>,
        done: impl FnOnce(Result<Vec<Position>, LogError>) + Send + 'static,
    ) {
        self.enqueue(Job::Batch(batch, Box::new(done)));
    }

    /// Appends `batch` and blocks until it is durable.
    pub fn commit(&self, batch: Vec<(u8, Bytes)>) -> Result<Vec<Position>, LogError> {
        let (answer, answered) = sync_channel(1);
        self.submit(batch, move |result| {
            answer.send(result).ok(); // The receiver below waits for this result.
        });

        answered.recv().unwrap_or(Err(LogError::Closed))
    }

    /// Prunes the files numbered below `before`, after all work submitted so far. The callback
    /// `done` receives the number of pruned files.
    pub fn prune(&self, before: u64, done: impl FnOnce(Result<usize, LogError>) + Send + 'static) {
        self.enqueue(Job::Prune(before, Box::new(done)));
    }

    /// Begins a new file after all work submitted so far, so that all of that can be pruned. The
    /// callback `done` receives the number of the new file.
    pub fn begin_file(&self, done: impl FnOnce(Result<u64, LogError>) + Send + 'static) {
        self.enqueue(Job::BeginFile(Box::new(done)));
    }

    /// Returns a reader that any thread can use.
    pub fn reader(&self) -> LogReader<M> {
        self.reader.clone()
    }

    /// Returns the log's activity counters.
    pub fn counts(&self) -> Arc<LogCounts> {
        Arc::clone(&self.counts)
    }

    /// Returns a handle with which one other thread can write in the commit thread's place.
    pub fn helper(&self) -> CommitHelper<M> {
        CommitHelper {
            shared: Arc::clone(&self.helper.shared),
            committer: self.helper.committer.clone(),
        }
    }

    fn enqueue(&self, job: Job) {
        let jobs = self.jobs.as_ref();
        let jobs = jobs.expect("the job queue must exist until the handle is dropped");
        let shared = &self.helper.shared;

        shared.queued.fetch_add(1, Ordering::SeqCst);
        if let Err(refused) = jobs.send(job) {
            return refused.0.refuse(&LogError::Closed);
        }

        // A helper clears this flag before it reads `queued`, so one of us wakes the thread.
        if !shared.has_helper.load(Ordering::SeqCst) {
            self.helper.committer.unpark();
        }
    }
}

impl<M: Medium> Drop for GroupCommit<M> {
    fn drop(&mut self) {
        drop(self.jobs.take());
        self.helper.committer.unpark();
        for thread in self.threads.drain(..) {
            // A panic in the thread has already been reported, and `drop` must not panic again.
            thread.join().ok();
        }
    }
}

impl Job {
    fn refuse(self, error: &LogError) {
        match self {
            Job::Batch(_, done) => done(Err(error.clone())),
            Job::Prune(_, done) => done(Err(error.clone())),
            Job::BeginFile(done) => done(Err(error.clone())),
        }
    }
}

/// Lets a thread that has nothing to do until the log is synced write and sync it.
pub struct CommitHelper<M: Medium = Directory> {
    shared: Arc<Shared<M>>,
    committer: Thread,
}

impl<M: Medium> CommitHelper<M> {
    /// Calls `submit`, and then writes and syncs the queued batches on this thread, unless the log
    /// is busy. The commit thread is not woken while `submit` runs, so `submit` must be quick and
    /// must not fill the queue.
    pub fn commit_after(&self, submit: impl FnOnce()) {
        let shared = &self.shared;
        shared.has_helper.store(true, Ordering::SeqCst);
        submit();
        shared.has_helper.store(false, Ordering::SeqCst);

        if let Ok(mut writer) = shared.writer.try_lock()
            && let Some(writer) = writer.as_mut()
        {
            // An empty queue needs nothing, and the commit thread deals with a closed one.
            writer.write_group(&shared.queued).ok();
        }

        if shared.queued.load(Ordering::SeqCst) > 0 {
            self.committer.unpark();
        }
    }
}

/// The state that the handle, the commit thread and a helper share.
struct Shared<M: Medium> {
    /// `None` once the commit thread has stopped.
    writer: Mutex<Option<Writer<M>>>,
    /// The number of jobs that no writer has taken yet.
    queued: AtomicUsize,
    /// Whether a helper is about to look at the queue.
    has_helper: AtomicBool,
}

/// The commit thread. Dropping it closes the log and the queue, even after a panic.
struct Committer<M: Medium>(Arc<Shared<M>>);

impl<M: Medium> Committer<M> {
    fn run(self) {
        while let Ok(mut locked) = self.0.writer.lock()
            && let Some(writer) = locked.as_mut()
        {
            let written = writer.write_group(&self.0.queued);
            drop(locked);

            match written {
                Ok(()) => {}
                Err(TryRecvError::Empty) => thread::park(),
                Err(TryRecvError::Disconnected) => return,
            }
        }
    }
}

impl<M: Medium> Drop for Committer<M> {
    fn drop(&mut self) {
        let locked = self.0.writer.lock();
        let writer = locked.unwrap_or_else(PoisonError::into_inner).take();

        // Closing the log waits for the preallocation thread, so that thread must stop pausing.
        if let Some(writer) = writer {
            writer.log.pool.hurry();
        }
    }
}

struct Writer<M: Medium> {
    log: Log<M>,
    options: GroupOptions,
    jobs: Receiver<Job>,
    wake_up: SyncSender<()>,
}

impl<M: Medium> Writer<M> {
    /// Writes and syncs one group of queued batches. Fails if there is no job.
    fn write_group(&mut self, queued: &AtomicUsize) -> Result<(), TryRecvError> {
        let mut next = Some(self.jobs.try_recv()?);
        let mut group = Vec::new();
        let mut bytes = 0;
        let mut prune = None;
        let mut begin_file = None;
        let file = self.log.end().file;

        while let Some(job) = next.take() {
            queued.fetch_sub(1, Ordering::SeqCst);
            match job {
                Job::Batch(batch, done) => {
                    bytes += batch
                        .iter()
                        .map(|(_, payload)| payload.len())
                        .sum::<usize>();
                    group.push((self.append(&batch), done));
                }
                Job::Prune(before, done) => {
                    prune = Some((before, done));
                    break;
                }
                Job::BeginFile(done) => {
                    begin_file = Some(done);
                    break;
                }
            }

            let is_full = bytes >= self.options.group_bytes_max
                || group.len() >= self.options.waiting_max.max(1);
            if !is_full {
                next = self.jobs.try_recv().ok();
            }
        }

        // One sync covers the whole group.
        self.finish(group);
        if let Some(done) = begin_file {
            done(self.log.begin_file());
        }

        let active = &self.log.active;
        self.log.pool.keep_ahead_of(active.end, active.capacity);

        let pruned = prune.is_some();
        if let Some((before, done)) = prune {
            done(self.log.prune(before));
        }

        if pruned || self.log.end().file != file {
            // If the preallocation thread already has a wake-up pending, a second one is not
            // needed.
            self.wake_up.try_send(()).ok();
        }
        Ok(())
    }

    fn append(&mut self, batch: &[(u8, Bytes)]) -> Answer {
        batch
            .iter()
            .map(|(kind, payload)| self.log.append(*kind, payload))
            .collect()
    }

    fn finish(&mut self, group: Vec<(Answer, Done<Vec<Position>>)>) {
        if group.is_empty() {
            return;
        }

        let synced = self.log.sync();
        if synced.is_ok() {
            let active = &self.log.active;
            assert_eq!(active.durable, active.end, "a sync must cover the group");
        }

        for (appended, done) in group {
            // A sync error takes precedence over an append error, because after a failed sync none
            // of these records is known to be durable.
            done(synced.clone().and(appended));
        }
    }
}

fn prepare_spares<M: Medium>(pool: &Pool<M>, wake_ups: &Receiver<()>) {
    while wake_ups.recv().is_ok() {
        // Ignore a failure to prepare a spare file. The log writer tries again when it needs a new
        // file, and reports any error to its callers.
        while matches!(pool.prepare_with(Fill::Paced), Ok(true)) {}
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, LogError> {
    thread::Builder::new()
        .name(name.into())
        .spawn(work)
        .map_err(failed(name, "start a thread"))
}
