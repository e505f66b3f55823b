//! The `checkpointer` thread, which writes snapshots and decides what to prune.
//!
//! When a snapshot is due, the thread cuts it into segments, stores them, and tells the replica to
//! vote for it. When the checkpoint block is certified, it stores the proof with the snapshot. It
//! then deletes the snapshots that `host::snapshots` does not retain, and asks `write_behind` to
//! prune the blocks below the others.
//!
//! Nothing below a snapshot is deleted until all of the following are durable:
//! - the snapshot and its proof,
//! - the view chain up to that point,
//! - the local database, and
//! - new copies of the records in old log files that are still needed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use consortium_application::{self as application, Piece, Pieces};
use consortium_blocks::{CheckpointRules, Header};
use consortium_committee::Height;
use consortium_datadir::config::Resources;
use consortium_datadir::error::NodeError;
use consortium_datadir::store::index::{Index, IndexError};
use consortium_datadir::store::proofs::LookupError;
use consortium_datadir::store::snapshot_store::{self, SnapshotStore, SnapshotStoreError};
use consortium_datadir::store::view_chain;
use consortium_host::snapshots::{Retained, Retention, proof_of, unproved};
use consortium_replica::Command;
use consortium_replica::ledger::Base;
use consortium_replica::snapshot::{CutError, Whole};
use consortium_storage::PackError;

use super::recent_blocks::RecentBlocks;
use super::scrubber::{self, Scrubber};
use crate::clock::Clock;
use crate::status::{self, SharedStatus};
use crate::sync::sync_server::SharedLeases;
use crate::threads::messages::{CheckpointWork, TableNote, ToReplica};
use crate::threads::wakeup::WakingSender;

/// How long to wait for the notifier to index a block that has been executed.
const LAG_MAX: Duration = Duration::from_secs(60);
const LAG_STEP: Duration = Duration::from_millis(5);
/// Limits how long the thread pauses while it writes a snapshot, so that it finishes before the
/// next snapshot is due. With a value of 4, the pauses total at most a quarter of the time since
/// the previous snapshot.
const RESTS: u32 = 4;
/// A block counts as expiring when it reaches this share of the limits on recent blocks, which
/// leaves the operator the same time again to archive it.
const WARNING_PERCENT: u32 = 50;

