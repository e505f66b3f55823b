//! Carries the knowledge of which blocks are in use from one process to the next.
//!
//! Claiming every page at startup would take time in proportion to the file's size. Each commit
//! therefore also saves a bitmap of the blocks that it refers to. The next process keeps those
//! blocks reserved, and its caller claims a page only when it first needs it.
//!
//! Invariants:
//! - A block of the bitmap is not reused until its page has been claimed and dropped, or
//!   [`PageFile::release_unclaimed`] is called. Tested by
//!   `saved_pages_stay_reserved_until_they_are_claimed_or_released`.
//! - Claiming a page twice, or one that the bitmap does not have, counts as damage. Tested by
//!   `a_page_that_disagrees_with_the_used_space_is_damage`.

use std::collections::BTreeSet;
use std::fs::File;
use std::mem;
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::super::{TableError, failed};
use super::block_set::{BlockSet, PART_BLOCKS};
use super::{Address, BLOCK_BYTES, HOLE_BLOCKS_MIN, PAGE_FILE, PageFile, PageSlot, lock};

const TOO_SHORT: &str = "the file ends before this page does";
const DISAGREES: &str = "the page does not match the record of the used space";

#[derive(Debug, Default)]
pub(super) struct UsedSpace {
    /// The blocks that the newest commit refers to.
    saved: BlockSet,
    /// The blocks that an earlier process saved, and for which no handle has been created.
    unclaimed: BlockSet,
    /// The pages that were claimed before [`PageFile::reclaim`], which checks them.
    claimed: Vec<Address>,
    is_reclaimed: bool,
}

impl PageFile {
    /// Returns the handle of a page that an earlier process wrote, given its
    /// [`PageSlot::address`]. Each page must be claimed at most once. That must happen before
    /// [`PageFile::reclaim`], unless [`PageFile::load_used_space`] has reserved the page.
    pub fn claim(&self, address: [u8; 16]) -> PageSlot {
        let address = Address::from_bytes(address);

        let mut used = lock(&self.0.used);
        if !used.is_reclaimed {
            used.claimed.push(address);
        } else if !used.unclaimed.remove(address.range()) {
            self.0.damaged(address.block, DISAGREES);
        }
        self.slot(address)
    }

    /// Notes that the next commit has lost the pages `removed` and then gained the pages `added`,
    /// or refers only to `added` if `removed` is `None`. Passes the changed entries of the bitmap
    /// to `put` in ascending order. The caller must store them in the same commit.
    ///
    /// # Errors
    ///
    /// Returns [`TableError::Damaged`] if a removed page was not in use, or an added one was.
    pub fn save_used_space(
        &self,
        removed: Option<&[[u8; 16]]>,
        added: &[[u8; 16]],
        mut put: impl FnMut(&[u8], Option<&[u8]>),
    ) -> Result<(), TableError> {
        // Work outside the lock, so that claims on other threads do not wait.
        let mut saved = mem::take(&mut lock(&self.0.used).saved);
        if removed.is_none() {
            saved = BlockSet::default();
        }

        let mut parts = BTreeSet::new();
        let mut change = |pages: &[[u8; 16]], apply: fn(&mut BlockSet, Range<u64>) -> bool| {
            for address in pages {
                let blocks = Address::from_bytes(*address).range();
                if !apply(&mut saved, blocks.clone()) {
                    return Err(self.0.damaged(blocks.start, DISAGREES));
                }
                parts.extend(blocks.start / PART_BLOCKS..blocks.end.div_ceil(PART_BLOCKS));
            }
            Ok(())
        };
        change(removed.unwrap_or_default(), BlockSet::remove)?;
        change(added, BlockSet::insert)?;

        for number in parts {
            put(&number.to_be_bytes(), saved.part(number).as_deref());
        }
        lock(&self.0.used).saved = saved;
        Ok(())
    }

    /// Reserves the pages that an entry of [`PageFile::save_used_space`] covers. Call this for each
    /// entry before [`PageFile::reclaim`].
    ///
    /// # Errors
    ///
    /// Returns [`TableError::Damaged`] if the entry is malformed or lies beyond the file's end.
    pub fn load_used_space(&self, key: &[u8], value: &[u8]) -> Result<(), TableError> {
        let (Ok(number), Ok(bytes)) = (key.try_into(), value.try_into()) else {
            return Err(self
                .0
                .damaged(0, "the record of the used space is malformed"));
        };

        let number = u64::from_be_bytes(number);
        let first = number.saturating_mul(PART_BLOCKS);
        if first >= self.0.opened_blocks {
            return Err(self.0.damaged(first, TOO_SHORT));
        }

        lock(&self.0.used).saved.set_part(number, bytes);
        Ok(())
    }

