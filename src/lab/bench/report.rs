//! The results of a measurement: throughput, latency, costs per transaction and ratios to etcd.
//!
//! A figure that cannot be observed from outside the members is `null`.

use serde::Serialize;

use super::load::Measured;
use super::resource_usage::Reading;
use super::{Keys, Load, threads};

/// A longer run compares its rate with that of this many seconds at its start, before an overload
/// has filled the queues.
const FIRST_SECONDS: usize = 15;

/// The results for one ledger.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    pub mode: &'static str,
    pub members: usize,
    pub size_bytes: usize,
    /// The keys that were written: `random`, `ascending` or `existing`.
    pub keys: &'static str,
    /// The number of records that were written beforehand, and how long that took.
    pub fill_keys: u64,
    pub fill_seconds: Option<f64>,
    #[serde(flatten)]
    pub figures: Figures,
    pub log_bytes_per_tx: Option<f64>,
    pub table_bytes_per_tx: Option<f64>,
    /// The bytes that one member writes to disk for each byte that was committed.
    pub write_amplification: Option<f64>,
    pub fsyncs_per_second: Option<f64>,
    pub lost: u64,
    pub duplicated: u64,
    /// The acknowledged transactions that could not be read back, because their blocks were pruned.
    pub unchecked: u64,
    /// The number of 4xx responses, which under load are mostly `busy`.
    pub refusals: Option<f64>,
    pub leader_changes: Option<f64>,
    /// The number of checkpoints that were certified during the measurement.
    pub checkpoints: usize,
    pub per_tx: PerTransaction,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Delay>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flooded: Option<Flooded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfers: Option<Transfers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Box<Baseline>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beside: Option<Beside>,
}

/// The delay between the members.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Delay {
    pub round_trip_ms: u32,
    /// The median latency divided by the round trip.
    pub p50_round_trips: f64,
    /// The latencies divided by the one-way delay. This is the number of messages that a write
    /// waits for in series, plus its local work.
    pub p50_message_delays: f64,
    pub p99_message_delays: f64,
}

/// How well a run kept up the rate of its first seconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Sustained {
    pub first_seconds: usize,
    pub first_per_second: f64,
    /// The rate for as long as load was offered, and its ratio to that of the first seconds.
    pub per_second: f64,
    pub ratio: f64,
}

/// The results of the same load while other clients flood the ledger.
#[derive(Clone, Debug, Serialize)]
pub struct Flooded {
    /// The number of transactions that the flood kept in flight, and how many it committed.
    pub flood_clients: u32,
    pub flood_per_second: f64,
    pub committed: u64,
    pub failed: u64,
    pub latency_ms: Latency,
    /// The p99 latency divided by that without the flood.
    pub latency_p99_ratio: Option<f64>,
}

/// The results of transfers into and out of one account.
#[derive(Clone, Debug, Serialize)]
pub struct Transfers {
    #[serde(flatten)]
    pub figures: Figures,
    /// The rate divided by that of the typed puts.
    pub ratio: Option<f64>,
    /// The transfers that the ledger has rejected for any reason, including during the warm-up.
    pub conflicts: u64,
}

/// The results of the same load on members that run another program.
#[derive(Clone, Debug, Serialize)]
pub struct Baseline {
    pub program: String,
    #[serde(flatten)]
    pub report: Report,
    pub ratios: Ratios,
}

/// The figures that can be measured for both the ledger and etcd.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Figures {
    pub seconds: f64,
    pub submitted: u64,
    pub committed: u64,
    pub committed_per_second: f64,
    /// The number of commits in each whole second, the lowest of them, and its ratio to their mean.
    pub committed_by_second: Vec<u64>,
    pub worst_second: Option<u64>,
    pub worst_second_ratio: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sustained: Option<Sustained>,
    pub latency_ms: Latency,
    pub cpu_us_per_tx: Cpu,
    /// The bytes that all servers together write to and read from disk for one transaction.
    pub disk_written_bytes_per_tx: Option<f64>,
    pub disk_read_bytes_per_tx: Option<f64>,
    pub rss_max_mib: Option<f64>,
    /// The number of submissions that were rejected or timed out.
    pub failed: u64,
    /// The error of the first failed submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_failure: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Latency {
    pub p50: f64,
    pub p95: f64,
    pub p99: f64,
    pub max: f64,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Cpu {
    pub members: Option<f64>,
    pub clients: Option<f64>,
}

