//! Measures how long a member with a long history takes to start.
//!
//! `node::order_alone` generates the history quickly, using the real replica and keys, including
//! view changes. Each start is timed until the member votes, and until a transaction is durable.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options as ClientOptions, TrustRoot};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use consortium_node::{Options, order_alone};
use serde_json::{Value, json};

use super::checkpoints::{checkpoint, du, first_log_file};
use super::members::Members;
use super::{Lacking, Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Words {
    /// Number of blocks of history
    #[arg(long, default_value_t = 20_000)]
    blocks: u64,
    /// Number of blocks to add after the checkpoint in the pruned case
    #[arg(long, default_value_t = 3_000)]
    above: u64,
    /// Number of blocks per view
    #[arg(long, default_value_t = 50_000)]
    rotation_blocks: u64,
    /// Number of distinct keys that the transactions write
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Number of starts of each kind (the first is not counted)
    #[arg(long, default_value_t = 5)]
    starts: usize,
    /// Directory for the ledger, which is reused if an earlier run created it
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
}

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(2);
/// The timeout for each step.
const LIMIT: Duration = Duration::from_secs(1_800);
/// The number of transactions to submit before the member is stopped or killed.
const BEFORE_KILL: u64 = 200;
/// The longest acceptable start, in seconds.
const GOAL: f64 = 3.0;

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let folder = temporary_dir();
    let dir = words.folder.clone();
    let dir = dir.unwrap_or_else(|| folder.path().to_owned());
    let rotation = words.rotation_blocks.to_string();
    let init = ["--rotation-blocks", &rotation, "--checkpoint-blocks", "0"];
    let init = [&init[..], &["--checkpoint-bytes", "0"]].concat();
    let init: Vec<String> = init.into_iter().map(str::to_owned).collect();
    let ledger = dir.join("ledger");
    let init = [
        &init[..],
        &["--application".into(), plan.application.clone()],
    ]
    .concat();
    let mut members = Members::make_with(&plan.program, &ledger, 1, super::LOG_FILE_MIB, &init);
    members.tables.clone_from(&plan.tables);
    let made = make(&members, words, words.blocks);
    let mut starts = vec![measure(&mut members, words, "whole")];
    prune(&mut members);
    make(&members, words, words.blocks + words.above);
    starts.push(measure(&mut members, words, "pruned"));
    let slow = starts.iter().flat_map(slow).collect::<Vec<_>>();
    Ok(json!({
        "campaign": "restart",
        "violations": slow,
        "facts": { "blocks": words.blocks, "making_seconds": made, "starts": starts },
    }))
}

/// Extends the ledger to the height `top`, and returns how many seconds that took.
fn make(members: &Members, words: &Words, top: u64) -> f64 {
    let begun = Instant::now();
    let mut options = Options::load(&members.at(0).dir).expect("settings");
    if let Some(engine) = &members.tables {
        options.config.tables.clone_from(engine);
    }
    let keys = words.keys;
    let made = order_alone(&options, Height(top), |height| {
        let key = format!("account/{:08}", height.0 % keys);
        put(&key, height.0)
    });
    made.unwrap_or_else(|error| panic!("cannot generate the history: {error}"));
    begun.elapsed().as_secs_f64()
}

fn put(key: &str, number: u64) -> Bytes {
    let value = format!("{number:064}");
    let operation = Operation::Put {
        key: key.as_bytes(),
        value: value.as_bytes(),
    };
    operation.to_bytes().expect("within bounds").into()
}

/// Times starts after a clean stop and after a kill, each with a warm and a cold page cache.
fn measure(members: &mut Members, words: &Words, name: &str) -> Value {
    let door = Door::of(members);
    time(members, &door);
    door.put(BEFORE_KILL);
    members.end();
    let data = members.at(0).dir.join("data");
    let disk = |folder: &str| du(&data.join(folder)) >> 20;
    let (log, tables) = (disk("log"), disk("tables"));
    let mut kinds = Vec::new();
    for is_killed in [false, true] {
        for is_cold in [false, true] {
            let mut seconds = Vec::new();
            for _ in 0..words.starts {
                if is_cold && !forget_disk() {
                    break;
                }
                seconds.push(time(members, &door));
                door.put(BEFORE_KILL);
                if is_killed {
                    members.kill(0)
                } else {
                    drop(members.end())
                }
            }
            // Skip the first start, which may follow the other kind of stop.
            let kind = json!({
                "after": if is_killed { "kill -9" } else { "a clean stop" },
                "cache": if is_cold { "cold" } else { "warm" },
                "voting": seconds.iter().skip(1).map(|(voting, _)| voting).collect::<Vec<_>>(),
                "durable": seconds.iter().skip(1).map(|(_, done)| done).collect::<Vec<_>>(),
            });
            eprintln!("{name}: {kind}");
            kinds.push(kind);
        }
    }
    json!({ "history": name, "log_mib": log, "tables_mib": tables, "kinds": kinds })
}