    /// Frees all old space that has been neither claimed nor reserved, and returns long runs of it
    /// to the file system. If `verifies` is set, every claimed page is also compared with its
    /// checksum. Only the first call has an effect.
    ///
    /// # Errors
    ///
    /// Returns [`TableError::Damaged`] if a claimed page is missing or damaged, or if two overlap.
    pub fn reclaim(&self, verifies: bool) -> Result<(), TableError> {
        let mut used = lock(&self.0.used);
        if mem::replace(&mut used.is_reclaimed, true) {
            return Ok(());
        }

        let mut claimed = mem::take(&mut used.claimed);
        claimed.sort_unstable();
        let claimed_blocks = self.check_claims(&claimed, verifies)?;

        // If the tables have no bitmap, the caller has claimed every page instead.
        if used.saved.runs().next().is_none() {
            used.saved = claimed_blocks;
        }
        used.unclaimed = used.saved.clone();
        for address in &claimed {
            if !used.unclaimed.remove(address.range()) {
                return Err(self.0.damaged(address.block, DISAGREES));
            }
        }

        self.free_all_but(&used.saved)
    }

    /// Checks the sorted pages `claimed`, and returns their blocks.
    fn check_claims(&self, claimed: &[Address], verifies: bool) -> Result<BlockSet, TableError> {
        let size = self.0.file.metadata().map(|found| found.len());
        let size = size.map_err(failed(PAGE_FILE, "get the size"))?;

        let mut blocks = BlockSet::default();
        for address in claimed {
            let offset = address.block.saturating_mul(BLOCK_BYTES);
            if offset.saturating_add(address.bytes.into()) > size {
                return Err(self.0.damaged(address.block, TOO_SHORT));
            }
            if !blocks.insert(address.range()) {
                return Err(self.0.damaged(address.block, "two pages overlap"));
            }
            if verifies {
                self.0.read(address)?;
            }
        }
        Ok(blocks)
    }

    /// Frees the space that the file had when it was opened, except for the blocks `kept`.
    fn free_all_but(&self, kept: &BlockSet) -> Result<(), TableError> {
        let opened_blocks = self.0.opened_blocks;
        let kept_end = kept.runs().last().map_or(0, |run| run.end);
        if kept_end > opened_blocks {
            return Err(self.0.damaged(kept_end - 1, TOO_SHORT));
        }
        if self.0.rejects_writes.load(Ordering::Acquire) {
            return Ok(());
        }

        let mut free = lock(&self.0.free);
        let mut first = 0;
        for run in kept.runs().chain(Some(opened_blocks..opened_blocks)) {
            let blocks = run.start - first;
            if blocks > 0 {
                free.release(first, blocks);
            }
            if blocks >= HOLE_BLOCKS_MIN {
                punch_hole(&self.0.file, first, blocks);
            }
            first = run.end;
        }

        let end = free.end().max(kept_end);
        if end < opened_blocks {
            let shortened = self.0.file.set_len(end * BLOCK_BYTES);
            shortened.map_err(failed(PAGE_FILE, "shorten the file"))?;
        }
        Ok(())
    }

    /// Frees the reserved pages that have not been claimed, and returns their size. Call this once
    /// the tables have durably stopped referring to them.
    pub fn release_unclaimed(&self) -> u64 {
        let unclaimed = mem::take(&mut lock(&self.0.used).unclaimed);

        let mut free = lock(&self.0.free);
        let mut blocks = 0;
        for run in unclaimed.runs() {
            free.release(run.start, run.end - run.start);
            blocks += run.end - run.start;
        }
        blocks * BLOCK_BYTES
    }
}

/// Returns unused blocks to the file system, if it supports that.
fn punch_hole(file: &File, first: u64, blocks: u64) {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{FallocateFlags, fallocate};
        let mode = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(file, mode, first * BLOCK_BYTES, blocks * BLOCK_BYTES).ok();
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (file, first, blocks);
}
