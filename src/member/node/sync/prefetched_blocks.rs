//! The `prefetched` thread, which gives the replica the blocks that arrived during a bootstrap.
//!
//! It intercepts the replica's requests for blocks and batches. Frames that we already have go
//! through the same verification as frames from the network, and the remaining requests are
//! forwarded to the peers. The thread stops and frees its memory when the replica has passed these
//! blocks.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::time::Duration;

use consortium_committee::MemberId;
use consortium_net::Net;
use consortium_replica::{Message, PrefetchedBlocks};

use crate::intake::verifier::Checks;
use crate::peers::outbound::send;
use crate::status::SharedStatus;
use crate::threads::messages::{BlockRequest, InboxItem};
use crate::threads::wakeup::WakingSender;

/// How often the thread checks whether the replica has applied all prefetched blocks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The number of frames that are verified together. It is small so that the replica can start
/// early.
const FRAMES_AT_ONCE: usize = 16;

/// The state of the `prefetched` thread.
pub(crate) struct PrefetchedServer {
    pub(crate) deferred: PrefetchedBlocks,
    pub(crate) checks: Arc<Checks>,
    pub(crate) inbox: WakingSender<InboxItem>,
    pub(crate) net: Arc<Net>,
    pub(crate) shared_status: Arc<SharedStatus>,
}

impl PrefetchedServer {
    /// Serves the replica's requests until no prefetched blocks are left or the replica has
    /// stopped. Requests that are still queued at that point are dropped, and the replica sends
    /// them again.
    pub(crate) fn run(mut self, requests: &Receiver<BlockRequest>) {
        let mut bytes = 0;
        while !self.deferred.is_empty() {
            match requests.recv_timeout(LOOK_EVERY) {
                Ok((to, asked)) => match self.serve(&to, asked) {
                    Some(given) => bytes += given,
                    None => return,
                },
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.deferred
                .applied(self.shared_status.tip().header.height);
        }

        tracing::info!(
            bytes,
            "applied the blocks that were fetched with the checkpoint"
        );
    }

    /// Serves one request, and returns the number of bytes found locally, or `None` if the replica
    /// has stopped.
    fn serve(&mut self, to: &[MemberId], asked: Message) -> Option<usize> {
        let (found, rest) = self.deferred.answer(asked);
        if let Some(rest) = rest {
            send(&self.net, to, &rest, rest.to_bytes());
        }

        let bytes = found.iter().map(|(_, frame)| frame.len()).sum();
        for frames in found.chunks(FRAMES_AT_ONCE) {
            let inputs = self.checks.check_frames(frames.iter().cloned());
            if !inputs.is_empty() {
                self.inbox.send(InboxItem::Inputs(inputs)).ok()?;
            }
        }
        Some(bytes)
    }
}

/// Diverts a request for blocks to the `prefetched` thread if possible, and returns whether it did.
/// Sets the sender `prefetched` to `None` once that thread has stopped.
pub(crate) fn takes(
    prefetched: &mut Option<SyncSender<BlockRequest>>,
    to: &[MemberId],
    asked: &Message,
) -> bool {
    let Some(requests) = prefetched else {
        return false;
    };
    if !matches!(asked, Message::Request(_) | Message::Fetch(_)) {
        return false;
    }

    match requests.try_send((to.to_vec(), asked.clone())) {
        Ok(()) => true,
        Err(TrySendError::Full(_)) => false,
        Err(TrySendError::Disconnected(_)) => {
            *prefetched = None;
            false
        }
    }
}
