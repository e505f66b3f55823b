//! Detects a leader that orders just fast enough to avoid the timeout.
//!
//! This is the performance attack described for Prime (Amir et al., 2011). As in Aardvark (Clement
//! et al., 2009), a member compares the leader's throughput with the best throughput of the last n
//! leader terms, and complains if it is much lower. Only intervals with a continuous backlog are
//! compared, because otherwise the clients limit the throughput.
//!
//! Each complaint doubles the measuring interval. The number of complaints therefore grows only
//! logarithmically with time, and the guard cannot keep the committee changing leaders.

use std::collections::BTreeMap;

use consortium_committee::Regency;
use consortium_machine::{Span, Time};

/// A leader must reach this percentage of the best recent throughput.
const SHARE_PERCENT: u64 = 80;
/// The threshold for deciding that the leader has a backlog. There is a backlog if the oldest
/// pending work has waited `STANDING` times as long as the last block took to decide, because the
/// leader could have included such old work in that block.
const STANDING: u64 = 2;

/// The initial length of the interval over which throughput is measured, as a multiple of the
/// progress timeout.
const TIMEOUTS: u64 = 8;

/// One step of progress, in which one or more consecutive heights were decided.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    /// The number of transactions and control blocks that were decided in this step.
    pub(super) ordered: u64,
    /// The longest time that one of this step's blocks took to decide.
    pub(super) lap: Span,
    /// The age of the oldest work that is still pending.
    pub(super) oldest: Span,
    /// The current progress timeout.
    pub(super) timeout: Span,
}

/// The throughput measurements of recent leaders.
#[derive(Debug)]
pub(super) struct SlowLeaderGuard {
    /// The number of past leader terms that are remembered.
    turns: u64,
    /// How often we have complained about a slow leader. Each complaint doubles the interval over
    /// which throughput is measured.
    complaints: u32,
    /// The start of the current interval.
    since: Option<Time>,
    ordered: u64,
    /// The best throughput of each leader term, in transactions per 1000 seconds.
    best: BTreeMap<Regency, u64>,
}

impl SlowLeaderGuard {
    /// Creates a guard for a committee in which `turns` members take turns to lead.
    pub(super) fn new(turns: usize) -> Self {
        Self {
            turns: turns as u64,
            complaints: 0,
            since: None,
            ordered: 0,
            best: BTreeMap::new(),
        }
    }

    /// Records newly decided blocks. Returns true if a measuring interval has just ended and the
    /// leader of the term `regency` was too slow during it.
    pub(super) fn is_slow(&mut self, now: Time, regency: Regency, step: &Step) -> bool {
        if step.oldest.0 < step.lap.0.saturating_mul(STANDING) {
            self.rest(); // The leader is keeping up with the load.
            return false;
        }

        let Some(since) = self.since else {
            self.since = Some(now);
            return false;
        };

        self.ordered += step.ordered;
        let passed = now - since;
        let doubled = TIMEOUTS.saturating_mul(1 << self.complaints.min(32));
        if passed.0 < step.timeout.0.saturating_mul(doubled) {
            return false;
        }

        let rate = self.ordered.saturating_mul(1_000_000_000) / passed.0.max(1);
        self.rest();
        self.since = Some(now);
        self.judge(regency, rate)
    }

    /// Discards the current interval, because the backlog has cleared or the leader has changed.
    pub(super) fn rest(&mut self) {
        self.since = None;
        self.ordered = 0;
    }

    fn judge(&mut self, regency: Regency, rate: u64) -> bool {
        // Old terms are forgotten, so that a committee that has become slower as a whole stops
        // complaining.
        let oldest = Regency(regency.0.saturating_sub(self.turns));
        self.best = self.best.split_off(&oldest);
        let own = self.best.entry(regency).or_default();
        *own = rate.max(*own);

        let best = self.best.values().copied().max().unwrap_or_default();
        let is_slow = rate.saturating_mul(100) < best.saturating_mul(SHARE_PERCENT);
        self.complaints += u32::from(is_slow);
        is_slow
    }
}
