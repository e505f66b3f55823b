//! The `checkpointer` thread, which writes snapshots and decides what to prune.
//!
//! When a snapshot is due, the thread cuts it into segments, stores them, and tells the replica to
//! vote for it. When the checkpoint block is certified, it stores the proof with the snapshot. It
//! then selects the snapshots to retain, including those that joining members are still
//! downloading, and asks `write_behind` to prune the blocks below them.
//!
//! Nothing below a snapshot is deleted until all of the following are durable:
//! - the snapshot and its proof,
//! - the view chain up to that point,
//! - the local database, and
//! - new copies of the records in old log files that are still needed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant};

use consortium_application as application;
use consortium_blocks::body::Checkpoint;
use consortium_blocks::{Body, CheckpointRules, Header};
use consortium_committee::{Height, Taken};
use consortium_replica::Command;
use consortium_replica::ledger::Base;
use consortium_replica::snapshot::{CutError, Whole};
use consortium_storage::PackError;

use crate::clock::Clock;
use crate::config::Resources;
use crate::error::NodeError;
use crate::messages::{CheckpointWork, TableNote, ToReplica};
use crate::status::{self, SharedStatus};
use crate::store::index::{Index, IndexError};
use crate::store::proofs::LookError;
use crate::store::snapshot_store::{Held, Proof, SnapshotStore, SnapshotStoreError};
use crate::store::view_chain;
use crate::sync::sync_server::SharedLeases;
use crate::wakeup::WakingSender;

/// The maximum number of uncertified snapshots that are retained.
const TRIES_KEPT: usize = 2;
/// How long to wait for the notifier to index a block that has been executed.
const LAG_MAX: Duration = Duration::from_secs(60);
const LAG_STEP: Duration = Duration::from_millis(5);
/// Limits how long the thread pauses while it writes a snapshot, so that it finishes before the
/// next snapshot is due. With a value of 4, the pauses total at most a quarter of the time since
/// the previous snapshot.
const RESTS: u32 = 4;

/// The retention settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    /// The number of checkpoints to retain and serve, which is at least 1.
    pub(crate) checkpoints: usize,
    /// The number of blocks to retain below the oldest retained checkpoint, or `None` to retain all
    /// blocks.
    pub(crate) blocks: Option<u64>,
}

impl Retention {
    /// Extracts the retention settings from `resources`.
    pub(crate) fn of(resources: &Resources) -> Self {
        Self {
            checkpoints: resources.keep_checkpoints.max(1) as usize,
            blocks: resources.prune.then_some(resources.keep_blocks),
        }
    }
}

/// The state of the `checkpointer` thread.
pub(crate) struct Checkpointer {
    pub(crate) index: Arc<Index>,
    pub(crate) shared_status: Arc<SharedStatus>,
    pub(crate) to_replica: WakingSender<ToReplica>,
    pub(crate) notes: SyncSender<Vec<TableNote>>,
    pub(crate) rules: CheckpointRules,
    /// The maximum lifetime of a transaction, in blocks.
    pub(crate) span: u64,
    pub(crate) retention: Retention,
    /// The reservations that keep a snapshot from being deleted while a joining member downloads
    /// it.
    pub(crate) shared_leases: SharedLeases,
    pub(crate) clock: Clock,
    /// When this process started its previous snapshot.
    pub(crate) last: Option<Instant>,
}

