//! The `write-behind` thread, which updates the local database off the critical path.
//!
//! The log already makes every block durable, so the database can lag behind it. This thread
//! buffers updates in a [`TableWriter`], and commits them when the ledger has been idle for a
//! second, after ten seconds, or when the buffer is full. It writes the pages of a commit in small
//! steps (see `pace`), and merges the state's runs between them. If the disk is slower than the
//! load, it takes updates only as fast as it writes, so that its queue slows the senders down.
//!
//! It also coordinates two exchanges with the replica, which owns the log:
//! - **Settling** bounds the work of a restart. When the log moves to a new file, we send
//!   `Command::Settle`. The replica saves its live records (such as votes and locks) again and
//!   responds with [`TableNote::Settled`]. Startup can then skip the earlier files.
//! - **Pruning** frees disk space. The checkpointer sends us [`TableNote::Prune`] and asks the
//!   replica to save its live records again. When [`TableNote::Resaved`] arrives, we delete the old
//!   rows, flush, and only then tell the replica which log files it may delete.

mod pace;

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use consortium_datadir::store::table_writer::{Pruning, TableWriter};
use consortium_replica::Command;
use consortium_storage::TableError;
use rand::TryRng;
use rand::rngs::SysRng;

use self::pace::Pace;
use crate::status::SharedStatus;
use crate::threads::messages::{TABLE_NOTES_MAX, TableNote, ToReplica};
use crate::threads::wakeup::WakingSender;

/// The maximum time for which an update is buffered before it is committed. A longer time writes a
/// frequently changed page less often, but leaves more of the log to replay after a crash.
const COMMIT_AFTER: Duration = Duration::from_secs(10);
/// The buffered updates are committed earlier if no other has arrived for this long.
const IDLE: Duration = Duration::from_secs(1);

/// How long the thread pauses to let updates accumulate. The pause is harmless because no other
/// thread waits for these updates. Waking up for each update would cost more than processing it.
const GATHER: Duration = Duration::from_millis(20);

/// The size of the pages that are written in one step.
const STEP_BYTES: usize = 256 << 10;
/// The size of the pages that may be written between two syncs of the page file. A disk writes them
/// in a few milliseconds, which is the longest that they can delay a sync of the log.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;
/// For each commit, the limits on time and size are multiplied by a random factor from this one up
/// to 1. All members get the same blocks, and would otherwise all commit at the same moment.
const STAGGER_MIN: f64 = 0.7;
/// With more sorted runs than this, merging has fallen behind and continues without pauses.
const UNHURRIED_RUNS_MAX: usize = 32;

/// A commit whose pages are being written.
struct Commit {
    pace: Pace,
    /// The pruning that waits for this commit.
    pruning: Option<Pruning>,
}

/// The state of the `write-behind` thread.
pub(crate) struct WriteBehind {
    table_writer: TableWriter,
    /// The queue for asking the replica to copy needed records out of old log files, and to delete
    /// log files.
    to_replica: WakingSender<ToReplica>,
    /// The checkpointer's request, until the replica has saved its live records again.
    pruning: Option<Pruning>,
    /// The request after that, until a commit begins.
    resaved: Option<Pruning>,
    commit: Option<Commit>,
    /// When the oldest update for the next commit arrived.
    oldest_at: Option<Instant>,
    /// When the ledger counts as idle, unless another update arrives.
    idle_at: Instant,
    /// When the pause after the last step of a merge ends.
    merge_at: Instant,
    /// See [`STAGGER_MIN`].
    stagger: f64,
    /// The replica has been asked to copy the records that it still needs out of the log files
    /// below this number.
    asked: u64,
    /// Whether we are waiting for the replica to copy needed records out of old log files.
    is_asking: bool,
}

impl WriteBehind {
    /// Creates the thread's state around `table_writer`.
    pub(crate) fn new(table_writer: TableWriter, to_replica: WakingSender<ToReplica>) -> Self {
        Self {
            asked: table_writer.settled(),
            table_writer,
            to_replica,
            pruning: None,
            resaved: None,
            commit: None,
            oldest_at: None,
            idle_at: Instant::now(),
            merge_at: Instant::now(),
            stagger: random_stagger(),
            is_asking: false,
        }
    }

