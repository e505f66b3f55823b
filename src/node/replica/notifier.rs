//! The thread that tells other threads what the replica did.
//!
//! In: records that became durable, events of the replica.
//! Out: answers to clients, notes for the tables, what everybody may look at.
//! Holds: the replica waits for it where its queue is full, and it waits for the tables alone.
//! Elsewhere: who waits for an answer (`pending_replies`), the replica's own outputs
//! (`replica::outputs`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender};

use super::driver::offer;
use crate::blocks::Link;
use crate::committee::Height;
use crate::consortium::ledger::Effect;
use crate::consortium::{Applied, Event};
use crate::crypto::threshold;
use crate::node::error::{self, NodeError, ReplayError};
use crate::node::intake::pending_replies::PendingReplies;
use crate::node::messages::{CheckpointWork, KeyWork, News, TableNote};
use crate::node::status::SharedStatus;
use crate::node::store::index::{Index, kept};
use crate::node::sync::state_sync;

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::node::outlets";

/// Tells clients, operators and the write-behind thread.
pub(crate) struct Notifier {
    pub(crate) index: Arc<Index>,
    pub(crate) pending_replies: Arc<PendingReplies>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) notes: SyncSender<Vec<TableNote>>,
    pub(crate) keys: SyncSender<KeyWork>,
    pub(crate) checkpointer: SyncSender<CheckpointWork>,
    pub(crate) is_woken: Arc<AtomicBool>,
    /// Heights whose certificate the checkpointer waits for: those of checkpoint blocks, and the
    /// next ones, whose headers name them.
    pub(crate) due: BTreeSet<Height>,
    /// The data directory.
    pub(crate) data: PathBuf,
    /// The fresh block that the chain must come to, after a bootstrap.
    pub(crate) anchor: Option<Link>,
    /// Whether the settings ask for blocks below the checkpoints.
    pub(crate) keeps_blocks: bool,
}

impl Notifier {
    /// Tells until the replica is gone.
    pub(crate) fn run(mut self, news: &Receiver<Vec<News>>) {
        let mut told = self.shared_status.tip().header.height;
        // What is remembered from before this start is durable under it, should nothing follow.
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

    /// This life of the process ends, and the next one fetches a checkpoint.
    fn go_back(&self) {
        let local = self.shared_status.newest_certified();
        let local = local.map_or(Height(0), |held| held.header.height);
        match state_sync::want(&self.data, local) {
            Ok(()) => self.shared_status.restart(),
            Err(error) => self.shared_status.fail(error),
        }
    }

    /// A block was applied: the chain must come to the fresh block that a quorum named.
    fn compare(&mut self, applied: &Applied) {
        let height = applied.block.header.height;
        let Some(anchor) = self.anchor.take_if(|anchor| anchor.height <= height) else {
            return;
        };
        if anchor.height == height && anchor.digest != applied.digest {
            let (got, want) = (applied.digest, anchor.digest);
            let what = format!("block {height} is {got}, a quorum of its view named {want}");
            return self.shared_status.fail(what);
        }
        state_sync::forget_anchor(&self.data);
    }

    /// What this member owes to the chain behind a new block.
    fn look(&mut self, told: &mut Height) {
        let (height, register) = self.shared_status.register();
        if height > *told {
            *told = height;
            if !threshold::IS_BUILT && register.needs_threshold() {
                self.shared_status.fail(error::UNFIT);
            }
            // One word at a time: the queue has room for what must not wait.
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
                    self.due.insert(height); // It is busy: the next certificate tells it.
                }
            }
            Event::Changed(change) => self.shared_status.changed(&change),
            // The driver hands these to other threads.
            Event::Execute(_) | Event::Serve(..) | Event::Snapshot(_) => {}
            Event::Anchored(..) => {}
            Event::TooFar => {
                tracing::warn!(
                    target: LOG_TARGET,
                    "nobody has the blocks that follow: a checkpoint is fetched"
                );
                self.go_back();
            }
            // Who keeps its history lacks nothing, and who comes from a checkpoint goes on from it.
            Event::Shorter if self.keeps_blocks || self.anchor.is_some() => {}
            Event::Shorter => {
                tracing::info!(
                    target: LOG_TARGET,
                    "a checkpoint is shorter than the blocks that follow"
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

/// The fresh block that the chain still has to come to. One that it came to in an earlier life is
/// compared here, before anything is voted.
///
/// Errors: [`NodeError::Snapshot`] where the chain has another block there.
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
        let reason = format!("block {height} is {got}, a quorum of its view named {want}");
        return Err(NodeError::Snapshot { reason });
    }
    state_sync::forget_anchor(data);
    Ok(None)
}
