//! The `notifier` thread, which distributes the replica's events to the rest of the member.
//!
//! It updates the index and the shared status, responds to waiting clients, and passes notes to the
//! `write-behind` thread. This keeps that work off the replica's thread. The replica blocks if the
//! notifier's queue is full, and the notifier blocks only on the `write-behind` queue.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};

use consortium_committee::Height;
use consortium_crypto::threshold;
use consortium_datadir::error::{self, NodeError, ReplayError};
use consortium_datadir::store::index::{Index, kept};
use consortium_host::anchor::Anchor;
use consortium_host::snapshots::{CheckpointWatch, Retention};
use consortium_replica::{Applied, Event};

use super::driver::offer;
use crate::intake::pending_replies::PendingReplies;
use crate::status::SharedStatus;
use crate::sync::state_sync;
use crate::threads::messages::{CheckpointWork, KeyWork, News, TableNote};

/// The state of the `notifier` thread.
pub(crate) struct Notifier {
    pub(crate) index: Arc<Index>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) notes: SyncSender<Vec<TableNote>>,
    pub(crate) keys: SyncSender<KeyWork>,
    pub(crate) checkpointer: SyncSender<CheckpointWork>,
    pub(crate) is_woken: Arc<AtomicBool>,
    /// Selects the certificates that must be reported to the `checkpointer` thread.
    pub(crate) checkpoint_watch: CheckpointWatch,
    /// The data directory.
    pub(crate) data: PathBuf,
    pub(crate) anchor: Anchor,
    pub(crate) retention: Retention,
}

impl Notifier {
    /// Processes the replica's events until it has stopped.
    pub(crate) fn run(mut self, news: &Receiver<Vec<News>>) {
        let mut checked = self.shared_status.tip().header.height;

        // At startup, give the newest certificate to the code that responds to waiting clients. It
        // covers the transactions from before the restart. Without it, a client that resubmits such
        // a transaction to an idle ledger would wait forever for a certificate.
        if let Some(newest) = self.shared_status.newest_certified() {
            self.pending_replies.certified(&newest.certificate);
        }

        while let Ok(first) = news.recv() {
            let mut notes = Vec::new();
            for one in first {
                match one {
                    News::Saved(name, position) => {
                        self.index.saved(name, position);
                        notes.push(TableNote::Saved(name, position));
                    }
                    News::Event(event) => self.announce(event, &mut notes),
                    News::Recalled(group, answers) => {
                        self.pending_replies.recalled(&group, &answers)
                    }
                }
            }

            self.check_key_generation(&mut checked);
            if !notes.is_empty() && self.notes.send(notes).is_err() {
                break;
            }
        }

        self.pending_replies.end();
    }

    /// Restarts the member, and arranges for the next start to fetch a checkpoint.
    fn restart_for_state_sync(&self) {
        let local = self.shared_status.newest_certified();
        let local = local.map_or(Height(0), |held| held.header.height);
        match state_sync::want(&self.data, local) {
            Ok(()) => self.shared_status.restart(),
            Err(error) => self.shared_status.fail(error),
        }
    }

    /// Stops the member if our block differs from the one that a quorum signed for that height
    /// during our bootstrap.
    fn compare_with_anchor(&mut self, applied: &Applied) {
        match self
            .anchor
            .on_block(applied.block.header.height, applied.digest)
        {
            Ok(true) => state_sync::forget_anchor(&self.data),
            Ok(false) => {}
            Err(error) => self.shared_status.fail(error),
        }
    }

    /// Checks whether we must contribute to generating a threshold key. `checked` is the height at
    /// the last check, and nothing is done unless a newer block has been applied.
    fn check_key_generation(&mut self, checked: &mut Height) {
        let (height, register) = self.shared_status.register();
        if height <= *checked {
            return;
        }
        *checked = height;

        if !threshold::IS_BUILT && register.needs_threshold() {
            self.shared_status.fail(error::UNFIT);
        }

        // Queue at most one `Generate` request, to leave room in the `keys` thread's queue for
        // urgent work.
        let is_wanted = register.is_generating(height.next());
        if is_wanted
            && !self.is_woken.swap(true, Ordering::AcqRel)
            && self.keys.try_send(KeyWork::Generate).is_err()
        {
            self.is_woken.store(false, Ordering::Release);
        }
    }

    fn announce(&mut self, event: Event, notes: &mut Vec<TableNote>) {
        match event {
            Event::Submitted(digest, client, Err(why)) => {
                self.pending_replies.denied(&digest, &client, why)
            }
            Event::Submitted(.., Ok(())) => {}
            Event::Ordered(height, names) => self.pending_replies.ordered(height, &names),
            Event::Applied(applied) => {
                self.compare_with_anchor(&applied);
                self.checkpoint_watch.on_applied(&applied);

                let kept = Arc::new(kept(&applied));
                self.index.applied(&applied, Arc::clone(&kept));

                let register = applied.register.as_ref();
                self.shared_status
                    .applied(&applied.block.header, applied.digest, register);
                self.pending_replies.applied(&applied);
                notes.push(TableNote::Applied(Arc::from(applied), kept));
            }
            Event::Certified(certificate) => {
                self.index.certified(&certificate);
                self.shared_status.certified(&certificate);
                self.pending_replies.certified(&certificate);

                let height = certificate.ballot.height;
                if self.checkpoint_watch.on_certified(height)
                    && self
                        .checkpointer
                        .try_send(CheckpointWork::Certified)
                        .is_err()
                {
                    self.checkpoint_watch.retry(height); // Its queue is full.
                }
            }
            Event::Changed(change) => self.shared_status.changed(&change),
            // The driver sends these to other threads.
            Event::Execute(_) | Event::Serve(..) | Event::Snapshot(_) => {}
            Event::Anchored(..) => {}
            Event::TooFar => {
                tracing::warn!(
                    "the other members have pruned the blocks that we need; fetching a checkpoint"
                );
                self.restart_for_state_sync();
            }
            Event::Shorter if !self.anchor.allows_skipping(self.retention) => {}
            Event::Shorter => {
                tracing::info!(
                    "fetching a checkpoint, because it is smaller than the missing blocks"
                );
                self.restart_for_state_sync();
            }
            Event::Resaved(before, held) => {
                notes.push(TableNote::Resaved(before, held));
                offer(&self.checkpointer, CheckpointWork::Resaved);
            }
            Event::Settled(before) => notes.push(TableNote::Settled(before)),
            Event::MakeKey(_) | Event::View(_) => {}
        }
    }
}

/// Returns the block that a quorum signed during our bootstrap (the anchor), if our chain has not
/// reached it yet.
///
/// If our chain reached that height before the restart, our block is compared with the anchor now,
/// before any vote is sent. Fails with [`NodeError::Snapshot`] if it differs.
pub(crate) fn awaited(data: &Path, index: &Index) -> Result<Anchor, NodeError> {
    let mut anchor = Anchor::new(state_sync::anchor(data)?);
    if let Some(height) = anchor.height()
        && let Some(block) = index.block_at(height).map_err(ReplayError::from)?
    {
        let compared = anchor.on_block(height, block.header.digest());
        compared.map_err(|error| NodeError::Snapshot {
            reason: error.to_string(),
        })?;
        state_sync::forget_anchor(data);
    }
    Ok(anchor)
}
