//! Measures the overhead of the `honeybadger` engine compared with the bare hbbft crate.
//!
//! `cargo run --release --example honeybadger`
//!
//! Four members in one process order 256-byte payloads without encryption. Each member has its own
//! payloads. In both variants, messages use the same codec and arrive in the order in which they
//! were sent. The CPU time of all threads is counted, except for key generation. The engine writes
//! its journal to a file without syncing it. The variants run alternately, and the medians are
//! reported.

mod bare;
mod engine;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};

const MEMBERS: usize = 4;
const PAYLOAD_BYTES: usize = 256;
/// The total number of payloads in one run.
const PAYLOADS: usize = 16_000;
const BATCHES: [usize; 2] = [1000, 8000];
const RUNS: usize = 9;

fn main() {
    let run = |batch| {
        let (queued, packed) = (bare::queued(batch), bare::packed(batch));
        [engine::run(batch), queued, packed].map(|seconds| PAYLOADS as f64 / seconds)
    };
    let runs = [(); RUNS].map(|()| BATCHES.map(run));
    let median = |figure: &dyn Fn([[f64; 3]; 2]) -> f64| {
        let mut figures = runs.map(figure);
        figures.sort_by(f64::total_cmp);
        figures[RUNS / 2]
    };
    println!("payloads per CPU second, summed over all members");
    println!("batch   engine     bare   packed   engine/bare   engine/packed");
    for (at, batch) in BATCHES.into_iter().enumerate() {
        let [engine, bare, packed] = [0, 1, 2].map(|way| median(&|run| run[at][way]));
        let [to_bare, to_packed] = [1, 2].map(|way| median(&|run| run[at][0] / run[at][way]));
        println!("{batch:5} {engine:8.0} {bare:8.0} {packed:8.0} {to_bare:13.2} {to_packed:15.2}");
    }
    let ratio = median(&|run| run[1][0] / run[0][0]);
    println!("engine throughput with batches of 8000, relative to 1000: {ratio:.2}");
    println!("bare: payloads wait in the crate's queue; packed: one piece per member and batch");
}

/// Returns the distinct payloads of `member`.
fn payloads(member: usize) -> Vec<Bytes> {
    let numbers = (member as u64..PAYLOADS as u64).step_by(MEMBERS);
    let payload = |number: u64| number.to_le_bytes().repeat(PAYLOAD_BYTES / 8).into();
    numbers.map(payload).collect()
}

/// Packs a member's `payloads` into one contribution per batch.
fn pack(payloads: &[Bytes], batch: usize) -> impl Iterator<Item = Bytes> {
    let pieces = payloads.chunks(batch / MEMBERS);
    pieces.map(|piece| piece.concat().into())
}

fn processor_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