    /// Calls [`WriteBehind::run`] and reports the outcome to `shared_status`. A damaged database
    /// restarts the member, which rebuilds it. Any other error stops the member.
    pub(crate) fn serve(self, notes: &Receiver<Vec<TableNote>>, shared_status: &SharedStatus) {
        match self.run(notes) {
            Ok(()) => {}
            Err(TableError::Damaged { .. }) => {
                tracing::warn!("the local database is damaged; restarting to rebuild it");
                shared_status.restart();
            }
            Err(error) => shared_status.fail(error),
        }
    }

    /// Processes updates until all senders have stopped, and then commits once more.
    ///
    /// Fails if a write fails or another thread has found the database damaged. No data is lost in
    /// that case, because the log still has it.
    pub(crate) fn run(mut self, notes: &Receiver<Vec<TableNote>>) -> Result<(), TableError> {
        if let Some(first) = self.table_writer.first_file() {
            // The previous run may have stopped after pruning but before deleting the log files.
            // Make the pruning durable first, so that the database cannot refer to deleted files
            // after a power failure.
            self.table_writer.affirm()?;
            self.to_replica.send(ToReplica::Prune(first)).ok(); // fails only during shutdown
        }

        self.table_writer.limit_unsynced(UNSYNCED_BYTES_MAX);
        loop {
            let is_open = self.receive(notes);
            if let Some(what) = self.table_writer.damage() {
                let place = "tables".into();
                return Err(TableError::Damaged { place, what });
            }

            if !is_open {
                // The member no longer votes, and should stop soon.
                self.table_writer.limit_unsynced(usize::MAX);
                let height = self.table_writer.commit()?;
                return height.map_or(Ok(()), |_| self.table_writer.flush());
            }

            let is_due = |due: Option<Instant>| due.is_some_and(|due| due <= Instant::now());
            if self.commit.is_none() && (is_due(self.commit_due()) || self.is_urgent()) {
                self.begin_commit()?;
            }
            if is_due(self.commit_due()) || self.is_overtaken() {
                self.continue_commit()?;
            }
            if is_due(self.merge_due()) {
                self.merge()?;
            }
        }
    }

    /// Takes updates until some work is due. Returns false if all senders have stopped.
    fn receive(&mut self, notes: &Receiver<Vec<TableNote>>) -> bool {
        match notes.recv_timeout(self.time_to_work()) {
            Ok(first) => {
                let now = Instant::now();
                self.oldest_at.get_or_insert(now);
                self.idle_at = now + IDLE;

                let waiting = notes.try_iter().take(TABLE_NOTES_MAX).flatten();
                for note in first.into_iter().chain(waiting) {
                    self.take(note);
                }

                thread::park_timeout(GATHER.min(self.time_to_work()));
                true
            }
            Err(RecvTimeoutError::Timeout) => true,
            Err(RecvTimeoutError::Disconnected) => false,
        }
    }

    fn time_to_work(&self) -> Duration {
        let due = self.commit_due().into_iter().chain(self.merge_due()).min();
        due.map_or(IDLE, |due| due.saturating_duration_since(Instant::now()))
    }

    /// Returns when the commit in progress must continue, or else when the next one must begin. An
    /// idle ledger has no votes that could be delayed, so its work is due at once.
    fn commit_due(&self) -> Option<Instant> {
        let due = match &self.commit {
            Some(commit) => commit.pace.due(self.table_writer.unwritten_bytes()),
            None => self.oldest_at? + COMMIT_AFTER.mul_f64(self.stagger),
        };
        Some(due.min(self.idle_at))
    }

    fn merge_due(&self) -> Option<Instant> {
        (!self.table_writer.is_tidy()).then(|| self.merge_at.min(self.idle_at))
    }

    /// Returns whether the next commit must begin before its time.
    fn is_urgent(&self) -> bool {
        let is_full = self.table_writer.fullness() >= self.stagger || self.table_writer.is_full();
        is_full || self.resaved.is_some()
    }

    /// See [`Pace::is_overtaken`].
    fn is_overtaken(&self) -> bool {
        let left_bytes = self.table_writer.unwritten_bytes();
        let fullness = self.table_writer.fullness() / self.stagger;
        let is_overtaken = |commit: &Commit| commit.pace.is_overtaken(left_bytes, fullness);
        self.commit.as_ref().is_some_and(is_overtaken)
    }

