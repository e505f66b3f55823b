//! Passes groups of records to the log's thread, which writes and syncs them.

use consortium_host::save_barrier::Group;
use consortium_replica::log_records;
use consortium_storage::GroupCommit;

use crate::threads::messages::ToReplica;
use crate::threads::wakeup::WakingSender;

/// The log, and the queue on which it reports its results.
pub(crate) struct LogPort {
    log: GroupCommit,
    to_replica: WakingSender<ToReplica>,
}

impl LogPort {
    pub(crate) fn new(log: GroupCommit, to_replica: WakingSender<ToReplica>) -> Self {
        Self { log, to_replica }
    }

    /// Appends a group of records to the log, which responds with [`ToReplica::Durable`].
    pub(super) fn save(&mut self, Group { number, records }: Group) {
        let records = records.into_iter().map(log_records::encode).collect();
        let to_replica = self.to_replica.clone();
        self.log.submit(records, move |positions| {
            // The replica may already have stopped. The outputs that wait for this save are then
            // never sent.
            to_replica
                .enqueue(ToReplica::Durable(number, positions))
                .ok();
            to_replica.help();
        });
    }

    /// See [`ToReplica::StallLog`].
    #[cfg(test)]
    pub(super) fn stall(&self, until: std::sync::mpsc::Receiver<()>) {
        self.log
            .submit(Vec::new(), move |_| until.recv().unwrap_or_default());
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
