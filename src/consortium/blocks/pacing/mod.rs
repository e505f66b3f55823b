//! Decides when the leader proposes its next block, and how large that block may be.
//!
//! Every block has a fixed cost in signatures, messages and disk syncs. The leader estimates that
//! cost as the *base latency*, the shortest recent time from a proposal until its block completed.
//! A block *completes* when it is certified, or when it is applied if it gets no certificate of its
//! own. The estimate serves two opposite aims:
//!
//! - **Fewer blocks.** If processors or disks are the bottleneck, larger blocks give more
//!   throughput. The leader then waits for its previous block to complete, and for the clients of
//!   that block to submit again. If network latency dominates, waiting would only add delay, and
//!   the leader proposes at even intervals instead (see `distance`).
//! - **Smaller blocks.** A transaction waits for the current block and then for its own, so a fair
//!   order alone does not help a light signer beside a flood (see `pool::signers`). The leader then
//!   proposes one block at a time, with the light batches first. The *budget* for the other batches
//!   is the size that doubles the base latency, so that the flood keeps about half of the time. If
//!   the members are far apart, the budget is large and blocks stay as they are.
//!
//! The budget limits the *cost* of batches (see `pool::weight`), because short transactions take
//! much longer than their bytes suggest. The leader cannot split a signed group, so every member
//! also suggests a size for groups to its clients. Followers time blocks only for that purpose.
//!
//! These rules bound what a hostile light signer can take from the others:
//! - One light batch shrinks only its own block and the next [`FOLLOWING_BLOCKS`]. All blocks stay
//!   small only while light batches follow each other within [`STEADY`].
//! - On average, the leader waits for it no longer than they would lose if it missed its block.
//! - Blocks are not shrunk while a batch is overdue. That happens well before any member would
//!   suspect censorship or a slow leader, whichever release it runs.

use std::collections::VecDeque;

use consortium_committee::Height;
use consortium_machine::{Span, Time};

use self::distance::Distance;
pub(crate) use self::distance::EXPIRY_BLOCKS_MIN;
use super::lap_times::LapTimes;
use crate::pool::{BLOCK_BYTES_TARGET, FLOOD_COST, TURN_BLOCKS_LEAST};

mod distance;

#[cfg(test)]
mod tests;

/// The leader proposes without delay once this many bytes are waiting. The fixed cost of such a
/// block hardly matters, and it is better to order it while the previous one executes.
const BLOCK_BYTES_GOAL: usize = 192 << 10;
/// While an earlier proposal is undecided, the leader proposes again only if it has at least this
/// many bytes to order, or if the members are far apart.
pub(crate) const PIPELINE_BYTES: usize = 64 << 10;
/// The longest time that a proposal waits for the previous block to complete. Making a block takes
/// about a tenth of this time.
const PAUSE_MAX: Span = Span::from_ms(100);
/// The leader waits for a light signer to submit again for the base latency, but at most this long.
const RETURN_MAX: Span = Span::from_ms(10);
/// A signer is *prompt* if it usually returns within this many such waits. If it missed its block,
/// the flood would lose as much: the wait, and the block that the signer would then get to itself.
const PROMPT_WAITS: u64 = 2;
/// How many such waits a prompt signer gets. If it is late, it probably only lacks a processor.
const PROMPT_WAITS_MAX: u64 = 4;
/// Each return has a weight of one in this many in the average.
const RETURN_SMOOTHING: u64 = 8;
/// A block with more bytes than this is assumed to serve several clients.
const CROWD_BYTES: usize = 2048;
/// A block with at least this many senders and at most [`PIPELINE_BYTES`] serves many clients with
/// little data each. Its fixed cost then exceeds the cost of its transactions.
const SMALL_CLIENTS_MIN: usize = 4;
/// If a block completes in less time than this, network latency cannot have been the main delay.
const QUICK: Span = Span::from_ms(50);
/// How many blocks after a light one are also kept small, in case its signer returns late. Each of
/// them may be twice as large as the one before.
const FOLLOWING_BLOCKS: usize = 2;
/// Light batches that follow each other within this time are a steady stream, so the next one is
/// expected as soon. It allows for ten transactions a second.
const STEADY: Span = Span::from_ms(125);
/// How many of the remembered blocks should have only light batches. One is not enough, because
/// the flood's next batches arrive during it and slow it down.
const BARE_BLOCKS: usize = 2;
/// The lowest budget. Smaller blocks would not be noticeably faster.
const BUDGET_MIN: usize = 24 << 10;
/// The highest budget, which is about the cost of a full block of ordinary transactions.
const BUDGET_MAX: usize = 2 * BLOCK_BYTES_TARGET;
/// The cost that a modest machine orders and executes in a microsecond.
const COST_PER_US: u64 = 4;
/// A batch is overdue once it has waited for this fraction of the progress timeout. Members start
/// to count a backlog against the leader at one half.
pub(crate) const OVERDUE_SHARE: u64 = 3;
/// How many of our latest proposals are remembered, at most.
const RECENT_MAX: usize = 32;

