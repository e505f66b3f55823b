//! A histogram of how long submissions take, and a record of whether they have been slow lately.
//!
//! A submission is counted once, however many transactions it contains.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use consortium_api::{LatencyBucket, LatencyHistogram};

use crate::threads::lock;

/// The upper bounds of the buckets. They span one machine with a fast disk, members on several
/// continents, and a change of leader.
const BOUNDS_US: [u64; 16] = [
    500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 150_000, 250_000, 500_000,
    1_000_000, 2_000_000, 5_000_000, 10_000_000, 30_000_000,
];

/// A submission is slow if it takes longer than this, even between continents.
pub(crate) const SLOW: Duration = Duration::from_secs(2);
/// Slow submissions are counted in periods of this length.
const PERIOD: Duration = Duration::from_mins(5);
/// A period is slow if more than this percentage of its submissions were slow.
pub(crate) const SLOW_PERCENT_MAX: u64 = 1;
/// It must also have this many slow ones, so that a leader change on a quiet ledger does not count.
const SLOW_COUNT_MIN: u64 = 5;

/// The submissions of the current period, and the verdict on the earlier ones.
#[derive(Debug, Default)]
struct Periods {
    began: Option<Instant>,
    count: u64,
    slow_count: u64,
    /// The length of the slow periods that directly precede the current one.
    slow_for: Duration,
}

impl Periods {
    fn advance(&mut self, now: Instant) {
        let began = *self.began.get_or_insert(now);
        let elapsed = now.duration_since(began);
        if elapsed < PERIOD {
            return;
        }

        let is_slow = self.slow_count >= SLOW_COUNT_MIN
            && self.slow_count * 100 > self.count * SLOW_PERCENT_MAX;
        let has_empty_period_followed = elapsed >= PERIOD * 2;
        *self = if is_slow && !has_empty_period_followed {
            Self {
                began: Some(began + PERIOD),
                slow_for: self.slow_for + PERIOD,
                ..Self::default()
            }
        } else {
            Self::default()
        };
        self.began.get_or_insert(now);
    }

    fn record(&mut self, now: Instant, latency: Duration) {
        self.advance(now);
        self.count += 1;
        self.slow_count += u64::from(latency > SLOW);
    }
}

/// The latencies since the member started.
#[derive(Debug, Default)]
pub(crate) struct CommitLatency {
    /// The count for each bound, followed by the count of the latencies above all bounds.
    counts: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
    periods: Mutex<Periods>,
}

impl CommitLatency {
    /// Counts one submission.
    pub(crate) fn record(&self, latency: Duration) {
        let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < latency_us);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(latency_us, Ordering::Relaxed);
        lock(&self.periods).record(Instant::now(), latency);
    }

    /// Returns for how long submissions have been slow, in whole periods.
    pub(crate) fn slow_for(&self, now: Instant) -> Duration {
        let mut periods = lock(&self.periods);
        periods.advance(now);
        periods.slow_for
    }

    /// Returns the cumulative counts.
    pub(crate) fn read(&self) -> LatencyHistogram {
        let mut histogram = LatencyHistogram::default();
        for (bucket, count) in self.counts.iter().enumerate() {
            histogram.count += count.load(Ordering::Relaxed);
            let bound = BOUNDS_US.get(bucket);
            let bucket = bound.map(|bound| LatencyBucket::new(*bound, histogram.count));
            histogram.buckets.extend(bucket);
        }

        histogram.sum_us = self.sum_us.load(Ordering::Relaxed);
        histogram
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_periods_with_enough_slow_submissions_count() {
        // Each period has its numbers of fast and slow submissions.
        let cases: [(&[(u32, u32)], u32); 5] = [
            (&[(0, 5), (400, 5)], 2),
            (&[(0, 5), (500, 5)], 0),
            (&[(0, 4)], 0),
            (&[(0, 5), (0, 0)], 0),
            (&[(0, 5), (1, 0), (0, 5)], 1),
        ];
        for (counts, slow_periods) in cases {
            let mut periods = Periods::default();
            let mut now = Instant::now();
            for (fast, slow) in counts {
                (0..*fast).for_each(|_| periods.record(now, SLOW));
                (0..*slow).for_each(|_| periods.record(now, SLOW * 2));
                now += PERIOD;
            }
            periods.advance(now);
            assert_eq!(periods.slow_for, PERIOD * slow_periods, "{counts:?}");
        }
    }

    #[test]
    fn a_bucket_includes_its_bound_and_all_lower_buckets() {
        let latency = CommitLatency::default();
        for micros in [0, 500, 501, 60_000_000] {
            latency.record(Duration::from_micros(micros));
        }
        let histogram = latency.read();
        assert_eq!((histogram.count, histogram.sum_us), (4, 60_001_001));
        let counts = Vec::from_iter(histogram.buckets.iter().map(|bucket| bucket.count));
        assert_eq!(counts, [&[2][..], &[3; 15]].concat());
    }
}
