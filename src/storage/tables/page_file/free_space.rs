//! Tracks the unused blocks of a page file.
//!
//! Adjacent free blocks are joined into one gap, and a page goes into the smallest gap that fits.
//! Short pages therefore leave the long gaps to long pages.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(super) struct FreeSpace {
    /// All blocks from this one on are free.
    end: u64,
    /// The first block and the length of each gap before `end`.
    by_first: BTreeMap<u64, u64>,
    /// The same gaps, as length and first block.
    by_length: BTreeSet<(u64, u64)>,
}

impl FreeSpace {
    /// Starts with all blocks before `end` in use.
    pub(super) fn after(end: u64) -> Self {
        Self {
            end,
            by_first: BTreeMap::new(),
            by_length: BTreeSet::new(),
        }
    }

    /// Returns the block after the last one that is in use.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Allocates this many adjacent blocks, and returns the first.
    pub(super) fn take(&mut self, blocks: u64) -> u64 {
        let Some(&(length, first)) = self.by_length.range((blocks, 0)..).next() else {
            self.end += blocks;
            return self.end - blocks;
        };

        self.remove(first, length);
        if length > blocks {
            self.insert(first + blocks, length - blocks);
        }
        first
    }

    /// Frees this many blocks from `first` on.
    pub(super) fn release(&mut self, mut first: u64, blocks: u64) {
        // A damaged database can claim any address, and its handle is dropped like any other.
        let mut end = first.saturating_add(blocks);

        if let Some((&before, &length)) = self.by_first.range(..first).next_back()
            && before + length == first
        {
            self.remove(before, length);
            first = before;
        }
        if let Some(&length) = self.by_first.get(&end) {
            self.remove(end, length);
            end += length;
        }

        if end == self.end {
            self.end = first;
        } else {
            self.insert(first, end - first);
        }
    }

    fn insert(&mut self, first: u64, length: u64) {
        self.by_first.insert(first, length);
        self.by_length.insert((length, first));
    }

    fn remove(&mut self, first: u64, length: u64) {
        self.by_first.remove(&first);
        self.by_length.remove(&(length, first));
    }
}
