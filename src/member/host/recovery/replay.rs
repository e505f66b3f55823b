//! Re-executes the log's blocks above the starting state, and assembles the replica's state.
//!
//! Each block must produce the same header as before. Otherwise the start fails and reports the
//! height.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::Application;
use consortium_blocks::{BatchRef, CheckedBatch, Group};
use consortium_committee::{Height, View};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, SecretKey, Verified};
use consortium_replica::ledger::Unsupported;
use consortium_replica::log_records::Name;
use consortium_replica::log_replay::{self, Beside, LogReplay};
use consortium_replica::{Applied, Block, Decided, Ledger, Restored};

use super::LogScan;
use crate::{StoredChain, execute};

/// A block's height and header digest, and whether the committee signs that header.
type RecentBlock = (Height, Digest, bool);

/// The reason why the log cannot be replayed. The `node` crate turns it into an error message.
#[derive(Debug)]
pub enum ReplayError<E> {
    /// The stored chain could not be read.
    Storage(E),
    /// A logged batch is invalid, for this reason.
    InvalidBatch(String),
    /// The block at this height refers to a batch that is missing.
    MissingBatch(Height, Digest),
    /// The block at this height is missing.
    MissingBlock(Height),
    /// The stored chain continues under rules that this program does not support.
    Unsupported(Unsupported),
    /// Re-executing a block produced a different header.
    Differs {
        /// The height of the block.
        height: Height,
        /// The digest of the header that re-execution produced.
        got: Digest,
        /// The state root that re-execution produced.
        state: Option<Digest>,
        /// The digest of the header in the log.
        want: Digest,
    },
}

impl<E> From<E> for ReplayError<E> {
    fn from(error: E) -> Self {
        Self::Storage(error)
    }
}

/// A block that has been executed again.
#[derive(Debug)]
pub struct Replayed {
    /// The block and its results.
    pub applied: Applied,
    /// Whether the block gets its own certificate, instead of being covered by a later one.
    pub is_sealed: bool,
}

/// The state of a replay.
pub struct Replay<'a, C> {
    chain: &'a C,
    /// View 0, as the genesis file defines it.
    founders: &'a View,
    ledger: Ledger,
    log_replay: LogReplay,
    /// The batches that are in the log but not in any applied block.
    open: BTreeSet<Digest>,
    /// The height of the newest usable snapshot, or of the starting state if that is higher. Blocks
    /// up to it may have been pruned.
    base: Height,
    top: Height,
}

impl<'a, C: StoredChain> Replay<'a, C> {
    /// Prepares to replay the blocks above the ledger's height. The chain store (`chain`) must
    /// already contain the records that the log scan found. `open` holds the digests of the stored
    /// batches that are in no block yet. `snapshot` is the height of the newest certified snapshot.
    pub fn new<P: Copy + Ord>(
        chain: &'a C,
        founders: &'a View,
        ledger: Ledger,
        scan: LogScan<P>,
        mut open: BTreeSet<Digest>,
        snapshot: Option<Height>,
    ) -> Self {
        for (name, _) in scan.unindexed() {
            if let Name::Batch(digest) = name {
                open.insert(*digest);
            }
        }

        // Use the newest snapshot's height only if the log reaches that height. A newer snapshot
        // may have been unreadable, in which case we did not restore it.
        let reached = snapshot.filter(|height| *height <= scan.top());
        Self {
            chain,
            founders,
            open,
            base: ledger.height().max(reached.unwrap_or_default()),
            top: ledger.height().max(scan.top()),
            ledger,
            log_replay: scan.log_replay,
        }
    }

    /// Returns the height at which the replay ends.
    pub fn top(&self) -> Height {
        self.top
    }

    /// Executes the next block on `application`, or returns `None` if all have been executed.
    ///
    /// # Errors
    ///
    /// Fails if the block or one of its batches is missing, or if it produces a different header.
    pub fn next_block(
        &mut self,
        application: &mut dyn Application,
    ) -> Result<Option<Replayed>, ReplayError<C::Error>> {
        // A chain that ends with the switch is not an error. The member starts, and is paused.
        if let Some(why) = self.ledger.unsupported()
            && why.since <= self.top
        {
            return Err(ReplayError::Unsupported(why));
        }
        if self.ledger.height() >= self.top {
            return Ok(None);
        }

        let height = self.ledger.height().next();
        let block = self.chain.block_at(height)?;
        let block = block.ok_or(ReplayError::MissingBlock(height))?;
        let want = block.header.digest();
        let groups = self.groups(&block)?;
        for batch in block.body.batches() {
            self.open.remove(&batch.digest());
        }

        let work = self.ledger.begin(Decided::replay(block, groups));
        let execution = execute(application, &work);
        let state = execution.state;
        let applied = self.ledger.finish(execution);
        let applied = applied.expect("the results must belong to the block being executed");

        if applied.digest != want {
            return Err(ReplayError::Differs {
                height,
                got: applied.digest,
                state,
                want,
            });
        }

        let is_sealed = work.is_sealed;
        Ok(Some(Replayed { applied, is_sealed }))
    }