/// The batches that wait for a proposal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    /// The size of all batches.
    pub(crate) bytes: usize,
    /// The size of the light batches, or `None` if they get no priority.
    pub(crate) light_bytes: Option<usize>,
    /// The cost of the batches that are not light.
    pub(crate) other_cost: usize,
    /// How long the oldest batch has waited.
    pub(crate) oldest: Span,
    /// How many earlier proposals are above the decided prefix.
    pub(crate) undecided: u64,
    /// Whether additional blocks would shorten a deadline that is counted in blocks too much.
    pub(crate) must_save_blocks: bool,
}

/// The leader's decision about its next proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Propose nothing until the earlier proposals are decided.
    AwaitDecision,
    /// Propose nothing yet, and check again after this time at the latest.
    Wait(Span),
    /// Propose the light batches now, with others of at most this cost.
    Small { other_cost: usize },
    /// Propose as much as fits into a block, even if that is little and others are undecided.
    Timed,
    /// Propose as much as fits into a block.
    Full,
}

/// One of our latest proposals.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Proposed {
    pub(crate) height: Height,
    pub(crate) at: Time,
    /// The number of its batches or of their signers, whichever is larger. Signed groups would be
    /// the wrong count, because one client can send many in a request, and must not wait for
    /// itself.
    pub(crate) senders: usize,
    pub(crate) bytes: usize,
    pub(crate) light_bytes: usize,
    /// The cost of the batches that have no priority.
    pub(crate) other_cost: usize,
    pub(crate) is_sealed: bool,
}

/// The newest of our blocks that has completed.
#[derive(Clone, Copy, Debug, Default)]
struct Completed {
    height: Height,
    at: Time,
    /// The size of the backlog at that time.
    waiting_bytes: usize,
}

/// The leader's latest proposals in one leader term, and its measurements of them.
#[derive(Debug)]
pub(crate) struct Pacing {
    /// The latest proposals, oldest first.
    recent: VecDeque<Proposed>,
    /// How many proposals may pass over a batch.
    passes_max: usize,
    completed: Completed,
    laps: LapTimes,
    /// It is `None` until a large block has been measured.
    budget: Option<usize>,
    /// When we last proposed a light batch, and until when a steady stream of them is expected.
    light_at: Option<Time>,
    steady_until: Time,
    /// When the latest light block completed, until the next light batch arrives.
    light_completed_at: Option<Time>,
    /// The moving average of the time between those two.
    usual_return: Option<Span>,
    distance: Distance,
    /// How many heights may be open.
    window: u32,
}

impl Pacing {
    /// Creates the state for a new leader term. `window` is the number of heights that may be open.
    pub(crate) fn new(window: u32) -> Self {
        // Members allow for two windows, so one is left as a margin.
        let passes = TURN_BLOCKS_LEAST as usize + window as usize;

        Self {
            recent: VecDeque::new(),
            passes_max: passes.min(RECENT_MAX),
            completed: Completed::default(),
            laps: LapTimes::default(),
            budget: None,
            light_at: None,
            steady_until: Time(0),
            light_completed_at: None,
            usual_return: None,
            distance: Distance::default(),
            window,
        }
    }

    /// Forgets the blocks of the previous leader.
    pub(crate) fn restart(&mut self) {
        *self = Self {
            distance: self.distance,
            ..Self::new(self.window)
        };
    }

    /// Records the round trips to the other committee members, of which a quorum needs `needed`.
    pub(crate) fn set_round_trips(&mut self, round_trips: Vec<Span>, needed: usize) {
        self.distance.set_round_trips(round_trips, needed);
    }

    /// Returns the cost of a signed group that about doubles the latency of a block.
    pub(crate) fn group_cost(&self) -> u64 {
        let base = self.laps.fastest().max(self.distance.network_lap());
        base.0.saturating_mul(COST_PER_US).max(BUDGET_MIN as u64)
    }

    /// Starts to time the leader's proposal for `height`, as a follower.
    pub(crate) fn received(&mut self, height: Height, at: Time) {
        self.proposed(Proposed {
            height,
            at,
            ..Proposed::default()
        });
    }

