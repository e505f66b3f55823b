//! Generates the benchmark's load, in the same way for the ledger and for etcd.
//!
//! An open loop sends at a fixed rate, and a closed loop keeps a fixed number of writes in flight.
//! In an open loop, latency counts from the time for which a write was scheduled, so that a stalled
//! service cannot hide its delay by slowing the sender (coordinated omission).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use consortium_api::Wait;
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::resource_usage::{Gauge, Reading};
use crate::workload::fill_record_bytes;
use crate::{BenchError, Keys, Profile};

/// The maximum number of writes in flight when writes are sent at a fixed rate (an open loop).
/// Further writes wait, and the waiting time counts towards their latency.
pub(crate) const IN_FLIGHT_MAX: usize = 16_384;
/// The number of requests in flight while the state is filled.
pub(crate) const FILL_WRITERS: u32 = 32;
/// The maximum number of records in each of those requests. etcd accepts no more by default.
const FILL_RECORDS: usize = 128;
/// Requests with large records contain only about this many bytes.
const FILL_REQUEST_BYTES: usize = 64 << 10;
/// The number of attempts at such a request before the measurement fails, and the pause between two
/// attempts.
const FILL_ATTEMPTS: u32 = 20;
const FILL_PAUSE: Duration = Duration::from_millis(50);
/// The interval between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The warm-up takes one fifth of the measured time, up to [`WARM_UP_MAX`].
const WARM_UP_SHARE: u32 = 5;
const WARM_UP_MAX: Duration = Duration::from_secs(2);

/// A callback that takes the elapsed and total time in ms.
pub type Progress<'a> = Box<dyn FnMut(u64, u64) + 'a>;

/// The load to apply.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub pace: Pace,
    /// The duration of the measurement, without the warm-up.
    pub length: Duration,
    /// The size of each encoded operation.
    pub size_bytes: usize,
    pub keys: Keys,
    /// Loads with the same seed write the same keys.
    pub seed: u64,
    /// The number of records that are written before the warm-up.
    pub fill_keys: u64,
    /// Whether those records have `size_bytes` too, and a ledger must read them from disk.
    pub is_cold: bool,
    /// The maximum number of transactions that share one signature. It does not apply to etcd.
    pub batch_signature: usize,
    /// The stage that a transaction must reach to be acknowledged. It does not apply to etcd.
    pub wait: Wait,
    /// The timeout of each write.
    pub timeout: Duration,
}

impl Load {
    pub(crate) fn warm_up(&self) -> Duration {
        (self.length / WARM_UP_SHARE).min(WARM_UP_MAX)
    }

    #[cfg(test)]
    pub(crate) fn for_tests() -> Self {
        Self {
            pace: Pace::Closed(4),
            length: Duration::from_millis(200),
            size_bytes: 512,
            keys: Keys::Random,
            seed: 1,
            fill_keys: 0,
            is_cold: false,
            batch_signature: 1,
            wait: Wait::Durable,
            timeout: Duration::from_secs(30),
        }
    }
}

/// A system under test. `writer` numbers the caller, and selects its key or connection.
pub(crate) trait Service: Send + Sync + 'static {
    /// The identifier of an acknowledged write.
    type Id: Send + 'static;

    /// Writes the next record and waits for its acknowledgement.
    fn put(&self, writer: usize) -> impl Future<Output = Result<Self::Id, String>> + Send;

    /// Writes some of the records that fill the state, in the cheapest way.
    async fn fill(&self, writer: usize, numbers: Range<u64>) -> Result<(), String>;
}

/// The schedule on which writes are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// This many writes per second.
    Rate(f64),
    /// This many writes in flight.
    Closed(u32),
}

/// The results of one run.
#[derive(Debug)]
pub(crate) struct Outcome<T> {
    pub(crate) submitted: u64,
    pub(crate) committed: Vec<T>,
    /// The latencies of the committed writes. [`measure`] sorts them.
    pub(crate) latencies_us: Vec<u64>,
    /// The times at which the committed writes were acknowledged.
    acknowledged: Vec<Instant>,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
}

/// The results of one run, with the resource usage before and after it.
pub(crate) struct Measured<T> {
    pub(crate) outcome: Outcome<T>,
    pub(crate) before: Reading,
    pub(crate) after: Reading,
    pub(crate) took: Duration,
    /// The number of writes that were acknowledged in each whole second of the load.
    pub(crate) by_second: Vec<u64>,
}

/// Writes the records that the state should hold before `load` is measured.
pub(crate) async fn fill(service: &impl Service, load: &Load) -> Result<(), BenchError> {
    let count = load.fill_keys;
    let at_once = (FILL_REQUEST_BYTES / fill_record_bytes(load)).clamp(1, FILL_RECORDS);

    let write = async |writer: usize| {
        let firsts = (0..count).step_by(at_once);
        for first in firsts.skip(writer).step_by(FILL_WRITERS as usize) {
            let numbers = first..count.min(first + at_once as u64);
            let mut attempts = 1;
            while let Err(error) = service.fill(writer, numbers.clone()).await {
                if attempts == FILL_ATTEMPTS {
                    return Err(BenchError::Fill(error));
                }
                attempts += 1;
                sleep(FILL_PAUSE).await;
            }
        }
        Ok(())
    };

    try_join_all((0..FILL_WRITERS as usize).map(write))
        .await
        .map(drop)
}

