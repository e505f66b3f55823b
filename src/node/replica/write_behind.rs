//! The `write-behind` thread, which updates the local database off the critical path.
//!
//! The log already makes every block durable, so the database can lag behind it. This thread
//! buffers updates in a [`TableWriter`], and commits them when the ledger has been idle for a
//! second, after ten seconds, or when the buffer is full. Between commits, it merges the state's
//! runs in small steps, so that a commit never waits long.
//!
//! It also coordinates two exchanges with the replica, which owns the log:
//! - **Settling** bounds the work of a restart. When the log moves to a new file, we send
//!   `Command::Settle`. The replica saves its live records (such as votes and locks) again and
//!   responds with [`TableNote::Settled`]. Startup can then skip the earlier files.
//! - **Pruning** frees disk space. The checkpointer sends us [`TableNote::Prune`] and asks the
//!   replica to save its live records again. When [`TableNote::Resaved`] arrives, we delete the old
//!   rows, flush, and only then tell the replica which log files it may delete.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use consortium_crypto::Digest;
use consortium_replica::Command;
use consortium_storage::TableError;

use crate::messages::{TABLE_NOTES_MAX, TableNote, ToReplica};
use crate::status::SharedStatus;
use crate::store::table_writer::{Pruning, TableWriter};
use crate::wakeup::WakingSender;

/// The maximum time for which an update is buffered before it is committed. A longer time writes a
/// frequently changed page less often, but leaves more of the log to replay after a crash.
const COMMIT_AFTER: Duration = Duration::from_secs(10);
/// The buffered updates are committed earlier if no other has arrived for this long.
const IDLE: Duration = Duration::from_secs(1);

/// How long the thread pauses to let updates accumulate. The pause is harmless because no other
/// thread waits for these updates. Waking up for each update would cost more than processing it.
const GATHER: Duration = Duration::from_millis(20);

/// The state of the `write-behind` thread.
pub(crate) struct WriteBehind {
    table_writer: TableWriter,
    /// The queue for asking the replica to copy needed records out of old log files, and to delete
    /// log files.
    to_replica: WakingSender<ToReplica>,
    pruning: Option<Pruning>,
    resaved: Option<(u64, Vec<Digest>)>,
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
        // When the oldest buffered update arrived, and when the buffer must be committed.
        let (mut since, mut due) = (None, None::<Instant>);
        loop {
            let wait = match (self.table_writer.is_tidy(), due) {
                (false, _) => Duration::ZERO,
                (true, None) => IDLE,
                (true, Some(due)) => due.saturating_duration_since(Instant::now()),
            };
            let is_open = match notes.recv_timeout(wait) {
                Ok(more) => {
                    let now = Instant::now();
                    due = Some((*since.get_or_insert(now) + COMMIT_AFTER).min(now + IDLE));
                    more.into_iter().for_each(|note| self.take(note));
                    let waiting = notes.try_iter().take(TABLE_NOTES_MAX).flatten();
                    waiting.for_each(|note| self.take(note));
                    thread::park_timeout(GATHER);
                    true
                }
                Err(RecvTimeoutError::Timeout) => true,
                Err(RecvTimeoutError::Disconnected) => false,
            };
            if let Some(what) = self.table_writer.damage() {
                let place = "tables".into();
                return Err(TableError::Damaged { place, what });
            }
            let is_late = due.is_some_and(|due| Instant::now() >= due);
            if !is_open || is_late || self.table_writer.is_full() {
                if let Some(height) = self.table_writer.commit()? {
                    self.table_writer.flush()?;
                    tracing::debug!(%height, "tables committed");
                }
                (since, due) = (None, None);
            }
            if let Some((before, held)) = self.resaved.take().filter(|_| is_open) {
                self.prune(before, held)?;
            }
            if !is_open {
                return Ok(());
            }
            if !self.table_writer.is_tidy() {
                self.table_writer.tidy()?;
            }
        }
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
                self.resaved = Some((before, held));
            }
        }
    }

    /// If log file number `file` is new, asks the replica to copy its needed records out of earlier
    /// files. At most one such request is outstanding.
    fn ask(&mut self, file: u64) {
        if file > self.asked.max(1) && !self.is_asking {
            (self.asked, self.is_asking) = (file, true);
            let settle = ToReplica::Command(Command::Settle(file));
            self.to_replica.send(settle).ok(); // fails only during shutdown
        }
    }

    /// Carries out the pending request to prune, and tells the replica which log files it may
    /// delete.
    ///
    /// The replica has copied needed records only out of the log files numbered below `before`, so
    /// no later file is deleted even if the request would allow it.
    fn prune(&mut self, before: u64, held: Vec<Digest>) -> Result<(), TableError> {
        let Some(mut pruning) = self.pruning.take() else {
            return Ok(());
        };
        // Commit first, because the database must have reached the blocks that are pruned.
        if self.table_writer.commit()?.is_some() {
            self.table_writer.flush()?;
        }
        pruning.before = pruning.before.min(before);
        pruning.held = held.into_iter().collect();
        match self.table_writer.prune(&pruning)? {
            Some(first) => {
                self.table_writer.flush()?;
                let floor = pruning.floor;
                tracing::info!(
                    %floor, first,
                    "pruned blocks; deleting the old log files that are no longer needed"
                );
                self.to_replica.send(ToReplica::Prune(first)).ok(); // fails only during shutdown
            }
            // The database has not reached the last block to prune. Try again after the next
            // `Resaved`.
            None => self.pruning = Some(pruning),
        }
        Ok(())
    }
}