/// The reason why a step failed. The work is retried at the next checkpoint.
#[derive(Debug, thiserror::Error)]
enum CheckpointerError {
    #[error(transparent)]
    SnapshotStore(#[from] SnapshotStoreError),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Look(#[from] LookError),
    #[error("block {0} is missing")]
    Missing(Height),
}

impl CheckpointerError {
    /// Returns the error, unless it only means that the member is shutting down.
    fn unless_ended(self) -> Result<(), Self> {
        match self {
            Self::SnapshotStore(SnapshotStoreError::Cut(CutError::Sink(PackError::Ended))) => {
                Ok(())
            }
            error
            @ (Self::SnapshotStore(_) | Self::Index(_) | Self::Look(_) | Self::Missing(_)) => {
                Err(error)
            }
        }
    }
}

/// Returns the queued work, keeping only the newest request to take a snapshot, because votes for
/// older snapshots no longer count.
fn newest(waiting: impl Iterator<Item = CheckpointWork>) -> Vec<CheckpointWork> {
    let is_taken = |work: &CheckpointWork| matches!(work, CheckpointWork::Take(..));
    let mut waiting: Vec<CheckpointWork> = waiting.collect();
    let last = waiting.iter().rposition(is_taken);
    let mut place = 0;
    waiting.retain(|work| {
        let is_kept = !is_taken(work) || Some(place) == last;
        place += 1;
        is_kept
    });
    waiting
}

/// Fails if one of our snapshots differs from the certified one. The member's state has then
/// diverged, and a restart must not let it sign again.
pub(crate) fn fits_checkpoints(index: &Index, tip: &Header) -> Result<(), NodeError> {
    for (_, body) in unproved(index, tip) {
        let held = index.snapshot_store().at(body.height);
        if let Some(held) = held.filter(|held| held.taken != body.taken()) {
            let reason = status::differing(&held.taken, &body.taken());
            return Err(NodeError::Snapshot { reason });
        }
    }
    Ok(())
}

/// Returns the checkpoint blocks that could certify one of our uncertified snapshots, newest first.
/// The newest checkpoint block is not enough: writing a snapshot can be so slow that further
/// checkpoint blocks are ordered in the meantime.
fn unproved(index: &Index, tip: &Header) -> impl Iterator<Item = (Height, Checkpoint)> {
    let held = index.snapshot_store().held();
    let lowest = held.iter().find(|held| held.proof.is_none());
    let lowest = lowest.map(|held| held.taken.height);
    let mut next = last_checkpoint(index, tip);
    std::iter::from_fn(move || {
        lowest.filter(|lowest| next > *lowest)?;
        let (before, body) = checkpoint_at(index, next)?; // The block may have been pruned.
        Some((std::mem::replace(&mut next, before), body))
    })
}

/// Returns the height of the newest checkpoint block. A header normally gives that height, but the
/// header of a checkpoint block refers to the previous checkpoint. We must therefore also check
/// whether `tip` itself is a checkpoint block.
fn last_checkpoint(index: &Index, tip: &Header) -> Height {
    match checkpoint_at(index, tip.height) {
        Some(_) => tip.height,
        None => tip.checkpoint.height,
    }
}

/// Reads the checkpoint block at `height`. Returns the height of the previous checkpoint block, and
/// the checkpoint in this block's body.
fn checkpoint_at(index: &Index, height: Height) -> Option<(Height, Checkpoint)> {
    let block = index.block_at(height).ok().flatten()?;
    match block.body {
        Body::Checkpoint(body) => Some((block.header.checkpoint.height, body)),
        Body::Genesis(_) | Body::Freeze(_) | Body::Assemble(_) => None,
        Body::Reconfiguration(_) | Body::Transactions(_) => None,
    }
}

impl Checkpointer {
    /// Processes work until all senders have stopped.
    pub(crate) fn run(mut self, works: &Receiver<CheckpointWork>) {
        self.resume();
        while let Ok(first) = works.recv() {
            for work in newest(std::iter::once(first).chain(works.try_iter())) {
                let done = match work {
                    CheckpointWork::Take(base, snapshot) => self.take(*base, snapshot),
                    CheckpointWork::Certified => self.settle(),
                    CheckpointWork::Resaved => self.give_up(),
                };
                if let Err(error) = done.or_else(CheckpointerError::unless_ended) {
                    tracing::error!(
                        %error, "cannot take a snapshot or prune"
                    );
                }
            }
        }
    }

    /// Resumes after a restart. The newest snapshot may have been certified meanwhile, or may still
    /// need our vote.
    fn resume(&mut self) {
        if let Err(error) = self.settle() {
            tracing::error!(%error, "cannot prune below a checkpoint");
        }
        if let Some(held) = self.snapshot_store().held().last() {
            self.tell(Command::Taken(held.taken));
        }
    }

    fn snapshot_store(&self) -> &Arc<SnapshotStore> {
        self.index.snapshot_store()
    }

    fn tell(&self, command: Command) {
        // The replica may already have stopped during shutdown.
        self.to_replica.send(ToReplica::Command(command)).ok();
    }

    fn take(
        &mut self,
        base: Base,
        snapshot: application::Snapshot,
    ) -> Result<(), CheckpointerError> {
        let height = base.parts.tip.height;
        if self.shared_status.is_ending() || !self.await_noted(height) {
            return Ok(());
        }
        let started = Instant::now();
        let last = self.last.replace(started);
        let rests = last.map_or(Duration::MAX, |last| (started - last) / RESTS);
        let memory = self.index.remembered(height, self.span)?;
        let whole = Whole {
            base,
            memory: memory.into_values(),
            pieces: snapshot.chunks,
            application: snapshot.digest,
        };
        let before = self.snapshot_store().packs().bytes();
        let segment_bytes = self.rules.segment_bytes as usize;
        let go_on = || !self.shared_status.is_ending();
        let taken = self
            .snapshot_store()
            .take(whole, segment_bytes, rests, &go_on)?;
        let written = self.snapshot_store().packs().bytes() - before;
        let (bytes, seconds) = (taken.bytes, started.elapsed().as_secs_f64());
        tracing::info!(%height, bytes, written, seconds, "snapshot taken");
        self.shared_status.snapshotted(seconds);
        self.tell(Command::Taken(taken));
        self.give_up_tries()
    }

