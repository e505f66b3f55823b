//! Limits the *cost* (the estimated work, in bytes) of this member's batches that are in flight,
//! meaning sent but not yet applied.
//!
//! Transactions above the limit stay in the fair queue, where a new client can still overtake a
//! busy one. As in TCP Vegas (Brakmo and Peterson, 1995), the limit is adjusted according to
//! latency. We measure the latency of one batch at a time. If the latency exceeds a target, the
//! limit shrinks by a quarter. Otherwise the limit grows, provided that transactions are waiting. A
//! bottleneck in the network, ordering or execution always increases the latency, so we need not
//! estimate any throughput.
//!
//! The target is derived from a baseline: the latency of a *lone* batch, which did not queue behind
//! our other batches. When the limit falls to its minimum, essentially one batch is in flight at a
//! time, so the baseline is measured again. If nothing is in flight, a batch may always be sent.

use consortium_crypto::Digest;
use consortium_machine::{Span, Time};

/// The lowest target latency. It is long enough for blocks to be large, and short enough that the
/// next client in the queue waits for little more than two blocks.
const TARGET: Span = Span::from_ms(60);
/// The target latency is this many times the baseline latency, but at least [`TARGET`]. The
/// baseline is the latency of a batch that did not queue behind our other batches.
const LONES: u64 = 2;
/// The cap on the target latency that we get from multiplying the baseline latency by [`LONES`]. A
/// very high baseline may be caused by waiting behind other members' batches. Without the cap,
/// every member would then aim for twice its baseline, and the shared queue would keep growing.
const DOUBLED_MAX: Span = Span::from_ms(1_000);
/// The highest target latency.
const TARGET_MAX: Span = Span::from_ms(5_000);
/// The limit on the work in flight, in bytes, starts at `FIRST` and stays between `LEAST` and
/// `MOST`. It grows by `STEP` if the measured latency is near the target, and by 50% if the latency
/// is far below the target. When the limit is `LEAST`, a new batch is sent only if less than
/// `LITTLE` is in flight.
const FIRST: u64 = 128 << 10;
const LEAST: u64 = 32 << 10;
const LITTLE: u64 = LEAST / 8;
const MOST: u64 = 8 << 20;
const STEP: u64 = 32 << 10;
/// While the leader keeps blocks small, the limit is divided into this many batches.
const SMALL_BATCHES: u64 = 16;

/// The batch whose latency is being measured.
#[derive(Clone, Copy, Debug)]
struct Probe {
    batch: Digest,
    since: Time,
    /// Whether this batch had none of our other batches ahead of it. If so, its latency is the
    /// baseline latency.
    is_lone: bool,
}

/// The current limit and the measurements behind it.
#[derive(Clone, Debug)]
pub(super) struct FlowControl {
    limit: u64,
    /// The baseline latency, measured on a batch that did not queue behind our other batches. It is
    /// zero before the first measurement.
    lone: Span,
    probe: Option<Probe>,
}

impl FlowControl {
    /// Creates a controller with the initial limit.
    pub(super) fn new() -> Self {
        Self {
            limit: FIRST,
            lone: Span(0),
            probe: None,
        }
    }

    /// Returns how much work, in bytes, may be in flight.
    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns whether another batch may be sent while `sent` bytes of work are in flight. Even at
    /// the minimum limit, a small batch that is stuck does not block the next one.
    pub(super) fn has_room(&self, sent: u64) -> bool {
        let most = if self.limit == LEAST {
            LITTLE
        } else {
            self.limit
        };
        sent == 0 || sent < most
    }

    /// Returns the maximum cost of one batch, which bounds how long it delays the next client.
    pub(super) fn batch_cost_max(&self) -> u64 {
        match self.limit {
            LEAST => LEAST,
            limit => limit / 2,
        }
    }

    /// Returns the maximum cost of one batch while the leader keeps blocks small.
    pub(super) fn small_batch_cost_max(&self) -> u64 {
        (self.limit / SMALL_BATCHES)
            .max(LEAST)
            .min(self.batch_cost_max())
    }

    /// Starts to measure a batch's latency, unless another batch is being measured. `sent` is the
    /// work already in flight, and `waits` says whether more transactions are queued.
    pub(super) fn sent(&mut self, batch: Digest, since: Time, sent: u64, waits: bool) {
        let is_lone = sent == 0 && (!waits || self.limit == LEAST);
        self.probe.get_or_insert(Probe {
            batch,
            since,
            is_lone,
        });
    }

