//! Chooses a transaction's expiry from the observed block rate.
//!
//! Expiry is counted in blocks, and members must remember every transaction until it expires. On a
//! busy ledger that costs a lot of memory, so the client sets the expiry only about a minute's
//! worth of blocks ahead.

use std::time::Duration;

use consortium_committee::Height;
use tokio::time::Instant;

/// The period over which the block rate is measured.
const WINDOW: Duration = Duration::from_secs(10);
/// The intended lifetime of a transaction.
const EXPIRY: Duration = Duration::from_secs(60);
/// The minimum lifetime in blocks, because a quiet ledger may become busy at any moment.
const EXPIRY_BLOCKS_MIN: u64 = 3_000;

/// An estimate of the block rate.
#[derive(Debug, Default)]
pub(crate) struct BlockPace {
    /// The height and time at which the current measurement began.
    since: Option<(Height, Instant)>,
    /// The number of blocks expected within [`EXPIRY`], once a measurement is complete.
    blocks: Option<u64>,
}

impl BlockPace {
    /// Records that the chain has reached `height`.
    pub(crate) fn note_height(&mut self, height: Height, now: Instant) {
        let (from, since) = *self.since.get_or_insert((height, now));
        let took = now - since;
        if took >= WINDOW {
            let blocks = height.0.saturating_sub(from.0) as f64;
            let expiry = blocks * EXPIRY.as_secs_f64() / took.as_secs_f64();
            self.blocks = Some(expiry as u64);
            self.since = Some((height, now));
        }
    }

    /// Returns the lifetime of a new transaction in blocks. It is at most `blocks_max`, which is
    /// also the default until the rate is known.
    pub(crate) fn expiry_blocks(&self, blocks_max: u64) -> u64 {
        let blocks = self.blocks.map(|blocks| blocks.max(EXPIRY_BLOCKS_MIN));
        blocks.unwrap_or(blocks_max).min(blocks_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lifetime, at most 5,000 blocks, after `blocks` blocks were made in one window.
    fn expiry(blocks: u64) -> u64 {
        let (mut pace, now) = (BlockPace::default(), Instant::now());
        pace.note_height(Height(7), now);
        assert_eq!(pace.expiry_blocks(5_000), 5_000, "nothing is known yet");
        pace.note_height(Height(7 + blocks), now + WINDOW);
        pace.expiry_blocks(5_000)
    }

    #[test]
    fn a_transaction_expires_after_a_minute_or_so() {
        assert_eq!(expiry(700), 4_200);
        assert_eq!(expiry(3), EXPIRY_BLOCKS_MIN, "a quiet ledger wakes up");
        assert_eq!(expiry(10_000), 5_000, "no more than asked for");
    }
}