/// The cost of one committed transaction, summed over all members.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PerTransaction {
    pub wake_ups: Option<f64>,
    pub blocks: Option<f64>,
    pub syncs: Option<f64>,
    pub hashed_bytes: Option<f64>,
    pub frames: Option<f64>,
    pub vote_frames: Option<f64>,
    pub vote_bytes: Option<f64>,
    pub bulk_bytes: Option<f64>,
    pub log_bytes: Option<f64>,
    pub table_bytes: Option<f64>,
    /// The usage by thread name, sorted by processor time with the highest first.
    pub threads: Vec<ThreadUsage>,
    /// The single thread that used the most processor time. It limits the rate on a machine with
    /// enough cores.
    pub busiest_thread: Option<ThreadUsage>,
}

/// The usage of one thread, or of all threads that have the same name.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ThreadUsage {
    pub name: String,
    pub cpu_us: f64,
    pub wake_ups: f64,
}

/// The results of the same load on another system.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Beside {
    pub name: &'static str,
    pub version: String,
    pub members: usize,
    #[serde(flatten)]
    pub figures: Figures,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Delay>,
    pub ratios: Ratios,
}

/// The ledger's figures divided by those of the other system.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Ratios {
    pub committed_per_second: Option<f64>,
    pub latency_p50: Option<f64>,
    pub latency_p99: Option<f64>,
    pub cpu_us_per_tx: Option<f64>,
    pub rss_max_mib: Option<f64>,
}

impl Report {
    /// Builds the parts of the report that come from one measurement.
    pub(crate) fn of<T>(members: usize, load: &Load, measured: &Measured<T>) -> Self {
        let Measured { before, after, .. } = measured;
        let figures = Figures::of(measured);
        let per_tx = PerTransaction::of(figures.committed, before, after);

        Self {
            mode: "R",
            members,
            size_bytes: load.size_bytes,
            keys: match load.keys {
                Keys::Random => "random",
                Keys::Ascending => "ascending",
                Keys::Existing => "existing",
            },
            fill_keys: load.fill_keys,
            log_bytes_per_tx: per_tx.log_bytes,
            table_bytes_per_tx: per_tx.table_bytes,
            write_amplification: ratio(
                figures.disk_written_bytes_per_tx,
                Some((members * load.size_bytes) as f64),
            ),
            fsyncs_per_second: grown(before.syncs, after.syncs)
                .map(|syncs| syncs / figures.seconds),
            refusals: grown(before.refusals, after.refusals),
            leader_changes: grown(before.regency, after.regency),
            per_tx,
            figures,
            ..Self::default()
        }
    }
}

impl Figures {
    pub(crate) fn of<T>(measured: &Measured<T>) -> Self {
        let Measured {
            outcome,
            before,
            after,
            took,
            by_second,
        } = measured;

        let committed = outcome.committed.len() as u64;
        let per_tx = |from, to| per_tx(committed, from, to);
        let worst_second = by_second.iter().min().copied();
        let mean = mean(by_second);

        Self {
            seconds: took.as_secs_f64(),
            submitted: outcome.submitted,
            committed,
            committed_per_second: committed as f64 / took.as_secs_f64(),
            committed_by_second: by_second.clone(),
            worst_second,
            worst_second_ratio: ratio(worst_second.map(|count| count as f64), Some(mean)),
            sustained: Sustained::of(by_second),
            latency_ms: Latency::of(&outcome.latencies_us),
            cpu_us_per_tx: Cpu {
                members: per_tx(before.members_us, after.members_us),
                clients: per_tx(before.own_us, after.own_us),
            },
            disk_written_bytes_per_tx: per_tx(before.disk_written_bytes, after.disk_written_bytes),
            disk_read_bytes_per_tx: per_tx(before.disk_read_bytes, after.disk_read_bytes),
            rss_max_mib: after.rss_max_mib,
            failed: outcome.failed,
            first_failure: outcome.first_failure.clone(),
        }
    }
}

impl Delay {
    pub fn of(round_trip_ms: u32, latency_ms: &Latency) -> Self {
        let one_way_ms = f64::from(round_trip_ms) / 2.0;
        Self {
            round_trip_ms,
            p50_round_trips: latency_ms.p50 / f64::from(round_trip_ms),
            p50_message_delays: latency_ms.p50 / one_way_ms,
            p99_message_delays: latency_ms.p99 / one_way_ms,
        }
    }
}

impl Sustained {
    fn of(by_second: &[u64]) -> Option<Self> {
        if by_second.len() <= FIRST_SECONDS {
            return None;
        }

        let first_per_second = mean(&by_second[..FIRST_SECONDS]);
        let per_second = mean(by_second);
        Some(Self {
            first_seconds: FIRST_SECONDS,
            first_per_second,
            per_second,
            ratio: ratio(Some(per_second), Some(first_per_second))?,
        })
    }
}

fn mean(counts: &[u64]) -> f64 {
    counts.iter().sum::<u64>() as f64 / counts.len().max(1) as f64
}