    /// Adjusts the limit after `batch` was applied, if we were measuring its latency. `waits` says
    /// whether more transactions are queued.
    pub(super) fn arrived(&mut self, now: Time, batch: &Digest, waits: bool) {
        let Some(probe) = self.probe.take_if(|probe| probe.batch == *batch) else {
            return;
        };

        let took = now - probe.since;
        if probe.is_lone || self.lone == Span(0) || took < self.lone {
            self.lone = took;
        }

        let target = self.target();
        if took.0 > target {
            self.limit = (self.limit / 4 * 3).max(LEAST);
        } else if waits {
            let is_far = took.0 < self.doubled(TARGET_MAX) / 4 * 3;
            let step = if is_far { self.limit / 2 } else { STEP };
            self.limit = (self.limit + step.max(STEP)).min(MOST);
        }
    }

    /// Returns the target latency in microseconds. The target is at least 25% above the baseline
    /// latency (measured without queueing), but never above [`TARGET_MAX`].
    fn target(&self) -> u64 {
        let doubled = self.doubled(DOUBLED_MAX);
        doubled.max(self.lone.0 / 4 * 5).min(TARGET_MAX.0)
    }

    fn doubled(&self, most: Span) -> u64 {
        let doubled = self.lone.0.saturating_mul(LONES);
        doubled.clamp(TARGET.0, most.0)
    }

    /// Cancels the measurement of a batch that left the pool without being committed.
    pub(super) fn lost(&mut self, batch: &Digest) {
        self.probe.take_if(|probe| probe.batch == *batch);
    }

    /// Discards the running measurement, for example because it includes a leader change.
    pub(super) fn interrupt(&mut self) {
        self.probe = None;
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Domain;

    use super::*;

    /// A batch that leaves with so much before it takes so many milliseconds while others wait; the
    /// limit after it.
    fn after(flow_control: &mut FlowControl, ms: u64, sent: u64) -> u64 {
        let batch = Digest::of(Domain::Batch, &ms.to_le_bytes());
        flow_control.sent(batch, Time(0), sent, sent > 0);
        flow_control.arrived(Time(ms * 1_000), &batch, true);
        flow_control.limit()
    }

    #[test]
    fn the_limit_grows_while_batches_are_fast_and_shrinks_as_soon_as_they_are_not() {
        let mut flow_control = FlowControl::new();
        assert_eq!(after(&mut flow_control, 10, 0), FIRST / 2 * 3);
        assert_eq!(after(&mut flow_control, 60, 1), FIRST / 2 * 3 + STEP);
        assert_eq!(
            after(&mut flow_control, 61, 1),
            (FIRST / 2 * 3 + STEP) / 4 * 3
        );
        for _ in 0..100 {
            after(&mut flow_control, 10, 1);
        }
        assert!(flow_control.limit() > 3 << 20);
    }

    #[test]
    fn where_links_are_slow_a_lone_batch_says_how_slow() {
        let mut flow_control = FlowControl::new();
        after(&mut flow_control, 300, 0);
        let before = flow_control.limit();
        assert_eq!(after(&mut flow_control, 500, 1), before + STEP, "near");
        // They become slower under load, and the one batch that is on its way at last shows it.
        for _ in 0..20 {
            after(&mut flow_control, 900, 1);
        }
        assert_eq!(flow_control.limit(), LEAST);
        assert!(
            !flow_control.has_room(LITTLE),
            "the next one is alone on its way"
        );
        assert!(after(&mut flow_control, 900, 0) > LEAST);
        assert!(flow_control.has_room(LITTLE));
    }

    #[test]
    fn a_leader_far_away_is_given_as_much_as_it_can_order() {
        let mut flow_control = FlowControl::new();
        let far = |flow_control: &mut FlowControl, sent| {
            let batch = Digest::of(Domain::Batch, b"far");
            flow_control.sent(batch, Time(0), sent, true);
            flow_control.arrived(Time(2_200_000), &batch, true);
        };
        for _ in 0..200 {
            let sent = u64::from(flow_control.has_room(LITTLE));
            far(&mut flow_control, sent);
        }
        assert!(flow_control.limit() > 1 << 20, "{}", flow_control.limit());
    }
}
