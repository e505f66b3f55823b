//! Keeps blocks small while a light signer competes with a flood (see `pool::signers`).
//!
//! A transaction waits for the current block and then for its own, so a fair order alone does not
//! help a light signer if both blocks are full of the flood. The leader therefore proposes one
//! small block at a time, with the light batches first, and asks for a certificate of each.
//!
//! Small blocks cost throughput, because every block has a fixed cost. We measure that cost as the
//! *base latency*, which is the time from proposal to certificate of a nearly empty block.
//! The *budget* is the amount of other data that adds as much time again. The aim is that
//! the ledger spends at least half of its time on the flood. If the members are far apart, the
//! base latency and the budget are large, and blocks stay as they are.
//!
//! A client often sends its next transaction as soon as it has a result. As in anticipatory disk
//! scheduling (Iyer and Druschel, 2001), the leader waits briefly for it after a light block.
//!
//! These rules bound what a hostile light signer can take from the others:
//! - One light batch shrinks only its own block and the next [`FOLLOWING_BLOCKS`].
//! - Blocks are not shrunk while a batch is overdue. That happens well before any member would
//!   suspect censorship or a slow leader, even if it runs a release without this module.

use std::collections::VecDeque;

use consortium_committee::Height;
use consortium_machine::{Span, Time};

use crate::pool::{BLOCK_BYTES_TARGET, TURN_BLOCKS_LEAST};

/// How many blocks after a light one are also kept small, in case its signer returns late. Each of
/// them may be twice as large as the one before.
const FOLLOWING_BLOCKS: usize = 2;
/// After a light block, the leader waits for its signer for half of the base latency, but at most
/// this long.
const RETURN_MAX: Span = Span::from_ms(5);
/// The latency of a block of at most this size counts as the base latency.
const NEARLY_EMPTY_BYTES: u64 = 2 << 10;
/// A fast block can raise the budget to at most this many times its own size.
const EXTRAPOLATION_MAX: u64 = 2;
/// After this many light blocks, one gets no other batches, so that the base latency is measured
/// again.
const PROBE_EVERY: u32 = 32;
/// The lowest budget. Smaller blocks would not be noticeably faster.
const BUDGET_BYTES_MIN: u64 = 16 << 10;
/// A batch is overdue once it has waited for this fraction of the progress timeout. Members start
/// to count a backlog against the leader at one half.
const OVERDUE_SHARE: u64 = 3;
/// How many of our latest proposals are remembered, at most.
const RECENT_MAX: usize = 32;

/// The batches that wait for a proposal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backlog {
    /// The size of the light batches.
    pub(crate) light_bytes: usize,
    /// The size of all batches.
    pub(crate) bytes: usize,
    /// How long the oldest batch has waited.
    pub(crate) oldest: Span,
}

/// The leader's decision about its next proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Follow the usual pacing, and fill the block.
    Usual,
    /// Propose nothing yet, and check again after this time at the latest.
    Wait(Span),
    /// Propose the light batches now, with at most this many bytes of others.
    Small { other_bytes: usize },
}

/// One of our latest proposals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proposed {
    pub(crate) height: Height,
    pub(crate) at: Time,
    pub(crate) light_bytes: usize,
    pub(crate) bytes: usize,
    pub(crate) is_sealed: bool,
}

/// The leader's measurements, and its latest proposals.
#[derive(Debug)]
pub(crate) struct SmallBlocks {
    /// The latest proposals, oldest first. A batch that is older than all of them is overdue.
    recent: VecDeque<Proposed>,
    recent_max: usize,
    /// The height up to which our blocks have completed, and when the last one did.
    completed: (Height, Time),
    base_latency_us: Option<u64>,
    budget_bytes: Option<u64>,
    light_blocks_since_probe: u32,
}

/// Moves an average a quarter of the way towards `sample`. The sample counts as at most 50% away
/// from the average, so that one stall of a disk changes little.
fn blend(average: Option<u64>, sample: u64) -> u64 {
    average.map_or(sample, |it| {
        (3 * it + sample.clamp(it / 2, it + it / 2 + 4)) / 4
    })
}

impl SmallBlocks {
    /// Creates the state for a new leader term. `window` is the number of heights that may be open.
    pub(crate) fn new(window: u32) -> Self {
        // Members allow for two windows, so one is left as a margin.
        let passes = TURN_BLOCKS_LEAST as usize + window as usize;
        Self {
            recent: VecDeque::new(),
            recent_max: passes.min(RECENT_MAX),
            completed: Default::default(),
            base_latency_us: None,
            budget_bytes: None,
            light_blocks_since_probe: 0,
        }
    }

    /// Forgets everything, because the leader has changed.
    pub(crate) fn reset(&mut self) {
        *self = Self {
            recent_max: self.recent_max,
            ..Self::new(0)
        };
    }

    /// Records a proposal of ours.
    pub(crate) fn proposed(&mut self, block: Proposed) {
        if self.recent.len() == self.recent_max {
            self.recent.pop_front();
        }
        self.recent.push_back(block);
        self.light_blocks_since_probe = match block.light_bytes {
            0 => self.light_blocks_since_probe,
            bytes if bytes == block.bytes => 0,
            _ => self.light_blocks_since_probe.saturating_add(1),
        };
    }

