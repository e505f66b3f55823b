//! Generates the benchmark's load, in the same way for the ledger and for etcd.
//!
//! An open loop sends at a fixed rate, and a closed loop keeps a fixed number of writes in flight.
//! In an open loop, latency counts from the time for which a write was scheduled, so that a stalled
//! service cannot hide its delay by slowing the sender (coordinated omission).

use std::sync::Arc;
use std::time::Duration;

use consortium_api::Wait;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::resource_usage::{Gauge, Reading};
use crate::{BenchError, Profile};

/// The maximum number of writes in flight when writes are sent at a fixed rate (an open loop).
/// Further writes wait, and the waiting time counts towards their latency.
pub(crate) const IN_FLIGHT_MAX: usize = 16_384;
/// The size of a `put` without its value: the opcode, two lengths and a 40-byte key.
const FRAME_BYTES: usize = 9 + 40;
/// The size of the smallest operation, whose value has one byte.
pub const SIZE_BYTES_MIN: usize = FRAME_BYTES + 1;
/// The warm-up takes one fifth of the measured time, up to [`WARM_UP_MAX`].
const WARM_UP_SHARE: u32 = 5;
const WARM_UP_MAX: Duration = Duration::from_secs(2);

/// A callback that takes the elapsed and total time in ms. It runs at most once per millisecond.
pub type Progress<'a> = Box<dyn FnMut(u64, u64) + 'a>;

/// The load to apply.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub pace: Pace,
    /// The duration of the measurement, without the warm-up.
    pub length: Duration,
    /// The size of each encoded operation.
    pub size_bytes: usize,
    /// The maximum number of transactions that share one signature. It does not apply to etcd.
    pub batch_signature: usize,
    /// The stage that a transaction must reach to be acknowledged. It does not apply to etcd.
    pub wait: Wait,
    /// The timeout of each write.
    pub timeout: Duration,
}

/// A system under test.
pub(crate) trait Service {
    /// The identifier of an acknowledged write.
    type Id: Send + 'static;

    /// Writes record `number` and waits for its acknowledgement.
    fn put(&self, number: u64) -> impl Future<Output = Result<Self::Id, String>> + Send + 'static;
}

/// The schedule on which writes are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pace {
    /// This many writes per second.
    Rate(f64),
    /// This many writes in flight.
    Closed(u32),
}

/// Generates records of a fixed size, under keys that are unique to this run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Records {
    run: u64,
    value_bytes: usize,
}

/// The results of one run.
#[derive(Debug)]
pub(crate) struct Outcome<T> {
    pub(crate) submitted: u64,
    pub(crate) committed: Vec<T>,
    /// The latencies of the committed writes, in ascending order.
    pub(crate) latencies_us: Vec<u64>,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
}

/// The results of one run, with the resource usage before and after it.
pub(crate) struct Measured<T> {
    pub(crate) outcome: Outcome<T>,
    pub(crate) before: Reading,
    pub(crate) after: Reading,
    pub(crate) took: Duration,
}

impl Records {
    /// Sizes the values so that each encoded `put` has `size` bytes.
    pub(crate) fn new(size: usize) -> Result<Self, BenchError> {
        if size < SIZE_BYTES_MIN {
            return Err(BenchError::TooSmall { size_bytes: size });
        }
        Ok(Self {
            run: u64::from_le_bytes(consortium_admin::random()?),
            value_bytes: size - FRAME_BYTES,
        })
    }

    /// Returns the key and value of record `number`.
    pub(crate) fn get(&self, number: u64) -> (String, Vec<u8>) {
        let key = format!("bench/{:016x}/{number:017x}", self.run);
        (key, vec![b'a' + (number % 26) as u8; self.value_bytes])
    }
}

/// Warms `service` up and then measures it.
pub(crate) async fn measure<S: Service>(
    service: &S,
    load: &Load,
    gauge: &Gauge,
    profile: Option<&Profile>,
    progress: Progress<'_>,
) -> Result<Measured<S::Id>, BenchError> {
    let warm_up = (load.length / WARM_UP_SHARE).min(WARM_UP_MAX);
    let warmed = drive(service, load.pace, warm_up, 0, Box::new(|_, _| {})).await?;
    let recording = profile.map(|profile| profile.record(&gauge.pids));
    let recording = recording.transpose()?;
    let before = gauge.read().await;
    let start = Instant::now();
    let outcome = drive(service, load.pace, load.length, warmed.submitted, progress).await?;
    let took = start.elapsed();
    let after = gauge.read().await;
    if let Some(recording) = recording {
        recording.draw().await?;
    }
    Ok(Measured {
        outcome,
        before,
        after,
        took,
    })
}

/// Sends load to `service` for `length`, starting with record number `first`.
pub(crate) async fn drive<S: Service>(
    service: &S,
    pace: Pace,
    length: Duration,
    first: u64,
    mut progress: Progress<'_>,
) -> Result<Outcome<S::Id>, BenchError> {
    let start = Instant::now();
    let end = start + length;
    let total = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let mut reported_ms = 0;
    progress(0, total);
    let mut outcome = Outcome::default();
    let mut tasks = JoinSet::new();
    let (limit, rate) = match pace {
        Pace::Rate(rate) => (IN_FLIGHT_MAX, Some(rate)),
        Pace::Closed(clients) => (clients as usize, None),
    };
    let permits = Arc::new(Semaphore::new(limit));
    let mut number = 0_u64;
    loop {
        let due = rate.map_or_else(Instant::now, |rate| {
            start + Duration::from_secs_f64(number as f64 / rate)
        });
        if due >= end {
            break;
        }
        if rate.is_some() {
            sleep_until(due).await;
        }
        let permit = Arc::clone(&permits).acquire_owned().await;
        let permit = permit.expect("the semaphore should never be closed");
        let due = if rate.is_some() { due } else { Instant::now() };
        if Instant::now() >= end {
            break;
        }
        let put = service.put(first + number);
        tasks.spawn(async move {
            let result = put.await;
            drop(permit);
            result.map(|id| (id, due.elapsed()))
        });
        number += 1;
        while let Some(done) = tasks.try_join_next() {
            outcome.add(done?);
        }
        let elapsed_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
        if elapsed_ms > reported_ms {
            reported_ms = elapsed_ms;
            progress(elapsed_ms, total);
        }
    }
    while let Some(done) = tasks.join_next().await {
        outcome.add(done?);
    }
    outcome.submitted = number;
    outcome.latencies_us.sort_unstable();
    Ok(outcome)
}

impl<T> Default for Outcome<T> {
    fn default() -> Self {
        Self {
            submitted: 0,
            committed: Vec::new(),
            latencies_us: Vec::new(),
            failed: 0,
            first_failure: None,
        }
    }
}

impl<T> Outcome<T> {
    fn add(&mut self, result: Result<(T, Duration), String>) {
        match result {
            Ok((id, took)) => {
                self.committed.push(id);
                let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
                self.latencies_us.push(us);
            }
            Err(error) => {
                self.failed += 1;
                self.first_failure.get_or_insert(error);
            }
        }
    }
}
