//! A histogram of how long submissions take.
//!
//! A submission is counted once, however many transactions it contains, with two atomic additions.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consortium_api::{LatencyBucket, LatencyHistogram};

/// The upper bounds of the buckets. They span one machine with a fast disk, members on several
/// continents, and a change of leader.
const BOUNDS_US: [u64; 16] = [
    500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 150_000, 250_000, 500_000,
    1_000_000, 2_000_000, 5_000_000, 10_000_000, 30_000_000,
];

/// The latencies since the member started.
#[derive(Debug, Default)]
pub(crate) struct CommitLatency {
    /// The count for each bound, followed by the count of the latencies above all bounds.
    counts: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl CommitLatency {
    /// Counts one submission.
    pub(crate) fn record(&self, latency: Duration) {
        let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < latency_us);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(latency_us, Ordering::Relaxed);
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
