//! The adaptive timeout after which a member asks for a new leader.
//!
//! A short timeout replaces a crashed leader quickly, but one that is too short replaces working
//! leaders indefinitely. The timeout therefore follows a latency estimate, and backs off
//! exponentially when that proves too low:
//!
//! - The estimate is three times a high percentile of the recent *laps*, where a lap is the time
//!   between two increases of the height up to which all blocks are decided. It measures progress
//!   and not the age of requests, so overload alone does not cause a leader change.
//! - Each leader change at least doubles the timeout, unless the leader has resigned. If the old
//!   leader was alive, the time that we waited for it also counts as a lap, so the same false alarm
//!   does not recur.
//! - Each increase of that height halves the timeout, down to the estimate. It also decays while
//!   the ledger is idle, so it recovers within seconds even under light load.
//!
//! The result is always within the bounds in [`PaceOptions`].

use std::collections::VecDeque;

use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time};

/// The number of latency measurements (laps) that are remembered. Each is the time between two
/// consecutive decisions.
const LAPS_MAX: usize = 100;
/// The timeout is based on a high percentile of the measured times between decisions. Only
/// measurements newer than this count towards that percentile.
const RECENT: Span = Span::from_ms(10_000);
/// This many of the newest latency measurements are always used, however old they are, because a
/// quiet ledger may have no recent ones.
const LAPS_LEAST: usize = 4;
/// The slowest of the last [`LAPS_LEAST`] latency measurements is discarded as an outlier if it
/// took this many times as long as the next slowest.
const ACCIDENT: u64 = 8;
/// The half-life of the timeout while the ledger is idle.
const HALVING: Span = Span::from_ms(500);
/// The timeout does not decrease for this long after the leader disconnects. Otherwise, connections
/// that keep going up and down would cause one leader change after another.
const DOUBT: Span = Span::from_ms(2_000);
/// The factor by which the timeout estimate exceeds the measured time between decisions.
const MARGIN: u64 = 3;
/// A leader change is expected to take this many times as long as collecting a quorum of STOP
/// messages took. The factor allows for the remaining message rounds (STOP-DATA, SYNC, PROPOSE,
/// WRITE and ACCEPT) and the disk syncs between them.
const CHANGE_STEPS: u64 = 8;
/// The maximum factor by which the timeout grows when it took long to collect a quorum of STOP
/// messages. The growth is capped because a long wait need not mean a slow network: we may simply
/// have sent our STOP long before the others.
const GROWTH_MAX: u64 = 16;

/// The bounds on the progress timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaceOptions {
    /// The timeout at the start of a view, before any latency has been measured.
    pub first: Span,
    /// The minimum. A lower value replaces a crashed leader sooner, but causes more needless leader
    /// changes.
    pub least: Span,
    /// The maximum. It must exceed the time that a working leader needs for a block.
    pub most: Span,
}

/// The current progress timeout, and the latency measurements from which it is derived.
///
/// A measurement (a *lap*) is the time that we waited for the next decision. It starts at the
/// previous decision or when work arrives, and ends when the next block in height order is decided.
/// It includes disk and execution time.
///
/// One late message can decide several blocks at once. They count as one slow lap and not as many
/// fast ones. That lap is at least as long as the slowest of these blocks took from its first
/// message to its decision.
#[derive(Clone, Debug)]
pub(super) struct ProgressTimeout {
    options: PaceOptions,
    timeout: Span,
    /// When the timeout was last updated.
    set_at: Time,
    /// The time until which the timeout must not decrease.
    doubted_until: Time,
    /// The end time and duration of each latency measurement (the time between two consecutive
    /// decisions).
    laps: VecDeque<(Time, Span)>,
    /// When the current wait for a decision started.
    since: Option<Time>,
    /// Whether anything has been ordered in this leader term.
    is_fruitful: bool,
}

impl ProgressTimeout {
    pub(super) fn new(options: PaceOptions) -> Self {
        Self {
            timeout: options.first,
            options,
            set_at: Time(0),
            doubted_until: Time(0),
            laps: VecDeque::new(),
            since: None,
            is_fruitful: false,
        }
    }

    pub(super) fn timeout(&self) -> Span {
        self.timeout
    }

    /// Starts measuring the time to the next decision, when work arrives after an idle period.
    pub(super) fn begin(&mut self, now: Time) {
        self.since = Some(now);
        self.earn(now);
    }

    /// Discards the current latency measurement because there is no more work.
    pub(super) fn rest(&mut self) {
        self.since = None;
    }

    /// Reduces the timeout according to how long the ledger has been idle up to `now`.
    pub(super) fn earn(&mut self, now: Time) {
        let rested = now - self.set_at.max(self.doubted_until);
        let halvings = rested.0 / HALVING.0;
        let decayed = self.timeout.0 >> halvings.min(63);

        // Idle time never raises the timeout, even if the estimate is higher.
        self.set(now, decayed.max(self.estimate(now)).min(self.timeout.0));
    }