/// Extracts the retention settings from `resources`.
pub(crate) fn retention(resources: &Resources) -> Retention {
    Retention {
        checkpoints: resources.keep_checkpoints.max(1) as usize,
        blocks: resources.prune.then_some(resources.keep_blocks),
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
    pub(crate) recent_blocks: RecentBlocks,
    /// The reservations that keep a snapshot from being deleted while a joining member downloads
    /// it.
    pub(crate) shared_leases: SharedLeases,
    pub(crate) clock: Clock,
    pub(crate) scrubber: Scrubber,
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
    Lookup(#[from] LookupError),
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
            error @ (Self::SnapshotStore(_)
            | Self::Index(_)
            | Self::Lookup(_)
            | Self::Missing(_)) => Err(error),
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
    let unproved = unproved(index, &index.snapshot_store().catalog(), tip);
    match unproved.iter().find(|one| one.ours != one.theirs) {
        Some(one) => Err(NodeError::Snapshot {
            reason: status::differing(&one.ours, &one.theirs),
        }),
        None => Ok(()),
    }
}

impl Checkpointer {
    /// Processes work until all senders have stopped. Calls `after_turn` after each round of work,
    /// and periodically while there is none.
    pub(crate) fn run(mut self, works: &Receiver<CheckpointWork>, after_turn: impl Fn()) {
        self.resume();
        loop {
            match works.recv_timeout(scrubber::PAUSE) {
                Ok(first) => {
                    for work in newest(std::iter::once(first).chain(works.try_iter())) {
                        self.process(work);
                    }
                }
                Err(RecvTimeoutError::Timeout) => self.on_idle(),
                Err(RecvTimeoutError::Disconnected) => return,
            }

            self.scrubber
                .report(self.index.snapshot_store(), &self.shared_status);
            after_turn();
        }
    }

    /// Prunes what has expired since the last checkpoint, for example because another program fills
    /// the disk or a new member's lease has ended, and continues to reread the snapshots.
    pub(crate) fn on_idle(&mut self) {
        self.note_expiring();
        let has_expired_snapshot =
            self.snapshot_store().held().len() > self.retained().snapshots.len();
        if has_expired_snapshot || self.has_expired_file() {
            self.process(CheckpointWork::Certified);
        }
        self.scrubber.on_idle(self.index.snapshot_store());
    }

    /// Does one piece of work. A failure is reported until the same kind of work succeeds.
    fn process(&mut self, work: CheckpointWork) {
        let (kind, action, done) = match work {
            CheckpointWork::Take(base, snapshot, pieces) => {
                self.scrubber.read_slice(self.index.snapshot_store());
                (
                    "snapshot",
                    "take a snapshot",
                    self.take(*base, snapshot, pieces),
                )
            }
            CheckpointWork::Certified => {
                ("checkpoint", "store a checkpoint or prune", self.settle())
            }
            CheckpointWork::Resaved => (
                "pruning",
                "delete old snapshots",
                self.delete_old_snapshots(),
            ),
        };

        let failure = done.or_else(CheckpointerError::unless_ended).err();
        self.shared_status
            .findings
            .set_failure(kind, action, failure);
    }

    /// Resumes after a restart. The newest snapshot may have been certified meanwhile, or may still
    /// need our vote.
    fn resume(&mut self) {
        self.process(CheckpointWork::Certified);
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
        pieces: Option<Pieces>,
    ) -> Result<(), CheckpointerError> {
        let height = base.parts.tip.height;
        if self.shared_status.is_ending() || !self.await_indexed(height) {
            return Ok(());
        }

        let started = Instant::now();
        let last = self.last.replace(started);
        let rests = last.map_or(Duration::MAX, |last| (started - last) / RESTS);
        let memory = self.index.remembered(height, self.span)?;
        let whole = Whole {
            base,
            memory: memory.into_values(),
            pieces: pieces.unwrap_or_else(|| Box::new(snapshot.chunks.map(Piece::from))),
            application: snapshot.digest,
        };

        let before = self.snapshot_store().packs().bytes();
        let segment_bytes = self.rules.segment_bytes as usize;
        let should_continue = || !self.shared_status.is_ending();
        let taken = self
            .snapshot_store()
            .take(whole, segment_bytes, rests, &should_continue)?;

        let written = self.snapshot_store().packs().bytes() - before;
        let bytes = taken.bytes;
        let seconds = started.elapsed().as_secs_f64();
        tracing::info!(%height, bytes, written, seconds, "snapshot taken");
        self.shared_status.snapshotted(seconds);
        self.tell(Command::Taken(taken));

        if self.snapshot_store().catalog().has_too_many_uncertified() {
            snapshot_store::keep(self.snapshot_store(), &self.retained().snapshots)?;
        }
        Ok(())
    }

    /// Waits until all blocks up to `height` are in the index. Returns false on timeout or
    /// shutdown.
    fn await_indexed(&self, height: Height) -> bool {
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

        let mut failure = None;
        for one in unproved(
            &*self.index,
            &self.snapshot_store().catalog(),
            &newest.header,
        ) {
            let block = one.block;
            let snapshot = one.ours.height;
            // A failure, for example because of a damaged record, must not block the other
            // snapshots.
            match self.certify(block) {
                Ok(true) => {
                    tracing::info!(%snapshot, %block, "checkpoint certified")
                }
                Ok(false) => {}
                Err(error) => failure = Some(error),
            }
        }

        self.prune()?;
        failure.map_or(Ok(()), Err)
    }

    /// Stores the proof of the checkpoint block at `height`. Returns false if we do not have its
    /// snapshot.
    fn certify(&self, height: Height) -> Result<bool, CheckpointerError> {
        let proof = proof_of(&*self.index, height)?.ok_or(CheckpointerError::Missing(height))?;
        // A checkpoint's proof can be verified only with the reconfiguration blocks that lead to it
        // from genesis, so store those first.
        self.keep_steps(proof.certificate.ballot.height)?;
        Ok(snapshot_store::certify(self.snapshot_store(), &proof)?)
    }

    /// Starts pruning by asking the replica to copy the records that it still needs out of old log
    /// files. If there are no blocks to prune, it only deletes old snapshots.
    fn prune(&mut self) -> Result<(), CheckpointerError> {
        self.note_expiring();
        let Some(floor) = self.floor() else {
            return self.delete_old_snapshots();
        };

        // Read the block before checking whether it is pruned, because another thread may be
        // carrying out our previous request right now.
        let block = self.index.block_at(floor);
        if self.index.first_block()?.is_none_or(|first| first > floor) {
            return self.delete_old_snapshots();
        }
        let header = block?.ok_or(CheckpointerError::Missing(floor))?.header;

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

    /// Returns the height up to which blocks are neither needed nor recent.
    fn floor(&self) -> Option<Height> {
        let now_us = self.shared_status.tip().header.timestamp_us;
        self.recent_blocks
            .expired(&self.index, self.retained().floor?, now_us, 100)
    }

    /// Returns whether a whole log file has expired.
    fn has_expired_file(&self) -> bool {
        let file = |height: Option<Height>| Some(self.index.block_place(height?).ok()??.file);
        file(self.floor()) > file(self.index.first_block().ok().flatten())
    }

    /// Publishes which blocks will be pruned soon, for the warning about archives that lack them.
    fn note_expiring(&self) {
        let now_us = self.shared_status.tip().header.timestamp_us;
        let newest = self.snapshot_store().newest().zip(self.retention.blocks);
        let height = newest.and_then(|(newest, blocks)| {
            let next_floor = newest.taken.height.minus(blocks);
            self.recent_blocks
                .expired(&self.index, next_floor, now_us, WARNING_PERCENT)
        });

        let expiring = &snapshot_store::disk_usage(self.snapshot_store()).expiring_height;
        expiring.store(height.unwrap_or_default().0, Ordering::Relaxed);
    }

    fn retained(&self) -> Retained {
        let catalog = self.snapshot_store().catalog();
        let leased = self.shared_leases.floor(self.clock.now());
        let certified = self.shared_status.newest_certified();
        let certified = certified.as_ref().map(|newest| &newest.header);
        self.retention.apply(&catalog, certified, leased)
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
            snapshot_store::add_step(self.snapshot_store(), step)?;
        }
        Ok(())
    }

    /// Deletes the snapshots that are no longer retained.
    fn delete_old_snapshots(&mut self) -> Result<(), CheckpointerError> {
        let freed = snapshot_store::keep(self.snapshot_store(), &self.retained().snapshots)?;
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
        let genesis = Genesis::from_json(include_str!("../../../../tests/golden/genesis.json"));
        let ledger = Ledger::genesis(&genesis.expect("the frozen document"));
        let take = |height| {
            let base = Base {
                parts: ledger.parts().clone(),
                register: ledger.register().clone(),
                ids: Vec::new(),
            };
            let snapshot = application::Snapshot {
                height,
                digest: Digest([1; 32]),
                chunks: Box::new(std::iter::empty()),
            };
            CheckpointWork::Take(Box::new(base), snapshot, None)
        };
        let told = |work: &CheckpointWork| match work {
            CheckpointWork::Take(_, snapshot, _) => format!("take {}", snapshot.height),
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
