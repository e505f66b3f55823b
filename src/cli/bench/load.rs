//! Generates the benchmark's load, in the same way for the ledger and for etcd.
//!
//! An open loop sends at a fixed rate, and a closed loop keeps a fixed number of writes in flight.
//! In an open loop, latency counts from the time for which a write was scheduled, so that a stalled
//! service cannot hide its delay by slowing the sender (coordinated omission).

use std::sync::Arc;
use std::time::Duration;

use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::cli::args::{BenchArgs, Common};
use crate::cli::failure::Failure;
use crate::cli::output::Meter;

/// The maximum number of writes in flight when writes are sent at a fixed rate (an open loop).
/// Further writes wait, and the waiting time counts towards their latency.
pub(crate) const UNDER_WAY_MAX: usize = 16_384;
/// The default number of writes in flight in a closed loop.
const CLIENTS: u32 = 64;
/// The size of a `put` without its value: the opcode, two lengths and a 40-byte key.
const FRAME_BYTES: usize = 9 + 40;

/// A system under test.
pub(crate) trait Service {
    /// The name to show in progress reports.
    const NAME: &'static str;
    /// The identifier of an acknowledged write.
    type Named: Send + 'static;

    /// Writes record `number` and waits for its acknowledgement.
    fn put(
        &self,
        number: u64,
    ) -> impl Future<Output = Result<Self::Named, String>> + Send + 'static;
}

/// The schedule on which writes are sent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Pace {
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

impl Pace {
    pub(crate) fn of(args: &BenchArgs) -> Result<Self, Failure> {
        match (args.rate, args.clients) {
            (Some(rate), _) if rate > 0.0 && rate <= 1e6 => Ok(Pace::Rate(rate)),
            (Some(rate), _) => {
                let what = format!("--rate {rate} is out of range");
                let next = "give a number of transactions per second above 0 and at most 1000000";
                Err(Failure::usage(what, next))
            }
            (None, clients) => Ok(Pace::Closed(clients.unwrap_or(CLIENTS).max(1))),
        }
    }
}

impl Records {
    /// Sizes the values so that each encoded `put` has `size` bytes.
    pub(crate) fn new(size: usize) -> Result<Self, Failure> {
        if size <= FRAME_BYTES {
            let what = format!("--size {size} is too small");
            let next = format!("use at least {} bytes", FRAME_BYTES + 1);
            return Err(Failure::usage(what, next));
        }
        let mut run = [0; 8];
        draw(&mut run)?;
        Ok(Self {
            run: u64::from_le_bytes(run),
            value_bytes: size - FRAME_BYTES,
        })
    }

    /// Returns the key and value of record `number`.
    pub(crate) fn get(&self, number: u64) -> (String, Vec<u8>) {
        let key = format!("bench/{:016x}/{number:017x}", self.run);
        (key, vec![b'a' + (number % 26) as u8; self.value_bytes])
    }
}

/// Sends load to `service` for `length`, starting with record number `first`.
pub(crate) async fn drive<S: Service>(
    service: &S,
    common: &Common,
    pace: Pace,
    length: Duration,
    first: u64,
) -> Result<Outcome<S::Named>, Failure> {
    let start = Instant::now();
    let end = start + length;
    let total = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let mut meter = Meter::new(common, S::NAME, total);
    let mut outcome = Outcome::default();
    let mut tasks = JoinSet::new();
    let (limit, rate) = match pace {
        Pace::Rate(rate) => (UNDER_WAY_MAX, Some(rate)),
        Pace::Closed(clients) => (clients as usize, None),
    };
    let places = Arc::new(Semaphore::new(limit));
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
        let place = Arc::clone(&places).acquire_owned().await;
        let place = place.expect("the semaphore should never be closed");
        let due = if rate.is_some() { due } else { Instant::now() };
        if Instant::now() >= end {
            break;
        }
        let put = service.put(first + number);
        tasks.spawn(async move {
            let told = put.await;
            drop(place);
            (due.elapsed(), told)
        });
        number += 1;
        while let Some(done) = tasks.try_join_next() {
            outcome.add(done.map_err(panicked)?);
        }
        meter.set(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX));
    }
    while let Some(done) = tasks.join_next().await {
        outcome.add(done.map_err(panicked)?);
    }
    meter.finish();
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
    fn add(&mut self, (took, told): (Duration, Result<T, String>)) {
        match told {
            Ok(named) => {
                self.committed.push(named);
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

/// Fills `bytes` from the system's random number generator.
pub(crate) fn draw(bytes: &mut [u8]) -> Result<(), Failure> {
    let drawn = SysRng.try_fill_bytes(bytes);
    drawn.map_err(Failure::no_randomness)
}

fn panicked(error: tokio::task::JoinError) -> Failure {
    Failure::refused(
        format!("a client task panicked: {error}"),
        "this is a bug; please report it",
    )
}