    /// Keeps the timeout from decreasing for a while, because the leader has disconnected.
    pub(super) fn doubt(&mut self, now: Time) {
        self.doubted_until = now + DOUBT;
    }

    /// Excludes the time before `until` from the current latency measurement, because no quorum was
    /// available during that time.
    pub(super) fn excuse(&mut self, until: Time) {
        self.since = self.since.map(|since| since.max(until));
    }

    /// Records that more blocks have been decided, and halves the timeout, but not below the value
    /// that the measured latency suggests.
    ///
    /// `slowest` is the longest time that one of these blocks took to decide, or `None` if they
    /// were fetched from peers. Fetched blocks are ignored, because their delay shows how long we
    /// were away and not how fast the leader is.
    pub(super) fn progress(&mut self, now: Time, slowest: Option<Span>) {
        let since = self.since.replace(now);
        let Some(slowest) = slowest else {
            return;
        };

        let lap = since.map_or(Span(0), |since| now - since);
        // Ignore the first measurement under a new leader, because it includes the time spent
        // recovering the old leader's work. Counting it would inflate the timeout and delay the
        // detection of the next crashed leader.
        if self.is_fruitful {
            self.learn(now, lap.max(slowest));
        }
        self.is_fruitful = true;

        self.set(now, (self.timeout.0 / 2).max(self.estimate(now)));
    }

    /// Increases the timeout for a new leader term. `change` is the time from our STOP to the
    /// quorum of STOPs.
    ///
    /// The timeout at least doubles, because the new leader must collect STOP-DATA and clear a
    /// backlog. It also scales with `change`, so one leader change is enough to adapt to a network
    /// that has become much slower.
    ///
    /// If the old leader had made progress and still responded when we queried it (`was_silent` is
    /// false), the change may have been a false alarm. The time that we waited is then recorded as
    /// a latency measurement, which raises later timeouts.
    pub(super) fn ended(&mut self, now: Time, change: Span, was_silent: bool) {
        let before = self.timeout.0;
        let since = self.since.take();
        if let Some(since) = since
            && self.is_fruitful
            && !was_silent
        {
            self.learn(now, now - since);
        }

        let travelled = change.0.saturating_mul(CHANGE_STEPS);
        let travelled = travelled.min(before.saturating_mul(GROWTH_MAX));
        let doubled = before.saturating_mul(2);
        self.set(now, doubled.max(self.estimate(now)).max(travelled));

        self.is_fruitful = false;
    }

    /// Starts a new leader term with the same timeout, because the old leader has resigned.
    pub(super) fn handed_over(&mut self) {
        self.since = None;
        self.is_fruitful = false;
    }

    /// Adopts the timeout that the new leader's SYNC message carries, unless our own estimate is
    /// higher.
    pub(super) fn adopt(&mut self, now: Time, timeout_us: u64) {
        self.set(now, timeout_us.max(self.estimate(now)));
    }

    fn learn(&mut self, now: Time, lap: Span) {
        if self.laps.len() == LAPS_MAX {
            self.laps.pop_front();
        }
        self.laps.push_back((now, lap));
    }

    /// Returns a timeout based on the measured times between decisions. It is three times the
    /// larger of two values: the 99th percentile of the recent measurements, and the slowest of the
    /// last few measurements.
    fn estimate(&self, now: Time) -> u64 {
        let last = self.laps.iter().rev().take(LAPS_LEAST);
        let last = match slowest_first(last.map(|(_, lap)| *lap))[..] {
            [] => return self.options.first.0, // Nothing has been measured yet.
            [slowest, next, ..] if slowest.0 / ACCIDENT > next.0 => next,
            [slowest, ..] => slowest,
        };

        let recent = self.laps.iter().filter(|(at, _)| now - *at < RECENT);
        let recent = slowest_first(recent.map(|(_, lap)| *lap));
        let recent = recent.get(recent.len() / 100).copied().unwrap_or_default();

        MARGIN.saturating_mul(last.max(recent).0)
    }

    fn set(&mut self, now: Time, us: u64) {
        let most = if mutants::is(Mutant::FlatTimeout) {
            self.timeout
        } else {
            self.options.most
        };
        let may_fall = now >= self.doubted_until && !mutants::is(Mutant::TrustLost);
        let least = if may_fall {
            self.options.least
        } else {
            self.timeout
        };

        self.timeout = Span(us.clamp(least.0, most.0.max(least.0)));
        self.set_at = now;
    }
}

fn slowest_first(laps: impl Iterator<Item = Span>) -> Vec<Span> {
    let mut laps: Vec<Span> = laps.collect();
    laps.sort_unstable_by(|one, other| other.cmp(one));
    laps
}