    /// Records that all blocks up to `height` have completed, and learns from the latency of that
    /// block.
    pub(crate) fn completed(&mut self, height: Height, now: Time) {
        let (before, before_at) = self.completed;
        if height <= before {
            return;
        }
        self.completed = (height, now);
        let Some(block) = self.recent.iter().find(|block| block.height == height) else {
            return;
        };
        // Ignore a block that also waited for an earlier one.
        if !block.is_sealed || before.next() != height || before_at > block.at {
            return;
        }
        let (latency_us, bytes) = ((now - block.at).0, block.bytes as u64);
        if block.light_bytes == block.bytes || bytes <= NEARLY_EMPTY_BYTES {
            // Other work can only add to the base latency, so follow a lower sample faster.
            let lower = (self.base_latency_us.unwrap_or(latency_us) + latency_us) / 2;
            self.base_latency_us = Some(blend(self.base_latency_us, latency_us).min(lower));
        } else if let Some(base_us) = self.base_latency_us {
            let added_us = latency_us.saturating_sub(base_us).max(1);
            // Blocks stay full until a large one has been slow. If a small block is slow, the cause
            // is probably a stalled disk and not its size.
            if self.budget_bytes.is_none() && (added_us < base_us || bytes < BUDGET_BYTES_MIN) {
                return;
            }
            // A fast block never lowers the budget, however small it is.
            let most = (EXTRAPOLATION_MAX * bytes).max(self.budget_bytes.unwrap_or_default());
            let sample = (bytes * base_us / added_us).min(most);
            let budget = blend(self.budget_bytes, sample);
            self.budget_bytes = Some(budget.clamp(BUDGET_BYTES_MIN, BLOCK_BYTES_TARGET as u64));
        }
    }

    /// Decides about the next block of a flooded pool. `timeout` is the progress timeout.
    pub(crate) fn plan(&self, now: Time, backlog: Backlog, timeout: Span) -> Plan {
        let has_light = backlog.light_bytes > 0;
        let mut latest = self.recent.iter().rev().take(FOLLOWING_BLOCKS);
        let since_light = latest.position(|block| block.light_bytes > 0);
        let Some(doublings) = has_light.then_some(0).or(since_light) else {
            return Plan::Usual;
        };
        // An occasional large transaction must not switch off the pacing of many small clients.
        let latest = self.recent.iter().rev().take(FOLLOWING_BLOCKS);
        let ordered: usize = latest.map(|it| it.bytes - it.light_bytes).sum();
        if ordered + backlog.bytes < backlog.light_bytes + BUDGET_BYTES_MIN as usize {
            return Plan::Usual;
        }
        let patience = Span(timeout.0 / OVERDUE_SHARE);
        if backlog.oldest >= patience || self.has_passed_over(now, backlog.oldest) {
            return Plan::Usual;
        }
        let budget = self
            .budget_bytes
            .map_or(BLOCK_BYTES_TARGET, |it| it as usize);
        // A long or old backlog needs larger blocks, or its batches would become overdue.
        let is_old = backlog.oldest.0 >= patience.0 / 2;
        let budget = budget.max(2 * backlog.bytes / self.recent_max);
        let budget = budget << (doublings + usize::from(is_old));
        let mut open = self.recent.iter().filter(|it| it.height > self.completed.0);
        let open_bytes: usize = open.clone().map(|block| block.bytes).sum();
        let fits = open_bytes + backlog.bytes <= budget;
        if let Some(last) = open.next_back() {
            let rest = (last.at + patience) - now;
            return if fits || rest == Span(0) {
                Plan::Usual
            } else {
                Plan::Wait(rest)
            };
        }
        if has_light {
            let is_probe =
                self.base_latency_us.is_none() || self.light_blocks_since_probe >= PROBE_EVERY;
            let other_bytes = if is_probe { 0 } else { budget };
            return Plan::Small { other_bytes };
        }
        let base_us = self.base_latency_us.unwrap_or_default();
        let rest = (self.completed.1 + Span(base_us / 2).min(RETURN_MAX)) - now;
        if doublings == 0 && rest > Span(0) {
            return Plan::Wait(rest);
        }
        Plan::Small {
            other_bytes: budget,
        }
    }

    /// Returns whether all remembered proposals were made while a batch of this age was waiting.
    fn has_passed_over(&self, now: Time, age: Span) -> bool {
        let is_full = self.recent.len() == self.recent_max;
        is_full && self.recent.front().is_some_and(|it| now - it.at < age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the plan for a light batch beside `other_bytes`, after blocks with the given sizes
    /// and latencies in milliseconds.
    fn plan_after(blocks: &[(usize, u64)], other_bytes: usize) -> Plan {
        let (mut leader, mut now) = (SmallBlocks::new(8), Time(0));
        for (height, &(bytes, latency_ms)) in (1..).map(Height).zip(blocks) {
            leader.proposed(Proposed {
                height,
                at: now,
                light_bytes: 0,
                bytes,
                is_sealed: true,
            });
            now = now + Span::from_ms(latency_ms);
            leader.completed(height, now);
        }
        let backlog = Backlog {
            light_bytes: 500,
            bytes: 500 + other_bytes,
            oldest: Span(0),
        };
        leader.plan(now, backlog, Span::from_ms(2_000))
    }

    #[test]
    fn only_slow_blocks_lower_the_budget() {
        let small = |other_bytes| Plan::Small { other_bytes };
        let (near, slow, fast) = ((500, 5), (200_000, 25), (4_000, 5));
        assert_eq!(plan_after(&[near, slow], 100_000), small(50_000));
        assert_eq!(plan_after(&[near, slow, fast], 100_000), small(50_000));
        let stalled = [near, (4_000, 200)];
        assert_eq!(plan_after(&stalled, 100_000), small(BLOCK_BYTES_TARGET));
        let far = [(500, 120), (4_000, 121), (200_000, 140)];
        assert_eq!(plan_after(&far, 100_000), small(BLOCK_BYTES_TARGET));
    }

    #[test]
    fn small_clients_are_paced_as_usual_soon_after_a_large_transaction() {
        let blocks = [(500, 5), (20_000, 6), (500, 5), (500, 5)];
        assert_eq!(plan_after(&blocks, 0), Plan::Usual);
    }
}