/// Starts the member. Returns the seconds until it votes, and until a transaction is durable.
fn time(members: &mut Members, door: &Door) -> (f64, f64) {
    let begun = Instant::now();
    members.start(0);
    until("a member that votes", || {
        members.status(0).is_some_and(|status| {
            let state = status.order.state.as_str();
            ["leader", "follower"].contains(&state)
        })
    });
    let voting = begun.elapsed().as_secs_f64();
    door.put(1);
    (voting, begun.elapsed().as_secs_f64())
}

/// Takes a checkpoint, and waits until the older log files are deleted.
fn prune(members: &mut Members) {
    let door = Door::of(members);
    time(members, &door);
    door.put(16);
    let dir = members.at(0).dir.clone();
    let own = dir.display().to_string();
    members.json(&["checkpoint", "now", "--dir", &own]);
    let first = first_log_file(&dir);
    let is_long = fs::read_dir(dir.join("data/log")).is_ok_and(|files| files.count() > 2);
    until("a checkpoint", || {
        door.put(1);
        checkpoint(&dir).is_some()
    });
    until("the log to be pruned", || {
        !is_long || first_log_file(&dir) > first
    });
    members.end();
}

/// Returns a violation for each kind of start that exceeded [`GOAL`].
fn slow(history: &Value) -> Vec<String> {
    let kinds = history["kinds"].as_array().into_iter().flatten();
    let slow = kinds.filter(|kind| {
        let times = kind["durable"].as_array().into_iter().flatten();
        times.filter_map(Value::as_f64).any(|time| time > GOAL)
    });
    let name = &history["history"];
    slow.map(|kind| format!("{name}: over {GOAL} s: {kind}"))
        .collect()
}

/// Drops the operating system's page cache, and returns whether that worked. It requires root.
fn forget_disk() -> bool {
    let synced = Command::new("sync")
        .status()
        .is_ok_and(|ended| ended.success());
    synced && fs::write("/proc/sys/vm/drop_caches", "3").is_ok()
}

/// A client for the ledger's only member.
struct Door {
    runtime: tokio::runtime::Runtime,
    genesis: PathBuf,
    address: String,
}

impl Door {
    fn of(members: &Members) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        Self {
            runtime: runtime.expect("a runtime"),
            genesis: members.genesis(),
            address: members.at(0).api.clone(),
        }
    }

    /// Submits `count` puts one after another, and waits until each is durable.
    fn put(&self, count: u64) {
        self.runtime.block_on(async {
            let client = client(&self.genesis, &self.address);
            for number in 0..count {
                let done = client.submit(put("restart", number), Wait::Durable).await;
                done.expect("it is committed");
            }
        });
    }
}

fn client(genesis: &Path, address: &str) -> Client {
    let text = fs::read_to_string(genesis).expect("a genesis file");
    let genesis = Genesis::from_json(&text).expect("a genesis file");
    let mut seed = [0; 32];
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.expect("a clock").as_nanos();
    seed[..16].copy_from_slice(&now.to_le_bytes()); // Use a new client key each time.
    Client::new(
        Arc::new(HttpTransport(vec![Api::new(address).expect("an address")])),
        TrustRoot::of(&genesis).expect("a valid genesis file"),
        &genesis.parameters,
        SecretKey::from_seed(seed),
        ClientOptions {
            limit: LIMIT,
            ..ClientOptions::grouping()
        },
    )
}

fn until(what: &str, mut look: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !look() {
        assert!(begun.elapsed() < LIMIT, "timed out waiting for {what}");
        std::thread::park_timeout(PAUSE);
    }
}
