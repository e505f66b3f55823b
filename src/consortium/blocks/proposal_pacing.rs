//! Decides how long the leader collects batches before it proposes the next block.
//!
//! Every block has a fixed cost in signatures, messages and disk syncs. If processors or disks are
//! the bottleneck, fewer and larger blocks give more throughput. If there is little load, or
//! network latency dominates, waiting would only add delay.
//!
//! To tell these cases apart, the leader measures each block's latency, from its proposal until it
//! *completes*. A block completes when it is certified. A block that gets no certificate of its own
//! completes when it is applied. The leader delays a proposal only if the last block shows one of
//! two signs of load:
//!
//! - **Queued:** the block spent more than a third of its latency in queues. Any time above the
//!   lowest recent latency counts as queueing.
//! - **Crowded:** the latency was low, and the block was large enough to contain transactions from
//!   several clients.
//!
//! Under load, the leader waits for its previous block to complete. It then waits a little longer,
//! because the clients of that block are likely to submit again at once.

use std::collections::BTreeMap;

use consortium_committee::Height;
use consortium_machine::{Span, Time};

use crate::contract::Timer;
use crate::lap_times::LapTimes;
use crate::replica::Out;

/// The leader proposes a block without delay once this many bytes are waiting to be ordered. For a
/// block of this size, the fixed cost per block hardly matters, and it is better to order it while
/// the members are still executing the previous block.
const BLOCK_BYTES_GOAL: usize = 192 << 10;
/// The minimum size of a pipelined proposal. While an earlier proposal is undecided, the leader
/// proposes again only if it has at least this many bytes to order.
pub(crate) const PIPELINE_BYTES: usize = 64 << 10;
/// The longest time that the leader delays a proposal while waiting for its previous block to
/// complete. A block completes when it is certified. A block that gets no certificate of its own
/// completes when it is applied. Making a block takes about a tenth of this time.
const PAUSE_MAX: Span = Span::from_ms(100);
/// The longest time that the leader delays a proposal so that the previous block's clients can
/// submit their next transactions. This limit applies if the previous block was slowed by queueing.
/// The `rest` method uses a different limit when two sets of clients take turns to fill blocks.
const RETURN_MAX: Span = Span::from_ms(10);
/// A block with more bytes than this is assumed to serve several clients.
const CROWD_BYTES: usize = 2048;
/// A block of at least this many batches and at most [`PIPELINE_BYTES`] serves many clients with
/// little data each. Its fixed cost then exceeds the cost of its transactions.
const SMALL_CLIENTS_BATCHES: usize = 4;
/// If a block completes in less time than this after its proposal, network latency cannot have been
/// the main delay.
const QUICK: Span = Span::from_ms(50);

/// The leader's measurements of its own proposals.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// The time at which each of our proposals was made, until its block completes. The limits on
    /// undecided heights bound the number of entries.
    open: BTreeMap<Height, Time>,
    /// The time of the last proposal.
    proposed_at: Time,
    /// The size of the last proposal.
    proposed_bytes: usize,
    /// The number of batches in the last proposal.
    proposed_batches: usize,
    /// When a block of ours last completed.
    answered_at: Time,
    /// How many bytes were ready to be proposed when a block of ours last completed.
    waiting_bytes: usize,
    laps: LapTimes,
}

impl Pacing {
    /// Records that we proposed a block. `bytes` is the total size of its batches.
    pub(crate) fn proposed(&mut self, height: Height, bytes: usize, now: Time) {
        self.open.insert(height, now);
        self.proposed_at = now;
        self.proposed_bytes = bytes;
    }

    /// Records the number of batches in the block that we have just proposed.
    pub(crate) fn count_batches(&mut self, batches: usize) {
        self.proposed_batches = batches;
    }

    /// Records that all blocks up to `height` have completed, so that their clients have a
    /// response. `ready` is the size of the remaining backlog in bytes.
    pub(crate) fn answered(&mut self, height: Height, ready: usize, now: Time) {
        let later = self.open.split_off(&height.next());
        let answered = std::mem::replace(&mut self.open, later);
        if let Some((_, since)) = answered.last_key_value() {
            self.laps.note(now - *since, now);
            self.answered_at = now;
            self.waiting_bytes = ready;
        }
    }

    /// Returns whether to propose a block of transactions now. If the leader should first collect
    /// more batches, sets a timer and returns false. `is_alone` is true if all earlier proposals
    /// are decided, and `ready` is the size of the backlog in bytes.
    pub(crate) fn is_time(
        &self,
        now: Time,
        ready: usize,
        is_alone: bool,
        timeout: Span,
        out: &mut Out,
    ) -> bool {
        if ready == 0 || ready >= BLOCK_BYTES_GOAL {
            return true;
        }
        if !is_alone && ready < PIPELINE_BYTES {
            return false; // We check again after the next decision.
        }
        // Stay well below the timeout, after which members would ask for another leader.
        let most = Span(timeout.0 / 4);
        let rest = self.rest(now, ready, most);
        if rest > Span(0) {
            out.arm(Timer::Propose, rest); // Replaces the running timer, which may be too late.
        }
        rest == Span(0)
    }

