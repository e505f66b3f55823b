//! Measures a member with a large state, and whether it slows down as its history grows.
//!
//! It reports memory use, startup time and the latency of a single put, first after each entry has
//! been written once, and again after many more puts. The entries are the same both times, so only
//! the history differs. The member is started once after it was killed at the end of the load, and
//! once after a clean stop. With several numbers of entries, it measures at each of them, and
//! reports the memory that each further entry took.
//!
//! With `records`, many puts can share a transaction, which builds a large state much faster:
//!
//! ```text
//! campaign --members 1 --application records growth --entries 10000000 --puts-per-transaction 250
//! ```

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::application::records;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium::committee::Sizes;
use consortium::crypto::SecretKey;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::members::Members;
use super::{Lacking, Plan, snapshot_cost, temporary_dir};

#[derive(Args)]
pub(crate) struct Words {
    /// Number of entries in the state, of 100 bytes each (or several, separated by commas)
    #[arg(long, default_value = "1000000", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    entries: Vec<u64>,
    /// Total number of puts before the last measurement
    #[arg(long, default_value_t = 10_000_000)]
    transactions: u64,
    /// Number of puts in each transaction (more than 1 requires `--application records`)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=500))]
    puts_per_transaction: u64,
    /// Write the keys in random order instead of ascending order
    #[arg(long)]
    random: bool,
    /// Use this checkpoint period, and finally measure what a snapshot writes for a byte of log
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(8..))]
    checkpoint_blocks: Option<u32>,
}

/// Runs a member with a fixed cache, so that a cache which is still filling up does not look like
/// memory that the entries need.
const WITH_FIXED_CACHE: [&str; 2] = ["env", "CONSORTIUM_STATE_CACHE_MIB=128"];
/// The number of concurrent transactions, unless they would have more than [`PUTS_MAX`] puts.
const UNDER_WAY: u64 = 1024;
const PUTS_MAX: u64 = 16_384;
/// The number of clients that sign the transactions.
const CLIENTS: u8 = 8;
/// The number of sequential puts whose median is reported as the latency.
const LONE_PUTS: usize = 201;
/// The number of puts between progress messages.
const PROGRESS: u64 = 500_000;
/// 2^64 divided by the golden ratio, whose multiples are spread evenly.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;
/// The time between two checks of whether a starting member is ready.
const POLL: Duration = Duration::from_millis(10);

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let folder = temporary_dir();
    let mut plan = plan.clone();
    if let Some(blocks) = words.checkpoint_blocks {
        plan.init.push(format!("--checkpoint-blocks={blocks}"));
    }
    let mut members = plan.members(&folder.path().join("ledger"));
    for number in 0..members.count() {
        members.start_under(number, &WITH_FIXED_CACHE);
    }
    members.leader();
    if plan.application == "records" {
        raise_key_quota(&members);
    }
    let writers = Writers::new(&members, words);
    let entries = writers.keys.entries;

    let mut ages = Vec::new();
    let mut violations = Vec::new();
    let mut from = 0;
    for &to in words.entries.iter().chain([&words.transactions]) {
        if from >= to {
            continue;
        }
        let begun = Instant::now();
        violations.extend(writers.fill(from, to));
        let seconds = begun.elapsed().as_secs_f64();
        members.settle();
        let written_mib = members.resident_mib(0);
        let written_peak_mib = members.peak_resident_mib(0);
        members.kill(0);
        let crash_start_seconds = start(&mut members);
        let lone_put_ms = writers.lone_put().as_secs_f64() * 1e3;
        members.end_one(0);
        let start_seconds = start(&mut members);
        let age = json!({
            "entries": to.min(entries),
            "transactions": to,
            "seconds": seconds,
            "per_second": (to - from) as f64 / seconds,
            "lone_put_ms": lone_put_ms,
            "start_seconds": start_seconds,
            "crash_start_seconds": crash_start_seconds,
            "resident_mib": { "written": written_mib, "started": members.resident_mib(0) },
            "peak_mib": { "written": written_peak_mib, "started": members.peak_resident_mib(0) },
        });
        eprintln!("{age}");
        ages.push(age);
        from = to;
    }

    let mut facts = json!({ "entries": entries, "ages": ages });
    if let Some(largest) = ages.iter().position(|age| age["entries"] == entries)
        && largest > 0
    {
        facts["growth"] = growth(&ages[0], &ages[largest]);
    }
    if words.checkpoint_blocks.is_some() {
        let mut scattered = 0_u64;
        facts["snapshot"] = snapshot_cost::measure(&members, || {
            scattered = scattered.wrapping_add(SCATTER);
            writers.put(scattered >> 1);
        });
    }
    members.end();
    Ok(json!({ "campaign": "growth", "facts": facts, "violations": violations }))
}

/// Votes for more room, because clients without a name may use less than half of the limit on keys.
fn raise_key_quota(members: &Members) {
    let command = ["quota", "share", "--unnamed", "--key-bytes", "64GiB"];
    for number in 0..Sizes::of(members.count()).q {
        let dir = members.folder(number).display().to_string();
        members.json(&[&command[..], &["--dir", &dir]].concat());
    }
}