/// Warms `service` up and then measures it.
pub(crate) async fn measure<S: Service>(
    service: &Arc<S>,
    load: &Load,
    gauge: &Gauge,
    profile: Option<&Profile>,
    progress: Progress<'_>,
) -> Result<Measured<S::Id>, BenchError> {
    drive(service, load.pace, load.warm_up()).await?;

    let recording = profile.map(|profile| profile.record(&gauge.pids));
    let recording = recording.transpose()?;
    let before = gauge.read().await;
    let start = Instant::now();
    let mut outcome = tokio::select! {
        outcome = drive(service, load.pace, load.length) => outcome?,
        never = report_progress(progress, load.length) => match never {},
    };

    let took = start.elapsed();
    let after = gauge.read().await;
    outcome.latencies_us.sort_unstable();
    if let Some(recording) = recording {
        recording.draw().await?;
    }

    Ok(Measured {
        by_second: count_by_second(&outcome.acknowledged, start, load.length),
        outcome,
        before,
        after,
        took,
    })
}

/// Counts the `times` in each whole second of `length` from `start`. Later ones are left out,
/// because the load has already stopped by then.
fn count_by_second(times: &[Instant], start: Instant, length: Duration) -> Vec<u64> {
    let mut counts = vec![0; length.as_secs() as usize];
    for time in times {
        if let Some(count) = counts.get_mut((*time - start).as_secs() as usize) {
            *count += 1;
        }
    }
    counts
}

async fn report_progress(mut progress: Progress<'_>, length: Duration) -> ! {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let start = Instant::now();
    loop {
        progress(ms(start.elapsed().min(length)), ms(length));
        sleep(PROGRESS_INTERVAL).await;
    }
}

/// Sends load to `service` for `length`, and waits for the last responses.
pub(crate) async fn drive<S: Service>(
    service: &Arc<S>,
    pace: Pace,
    length: Duration,
) -> Result<Outcome<S::Id>, BenchError> {
    match pace {
        Pace::Rate(rate) => open_loop(service, rate, length).await,
        Pace::Closed(writers) => closed_loop(service, writers as usize, length).await,
    }
}

/// Runs `writers` tasks, each of which sends its next write when the previous one has ended.
async fn closed_loop<S: Service>(
    service: &Arc<S>,
    writers: usize,
    length: Duration,
) -> Result<Outcome<S::Id>, BenchError> {
    let end = Instant::now() + length;
    let mut tasks = JoinSet::new();
    for writer in 0..writers {
        let service = Arc::clone(service);
        tasks.spawn(async move {
            let mut outcome = Outcome::default();
            let mut sent = Instant::now();
            while sent < end {
                let result = service.put(writer).await;
                let now = Instant::now();
                outcome.add(result.map(|id| (id, sent..now)));
                sent = now;
                // A write that fails at once must not keep the thread from the other tasks.
                tokio::task::coop::consume_budget().await;
            }
            outcome
        });
    }

    let mut all = Outcome::default();
    while let Some(outcome) = tasks.join_next().await {
        all.merge(outcome?);
    }
    Ok(all)
}

/// Starts `rate` writes per second, whether or not the earlier ones have ended.
async fn open_loop<S: Service>(
    service: &Arc<S>,
    rate: f64,
    length: Duration,
) -> Result<Outcome<S::Id>, BenchError> {
    let start = Instant::now();
    let end = start + length;
    let mut outcome = Outcome::default();
    let mut tasks = JoinSet::new();
    let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));

    for number in 0.. {
        let due = start + Duration::from_secs_f64(number as f64 / rate);
        if due >= end {
            break;
        }

        sleep_until(due).await;
        let permit = Arc::clone(&permits).acquire_owned().await;
        let permit = permit.expect("the semaphore should never be closed");
        if Instant::now() >= end {
            break;
        }

        let service = Arc::clone(service);
        tasks.spawn(async move {
            let result = service.put(number).await;
            drop(permit);
            result.map(|id| (id, due..Instant::now()))
        });

        while let Some(done) = tasks.try_join_next() {
            outcome.add(done?);
        }
    }

    while let Some(done) = tasks.join_next().await {
        outcome.add(done?);
    }
    Ok(outcome)
}

impl<T> Default for Outcome<T> {
    fn default() -> Self {
        Self {
            submitted: 0,
            committed: Vec::new(),
            latencies_us: Vec::new(),
            acknowledged: Vec::new(),
            failed: 0,
            first_failure: None,
        }
    }
}

impl<T> Outcome<T> {
    fn merge(&mut self, other: Self) {
        self.submitted += other.submitted;
        self.committed.extend(other.committed);
        self.latencies_us.extend(other.latencies_us);
        self.acknowledged.extend(other.acknowledged);
        self.failed += other.failed;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }

    fn add(&mut self, result: Result<(T, Range<Instant>), String>) {
        self.submitted += 1;
        match result {
            Ok((id, time)) => {
                let took = time.end - time.start;
                self.acknowledged.push(time.end);
                self.committed.push(id);
                let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                self.latencies_us.push(took_us);
            }
            Err(error) => {
                self.failed += 1;
                self.first_failure.get_or_insert(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_without_acknowledgements_counts_but_an_incomplete_one_does_not() {
        let start = Instant::now();
        let times = [0, 999, 2_000, 3_100].map(|ms| start + Duration::from_millis(ms));
        let counts = count_by_second(&times, start, Duration::from_millis(3_500));
        assert_eq!(counts, [2, 0, 1]);
    }
}