    /// Deletes uncertified snapshots, except for the newest ones.
    fn give_up_tries(&mut self) -> Result<(), CheckpointerError> {
        let held = self.snapshot_store().held();
        let tries = held.iter().filter(|held| held.proof.is_none()).count();
        if tries > TRIES_KEPT {
            let (kept, _) = self.kept();
            self.snapshot_store().keep(&kept)?;
        }
        Ok(())
    }

    /// Waits until all blocks up to `height` are in the index. Returns false on timeout or
    /// shutdown.
    fn await_noted(&self, height: Height) -> bool {
        let mut waited = Duration::ZERO;
        while self.shared_status.tip().header.height < height {
            if waited > LAG_MAX || self.shared_status.is_ending() {
                return false;
            }
            std::thread::park_timeout(LAG_STEP);
            waited += LAG_STEP;
        }
        true
    }

    /// Stores the proofs of snapshots that have been certified, and then starts pruning.
    fn settle(&mut self) -> Result<(), CheckpointerError> {
        let Some(newest) = self.shared_status.newest_certified() else {
            return Ok(());
        };
        for (block, body) in unproved(&self.index, &newest.header) {
            let (snapshot, held) = (body.height, self.snapshot_store().at(body.height));
            if held.is_none_or(|held| held.proof.is_some()) {
                continue;
            }
            // A failure, for example because of a damaged record, must not block the other
            // snapshots.
            match self.certify(block) {
                Ok(true) => {
                    tracing::info!(%snapshot, %block, "checkpoint certified")
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::error!(
                        %error, %snapshot, "cannot store the proof of a checkpoint"
                    )
                }
            }
        }
        self.prune()
    }

    /// Stores the proof of the checkpoint block at `height`. Returns false if we do not have its
    /// snapshot.
    fn certify(&self, height: Height) -> Result<bool, CheckpointerError> {
        let proof = self.proof(height)?;
        // A checkpoint's proof can be verified only with the reconfiguration blocks that lead to it
        // from genesis, so store those first.
        self.keep_steps(proof.certificate.ballot.height)?;
        Ok(self.snapshot_store().certify(proof)?)
    }

    fn proof(&self, height: Height) -> Result<Proof, CheckpointerError> {
        let missing = || CheckpointerError::Missing(height);
        let certificate = self.index.certificate_from(height)?.ok_or_else(missing)?;
        let mut headers = Vec::new();
        let mut body = None;
        for at in height.0..=certificate.ballot.height.0 {
            let block = self.index.block_at(Height(at))?.ok_or_else(missing)?;
            headers.push(block.header);
            body = body.or(Some(block.body));
        }
        match body {
            Some(Body::Checkpoint(body)) => Ok(Proof {
                headers,
                body,
                certificate,
            }),
            Some(_) | None => Err(missing()),
        }
    }

    /// Starts pruning by asking the replica to copy the records that it still needs out of old log
    /// files. If there are no blocks to prune, it only deletes old snapshots.
    fn prune(&mut self) -> Result<(), CheckpointerError> {
        let first = self.index.first_block()?;
        let floor = self.floor().filter(|floor| first <= Some(*floor));
        let Some(floor) = floor.filter(|_| first.is_some()) else {
            return self.give_up();
        };
        let header = self.index.block_at(floor)?;
        let header = header.ok_or(CheckpointerError::Missing(floor))?.header;
        let before = self.index.log_end().file;
        let note = TableNote::Prune {
            floor,
            receipts: header.receipts.size,
            before,
        };
        // If we stop before this completes, we merely retain more data than necessary.
        if self.notes.send(vec![note]).is_ok() {
            self.tell(Command::Resave(before));
        }
        Ok(())
    }

