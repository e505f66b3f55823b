//! Tracks the unused blocks of a page file.
//!
//! Adjacent free blocks are joined into one gap. To save space, a page normally goes into the
//! smallest gap that fits, so that short pages leave the long gaps to long pages.
//!
//! However, random puts free single blocks, and writing and syncing a block on its own takes five
//! times the processor time that it takes in a long run. A batch of short pages in a large file
//! therefore fills the longest gaps first, and the file keeps some spare space in which the short
//! gaps can grow together.

use std::collections::{BTreeMap, BTreeSet};

/// With this many blocks in one write, its fixed cost no longer dominates.
const RUN_BLOCKS: u64 = 8;
/// A file with fewer used blocks (16 MiB) is cheap to write in any order.
const LARGE_FILE_BLOCKS: u64 = 4096;
/// The file grows for the sake of long runs until the gaps are this fraction of the used space.
/// That halves the number of writes.
const SPARE_PARTS: u64 = 4;
/// The most space (2 GiB) that is kept spare.
pub(super) const SPARE_BLOCKS_MAX: u64 = 1 << 19;

#[derive(Debug)]
pub(super) struct FreeSpace {
    /// All blocks from this one on are free.
    end: u64,
    /// The first block and the length of each gap before `end`.
    by_first: BTreeMap<u64, u64>,
    /// The same gaps, as length and first block.
    by_length: BTreeSet<(u64, u64)>,
    /// The total length of the gaps.
    gap_blocks: u64,
    /// How many more blocks must go into the smallest gaps, because a long page has found no gap.
    /// Otherwise the file could grow without limit while batches use up every long gap.
    packed_blocks_left: u64,
}

impl FreeSpace {
    /// Starts with all blocks before `end` in use.
    pub(super) fn after(end: u64) -> Self {
        Self {
            end,
            by_first: BTreeMap::new(),
            by_length: BTreeSet::new(),
            gap_blocks: 0,
            packed_blocks_left: 0,
        }
    }

    /// Returns the block after the last one that is in use.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Allocates `count` single blocks. Unless `may_grow` is set, they go into the smallest gaps.
    pub(super) fn take_singles(&mut self, count: u64, may_grow: bool) -> Vec<u64> {
        if !may_grow
            || count < RUN_BLOCKS
            || self.used_blocks() < LARGE_FILE_BLOCKS
            || self.packed_blocks_left > 0
        {
            return (0..count).map(|_| self.take(1)).collect();
        }

        let mut singles = Vec::with_capacity(count as usize);
        let mut left = count;
        while left > 0 {
            let length_min = if self.has_spare_space() {
                1
            } else {
                RUN_BLOCKS
            };
            let (first, blocks) = match self.by_length.last() {
                Some(&(length, first)) if length >= length_min => {
                    let blocks = length.min(left);
                    (self.take_from_gap(first, length, blocks), blocks)
                }
                Some(_) | None => (self.append(left), left),
            };
            singles.extend(first..first + blocks);
            left -= blocks;
        }
        singles
    }

    /// Allocates this many adjacent blocks in the smallest gap that fits, and returns the first.
    pub(super) fn take(&mut self, blocks: u64) -> u64 {
        self.packed_blocks_left = self.packed_blocks_left.saturating_sub(blocks);
        if let Some(&(length, first)) = self.by_length.range((blocks, 0)..).next() {
            return self.take_from_gap(first, length, blocks);
        }

        // Shorter gaps form by themselves in the spare space.
        if blocks >= RUN_BLOCKS && self.has_spare_space() {
            self.packed_blocks_left = self.end;
        }
        self.append(blocks)
    }

    fn used_blocks(&self) -> u64 {
        self.end.saturating_sub(self.gap_blocks)
    }

    fn has_spare_space(&self) -> bool {
        self.gap_blocks >= SPARE_BLOCKS_MAX.min(self.used_blocks() / SPARE_PARTS)
    }

    fn append(&mut self, blocks: u64) -> u64 {
        self.end += blocks;
        self.end - blocks
    }

    fn take_from_gap(&mut self, first: u64, length: u64, blocks: u64) -> u64 {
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
        self.gap_blocks += length;
        self.by_first.insert(first, length);
        self.by_length.insert((length, first));
    }

    fn remove(&mut self, first: u64, length: u64) {
        self.gap_blocks = self.gap_blocks.saturating_sub(length);
        self.by_first.remove(&first);
        self.by_length.remove(&(length, first));
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Replaces 15 % of the pages in each commit. Returns the writes per short page in the last
    /// commit, and the size of the file as a multiple of its pages.
    fn overwrite(long_pages: usize, long_blocks: u64, may_grow: bool) -> (f64, f64) {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut free = FreeSpace::after(0);
        let mut short = free.take_singles(5000, may_grow);
        let mut long = Vec::from_iter((0..long_pages).map(|_| free.take(long_blocks)));
        let used_blocks = free.end;

        let mut writes = 0.0;
        for _ in 0..consortium_testing::tiered(30, 500) {
            let old_short = Vec::from_iter(short.extract_if(.., |_| rng.random_bool(0.15)));
            let old_long = Vec::from_iter(long.extract_if(.., |_| rng.random_bool(0.15)));

            writes = 0.0;
            for batch in old_short.chunks(64) {
                let new = free.take_singles(batch.len() as u64, may_grow);
                let runs = new.chunk_by(|one, next| one + 1 == *next).count();
                writes += runs as f64 / old_short.len() as f64;
                short.extend(new);
            }
            long.extend(old_long.iter().map(|_| free.take(long_blocks)));

            old_short.iter().for_each(|first| free.release(*first, 1));
            old_long
                .iter()
                .for_each(|first| free.release(*first, long_blocks));
        }

        let long = long.iter().flat_map(|first| *first..first + long_blocks);
        let distinct = BTreeSet::from_iter(long.chain(short)).len() as u64;
        assert_eq!((distinct, free.used_blocks()), (used_blocks, used_blocks));
        (writes, free.end as f64 / used_blocks as f64)
    }

    #[test]
    fn spare_space_halves_the_writes_and_stays_bounded_beside_long_pages() {
        for (long_pages, long_blocks, may_grow, writes_max, size_max) in [
            (0, 0, false, 1.0, 1.2),
            (0, 0, true, 0.42, 1.5),
            (200, 3, true, 0.42, 1.6),
            (300, 7, true, 0.42, 2.0),
            (300, 33, true, 0.9, 2.0),
        ] {
            let (writes, size) = overwrite(long_pages, long_blocks, may_grow);
            println!("{long_pages} long pages: {writes:.2} writes, size {size:.2}");
            assert!(writes <= writes_max && size <= size_max);
        }
    }
}