    /// Returns how much longer to wait before proposing. `ready` is the size of the backlog in
    /// bytes, and `most` is the longest permitted wait.
    fn rest(&self, now: Time, ready: usize, most: Span) -> Span {
        let (bytes, waited) = (self.proposed_bytes, self.waiting_bytes);
        let is_queued = self.laps.queued().0 > self.laps.last().0 / 3;
        let is_crowded =
            self.laps.last() < QUICK && self.laps.last() > Span(0) && bytes > CROWD_BYTES;
        if !is_queued && !is_crowded {
            return Span(0);
        }
        let has_small_clients =
            self.proposed_batches >= SMALL_CLIENTS_BATCHES && bytes <= PIPELINE_BYTES;
        let until = if !self.open.is_empty() {
            self.proposed_at + PAUSE_MAX.min(most)
        } else if is_crowded && has_small_clients && ready < (bytes + waited) / 8 * 7 {
            // These clients submit again one by one, which takes about as long as their last block
            // did. Proposing sooner would split them into two sets that each pay for a block.
            self.answered_at + self.laps.last().min(most)
        } else if is_crowded && waited > 0 && ready < (bytes + waited) / 8 * 7 {
            // Two sets of clients are alternating: one set was served by the block that just
            // completed, and the other has been waiting. To serve both with one block, wait until
            // the backlog reaches 7/8 of their combined size in bytes. We do not wait for the full
            // size, because some clients will not submit again. Wait at most half of the last
            // block's latency.
            self.answered_at + Span(self.laps.last().0 / 2).min(most)
        } else if is_queued && ready < bytes {
            // Wait for the backlog to reach the size of the last block, which suggests that the
            // block's clients have submitted again. Wait at most a quarter of that block's latency.
            self.answered_at + Span(self.laps.last().0 / 4).min(RETURN_MAX).min(most)
        } else {
            return Span(0);
        };
        Span(until.0.saturating_sub(now.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: Span = Span::from_ms(1_000);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000)
    }

    /// A leader whose first two blocks, of 900 bytes each, took so many milliseconds.
    fn paced(first: u64, second: u64) -> Pacing {
        let mut pacing = Pacing::default();
        pacing.proposed(Height(1), 900, at(0));
        pacing.answered(Height(1), 0, at(first));
        pacing.proposed(Height(2), 900, at(1_000));
        pacing.answered(Height(2), 0, at(1_000 + second));
        pacing
    }

    #[test]
    fn a_block_goes_at_once_where_nothing_queues() {
        assert_eq!(Pacing::default().rest(at(0), 1, MOST), Span(0));
        let mut far = paced(200, 210);
        assert_eq!(far.rest(at(1_210), 1, MOST), Span(0));
        far.proposed(Height(3), 900, at(1_210));
        assert_eq!(far.rest(at(1_211), 1, MOST), Span(0), "nor for the other");
    }

    #[test]
    fn behind_a_quick_block_two_crowds_become_one() {
        // (lap in ms, bytes that waited at the answer, bytes now, wait in ms)
        for (lap, waited, ready, wait) in [
            (20, 8_000, 8_000, 10),
            (20, 8_000, 14_000, 0),
            (20, 0, 100, 0),
            (200, 8_000, 8_000, 0),
        ] {
            let mut pacing = Pacing::default();
            pacing.proposed(Height(1), 8_000, at(0));
            pacing.answered(Height(1), waited, at(lap));
            let rest = pacing.rest(at(lap), ready, MOST);
            assert_eq!(
                rest,
                Span::from_ms(wait),
                "{lap} ms, {waited} and {ready} bytes"
            );
        }
    }

    #[test]
    fn many_small_clients_get_as_long_to_return_as_their_block_took() {
        // (batches, bytes of the last block, bytes now, wait in ms)
        for (batches, bytes, ready, wait) in [
            (8, 8_000, 700, 20),
            (8, 8_000, 7_000, 0),
            (1, 8_000, 700, 0),
            (8, 200_000, 700, 0),
        ] {
            let mut pacing = Pacing::default();
            pacing.proposed(Height(1), bytes, at(0));
            pacing.count_batches(batches);
            pacing.answered(Height(1), 0, at(20));
            let rest = pacing.rest(at(20), ready, MOST);
            assert_eq!(rest, Span::from_ms(wait), "{batches}, {bytes}, {ready}");
        }
    }

    #[test]
    fn where_blocks_queue_up_one_waits_for_the_last_and_for_those_who_come_again() {
        let mut pacing = paced(10, 40);
        assert_eq!(pacing.rest(at(1_040), 900, MOST), Span(0), "all are back");
        assert_eq!(pacing.rest(at(1_040), 1, MOST), Span::from_ms(10));
        assert_eq!(pacing.rest(at(1_050), 1, MOST), Span(0));
        pacing.proposed(Height(3), 900, at(1_050));
        assert_eq!(pacing.rest(at(1_060), 5_000, MOST), Span::from_ms(90));
        assert_eq!(
            pacing.rest(at(1_060), 5_000, Span::from_ms(20)),
            Span::from_ms(10)
        );
        assert_eq!(pacing.rest(at(1_150), 1, MOST), Span(0));
    }
}
