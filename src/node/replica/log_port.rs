//! Passes groups of records to the log.
//!
//! Normally the log's thread writes and syncs a group. On a quiet ledger, the thread that ran the
//! turn does so itself after the turn (a *direct write*), which saves two wake-ups for each vote.
//! The driver is not locked meanwhile, so the `replica` thread still handles timers.
//!
//! A direct write keeps its thread from reading the network. That delays little, because every
//! message that the member could send in response has to wait for the same sync. Still, after a
//! slow sync the log's thread takes over until a sync is quick again.
//!
//! Invariants:
//! - Groups reach the log in order, because no other group is written during a direct write.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use consortium_host::save_barrier::Group;
use consortium_machine::{Span, Time};
use consortium_replica::log_records;
use consortium_storage::{GroupCommit, LogError};

use crate::messages::ToReplica;
use crate::wakeup::{Syncing, WakingSender};

/// A sync counts as slow if it takes longer than this. Saving two wake-ups then hardly matters.
const QUICK_SYNC_MAX: Span = Span::from_ms(5);

/// The log, and the writes that are in progress.
pub(crate) struct LogPort {
    log: Arc<GroupCommit>,
    to_replica: WakingSender<ToReplica>,
    /// The number of groups that are being written.
    writing: usize,
    /// When the oldest of them started.
    started: Time,
    is_slow: bool,
    is_writing_directly: bool,
    /// The direct write that the current turn has prepared.
    prepared: Option<DirectWrite>,
}

/// A group of records that the thread which takes it must write.
pub(super) struct DirectWrite {
    log: Arc<GroupCommit>,
    to_replica: WakingSender<ToReplica>,
    number: u64,
    records: Vec<(u8, Bytes)>,
}

impl DirectWrite {
    /// Writes and syncs the records, and queues [`ToReplica::Durable`] without waking any thread.
    pub(super) fn run(self) {
        // The driver waits for a result, so it must get one even after a panic.
        let commit = AssertUnwindSafe(|| self.log.commit_on_this_thread(&self.records));
        let positions = catch_unwind(commit).unwrap_or(Err(LogError::Closed));
        // The driver may stop as soon as it has the result, and must then be the log's only owner.
        drop(self.log);
        let durable = ToReplica::Durable(self.number, positions);
        self.to_replica.enqueue(durable).ok(); // fails only if the driver has failed
    }
}

impl LogPort {
    pub(crate) fn new(log: GroupCommit, to_replica: WakingSender<ToReplica>) -> Self {
        Self {
            log: Arc::new(log),
            to_replica,
            writing: 0,
            started: Time(0),
            is_slow: false,
            is_writing_directly: false,
            prepared: None,
        }
    }

    /// Returns whether the log accepts another group.
    pub(super) fn is_ready(&self) -> bool {
        !self.is_writing_directly
    }

    /// Appends a group of records to the log, which responds with [`ToReplica::Durable`]. If
    /// `syncing` allows it, the caller must call [`LogPort::take_direct_write`] after its turn.
    pub(super) fn save(&mut self, now: Time, Group { number, records }: Group, syncing: Syncing) {
        assert!(self.is_ready(), "a group must not overtake a direct write");
        let records = records.into_iter().map(log_records::encode).collect();
        let to_replica = self.to_replica.clone();
        self.writing += 1;
        if self.writing == 1 {
            self.started = now;
        }
        if syncing == Syncing::Allowed && self.writing == 1 && !self.is_slow {
            self.is_writing_directly = true;
            self.prepared = Some(DirectWrite {
                log: Arc::clone(&self.log),
                to_replica,
                number,
                records,
            });
            return;
        }
        self.log.submit(records, move |positions| {
            // The replica may already have stopped. The outputs that wait for this save are then
            // never sent.
            to_replica
                .enqueue(ToReplica::Durable(number, positions))
                .ok();
            to_replica.help(Syncing::Forbidden);
        });
    }

    /// Returns the group that the calling thread has to write.
    pub(super) fn take_direct_write(&mut self) -> Option<DirectWrite> {
        self.prepared.take()
    }

    /// Records that the oldest group has been written.
    pub(super) fn on_written(&mut self, now: Time) {
        self.writing -= 1;
        self.is_writing_directly = false;
        self.is_slow = now - std::mem::replace(&mut self.started, now) > QUICK_SYNC_MAX;
    }

    /// Deletes the log files below this number.
    pub(super) fn prune(&mut self, before: u64) {
        self.log.prune(before, move |pruned| match pruned {
            Ok(0) => {}
            Ok(files) => tracing::info!(files, "deleted old log files"),
            // The log has stopped, so the next save fails too and stops the member.
            Err(error) => tracing::error!(%error, "cannot delete old log files"),
        });
    }
}
