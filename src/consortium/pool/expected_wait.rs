//! Predicts how long a new transaction would wait. The pool uses the prediction to reject excess
//! load, which could otherwise cause timeouts and leader changes.
//!
//! The prediction is `backlog / rate + base`.
//!
//! The *rate* is the work that the ledger applies per second. Work (also called *cost*) is the size
//! of the transactions in bytes, plus a fixed amount for each transaction. Without a backlog, the
//! ledger is partly idle, so the measured rate is only a lower bound on its capacity. Such a
//! measurement may raise the estimate but never lowers it. A low estimate can thus recover even
//! while few transactions are admitted.
//!
//! The *base* is the latency without a backlog: the batch delay, round trips and disk syncs. To
//! measure it, we time one of our own batches, and subtract the time that the ledger needed for the
//! work that it applied meanwhile.
//!
//! All arithmetic uses integers, so the result is the same on every platform.

use consortium_crypto::Digest;
use consortium_machine::{Span, Time};

/// The initial estimate of the ledger's throughput, in bytes of work per second. It can be
/// optimistic, because measurements under load correct it on a slower machine.
const RATE_FIRST: u64 = 4 << 20;
/// The minimum length of a measurement interval. Shorter ones are too noisy, because blocks come in
/// bursts.
const STRETCH: Span = Span::from_ms(50);
/// The cap on each term of the prediction. Longer waits need not be distinguished.
const WAIT_MAX: Span = Span::from_ms(60_000);

/// A measurement interval, from one applied block to a later one.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    since: Time,
    /// The estimated work, in bytes, of the blocks applied in the interval.
    cost: u64,
    /// Whether the ledger was under load for the whole interval. This requires that each block left
    /// a backlog at least as large as the block itself.
    is_loaded: bool,
}

/// The one batch of ours whose latency is being measured.
#[derive(Clone, Copy, Debug)]
struct Probe {
    batch: Digest,
    since: Time,
    /// The value of [`ExpectedWait::done`] when the batch was sent.
    done: u64,
}

/// The estimator's state.
#[derive(Clone, Debug)]
pub(super) struct ExpectedWait {
    /// The ledger's estimated throughput, in bytes of work per second.
    rate: u64,
    /// The estimated latency of a transaction when there is no backlog.
    base: Span,
    /// The total estimated work, in bytes, of all applied blocks.
    done: u64,
    stretch: Option<Stretch>,
    probe: Option<Probe>,
}

impl ExpectedWait {
    /// Creates an estimator without measurements.
    pub(super) fn new() -> Self {
        Self {
            rate: RATE_FIRST,
            base: Span(0),
            done: 0,
            stretch: None,
            probe: None,
        }
    }

    /// Records an applied block. `cost` is its estimated work, and `left` is the work that remains.
    pub(super) fn applied(&mut self, now: Time, cost: u64, left: u64) {
        self.done = self.done.saturating_add(cost);

        let Some(stretch) = &mut self.stretch else {
            // We do not know when the work for this block began, so start measuring after it.
            self.stretch = Some(Stretch::begin(now, left));
            return;
        };

        stretch.cost = stretch.cost.saturating_add(cost);
        stretch.is_loaded &= left > 0 && left >= cost;

        let span = now - stretch.since;
        if span < STRETCH {
            return;
        }

        let rate = stretch.cost.saturating_mul(1_000_000) / span.0;
        let is_loaded = stretch.is_loaded;
        self.stretch = Some(Stretch::begin(now, left));
        self.measured(rate, is_loaded);
    }

    /// Updates the throughput estimate. A higher sample replaces the estimate. A lower sample
    /// counts only under load, and moves the estimate a quarter of the way, so that one slow
    /// interval has little effect.
    fn measured(&mut self, sample: u64, is_loaded: bool) {
        if sample >= self.rate {
            self.rate = sample;
        } else if is_loaded {
            self.rate = (self.rate - (self.rate - sample) / 4).max(1);
        }
    }

    /// Starts to measure the latency of one of our batches, unless another is being measured.
    pub(super) fn sent(&mut self, batch: Digest, since: Time) {
        let done = self.done;
        self.probe.get_or_insert(Probe { batch, since, done });
    }

    /// Updates the base latency if `batch`, which was just applied, is the one being measured. The
    /// estimate falls quickly (by half the gap) and rises slowly (by an eighth).
    pub(super) fn arrived(&mut self, now: Time, batch: &Digest) {
        let Some(probe) = self.probe.take_if(|probe| probe.batch == *batch) else {
            return;
        };

        let sojourn = now - probe.since;
        let busy = self.drain(self.done.saturating_sub(probe.done));
        let rest = sojourn.0.saturating_sub(busy.0).min(WAIT_MAX.0);

        self.base = match self.base {
            Span(0) => Span(rest),
            Span(base) if rest < base => Span(base.midpoint(rest)),
            Span(base) => Span((base * 7 + rest) / 8),
        };
    }

    /// Cancels the measurement of a batch that left the pool without being committed.
    pub(super) fn lost(&mut self, batch: &Digest) {
        self.probe.take_if(|probe| probe.batch == *batch);
    }

    /// Discards the running measurements, for example because they include a leader change.
    pub(super) fn interrupt(&mut self) {
        self.stretch = None;
        self.probe = None;
    }

    fn drain(&self, queue: u64) -> Span {
        let us = queue.saturating_mul(1_000_000) / self.rate;
        Span(us.min(WAIT_MAX.0))
    }

    /// Predicts how long the ledger needs to apply a backlog. `queue` is the backlog's estimated
    /// work in bytes.
    pub(super) fn wait(&self, queue: u64) -> Span {
        Span(self.drain(queue).0 + self.base.0)
    }
}

impl Stretch {
    fn begin(now: Time, left: u64) -> Self {
        Self {
            since: now,
            cost: 0,
            is_loaded: left > 0,
        }
    }
}
