//! The header digests of recent blocks.
//!
//! A joining member becomes eligible for committees only after it shows that it has caught up,
//! which it does by naming the height and digest of a recent block. Every 8th block is recorded as
//! a *mark* and the latest 64 marks are retained, so a mark stays valid for about 512 blocks.

use std::collections::VecDeque;

use consortium_blocks::BlockRef;
use consortium_committee::Height;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

/// The interval, in blocks, at which a header digest is recorded for joining members to cite as
/// proof that they have caught up.
pub const MARK_EVERY: u64 = 8;
/// The number of recorded header digests that are retained.
pub const MARKS_MAX: usize = 64;

/// The heights and digests of recent blocks at every [`MARK_EVERY`]-th height, oldest first. A
/// joining member cites one to show that it has caught up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Marks(VecDeque<BlockRef>);

impl Marks {
    /// Creates the list for a chain that starts with `genesis`.
    pub fn new(genesis: BlockRef) -> Self {
        let mut marks = Self::default();
        marks.push(genesis);
        marks
    }

    /// Returns the greatest multiple of [`MARK_EVERY`] at or below `height`.
    pub fn height_below(height: Height) -> Height {
        Height(height.0 - height.0 % MARK_EVERY)
    }

    /// Records an applied block if its height is a multiple of [`MARK_EVERY`].
    pub fn push(&mut self, block: BlockRef) {
        if !block.height.0.is_multiple_of(MARK_EVERY) {
            return;
        }

        let last = self.0.back();
        assert!(
            last.is_none_or(|last| last.height < block.height),
            "blocks must be recorded in height order"
        );

        self.0.push_back(block);
        if self.0.len() > MARKS_MAX {
            self.0.pop_front();
        }
    }

    /// Returns the latest recorded block.
    pub fn last(&self) -> Option<&BlockRef> {
        self.0.back()
    }

    /// Iterates over the recorded blocks, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &BlockRef> {
        self.0.iter()
    }

    /// Returns whether one of the recorded blocks has this height and digest.
    pub fn has(&self, height: Height, digest: &Digest) -> bool {
        let is_named = |mark: &&BlockRef| mark.height == height;
        self.0
            .iter()
            .find(is_named)
            .is_some_and(|mark| mark.digest == *digest)
    }
}
