//! Counts the transactions in a running ledger's blocks, and how many of them are duplicates.
//!
//! It follows the chain during the run, so that each block is read before it can be pruned. A
//! transaction that executes at two heights is an error.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use consortium::api::{Block, BlockTransaction};
use consortium::client::{Api, AskError};
use consortium::crypto::PublicKey;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::Failed;

/// The timeout for one request. It is short because the member may be frozen.
const ASK_LIMIT: Duration = Duration::from_secs(1);
/// How long to keep trying to read a block.
const LIMIT: Duration = Duration::from_secs(60);
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(100);

/// The totals for the blocks up to `height`.
#[derive(Default)]
pub(crate) struct Count {
    height: u64,
    /// The number of transactions in block bodies, including duplicates.
    written: u64,
    /// The number of transactions that executed.
    pub(crate) executed: u64,
    names: BTreeSet<(PublicKey, u64)>,
    /// The index of the member that is currently being asked.
    asked: usize,
}

impl Count {
    /// Counts blocks until `is_over` is set and the last block has been read.
    pub(crate) async fn follow(doors: Vec<Api>, is_over: Arc<AtomicBool>) -> Result<Self, Failed> {
        let mut count = Self::default();
        loop {
            // Read the flag before the height, so that we cannot miss the last block.
            let is_last = is_over.load(Ordering::Acquire);
            let told = join_all(doors.iter().map(|door| door.status(ASK_LIMIT))).await;
            let heights = told.iter().flatten().map(|status| status.tip.height.0);
            let highest = heights.max().unwrap_or_default();
            while count.height < highest {
                count.next(&doors).await?;
            }
            if is_last {
                return Ok(count);
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the number of transactions that were ordered but did not execute.
    pub(crate) fn copies(&self) -> u64 {
        self.written.saturating_sub(self.executed)
    }

    /// Reads the next block from the member that responded last, or from another if that fails.
    async fn next(&mut self, doors: &[Api]) -> Result<(), Failed> {
        let (start, height) = (Instant::now(), self.height + 1);
        loop {
            match read(&doors[self.asked], height).await {
                Ok((block, transactions)) => return self.add(&block, &transactions),
                Err(error) if start.elapsed() > LIMIT => {
                    return Err(format!("block {height}: {error}").into());
                }
                Err(_) => self.asked = (self.asked + 1) % doors.len(),
            }
            sleep(PAUSE).await;
        }
    }

    fn add(&mut self, block: &Block, transactions: &[BlockTransaction]) -> Result<(), Failed> {
        self.height = block.header.height.0;
        self.written += u64::from(block.transactions_count);
        self.executed = block.header.receipts.size;
        let executed = transactions.iter().filter(|t| t.result.is_some());
        // If a group appears twice in one block, both copies show the result, so use a set.
        let here: BTreeSet<_> = executed.map(|t| (t.client, t.sequence)).collect();
        if let Some((client, sequence)) = here.iter().find(|name| self.names.contains(name)) {
            let height = self.height;
            return Err(format!("transaction {sequence} of {client} repeats at {height}").into());
        }
        self.names.extend(here);
        Ok(())
    }
}

/// Reads the block at `height` with all pages of its transactions.
async fn read(door: &Api, height: u64) -> Result<(Block, Vec<BlockTransaction>), AskError> {
    let mut transactions = Vec::new();
    loop {
        let first = u32::try_from(transactions.len()).unwrap_or(u32::MAX);
        let mut block = door.block(height, first, ASK_LIMIT).await?;
        transactions.append(&mut block.transactions);
        if transactions.len() >= block.transactions_count as usize {
            return Ok((block, transactions));
        }
    }
}