    fn begin_commit(&mut self) -> Result<(), TableError> {
        self.oldest_at = None;
        // Pruning comes after the commit, because the database must have reached the pruned blocks.
        let pruning = self.resaved.take();

        if self.table_writer.begin_commit()? {
            self.stagger = random_stagger();
            let bytes = self.table_writer.unwritten_bytes();
            let pace = Pace::new(Instant::now(), bytes, self.stagger);
            self.commit = Some(Commit { pace, pruning });
        } else if let Some(pruning) = pruning {
            let first = self.table_writer.prune(&pruning)?;
            self.pruned(pruning, first)?;
        }
        Ok(())
    }

    /// Writes the next pages of the commit in progress, and finishes it after the last ones.
    fn continue_commit(&mut self) -> Result<(), TableError> {
        self.table_writer.write_pages(STEP_BYTES)?;
        while self.table_writer.unwritten_bytes() > 0 && self.is_overtaken() {
            self.table_writer.write_pages(STEP_BYTES)?;
        }

        if self.table_writer.unwritten_bytes() > 0 {
            return Ok(());
        }
        let Some(commit) = self.commit.take() else {
            return Ok(());
        };

        if let Some(height) = self.table_writer.finish_commit()? {
            self.table_writer.flush()?;
            tracing::debug!(%height, "tables committed");
        }
        if let Some(pruning) = commit.pruning {
            let first = self.table_writer.prune_committed(&pruning)?;
            self.pruned(pruning, first)?;
        }
        Ok(())
    }

    /// Performs one step of a merge, and then leaves the disk and the processor to others for as
    /// long as that step took.
    fn merge(&mut self) -> Result<(), TableError> {
        let start = Instant::now();
        self.table_writer.tidy()?;
        if self.table_writer.runs() <= UNHURRIED_RUNS_MAX {
            self.merge_at = Instant::now() + start.elapsed();
        }
        Ok(())
    }

    fn take(&mut self, note: TableNote) {
        match note {
            TableNote::Saved(name, position) => {
                self.table_writer.saved(name, position);
                self.ask(position.file);
            }
            TableNote::Settled(before) => {
                self.table_writer.settle(before);
                // Copying needed records out of old log files may itself start new log files. Those
                // new files must not trigger another round of copying.
                self.asked = self.asked.max(self.table_writer.newest_file());
                self.is_asking = false;
            }
            TableNote::Applied(applied, kept) => self.table_writer.applied(&applied, kept),
            TableNote::Changes(height, changes) => self.table_writer.changed(height, changes),
            TableNote::Prune {
                floor,
                receipts,
                before,
            } => {
                self.pruning = Some(Pruning {
                    floor,
                    receipts,
                    before,
                    held: BTreeSet::new(),
                });
            }
            TableNote::Resaved(before, held) => {
                self.table_writer.settle(before);
                // The replica has copied needed records only out of the log files below `before`,
                // so no later file is deleted even if the request would allow it.
                if let Some(mut pruning) = self.pruning.take() {
                    pruning.before = pruning.before.min(before);
                    pruning.held = held.into_iter().collect();
                    self.resaved = Some(pruning);
                }
            }
        }
    }

    /// If log file number `file` is new, asks the replica to copy its needed records out of earlier
    /// files. At most one such request is outstanding.
    fn ask(&mut self, file: u64) {
        if file > self.asked.max(1) && !self.is_asking {
            self.asked = file;
            self.is_asking = true;
            let settle = ToReplica::Command(Command::Settle(file));
            self.to_replica.send(settle).ok(); // fails only during shutdown
        }
    }

    /// Makes `pruning` durable, and tells the replica that it may delete the log files below
    /// `first`.
    fn pruned(&mut self, pruning: Pruning, first: Option<u64>) -> Result<(), TableError> {
        let Some(first) = first else {
            // The database has not reached the last block to prune. Try again after the next
            // `Resaved`, unless there is a newer request.
            self.pruning.get_or_insert(pruning);
            return Ok(());
        };

        self.table_writer.flush()?;
        let floor = pruning.floor;
        tracing::info!(
            %floor, first,
            "pruned blocks; deleting the old log files that are no longer needed"
        );
        self.to_replica.send(ToReplica::Prune(first)).ok(); // fails only during shutdown
        Ok(())
    }
}

fn random_stagger() -> f64 {
    // Without randomness, commits are only less evenly spread.
    let random = SysRng.try_next_u32().unwrap_or(0);
    1.0 - (1.0 - STAGGER_MIN) * f64::from(random) / f64::from(u32::MAX)
}