/// Compares the measurements of a small and a large state.
fn growth(small: &Value, large: &Value) -> Value {
    let number = |age: &Value, place: &str| {
        age.pointer(place)
            .and_then(Value::as_f64)
            .unwrap_or(f64::NAN)
    };
    let added = |place| number(large, place) - number(small, place);
    let per_entry = |place| added(place) * f64::from(1 << 20) / added("/entries");
    let ratio = |place| number(large, place) / number(small, place);

    json!({
        "bytes_per_entry": {
            "written": per_entry("/resident_mib/written"),
            "started": per_entry("/resident_mib/started"),
        },
        "start_ratio": ratio("/start_seconds"),
        "crash_start_ratio": ratio("/crash_start_seconds"),
    })
}

/// Starts member 0, and returns the seconds until it is ready.
fn start(members: &mut Members) -> f64 {
    let begun = Instant::now();
    members.start_under(0, &WITH_FIXED_CACHE);
    members.until("a member that is ready", |members| {
        std::thread::park_timeout(POLL); // leaves the processor to the member
        members.is_ready(0).then_some(())
    });
    begun.elapsed().as_secs_f64()
}

/// Decides which entries each transaction writes.
#[derive(Clone, Copy)]
struct Keys {
    entries: u64,
    puts_per_transaction: u64,
    is_random: bool,
}

impl Keys {
    /// Returns the operation with the puts that have these numbers.
    fn operation(self, numbers: Range<u64>) -> Vec<u8> {
        let mut puts = numbers.map(|number| {
            // Multiplying by an odd number permutes the entries.
            let factor = if self.is_random { SCATTER } else { 1 };
            let entry = (number % self.entries).wrapping_mul(factor);
            (format!("entry/{entry:024}"), format!("{number:070}"))
        });
        if self.puts_per_transaction == 1 {
            let (key, value) = puts.next().expect("at least one put");
            let (key, value) = (key.as_bytes(), value.as_bytes());
            return Operation::Put { key, value }
                .to_bytes()
                .expect("within bounds");
        }
        let all = puts.fold(records::Transaction::default(), |all, (key, value)| {
            all.put(key, value)
        });
        records::Operation::Transact(all)
            .to_bytes()
            .expect("within bounds")
    }
}

/// Clients that overwrite the entries in rotation.
struct Writers {
    runtime: Runtime,
    clients: Vec<Client>,
    keys: Keys,
}

impl Writers {
    fn new(members: &Members, words: &Words) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let _inside = runtime.enter();
        let text = std::fs::read_to_string(members.genesis()).expect("a genesis file");
        let genesis = Genesis::from_json(&text).expect("a genesis file");
        let doors = members.apis().into_iter();
        let doors = doors.map(|door| Api::new(&door).expect("an address"));
        let doors = Arc::new(HttpTransport(doors.collect()));
        let clients = (1..=CLIENTS).map(|number| {
            let rules = TrustRoot::of(&genesis).expect("a valid genesis file");
            let (doors, secret) = (Arc::clone(&doors), SecretKey::from_seed([number; 32]));
            Client::new(
                doors,
                rules,
                &genesis.parameters,
                secret,
                Options::grouping(),
            )
        });
        let clients = clients.collect();
        let entries = *words.entries.iter().max().expect("at least one size");
        Self {
            runtime,
            clients,
            keys: Keys {
                entries,
                puts_per_transaction: words.puts_per_transaction.min(entries),
                is_random: words.random,
            },
        }
    }

    /// Submits the puts numbered `from..to`, and returns the first error, if any.
    fn fill(&self, from: u64, to: u64) -> Option<String> {
        let (next, keys) = (Arc::new(AtomicU64::new(from)), self.keys);
        let step = keys.puts_per_transaction;
        let mut tasks = JoinSet::new();
        for client in self
            .clients
            .iter()
            .cycle()
            .take(UNDER_WAY.min(PUTS_MAX / step) as usize)
        {
            let (client, next) = (client.clone(), Arc::clone(&next));
            let write = async move {
                loop {
                    let number = next.fetch_add(step, Ordering::Relaxed);
                    if number >= to {
                        return Ok(());
                    }
                    if number % PROGRESS < step {
                        eprintln!("{number} of {to} puts");
                    }
                    let done = submit(&client, keys.operation(number..to.min(number + step)));
                    done.await
                        .map_err(|error| format!("put {number}: {error}"))?;
                }
            };
            tasks.spawn_on(write, self.runtime.handle());
        }
        let ended = self.runtime.block_on(tasks.join_all());
        ended.into_iter().find_map(Result::err)
    }

    /// Submits the put with this number alone, and waits until it is durable.
    fn put(&self, number: u64) {
        let operation = self.keys.operation(number..number + 1);
        let done = self.runtime.block_on(submit(&self.clients[0], operation));
        done.expect("it is committed");
    }

    fn lone_put(&self) -> Duration {
        let mut times = [(); LONE_PUTS].map(|()| {
            let begun = Instant::now();
            self.put(0);
            begun.elapsed()
        });
        times.sort_unstable();
        times[LONE_PUTS / 2]
    }
}

async fn submit(client: &Client, operation: Vec<u8>) -> Result<(), String> {
    let done = client.submit(operation.into(), Wait::Durable).await;
    let result = done.map_err(|error| error.to_string())?.result;
    match result.map_or(0, |result| result.code) {
        0 => Ok(()),
        code => Err(format!("it failed with result code {code}")),
    }
}
