//! Measures whether a ledger slows down as its history grows.
//!
//! It reports memory use, startup time and the latency of a single put, first after each entry has
//! been written once, and again after many more transactions. The entries are the same both times,
//! so only the history differs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, Doors, Options, Rules};
use consortium::crypto::SecretKey;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::members::Members;
use super::{Lacking, Plan};

#[derive(Args)]
pub(crate) struct Words {
    /// Number of entries in the state, of 100 bytes each
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    entries: u64,
    /// Total number of transactions before the second measurement
    #[arg(long, default_value_t = 10_000_000)]
    transactions: u64,
}

/// The number of concurrent puts, and the number of clients that sign them.
const UNDER_WAY: usize = 1024;
const CLIENTS: u8 = 8;
/// The number of sequential puts whose median is reported as the latency.
const LONE_PUTS: usize = 201;
/// The number of transactions between progress messages.
const PROGRESS: u64 = 500_000;

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let folder = tempfile::Builder::new().prefix("campaign-").tempdir();
    let folder = folder.expect("a temporary directory");
    let mut members = plan.members(&folder.path().join("ledger"));
    members.start_all();
    members.leader();
    let writers = Writers::new(&members, words.entries);
    let (mut ages, mut violations) = (Vec::new(), Vec::new());
    for (from, to) in [(0, words.entries), (words.entries, words.transactions)] {
        if from >= to {
            continue;
        }
        let begun = Instant::now();
        violations.extend(writers.fill(from, to));
        let seconds = begun.elapsed().as_secs_f64();
        members.settle();
        let written_mib = members.resident_mib(0);
        let lone_put_ms = writers.lone_put().as_secs_f64() * 1e3;
        members.end_one(0);
        let begun = Instant::now();
        members.start(0);
        members.until("a member that is ready", |m| m.is_ready(0).then_some(()));
        let age = json!({
            "transactions": to,
            "seconds": seconds,
            "per_second": (to - from) as f64 / seconds,
            "lone_put_ms": lone_put_ms,
            "start_seconds": begun.elapsed().as_secs_f64(),
            "resident_mib": { "written": written_mib, "started": members.resident_mib(0) },
        });
        eprintln!("{age}");
        ages.push(age);
    }
    members.end();
    let facts = json!({ "entries": words.entries, "ages": ages });
    Ok(json!({ "campaign": "growth", "facts": facts, "violations": violations }))
}

/// Clients that overwrite the entries in rotation.
struct Writers {
    runtime: Runtime,
    clients: Vec<Client>,
    entries: u64,
}

impl Writers {
    fn new(members: &Members, entries: u64) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let _inside = runtime.enter();
        let text = std::fs::read_to_string(members.genesis()).expect("a genesis file");
        let genesis = Genesis::from_json(&text).expect("a genesis file");
        let doors = members.doors().into_iter();
        let doors = doors.map(|door| Api::new(&door).expect("an address"));
        let doors = Arc::new(Doors(doors.collect()));
        let clients = (1..=CLIENTS).map(|number| {
            let rules = Rules::of(&genesis).expect("a valid genesis file");
            let (doors, secret) = (Arc::clone(&doors), SecretKey::from_seed([number; 32]));
            Client::new(
                doors,
                rules,
                &genesis.parameters,
                secret,
                Options::default(),
            )
        });
        let clients = clients.collect();
        Self {
            runtime,
            clients,
            entries,
        }
    }

    /// Submits the transactions numbered `from..to`, and returns the first error, if any.
    fn fill(&self, from: u64, to: u64) -> Option<String> {
        let (next, entries) = (Arc::new(AtomicU64::new(from)), self.entries);
        let mut tasks = JoinSet::new();
        for client in self.clients.iter().cycle().take(UNDER_WAY) {
            let (client, next) = (client.clone(), Arc::clone(&next));
            let write = async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= to {
                        return Ok(());
                    }
                    if number % PROGRESS == 0 {
                        eprintln!("{number} of {to} transactions");
                    }
                    put(&client, number % entries, number).await?;
                }
            };
            tasks.spawn_on(write, self.runtime.handle());
        }
        let ended = self.runtime.block_on(tasks.join_all());
        ended.into_iter().find_map(Result::err)
    }

    fn lone_put(&self) -> Duration {
        let mut times = [(); LONE_PUTS].map(|()| {
            let begun = Instant::now();
            let done = self.runtime.block_on(put(&self.clients[0], 0, 0));
            done.expect("it is committed");
            begun.elapsed()
        });
        times.sort_unstable();
        times[LONE_PUTS / 2]
    }
}

async fn put(client: &Client, entry: u64, number: u64) -> Result<(), String> {
    let (key, value) = (format!("entry/{entry:024}"), format!("{number:070}"));
    let (key, value) = (key.as_bytes(), value.as_bytes());
    let operation = Operation::Put { key, value }.to_bytes();
    let done = client.submit(operation.expect("within bounds").into(), Wait::Durable);
    let done = done.await.map(drop);
    done.map_err(|error| format!("transaction {number}: {error}"))
}
