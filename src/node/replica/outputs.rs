//! Connects the driver's outputs to the network, the log and the other threads.
//!
//! An output that must wait for a log sync arrives here only after that sync.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_machine::Time;
use consortium_membership::register::Register;
use consortium_net::Net;
use consortium_replica::hosted::Job;
use consortium_replica::{Consortium, Message};
use consortium_storage::GroupCommit;

use super::driver::Ports;
use super::membership::Membership;
use crate::intake::verifier::Checks;
use crate::messages::{ApplicationWork, BlockRequest, KeyWork, News, SyncRequest, ToReplica};
use crate::outbound::{send, send_overlay};
use crate::sync::prefetched_blocks;
use crate::sync::request_queue::RequestSender;
use crate::sync::sync_server::SyncQueue;
use crate::wakeup::WakingSender;

/// The implementation of [`Ports`] for a real member.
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

impl Ports for OutputPorts {
    fn send(&mut self, to: &[MemberId], message: &Message, frame: Bytes) {
        if let Message::Persist(vote) = message {
            self.checks.note_own(vote);
        }
        if !prefetched_blocks::takes(&mut self.prefetched, to, message) {
            send(&self.net, to, message, frame);
        }
    }

    fn send_overlay(&mut self, to: MemberId, message: &Message, may_be_lost: bool) {
        send_overlay(&self.net, to, message, may_be_lost);
    }

    fn shares_overlay(&self, member: &MemberId) -> bool {
        self.net.shares_overlay(&member.0)
    }

    fn save(&mut self, number: u64, records: Vec<(u8, Bytes)>) {
        let to_replica = self.to_replica.clone();
        self.log.submit(records, move |positions| {
            // The replica may already have stopped. The outputs that wait for this save are then
            // never sent.
            to_replica.send(ToReplica::Durable(number, positions)).ok();
        });
    }

    fn prune(&mut self, before: u64) {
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

    fn execute(&mut self, work: ApplicationWork) {
        // If the thread has stopped, it has reported why, and the member is shutting down.
        self.work.send(work).ok();
    }

    fn compute(&mut self, job: Job) {
        self.jobs.send(job).ok(); // see `execute`
    }

    fn serve(&mut self, member: MemberId, sync_request: SyncRequest) {
        let request_sender = match sync_request.sync_queue() {
            SyncQueue::Members => &self.members,
            SyncQueue::Newcomers => &self.newcomers,
        };
        request_sender.offer(member, sync_request);
    }

    fn keys(&mut self, work: KeyWork) {
        self.keys.send(work).ok(); // see `execute`
    }

    fn meet(&mut self, before: &Register, register: &Register) {
        self.membership.meet(before, register);
    }

    fn tend_membership(&mut self, now: Time, replica: &Consortium) -> Vec<MemberId> {
        self.membership.tend(now, replica, &self.members)
    }

    fn is_former(&self, member: &MemberId) -> bool {
        self.membership.mailbox.removed_at(member).is_some()
    }

    fn tell(&mut self, news: Vec<News>) {
        self.news.send(news).ok(); // see `execute`
    }
}
