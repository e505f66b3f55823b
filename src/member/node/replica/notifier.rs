//! The notifier, which distributes the replica's events to the rest of the member.
//!
//! It updates the index and the shared status, responds to waiting clients, and passes notes to the
//! `write-behind` thread. `notifier_port` decides whether it runs on its own thread. The replica
//! blocks if that thread's queue is full, and that thread blocks only on the `write-behind` queue.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError};

use consortium_committee::Height;
use consortium_crypto::threshold;
use consortium_datadir::error::{self, NodeError, ReplayError};
use consortium_datadir::store::index::{Index, kept};
use consortium_host::anchor::Anchor;
use consortium_host::snapshots::{CheckpointWatch, Retention};
use consortium_replica::{Applied, Event};

use crate::intake::pending_replies::PendingReplies;
use crate::status::SharedStatus;
use crate::sync::bootstrap;
use crate::threads::messages::{CheckpointWork, KeyWork, News, TableNote};

/// The state of the notifier.
pub(crate) struct Notifier {
    pub(crate) index: Arc<Index>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) write_behind: SyncSender<Vec<TableNote>>,
    /// The notes that have yet to be sent to the `write-behind` thread.
    pub(crate) notes: Vec<TableNote>,
    /// The height at the last check for the generation of a threshold key.
    pub(crate) checked: Height,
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
    /// Processes a batch of updates. Call [`Notifier::send_notes`] afterwards.
    pub(super) fn announce_all(&mut self, news: Vec<News>) {
        self.notes.reserve(news.len());
        for one in news {
            match one {
                News::Saved(name, position) => {
                    self.index.saved(name, position);
                    self.notes.push(TableNote::Saved(name, position));
                }
                News::Event(event) => self.announce(event),
                News::Recalled(group, answers) => self.pending_replies.recalled(&group, &answers),
            }
        }

        self.check_key_generation();
    }

    /// Waits until the `write-behind` queue takes the notes. Returns false if its thread has
    /// stopped.
    pub(super) fn send_notes(&mut self) -> bool {
        let notes = std::mem::take(&mut self.notes);
        notes.is_empty() || self.write_behind.send(notes).is_ok()
    }

    /// Like [`Notifier::send_notes`], but keeps the notes and returns false instead of waiting.
    pub(super) fn try_send_notes(&mut self) -> bool {
        if self.notes.is_empty() {
            return true;
        }

        let sent = self.write_behind.try_send(std::mem::take(&mut self.notes));
        let Err(TrySendError::Full(notes) | TrySendError::Disconnected(notes)) = sent else {
            return true;
        };
        self.notes = notes;
        false
    }

    /// Restarts the member, and arranges for the next start to fetch a checkpoint.
    fn restart_for_bootstrap(&self) {
        let local = self.shared_status.newest_certified();
        let local = local.map_or(Height(0), |held| held.header.height);
        match bootstrap::want(&self.data, local) {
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
            Ok(true) => bootstrap::forget_anchor(&self.data),
            Ok(false) => {}
            Err(error) => self.shared_status.fail(error),
        }
    }

    /// Checks whether we must contribute to generating a threshold key, if a block has been applied
    /// since the last check.
    fn check_key_generation(&mut self) {
        let (height, register) = self.shared_status.register();
        if height <= self.checked {
            return;
        }
        self.checked = height;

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

    fn announce(&mut self, event: Event) {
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
                self.notes
                    .push(TableNote::Applied(Arc::from(applied), kept));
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
                self.restart_for_bootstrap();
            }
            Event::Shorter if !self.anchor.allows_skipping(self.retention) => {}
            Event::Shorter => {
                tracing::info!(
                    "fetching a checkpoint, because it is smaller than the missing blocks"
                );
                self.restart_for_bootstrap();
            }
            Event::Resaved(before, held) => {
                self.notes.push(TableNote::Resaved(before, held));
                // If the queue is full, the next pruning deletes the old snapshots.
                self.checkpointer.try_send(CheckpointWork::Resaved).ok();
            }
            Event::Settled(before) => self.notes.push(TableNote::Settled(before)),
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
    let mut anchor = Anchor::new(bootstrap::anchor(data)?);
    if let Some(height) = anchor.height()
        && let Some(block) = index.block_at(height).map_err(ReplayError::from)?
    {
        let compared = anchor.on_block(height, block.header.digest());
        compared.map_err(|error| NodeError::Snapshot {
            reason: error.to_string(),
        })?;
        bootstrap::forget_anchor(data);
    }
    Ok(anchor)
}
