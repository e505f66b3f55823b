//! Re-executes the log's blocks above the starting state, and assembles the replica's state.
//!
//! Each block must produce the same header as before. Otherwise the start fails and reports the
//! height.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consortium_api::BootstrapStage;
use consortium_application::Application;
use consortium_blocks::{BatchRef, CheckedBatch, Group};
use consortium_committee::{Height, View};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, SecretKey, Verified};
use consortium_replica::log_replay::{self, Beside, LogReplay};
use consortium_replica::{Block, Decided, Ledger, Restored};
use consortium_storage::Position;

use super::Opening;
use crate::error::{NodeError, ReplayError};
use crate::replica::executor::execute;
use crate::store::index::{Index, kept};
use crate::store::table_writer::TableWriter;

/// The interval between progress lines in the log output.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The number of sorted runs (as in an LSM tree) that replay may add to the database before it
/// starts merging them. Below that number, merging is left until the member is running.
const RUNS_ADDED_MAX: usize = 64;
/// The maximum number of merge steps after each commit.
const TIDIED_AT_ONCE: usize = 32;

/// The state of a replay.
pub(super) struct Replay<'a> {
    pub(super) opening: &'a Opening<'a>,
    pub(super) index: Arc<Index>,
    pub(super) table_writer: TableWriter,
    pub(super) ledger: Ledger,
    pub(super) application: Box<dyn Application>,
    pub(super) open: BTreeMap<Digest, Position>,
    /// The height of the newest usable snapshot, or of the starting state if that is higher. Blocks
    /// up to it may have been pruned.
    pub(super) base: Height,
}

