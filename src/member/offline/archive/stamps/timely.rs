//! Checks that the blocks which were stamped in time form one chain, from the genesis file to the
//! block that the auditor has verified.
//!
//! Stamps of single blocks prove little by themselves. A forger could hide the stamped blocks in a
//! gap, or run a store that serves forged blocks to the verifier and stamped ones to the audit.
//!
//! Invariants:
//! - Only blocks that are recent under the policy may be missing or lack a timely stamp. Tested by
//!   `the_audit_rejects_an_old_gap_and_stamps_of_another_chain`.

use consortium_blocks::{BlockRef, Genesis};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_storage::ObjectsError;

use super::Policy;
use super::blocks::{Blocks, Summary};
use super::statement::Range;
use crate::FAULTS_MAX;

/// The end of a stamped range, from the first block for which the stamp was early enough.
pub(super) struct Timely {
    pub(super) range: Range,
    pub(super) first: Summary,
    pub(super) last: Summary,
}

/// A walk along the chain, which looks at each block at most once.
pub(super) struct Walk<'a> {
    policy: &'a Policy,
    verified: BlockRef,
    /// The first height that the walk has not passed.
    next: u64,
    /// The header of the block before `next`, unless the walk has skipped that block.
    parent: Option<Digest>,
    /// The time of the last block that the walk has seen.
    time_seconds: u64,
    /// The first height of each run of blocks that can no longer be stamped in time.
    pub(super) late: Vec<Height>,
    /// The first block that does not belong to one chain with the others and the verified block.
    pub(super) foreign: Option<Height>,
}

impl<'a> Walk<'a> {
    /// Walks from `genesis` to the block `verified`.
    pub(super) fn run(
        blocks: &mut Blocks<'_>,
        mut timely: Vec<Timely>,
        genesis: &Genesis,
        verified: BlockRef,
        policy: &'a Policy,
    ) -> Result<Self, ObjectsError> {
        let mut walk = Self {
            policy,
            verified,
            next: 1,
            parent: Some(genesis.header().digest()),
            time_seconds: genesis.founded_us / 1_000_000,
            late: Vec::new(),
            foreign: None,
        };

        timely.sort_unstable_by_key(|part| part.first.height);
        for part in &timely {
            walk.pass_unstamped(blocks, part.first.height)?;
            walk.pass_stamped(blocks, part)?;
        }
        walk.pass_unstamped(blocks, verified.height.0 + 1)?;
        Ok(walk)
    }

    /// Passes the blocks below `end`, which have no timely stamp.
    fn pass_unstamped(&mut self, blocks: &mut Blocks<'_>, end: u64) -> Result<(), ObjectsError> {
        while self.next < end && self.next <= self.verified.height.0 {
            // A missing block can be as old as its parent.
            let block = blocks.block(self.next)?;
            let time_seconds = block.map_or(self.time_seconds, |block| block.time_seconds);
            if !self.policy.is_recent(time_seconds) {
                if self.late.len() < FAULTS_MAX {
                    self.late.push(Height(self.next));
                }
                self.skip_to(end);
            } else if let Some(block) = block {
                self.pass(&block, &block);
            } else {
                let spans = blocks.spans();
                let later = spans.get(spans.partition_point(|span| span.first <= self.next));
                self.skip_to(later.map_or(end, |span| span.first.min(end)));
            }
        }
        Ok(())
    }

    fn pass_stamped(&mut self, blocks: &mut Blocks<'_>, part: &Timely) -> Result<(), ObjectsError> {
        let end = self.verified.height.0;
        if part.last.height < self.next || self.next > end {
            return Ok(());
        }
        if part.first.height == self.next && part.last.height <= end {
            self.pass(&part.first, &part.last);
            return Ok(());
        }

        // The range overlaps another writer's, or the archive has grown since it was verified.
        let Some(stamped) = blocks.stamped(&part.range)? else {
            self.foreign.get_or_insert(Height(self.next));
            return Ok(());
        };
        for block in &stamped {
            if block.height == self.next && block.height <= end {
                self.pass(block, block);
            }
        }
        Ok(())
    }

    /// Passes the consecutive blocks from `first` to `last`.
    fn pass(&mut self, first: &Summary, last: &Summary) {
        if self.parent.is_some_and(|parent| parent != first.previous) {
            self.foreign.get_or_insert(Height(first.height));
        }
        if last.height == self.verified.height.0 && last.header != self.verified.digest {
            self.foreign.get_or_insert(self.verified.height);
        }

        self.next = last.height + 1;
        self.parent = Some(last.header);
        self.time_seconds = last.time_seconds;
    }

    fn skip_to(&mut self, height: u64) {
        self.next = height;
        self.parent = None;
    }
}