    fn groups(&self, block: &Block) -> Result<Vec<Group>, ReplayError<C::Error>> {
        let mut groups = Vec::new();
        for batch in block.body.batches() {
            let bytes = match batch {
                BatchRef::Inline(bytes) => bytes.clone(),
                BatchRef::Named(digest) => {
                    let found = self.chain.batch_of(digest)?;
                    found.ok_or(ReplayError::MissingBatch(block.header.height, *digest))?
                }
            };
            groups.extend(self.decode(bytes)?.groups);
        }
        Ok(groups)
    }

    fn decode(&self, bytes: Bytes) -> Result<CheckedBatch, ReplayError<C::Error>> {
        let bounds = self.ledger.parameters().bounds();
        match CheckedBatch::decode(bytes, self.founders.chain(), &bounds) {
            Ok((batch, _)) => Ok(batch),
            Err(error) => Err(ReplayError::InvalidBatch(error.to_string())),
        }
    }

    /// Returns the state from which the replica starts. The callback `secret` loads our consensus
    /// key for a view, if we have one.
    ///
    /// # Errors
    ///
    /// Fails if a recent block, or a block that defines the current view, is missing or unreadable.
    pub fn finish(
        mut self,
        secret: &dyn Fn(&View) -> Option<SecretKey>,
    ) -> Result<Restored, ReplayError<C::Error>> {
        assert_eq!(
            self.ledger.height(),
            self.top,
            "all blocks must have been replayed"
        );

        // A batch with postponed transactions can be proposed again after a block has used it. If
        // we are the only committee member, no peer could send it to us.
        self.open.extend(self.log_replay.proposed_above(self.top));
        let batches = self.open_batches()?;
        let recent = self.recent()?;

        let unreadable = RefCell::new(None);
        let block = |height| {
            self.chain.block_at(height).unwrap_or_else(|error| {
                unreadable.replace(Some(error));
                None
            })
        };
        let restored = self.log_replay.finish(Beside {
            ledger: self.ledger,
            recent,
            batches,
            founders: self.founders,
            block: &block,
            secret,
        });

        restored.map_err(|height| match unreadable.take() {
            Some(error) => ReplayError::Storage(error),
            None => ReplayError::MissingBlock(height),
        })
    }

    fn open_batches(&self) -> Result<Vec<Verified<CheckedBatch>>, ReplayError<C::Error>> {
        let mut batches = Vec::new();
        for digest in &self.open {
            if let Some(bytes) = self.chain.batch_of(digest)? {
                // Its signatures were verified before it was logged.
                batches.push(vouch(self.decode(bytes)?));
            }
        }
        Ok(batches)
    }

    /// Returns a summary of the newest certified block and of each later block, for the replica.
    /// Blocks at or below a snapshot's height may be missing from the log, and are then skipped.
    fn recent(&self) -> Result<Vec<RecentBlock>, ReplayError<C::Error>> {
        let tip = self.ledger.height();
        let base = self.base;
        let mut recent = Vec::new();

        // Start at the first block in the log, or just after the snapshot. Without this, the loop
        // could look up millions of pruned heights.
        let first = self.chain.first_block()?.unwrap_or(base).min(base.next());
        let first = first.max(self.log_replay.certified()).max(Height(1));
        for height in (first.0..=tip.0).map(Height) {
            match self.chain.block_at(height)? {
                Some(block) => recent.push(log_replay::recent(&block, self.ledger.parameters())),
                None if height <= base => {}
                None => return Err(ReplayError::MissingBlock(height)),
            }
        }

        // The block of a switch is always sealed. Its header shows that only if the application
        // has a state root.
        let since = self.ledger.register().rules_since();
        for (height, _, is_sealed) in &mut recent {
            *is_sealed |= height.next() == since;
        }

        let last = recent.last().map(|(height, ..)| *height);
        if tip == base && tip > Height(0) && last != Some(tip) {
            recent.push((tip, self.ledger.tip_digest(), true));
        }
        Ok(recent)
    }
}