impl Latency {
    fn of(sorted_us: &[u64]) -> Self {
        let at = |share: f64| percentile(sorted_us, share) as f64 / 1_000.0;
        Self {
            p50: at(0.50),
            p95: at(0.95),
            p99: at(0.99),
            max: at(1.0),
        }
    }
}

/// Returns the nearest-rank percentile, or 0 if `sorted` is empty.
fn percentile(sorted: &[u64], share: f64) -> u64 {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    let index = rank.clamp(1, sorted.len().max(1)) - 1;
    sorted.get(index).copied().unwrap_or(0)
}

fn per_tx(committed: u64, from: Option<f64>, to: Option<f64>) -> Option<f64> {
    let grown = grown(from, to)?;
    (committed > 0).then(|| grown / committed as f64)
}

/// Returns the increase of a counter between two readings.
fn grown(from: Option<f64>, to: Option<f64>) -> Option<f64> {
    Some(to? - from?)
}

impl PerTransaction {
    fn of(committed: u64, before: &Reading, after: &Reading) -> Self {
        let used = threads::used(&before.threads, &after.threads);
        let share = |sum: f64| sum / committed.max(1) as f64;
        let usage = |(name, used): (String, threads::Used)| ThreadUsage {
            name,
            cpu_us: share(used.processor_us),
            wake_ups: share(used.wake_ups),
        };
        let mut threads: Vec<ThreadUsage> = used
            .into_iter()
            .map(usage)
            .filter(|usage| committed > 0 && usage.cpu_us + usage.wake_ups > 0.0)
            .collect();
        threads.sort_by(|a, b| b.cpu_us.total_cmp(&a.cpu_us));

        let busiest_thread = if committed > 0 {
            threads::busiest(&before.threads, &after.threads).map(usage)
        } else {
            None
        };

        let per_tx = |of: fn(&Reading) -> Option<f64>| per_tx(committed, of(before), of(after));
        Self {
            wake_ups: (!threads.is_empty())
                .then(|| threads.iter().map(|usage| usage.wake_ups).sum()),
            blocks: per_tx(|reading| reading.height),
            syncs: per_tx(|reading| reading.syncs),
            hashed_bytes: per_tx(|reading| reading.hashed_bytes),
            frames: per_tx(|reading| reading.frames),
            vote_frames: per_tx(|reading| reading.vote_frames),
            vote_bytes: per_tx(|reading| reading.vote_bytes),
            bulk_bytes: per_tx(|reading| reading.bulk_bytes),
            log_bytes: per_tx(|reading| reading.log_bytes),
            table_bytes: per_tx(|reading| reading.table_bytes),
            threads,
            busiest_thread,
        }
    }
}

/// The name of a compared figure, and a function that extracts its value.
pub type Compared = (&'static str, fn(&Figures) -> Option<f64>);
pub const COMPARED: [Compared; 5] = [
    ("committed_per_second", |figures| {
        Some(figures.committed_per_second)
    }),
    ("p50_ms", |figures| Some(figures.latency_ms.p50)),
    ("p99_ms", |figures| Some(figures.latency_ms.p99)),
    ("cpu_us_per_tx", |figures| figures.cpu_us_per_tx.members),
    ("rss_max_mib", |figures| figures.rss_max_mib),
];

impl Ratios {
    pub fn of(ours: &Figures, theirs: &Figures) -> Self {
        let [
            committed_per_second,
            latency_p50,
            latency_p99,
            cpu_us_per_tx,
            rss_max_mib,
        ] = COMPARED.map(|(_, figure)| ratio(figure(ours), figure(theirs)));
        Self {
            committed_per_second,
            latency_p50,
            latency_p99,
            cpu_us_per_tx,
            rss_max_mib,
        }
    }
}

pub fn ratio(ours: Option<f64>, theirs: Option<f64>) -> Option<f64> {
    let ours = ours?;
    let theirs = theirs?;
    (theirs > 0.0).then(|| ours / theirs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_is_compared_with_its_first_seconds() {
        let by_second = [[100; FIRST_SECONDS], [50; FIRST_SECONDS]].concat();
        let ratio = |counts| Sustained::of(counts).map(|sustained| sustained.ratio);
        assert_eq!(ratio(&by_second), Some(0.75));
        assert_eq!(ratio(&by_second[..FIRST_SECONDS]), None);
    }

    #[test]
    fn percentiles_are_values_that_were_there() {
        let sorted: Vec<u64> = (1..=100).collect();
        assert_eq!(
            [0.5, 0.99, 1.0].map(|share| percentile(&sorted, share)),
            [50, 99, 100]
        );
        assert_eq!(percentile(&[], 0.5), 0);
    }
}
