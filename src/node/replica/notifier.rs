//! The `notifier` thread, which distributes the replica's events to the rest of the member.
//!
//! It updates the index and the shared status, responds to waiting clients, and passes notes to the
//! `write-behind` thread. This keeps that work off the replica's thread. The replica blocks if the
//! notifier's queue is full, and the notifier blocks only on the `write-behind` queue.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};

use consortium_blocks::Link;
use consortium_committee::Height;
use consortium_crypto::threshold;
use consortium_replica::ledger::Effect;
use consortium_replica::{Applied, Event};

use super::driver::offer;
use crate::error::{self, NodeError, ReplayError};
use crate::intake::pending_replies::PendingReplies;
use crate::messages::{CheckpointWork, KeyWork, News, TableNote};
use crate::status::SharedStatus;
use crate::store::index::{Index, kept};
use crate::sync::state_sync;

/// The state of the `notifier` thread.
pub(crate) struct Notifier {
    pub(crate) index: Arc<Index>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) notes: SyncSender<Vec<TableNote>>,
    pub(crate) keys: SyncSender<KeyWork>,
    pub(crate) checkpointer: SyncSender<CheckpointWork>,
    pub(crate) is_woken: Arc<AtomicBool>,
    /// The heights whose certificates must be reported to the `checkpointer` thread. These are each
    /// checkpoint block and the block after it, because that block's header refers to the
    /// checkpoint.
    pub(crate) due: BTreeSet<Height>,
    /// The data directory.
    pub(crate) data: PathBuf,
    /// The recent block that a quorum signed while this member was bootstrapping from a snapshot.
    /// When our chain reaches that height, it must contain the same block.
    pub(crate) anchor: Option<Link>,
    /// Whether this member is configured to keep blocks that are older than its checkpoints.
    pub(crate) keeps_blocks: bool,
}

impl Notifier {
    /// Processes the replica's events until it has stopped.
    pub(crate) fn run(mut self, news: &Receiver<Vec<News>>) {
        let mut told = self.shared_status.tip().header.height;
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
            self.look(&mut told);
            if !notes.is_empty() && self.notes.send(notes).is_err() {
                break;
            }
        }
        self.pending_replies.end();
    }

    /// Restarts the member, and arranges for the next start to fetch a checkpoint.
    fn go_back(&self) {
        let local = self.shared_status.newest_certified();
        let local = local.map_or(Height(0), |held| held.header.height);
        match state_sync::want(&self.data, local) {
            Ok(()) => self.shared_status.restart(),
            Err(error) => self.shared_status.fail(error),
        }
    }

    /// Stops the member if our block differs from the one that a quorum signed for that height
    /// during our bootstrap.
    fn compare(&mut self, applied: &Applied) {
        let height = applied.block.header.height;
        let Some(anchor) = self.anchor.take_if(|anchor| anchor.height <= height) else {
            return;
        };
        if anchor.height == height && anchor.digest != applied.digest {
            let (got, want) = (applied.digest, anchor.digest);
            let what = format!(
                "our block {height} has digest {got}, but a quorum of its view signed {want}"
            );
            return self.shared_status.fail(what);
        }
        state_sync::forget_anchor(&self.data);
    }

    /// Checks whether we must contribute to generating a threshold key. `told` is the height at the
    /// last check, and nothing is done unless a newer block has been applied.
    fn look(&mut self, told: &mut Height) {
        let (height, register) = self.shared_status.register();
        if height > *told {
            *told = height;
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
    }

    fn announce(&mut self, event: Event, notes: &mut Vec<TableNote>) {
        match event {
            Event::Submitted(digest, Err(why)) => self.pending_replies.denied(&digest, why),
            Event::Submitted(_, Ok(())) => {}
            Event::Ordered(height, names) => self.pending_replies.ordered(height, &names),
            Event::Applied(applied) => {
                self.compare(&applied);
                if applied.effect == Some(Effect::Checkpointed) {
                    let height = applied.block.header.height;
                    self.due.extend([height, height.next()]);
                }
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
                let later = self.due.split_off(&height.next());
                let due = std::mem::replace(&mut self.due, later);
                if !due.is_empty()
                    && self
                        .checkpointer
                        .try_send(CheckpointWork::Certified)
                        .is_err()
                {
                    self.due.insert(height); // Its queue is full, so retry at the next certificate.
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
                self.go_back();
            }
            // Do not skip ahead to a checkpoint if this member retains old blocks, or if it has
            // only just fetched a checkpoint.
            Event::Shorter if self.keeps_blocks || self.anchor.is_some() => {}
            Event::Shorter => {
                tracing::info!(
                    "fetching a checkpoint, because it is smaller than the missing blocks"
                );
                self.go_back();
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
pub(crate) fn awaited(data: &Path, index: &Index) -> Result<Option<Link>, NodeError> {
    let Some(anchor) = state_sync::anchor(data)? else {
        return Ok(None);
    };
    let block = index.block_at(anchor.height).map_err(ReplayError::from)?;
    let Some(block) = block else {
        return Ok(Some(anchor));
    };
    if block.header.digest() != anchor.digest {
        let (height, got, want) = (anchor.height, block.header.digest(), anchor.digest);
        let reason =
            format!("our block {height} has digest {got}, but a quorum of its view signed {want}");
        return Err(NodeError::Snapshot { reason });
    }
    state_sync::forget_anchor(data);
    Ok(None)
}
