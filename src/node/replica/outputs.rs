//! Connects the driver's outputs to the network, the log and the other threads.
//!
//! An output that must wait for a log sync arrives here only after that sync.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_host::save_barrier::Group;
use consortium_net::Net;
use consortium_replica::hosted::Job;
use consortium_replica::{Message, log_records};
use consortium_storage::GroupCommit;

use super::membership::Membership;
use crate::intake::verifier::Checks;
use crate::messages::{ApplicationWork, BlockRequest, KeyWork, News, SyncRequest, ToReplica};
use crate::outbound::send;
use crate::sync::prefetched_blocks;
use crate::sync::request_queue::RequestSender;
use crate::sync::sync_server::SyncQueue;
use crate::wakeup::WakingSender;

/// The destinations of the driver's outputs.
pub(crate) struct OutputPorts {
    pub(crate) net: Arc<Net>,
    pub(crate) checks: Arc<Checks>,
    pub(crate) log: GroupCommit,
    pub(crate) to_replica: WakingSender<ToReplica>,
    pub(crate) work: SyncSender<ApplicationWork>,
    pub(crate) jobs: SyncSender<Job>,
    pub(crate) members: RequestSender,
    pub(crate) newcomers: RequestSender,
    pub(crate) news: SyncSender<Vec<News>>,
    pub(crate) keys: SyncSender<KeyWork>,
    pub(crate) membership: Membership,
    /// After a bootstrap, the queue of the thread that holds the prefetched blocks.
    pub(crate) prefetched: Option<SyncSender<BlockRequest>>,
}

impl OutputPorts {
    /// Sends `frame`, which is the encoded `message`.
    pub(super) fn send(&mut self, to: &[MemberId], message: &Message, frame: Bytes) {
        if let Message::Persist(vote) = message {
            self.checks.note_own(vote);
        }
        if !prefetched_blocks::takes(&mut self.prefetched, to, message) {
            send(&self.net, to, message, frame);
        }
    }

    /// Appends a group of records to the log, which responds with [`ToReplica::Durable`].
    pub(super) fn save(&mut self, Group { number, records }: Group) {
        let records = records.into_iter().map(log_records::encode).collect();
        let to_replica = self.to_replica.clone();
        self.log.submit(records, move |positions| {
            // The replica may already have stopped. The outputs that wait for this save are then
            // never sent.
            to_replica.send(ToReplica::Durable(number, positions)).ok();
        });
    }

    /// Deletes the log files below this number.
    pub(super) fn prune(&mut self, before: u64) {
        let to_replica = self.to_replica.clone();
        self.log.prune(before, move |pruned| match pruned {
            Ok(0) => {}
            Ok(files) => tracing::info!(files, "deleted old log files"),
            // The log has stopped, so the next save fails too and stops the member.
            Err(error) => {
                tracing::error!(%error, "cannot delete old log files");
                drop(to_replica);
            }
        });
    }

    /// Passes work to the `executor` thread.
    pub(super) fn execute(&mut self, work: ApplicationWork) {
        // If the thread has stopped, it has reported why, and the member is shutting down.
        self.work.send(work).ok();
    }

    /// Passes a job to the `engine` thread, which returns it in [`ToReplica::Computed`].
    pub(super) fn compute(&mut self, job: Job) {
        self.jobs.send(job).ok(); // see `execute`
    }

    /// Passes a peer's request to a thread that serves it from disk.
    pub(super) fn serve(&mut self, member: MemberId, sync_request: SyncRequest) {
        let request_sender = match sync_request.sync_queue() {
            SyncQueue::Members => &self.members,
            SyncQueue::Newcomers => &self.newcomers,
        };
        request_sender.offer(member, sync_request);
    }

    /// Passes work to the `keys` thread.
    pub(super) fn keys(&mut self, work: KeyWork) {
        self.keys.send(work).ok(); // see `execute`
    }

    /// Passes events and the positions of saved records to the `notifier` thread.
    pub(super) fn notify(&mut self, news: Vec<News>) {
        self.news.send(news).ok(); // see `execute`
    }
}
