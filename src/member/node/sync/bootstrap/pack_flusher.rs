//! Syncs the files that hold snapshot segments (packs) in the background while more segments are
//! being stored.
//!
//! This only shortens the final sync. Nothing is considered durable because of it.

use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{Scope, ScopedJoinHandle};

use consortium_storage::{PackError, Packs};

/// The number of bytes that are stored between two background syncs.
const SYNC_BYTES: u64 = 32 << 20;

/// The handle of the thread that syncs the packs.
pub(crate) struct PackFlusher<'scope> {
    /// The number of bytes stored since the last sync was requested.
    bytes: u64,
    /// The sync requests. One pending request is enough, because a sync covers all earlier writes.
    requests: SyncSender<()>,
    thread: ScopedJoinHandle<'scope, Result<(), PackError>>,
}

impl<'scope> PackFlusher<'scope> {
    /// Starts the thread in `scope`.
    pub(crate) fn start<'env>(
        scope: &'scope Scope<'scope, 'env>,
        packs: &'env Packs,
    ) -> PackFlusher<'scope> {
        let (requests, received) = sync_channel(1);
        let thread = scope.spawn(move || run(packs, &received));
        PackFlusher {
            bytes: 0,
            requests,
            thread,
        }
    }

    /// Records that `bytes` more were stored, and requests a sync if one is due. Returns false if
    /// it finds that the thread has failed.
    pub(crate) fn stored(&mut self, bytes: u64) -> bool {
        self.bytes += bytes;
        if self.bytes < SYNC_BYTES {
            return true;
        }

        self.bytes = 0;
        !matches!(
            self.requests.try_send(()),
            Err(TrySendError::Disconnected(()))
        )
    }

    /// Waits for the thread to finish, and returns its error if it failed.
    pub(crate) fn settle(self) -> Result<(), PackError> {
        drop(self.requests);
        let ended = self.thread.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

fn run(packs: &Packs, requests: &Receiver<()>) -> Result<(), PackError> {
    while requests.recv().is_ok() {
        packs.sync_aside()?;
    }
    Ok(())
}
