//! Lets tests see what a page file has not synced, and lose it as a power failure would.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::FileExt;

use super::{Address, BLOCK_BYTES, PageFile, ZEROS, lock};

#[derive(Debug, Default)]
pub(super) struct History {
    unsynced: BTreeSet<u64>,
    unsynced_blocks_max: u64,
}

impl History {
    pub(super) fn written(&mut self, address: &Address, unsynced_blocks: u64) {
        let blocks = address.block..address.block + address.blocks();
        self.unsynced.extend(blocks);
        self.unsynced_blocks_max = unsynced_blocks.max(self.unsynced_blocks_max);
    }

    pub(super) fn synced(&mut self) {
        self.unsynced.clear();
    }
}

impl PageFile {
    /// Returns the most bytes that were ever written between two syncs.
    pub fn unsynced_bytes_max(&self) -> u64 {
        lock(&self.0.unsynced).history.unsynced_blocks_max * BLOCK_BYTES
    }

    /// Rejects further writes, and erases each unsynced block for which `is_lost` returns true.
    pub fn lose_power(&self, mut is_lost: impl FnMut() -> bool) -> io::Result<()> {
        self.reject_writes();

        let unsynced = lock(&self.0.unsynced);
        for block in &unsynced.history.unsynced {
            if is_lost() {
                self.0.file.write_all_at(&ZEROS, block * BLOCK_BYTES)?;
            }
        }
        Ok(())
    }
}