    /// Records a proposal of ours.
    pub(crate) fn proposed(&mut self, block: Proposed) {
        if block.light_bytes > 0 {
            if self.light_at.is_some_and(|at| block.at - at <= STEADY) {
                self.steady_until = block.at + STEADY;
            }
            self.light_at = Some(block.at);
        }

        if self.recent.len() == self.passes_max {
            self.recent.pop_front();
        }
        self.recent.push_back(block);
    }

    /// Records that a light batch is waiting for a proposal.
    pub(crate) fn light_waits(&mut self, now: Time) {
        let Some(completed_at) = self.light_completed_at.take() else {
            return;
        };

        // One long pause must be forgotten within a few blocks.
        let after = now - completed_at;
        let after_us = after.0.min(PROMPT_WAITS_MAX * self.return_wait().0);
        let usual_us = self.usual_return.map_or(after_us, |usual| usual.0);
        let sum_us = (RETURN_SMOOTHING - 1) * usual_us + after_us;
        self.usual_return = Some(Span(sum_us / RETURN_SMOOTHING));
    }

    /// Returns how long any light signer gets to submit again.
    fn return_wait(&self) -> Span {
        self.laps.fastest().min(RETURN_MAX)
    }

    /// Records that all blocks up to `height` have completed, and that `waiting_bytes` are still to
    /// be proposed.
    pub(crate) fn completed(&mut self, height: Height, waiting_bytes: usize, now: Time) {
        let Some(block) = self.open().rfind(|block| block.height <= height).copied() else {
            return;
        };

        let completed = Completed {
            height,
            at: now,
            waiting_bytes,
        };
        let before = std::mem::replace(&mut self.completed, completed);
        self.laps.note(now - block.at, now);
        self.distance.note_lap(now - block.at);
        if block.light_bytes > 0 {
            self.light_completed_at = Some(now);
        }

        // If a block also waited for an earlier one, its size does not explain its latency.
        let was_alone = before.height.next() == block.height && before.at <= block.at;
        // A flood alone may never show the base latency, and would inflate the budget.
        let is_contested = self.recent.iter().any(|block| block.light_bytes > 0);
        if block.is_sealed && was_alone && is_contested && block.other_cost > CROWD_BYTES {
            self.adjust_budget(block.other_cost);
        }
    }

    /// Returns the budget. Between near members it starts low, because blocks follow each other so
    /// fast that it soon grows. Between distant ones there is none until a large block is slow.
    fn budget(&self) -> Option<usize> {
        match self.budget {
            None if !self.distance.is_distant() => Some(BUDGET_MIN),
            budget => budget,
        }
    }

    /// Learns from the latency of the last block, which had this `cost`.
    fn adjust_budget(&mut self, cost: usize) {
        let base_us = self.laps.fastest().0;
        let added_us = self.laps.queued().0.max(1);
        let sample = (cost as u64 * base_us / added_us).min(BUDGET_MAX as u64) as usize;

        let budget = match self.budget() {
            // If a small block is slow, the cause is probably a stalled disk and not its size.
            None if added_us < base_us || cost < BUDGET_MIN => return,
            None => sample,
            // A fast block says little about much larger ones, but never lowers the budget. The
            // other limits keep one stall of a disk from changing much.
            Some(old) => {
                let sample = sample.min(old.max(2 * cost));
                (3 * old + sample.clamp(old / 2, old + old / 2)) / 4
            }
        };

        self.budget = Some(budget.max(BUDGET_MIN));
    }

    /// Returns our proposals that have not completed, oldest first.
    fn open(&self) -> impl DoubleEndedIterator<Item = &Proposed> {
        let completed = self.completed.height;
        self.recent
            .iter()
            .filter(move |block| block.height > completed)
    }

    /// Returns whether so many proposals have passed over a batch of this `age` that the next one
    /// must contain it.
    pub(crate) fn has_passed_over(&self, now: Time, age: Span) -> bool {
        let is_full = self.recent.len() == self.passes_max;
        is_full
            && self
                .recent
                .front()
                .is_some_and(|oldest| now - oldest.at < age)
    }

    /// Decides about the next block of transactions. `timeout` is the progress timeout.
    pub(crate) fn plan(&self, now: Time, backlog: Backlog, timeout: Span) -> Plan {
        let patience = Span(timeout.0 / OVERDUE_SHARE);
        if let Some(plan) = self.plan_beside_flood(now, backlog, patience) {
            return plan;
        }

        if backlog.bytes == 0 || backlog.bytes >= BLOCK_BYTES_GOAL {
            return Plan::Full;
        }
        if let Some(plan) = self.plan_by_time(now, backlog) {
            return plan;
        }
        if backlog.undecided > 0 && backlog.bytes < PIPELINE_BYTES {
            return Plan::AwaitDecision;
        }

        let Some((since, wait)) = self.wait_for_clients(backlog.bytes) else {
            return Plan::Full;
        };
        match (since + wait.min(patience)) - now {
            Span(0) => Plan::Full,
            rest => Plan::Wait(rest),
        }
    }

