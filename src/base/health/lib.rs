//! Decides whether a job is keeping up, from what it has read back from its destination.
//!
//! A job that declares its own progress looks healthy in every stall that its author did not
//! foresee. Here, each of its tasks records only [`Reading`]s, and counts as stalled unless they
//! show otherwise. `progress` decides that without I/O, and [`Health`] adds the clock.
//!
//! This crate is unstable, and is not part of the public API.
//!
//! Invariants:
//! - Neither an error nor a retry that reaches the same position ends a stall. Tested by
//!   `only_a_confirmed_position_keeps_a_task_healthy`.
//! - One task cannot hide the stall of another. Tested by `each_task_must_show_its_own_progress`.

mod progress;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use self::progress::Progress;

/// A part of a job that can stall by itself. All but the first belong to `apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Brings the source's changes to the destination. Every job begins with this task.
    Copy,
    /// Looks for problems in the schema `ledger`.
    Check,
    /// Sends the requests in the outbox.
    Send,
    /// Finds out whether the erasures among those requests are complete.
    CheckErasures,
    /// Has the age of the oldest request, whichever task it is waiting for.
    Settle,
    /// Downloads forgettable values.
    Fetch,
    /// Deletes old rows.
    Clean,
}

/// A point in a source, such as a sequence number or a position in the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Everything before this point has arrived.
    pub at: u64,
    /// A count that the destination keeps, which also grows during one long transaction.
    pub rows: u64,
}

/// A fact about one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The task must show progress from now on. Repeating this changes nothing.
    Expected,
    /// The task has done all of its work, and is not expected to do more.
    Ended,
    /// The source ends at this point.
    Source(u64),
    /// The destination has confirmed this position, through the task's ordinary connection.
    Confirmed(Position),
    /// The destination has confirmed an item of the task's queue.
    Settled,
    /// The task has read its queue through its ordinary connection, and nothing is due.
    Drained,
    /// The age of the oldest unsettled work, if there is any and it has a time of its own.
    Oldest(Option<Duration>),
    /// An error, which only explains a warning.
    Failed(String),
}

/// How long a job may be stalled or late before it needs the operator.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The longest time without confirmed progress.
    pub stall: Duration,
    /// The greatest age of unsettled work.
    pub lag: Duration,
}

/// The limit that a job has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// See [`Limits::stall`].
    Stalled,
    /// See [`Limits::lag`].
    Late,
}

/// The state of a job, which is that of its worst task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assessment {
    /// The time since the last confirmed progress.
    pub stalled_for: Duration,
    /// The age of the oldest work that may not be done.
    pub lag: Duration,
    /// The time since the end of the source was read, unless it never was.
    pub measured_ago: Option<Duration>,
    /// Whether [`Task::Copy`] has ever reached its destination, even without progress.
    pub has_connected: bool,
    /// Whether [`Task::Copy`] has failed since its last progress.
    pub is_waiting: bool,
    /// The tasks that have shown no progress in this process, so that an earlier stall continues.
    pub unconfirmed_tasks: u64,
    /// The tasks that may still have work from before this process, whose age they cannot know.
    pub resuming_tasks: u64,
    /// Describes the first task that has exceeded a limit.
    pub warning: Option<String>,
}

/// The readings of one job, which its tasks share with the code that reports them.
#[derive(Clone, Debug)]
pub struct Health(Arc<Mutex<Progress>>);

impl From<u64> for Position {
    fn from(at: u64) -> Self {
        Self { at, rows: 0 }
    }
}

impl Limits {
    /// The limits of a member's jobs. A database fails over within the first, and a burst of writes
    /// is usually worked off within the second.
    pub const JOB: Self = Self {
        stall: Duration::from_mins(2),
        lag: Duration::from_mins(5),
    };

    /// Returns the limit that these measurements exceed, if any.
    pub fn judge(self, stalled_for: Duration, lag: Duration) -> Option<Verdict> {
        if stalled_for > self.stall {
            return Some(Verdict::Stalled);
        }
        (lag > self.lag).then_some(Verdict::Late)
    }
}

impl Health {
    /// Begins to expect progress of [`Task::Copy`].
    pub fn new(limits: Limits) -> Self {
        Self(Arc::new(Mutex::new(Progress::new(limits, Instant::now()))))
    }

    /// Records a fact that `task` has just learned.
    pub fn record(&self, task: Task, reading: Reading) {
        self.progress().record(task, reading, Instant::now());
    }

    /// Returns the present state of the job.
    pub fn assess(&self) -> Assessment {
        self.progress().assess(Instant::now())
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