    /// Returns two values: the heights of the snapshots to retain, and the oldest retained snapshot
    /// that a new member may start from. The second value is `None` if no snapshot is usable yet,
    /// in which case new members need all blocks.
    fn kept(&self) -> (BTreeSet<Height>, Option<Taken>) {
        let held = self.snapshot_store().held();
        let shared_leases = self.shared_leases.floor(self.clock.now());
        let is_leased = |held: &Held| shared_leases.is_some_and(|floor| held.taken.height >= floor);
        let proved = held.iter().rev();
        let proved = proved.filter_map(|held| Some((held, held.proof.as_ref()?.height())));
        let proved: Vec<(&Arc<Held>, Height)> = proved.collect();
        let named = self.named();
        let offered = proved.iter().position(|(_, block)| *block <= named);
        // Retain the snapshot that a new member would download, and every newer one. If a new
        // member could not use any snapshot yet, retain all of them.
        let least = offered.map_or(proved.len(), |place| place + 1);
        let least = least.max(self.retention.checkpoints);
        let certified = proved.iter().enumerate();
        let certified = certified.filter(|(place, (held, _))| *place < least || is_leased(held));
        let certified: Vec<Taken> = certified.map(|(_, (held, _))| held.taken).collect();
        let newest = certified.first().map_or(Height(0), |taken| taken.height);
        let open = held.iter().rev().map(|held| held.taken.height);
        let open = open.take_while(|height| *height > newest).take(TRIES_KEPT);
        let heights = certified.iter().map(|taken| taken.height).chain(open);
        let oldest = certified.last().filter(|_| offered.is_some());
        (heights.collect(), oldest.copied())
    }

    /// Returns the height of the checkpoint block that a new member would start from, or 0 if there
    /// is none. A new member uses the checkpoint that the newest certified header refers to. A
    /// checkpoint therefore becomes usable only after a later block is certified.
    fn named(&self) -> Height {
        let newest = self.shared_status.newest_certified();
        newest.map_or(Height(0), |newest| newest.header.checkpoint.height)
    }

    /// Returns the height up to which blocks can be pruned.
    fn floor(&self) -> Option<Height> {
        let (_, oldest) = self.kept();
        let floor = oldest?.height.minus(self.retention.blocks?);
        (floor > Height(0)).then_some(floor)
    }

    /// Copies the reconfiguration blocks below `top`, with their certificates, into the snapshot
    /// store, where pruning does not delete them.
    fn keep_steps(&self, top: Height) -> Result<(), CheckpointerError> {
        let known: BTreeSet<Height> = self
            .snapshot_store()
            .steps()
            .iter()
            .map(|(at, _)| *at)
            .collect();
        let block = self.index.block_at(top)?;
        let block = block.ok_or(CheckpointerError::Missing(top))?;
        let mut at = block.header.reconfiguration.height;
        let mut steps = Vec::new();
        while at > Height(0) && !known.contains(&at) {
            let step = view_chain::step(&self.index, at)?;
            at = step.header.reconfiguration.height;
            steps.push(step);
        }
        // Write the oldest first, so that a crash leaves no gap.
        for step in steps.iter().rev() {
            self.snapshot_store().add_step(step)?;
        }
        Ok(())
    }

    /// Deletes the snapshots that are no longer retained.
    fn give_up(&mut self) -> Result<(), CheckpointerError> {
        let (kept, _) = self.kept();
        let freed = self.snapshot_store().keep(&kept)?;
        tracing::info!(freed, "deleted old snapshots");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use consortium_blocks::Genesis;
    use consortium_crypto::Digest;
    use consortium_replica::Ledger;

    use super::*;

    #[test]
    fn of_snapshots_that_wait_the_newest_is_taken_and_nothing_else_is_dropped() {
        let genesis = Genesis::from_json(include_str!("../../../tests/golden/genesis.json"));
        let ledger = Ledger::genesis(&genesis.expect("the frozen document"));
        let take = |height| {
            let base = Base {
                parts: ledger.parts().clone(),
                register: ledger.register().clone(),
            };
            let snapshot = application::Snapshot {
                height,
                digest: Digest([1; 32]),
                chunks: Box::new(std::iter::empty()),
            };
            CheckpointWork::Take(Box::new(base), snapshot)
        };
        let told = |work: &CheckpointWork| match work {
            CheckpointWork::Take(_, snapshot) => format!("take {}", snapshot.height),
            CheckpointWork::Certified => "certified".into(),
            CheckpointWork::Resaved => "resaved".into(),
        };
        let waiting = [
            take(8),
            CheckpointWork::Certified,
            take(16),
            CheckpointWork::Resaved,
        ];
        let kept: Vec<String> = newest(waiting.into_iter()).iter().map(told).collect();
        assert_eq!(kept, ["certified", "take 16", "resaved"]);
    }
}