    /// Decides about the next block if blocks mostly wait for the network.
    fn plan_by_time(&self, now: Time, backlog: Backlog) -> Option<Plan> {
        // A quarter of the window stays free, because a member that lags drops votes beyond it.
        let undecided_max = u64::from(self.window) * 3 / 4;
        if backlog.must_save_blocks || backlog.undecided >= undecided_max {
            return None;
        }

        let interval = self.distance.interval(undecided_max)?;
        let rest = (self.recent.back()?.at + interval) - now;
        if rest > Span(0) && backlog.undecided > 0 && backlog.bytes < PIPELINE_BYTES {
            return Some(Plan::Wait(rest));
        }
        Some(Plan::Timed)
    }

    /// Returns from when and for how long the leader should collect more than `ready` bytes.
    fn wait_for_clients(&self, ready: usize) -> Option<(Time, Span)> {
        let last = self.recent.back()?;
        let lap = self.laps.last();
        let is_queued = self.laps.queued().0 > lap.0 / 3;
        let is_crowded = lap < QUICK && lap > Span(0) && last.bytes > CROWD_BYTES;
        if !is_queued && !is_crowded {
            return None;
        }

        if self.open().next().is_some() {
            return Some((last.at, PAUSE_MAX));
        }

        // Small clients submit again one by one, which takes about as long as their last block did.
        // Proposing sooner would split them into two sets that each pay for a block. Some will not
        // return, so do not wait for all of them.
        let has_small_clients = last.senders >= SMALL_CLIENTS_MIN && last.bytes <= PIPELINE_BYTES;
        let expected = (last.bytes + self.completed.waiting_bytes) / 8 * 7;
        if is_crowded && has_small_clients && ready < expected {
            Some((self.completed.at, lap))
        } else {
            None
        }
    }

    /// Decides about the next block if a light signer competes with a flood. A batch is overdue
    /// once it has waited for `patience`.
    fn plan_beside_flood(&self, now: Time, backlog: Backlog, patience: Span) -> Option<Plan> {
        let light_bytes = backlog.light_bytes?;
        let latest = || self.recent.iter().rev().take(FOLLOWING_BLOCKS);
        let since_light = latest().position(|block| block.light_bytes > 0);
        let is_expected = light_bytes > 0 || now < self.steady_until;
        let doublings = if is_expected { 0 } else { since_light? };

        // An occasional large transaction must not switch off the pacing of many small clients.
        let ordered: usize = latest().map(|block| block.other_cost).sum();
        if ordered + backlog.other_cost < FLOOD_COST as usize {
            return None;
        }

        if backlog.oldest >= patience || self.has_passed_over(now, backlog.oldest) {
            return None;
        }

        // A long or old backlog needs larger blocks, or its batches would become overdue.
        let is_old = backlog.oldest.0 >= patience.0 / 2;
        let budget = self.budget().unwrap_or(BUDGET_MAX);
        let budget = budget.max(2 * backlog.other_cost / self.passes_max);
        let budget = budget << (doublings + usize::from(is_old));

        if let Some(last) = self.open().next_back() {
            let open_cost: usize = self.open().map(|block| block.other_cost).sum();
            let rest = (last.at + patience) - now;
            let must_wait = open_cost + backlog.other_cost > budget && rest > Span(0);
            return must_wait.then_some(Plan::Wait(rest));
        }

        if light_bytes > 0 {
            // A light batch that has missed the previous block has waited long enough, so it gets a
            // block to itself. Such blocks also measure the base latency, and must therefore recur.
            let bare = self.recent.iter().filter(|block| block.other_cost == 0);
            let is_bare = since_light != Some(0) || bare.count() < BARE_BLOCKS;
            let other_cost = if is_bare { 0 } else { budget };
            return Some(Plan::Small { other_cost });
        }

        // A client often sends its next transaction as soon as it has a result. As in anticipatory
        // disk scheduling (Iyer and Druschel, 2001), wait briefly for it after a light block.
        let wait = self.return_wait();
        let waits = match self.usual_return {
            Some(usual) if usual.0 <= PROMPT_WAITS * wait.0 => PROMPT_WAITS_MAX,
            Some(_) | None => 1,
        };
        let rest = (self.completed.at + Span(waits * wait.0)) - now;
        if since_light == Some(0) && rest > Span(0) {
            return Some(Plan::Wait(rest));
        }

        Some(Plan::Small { other_cost: budget })
    }
}