impl Replay<'_> {
    /// Re-executes all blocks up to `top`.
    pub(super) fn run(&mut self, top: Height) -> Result<(), NodeError> {
        let (first, mut told) = (self.ledger.height(), Instant::now());
        let progress = self.opening.progress;
        let runs_max = self.table_writer.runs() + RUNS_ADDED_MAX;
        progress.enter(BootstrapStage::Replay);
        progress.replayed(first, top)?;
        while self.ledger.height() < top {
            let height = self.ledger.height().next();
            let block = self.index.block_at(height).map_err(ReplayError::from)?;
            let block = block.ok_or(ReplayError::Block { height })?;
            self.apply(block)?;
            progress.replayed(height, top)?;
            if self.table_writer.is_full() {
                self.table_writer.commit()?;
                self.tidy(runs_max)?;
            }
            if told.elapsed() >= PROGRESS_EVERY && !progress.is_shown() {
                told = Instant::now();
                tracing::info!(%height, %top, "replaying the log");
            }
        }
        if self.ledger.height() > first {
            tracing::info!(%first, height = %top, "the log was replayed");
        }
        Ok(())
    }

    /// Merges the database's sorted runs while there are more than `runs_max`, for a bounded number
    /// of steps.
    fn tidy(&mut self, runs_max: usize) -> Result<(), NodeError> {
        for _ in 0..TIDIED_AT_ONCE {
            if self.table_writer.runs() <= runs_max || self.table_writer.is_tidy() {
                break;
            }
            self.opening.progress.go_on()?;
            self.table_writer.tidy()?;
        }
        Ok(())
    }

    fn apply(&mut self, block: Block) -> Result<(), ReplayError> {
        let height = block.header.height;
        let want = block.header.digest();
        let groups = self.groups(&block)?;
        for batch in block.body.batches() {
            self.open.remove(&batch.digest());
        }
        let work = self.ledger.begin(Decided::replay(block, groups));
        let execution = execute(&mut *self.application, &work);
        let state = execution.state;
        let applied = self.ledger.finish(execution);
        let applied = applied.expect("the results must belong to the block being executed");
        if applied.digest != want {
            let got = applied.digest;
            return Err(ReplayError::Differs {
                height,
                got,
                state,
                want,
            });
        }
        let kept = Arc::new(kept(&applied));
        self.index.applied(&applied, Arc::clone(&kept));
        self.table_writer.applied(&applied, kept);
        if work.is_sealed {
            let changes = self.application.drain_changes();
            self.table_writer.changed(height, changes);
        }
        Ok(())
    }

    fn groups(&self, block: &Block) -> Result<Vec<Group>, ReplayError> {
        let height = block.header.height;
        let mut groups = Vec::new();
        for batch in block.body.batches() {
            let bytes = match batch {
                BatchRef::Inline(bytes) => bytes.clone(),
                BatchRef::Named(digest) => {
                    let found = self.index.batch_of(digest)?;
                    let batch = *digest;
                    found.ok_or(ReplayError::Batch { height, batch })?
                }
            };
            groups.extend(self.decode(bytes)?.groups);
        }
        Ok(groups)
    }

    fn decode(&self, bytes: Bytes) -> Result<CheckedBatch, ReplayError> {
        let bounds = self.opening.genesis.parameters.bounds();
        let decoded = CheckedBatch::decode(bytes, self.opening.view.chain(), &bounds);
        let (batch, _) = decoded.map_err(|error| ReplayError::Record {
            reason: error.to_string(),
        })?;
        Ok(batch)
    }

    /// Returns the replica's restored state, the application and the table writer. Fails if a block
    /// that defines the current view is missing or unreadable.
    pub(super) fn restored(
        mut self,
        log_replay: LogReplay,
        secret: &dyn Fn(&View) -> Option<SecretKey>,
    ) -> Result<(Restored, Box<dyn Application>, TableWriter), ReplayError> {
        let batches = self.batches()?;
        let recent = self.recent(log_replay.certified())?;
        let unreadable = RefCell::new(None);
        let block = |height| {
            let read = self.index.block_at(height);
            read.unwrap_or_else(|error| {
                unreadable.replace(Some(error));
                None
            })
        };
        let restored = log_replay.finish(Beside {
            ledger: self.ledger,
            recent,
            batches,
            founders: self.opening.view,
            block: &block,
            secret,
        });
        let restored = restored.map_err(|height| {
            let error = unreadable.take().map(ReplayError::from);
            error.unwrap_or(ReplayError::Block { height })
        })?;
        Ok((restored, self.application, self.table_writer))
    }

    /// Returns the batches that are in the log but not in any applied block.
    fn batches(&mut self) -> Result<Vec<Verified<CheckedBatch>>, ReplayError> {
        let mut batches = Vec::new();
        for digest in std::mem::take(&mut self.open).into_keys() {
            if let Some(bytes) = self.index.batch_of(&digest)? {
                // Its signatures were verified before it was logged.
                batches.push(vouch(self.decode(bytes)?));
            }
        }
        Ok(batches)
    }

    /// Returns the summary that the replica needs of each applied block from height `certified` on.
    /// Blocks at or below a snapshot's height may be missing from the log, and are then skipped.
    fn recent(&self, certified: Height) -> Result<Vec<(Height, Digest, bool)>, ReplayError> {
        let (tip, base) = (self.ledger.tip(), self.base);
        let mut recent = Vec::new();
        // Start at the first block in the log, or just after the snapshot. Without this, the loop
        // could look up millions of pruned heights.
        let first = self.index.first_block()?.unwrap_or(base).min(base.next());
        let first = first.max(certified).max(Height(1));
        for height in (first.0..=tip.height.0).map(Height) {
            match self.index.block_at(height)? {
                Some(block) => {
                    recent.push(log_replay::recent(&block, self.ledger.parameters()));
                }
                None if height <= base => {}
                None => return Err(ReplayError::Block { height }),
            }
        }
        let last = recent.last().map(|(height, ..)| *height);
        if tip.height == base && tip.height > Height(0) && last != Some(tip.height) {
            recent.push((tip.height, self.ledger.tip_digest(), true));
        }
        Ok(recent)
    }
}
