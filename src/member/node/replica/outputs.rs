//! Connects the driver's outputs to the network, the log and the other threads.
//!
//! An output that must wait for a log sync arrives here only after that sync.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_net::{Lane, Net};
use consortium_replica::Message;
use consortium_replica::hosted::Job;

use super::log_port::LogPort;
use super::membership::Membership;
use super::notifier_port::NotifierPort;
use crate::clock::trusted_time::TrustedTime;
use crate::intake::pending_replies::PendingReplies;
use crate::intake::verifier::Checks;
use crate::peers::outbound::{lane, send};
use crate::sync::prefetched_blocks;
use crate::sync::request_queue::RequestSender;
use crate::threads::messages::{ApplicationWork, BlockRequest, KeyWork, SyncRequest};

/// A message for at most this many members is written to their sockets during the turn. More writes
/// would hold up the next input, so they are left to the network's threads.
const DIRECT_RECIPIENTS_MAX: usize = 16;
/// Under load, only frames up to this size, such as votes, are written during the turn. Longer ones
/// are encrypted by the network's threads, in parallel with the replica.
const DIRECT_BYTES_MAX: usize = 2048;

/// The destinations of the driver's outputs.
pub(crate) struct OutputPorts {
    pub(crate) net: Arc<Net>,
    pub(crate) checks: Arc<Checks>,
    pub(crate) log: LogPort,
    pub(crate) work: SyncSender<ApplicationWork>,
    pub(crate) jobs: SyncSender<Job>,
    pub(crate) members: RequestSender,
    pub(crate) newcomers: RequestSender,
    pub(crate) notifier: NotifierPort,
    pub(crate) keys: SyncSender<KeyWork>,
    pub(crate) membership: Membership,
    pub(crate) trusted_time: TrustedTime,
    /// After a bootstrap, the queue of the thread that holds the prefetched blocks.
    pub(crate) prefetched: Option<SyncSender<BlockRequest>>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    /// The connections with messages that [`OutputPorts::flush`] has yet to write.
    pub(crate) unflushed: Vec<(MemberId, Lane)>,
    /// Whether the ledger was quiet at the end of the last turn.
    pub(crate) is_quiet: bool,
}

impl OutputPorts {
    /// Sends `frame`, which is the encoded `message`. Call [`OutputPorts::flush`] afterwards.
    pub(super) fn send(&mut self, to: &[MemberId], message: &Message, frame: Bytes) {
        if let Message::Persist(vote) = message {
            self.checks.note_own(vote);
        }

        if prefetched_blocks::takes(&mut self.prefetched, to, message) {
            return;
        }
        let is_cheap = self.is_quiet || frame.len() <= DIRECT_BYTES_MAX;
        if !is_cheap || to.len() > DIRECT_RECIPIENTS_MAX {
            return send(&self.net, to, message, frame);
        }

        let lane = lane(message);
        for member in to {
            self.net.enqueue(member.0, lane, frame.clone());
            if !self.unflushed.contains(&(*member, lane)) {
                self.unflushed.push((*member, lane));
            }
        }
    }

    /// Writes the messages that [`OutputPorts::send`] has only queued.
    pub(super) fn flush(&mut self) {
        for (member, lane) in self.unflushed.drain(..) {
            self.net.flush(member.0, lane);
        }
    }

    /// Passes work to the `executor` thread.
    pub(super) fn execute(&mut self, work: ApplicationWork) {
        // If the thread has stopped, it has reported why, and the member is shutting down.
        self.work.send(work).ok();
    }

    /// Passes a job to the `engine` thread, which returns it in `ToReplica::Computed`.
    pub(super) fn compute(&mut self, job: Job) {
        self.jobs.send(job).ok(); // see `execute`
    }

    /// Passes a peer's request to a thread that serves it from disk.
    pub(super) fn serve(&mut self, member: MemberId, sync_request: SyncRequest) {
        if sync_request.is_from_newcomer() {
            self.newcomers.offer(member, sync_request);
        } else {
            self.members.offer(member, sync_request);
        }
    }

    /// Passes work to the `keys` thread.
    pub(super) fn keys(&mut self, work: KeyWork) {
        self.keys.send(work).ok(); // see `execute`
    }
}
