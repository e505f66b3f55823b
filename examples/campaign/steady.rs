//! Overwrites a state of fixed size at full load, and checks that checkpoints and pruning keep the
//! disk usage constant.
//!
//! The run is divided into thirds. A directory that is clearly larger in the last third than before
//! is a violation.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use super::members::Members;
use super::{Lacking, Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Words {
    /// Duration of the run in minutes
    #[arg(long, default_value_t = 60.0)]
    minutes: f64,
    /// Number of distinct keys to write
    #[arg(long, default_value_t = 20_000)]
    keys: u64,
    /// Size of each value in bytes
    #[arg(long, default_value_t = 512)]
    value_bytes: usize,
    /// Number of concurrent puts
    #[arg(long, default_value_t = 64)]
    lanes: u64,
    /// Number of blocks between checkpoints
    #[arg(long, default_value_t = 2_000)]
    checkpoint_blocks: u64,
    /// Maximum number of blocks for which an executed transaction is remembered
    #[arg(long, default_value_t = 2_000)]
    expiry_blocks: u64,
}

/// The interval between measurements of the disk usage.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The timeout for a put.
const LIMIT: Duration = Duration::from_secs(120);
/// The factor by which the minimum size may grow from the second third to the last. Minimums are
/// compared because the local database grows and shrinks as it is compacted.
const LEAST_GROWTH_MAX: f64 = 1.1;
/// The factor by which the maximum size may exceed that of the first two thirds. It is larger
/// because a sample catches a compaction's peak only by luck.
const MOST_GROWTH_MAX: f64 = 1.25;
/// The subdirectories of a member's data directory that are measured.
const FOLDERS: [&str; 4] = ["log", "tables", "snapshots", "views"];

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let folder = temporary_dir();
    let dir = folder.path().join("ledger");
    let mut members = plan.members(&dir);
    settle(&members, words);
    members.start_all();
    members.leader();
    let (ends, begun) = (AtomicBool::new(false), Instant::now());
    let (genesis, doors) = (members.genesis(), members.apis());
    let mut series = Vec::new();
    std::thread::scope(|scope| {
        let load = scope.spawn(|| load(&genesis, &doors, words, &ends));
        while begun.elapsed().as_secs_f64() < words.minutes * 60.0 {
            std::thread::park_timeout(LOOK_EVERY);
            series.push(look(&members, begun));
        }
        ends.store(true, Ordering::Relaxed);
        load.join().expect("the load does not fail");
    });
    members.settle();
    let codes = members.end();
    let third = series.len() / 3;
    let parts = [
        &series[..third],
        &series[third..2 * third],
        &series[2 * third..],
    ];
    let thirds = FOLDERS.map(|name| (name, parts.map(|part| Range::of(part, name))));
    let grown = thirds.iter().filter(|(_, parts)| has_grown(parts));
    let grown: Vec<String> = grown
        .map(|(name, sizes)| format!("{name} grows: {sizes:?} MiB"))
        .collect();
    let told = |what: fn(&Range) -> f64| {
        let told = thirds.each_ref().map(|(name, parts)| {
            let sizes = parts.each_ref().map(what);
            (*name, json!(sizes))
        });
        Value::from_iter(told)
    };
    Ok(json!({
        "campaign": "steady",
        "violations": grown,
        "facts": {
            "least_mib_by_third": told(|sizes| sizes.least),
            "most_mib_by_third": told(|sizes| sizes.most),
            "series": Value::from_iter(series.iter().step_by(series.len() / 20 + 1).cloned()),
            "exit_codes": codes,
        },
    }))
}

/// The smallest and largest size of a directory during a period, in MiB.
#[derive(Debug)]
struct Range {
    least: f64,
    most: f64,
}

impl Range {
    fn of(part: &[Value], name: &str) -> Self {
        let sizes = || part.iter().filter_map(|at| at[name].as_f64());
        Self {
            least: sizes().fold(f64::INFINITY, f64::min),
            most: sizes().fold(0.0, f64::max),
        }
    }
}

/// Returns whether the last third exceeds the allowed growth by more than one MiB.
fn has_grown([first, second, last]: &[Range; 3]) -> bool {
    last.least > second.least * LEAST_GROWTH_MAX + 1.0
        || last.most > first.most.max(second.most) * MOST_GROWTH_MAX + 1.0
}

/// Samples the first member's disk usage.
fn look(members: &Members, begun: Instant) -> Value {
    let data = members.at(0).dir.join("data");
    let mut at = json!({
        "seconds": begun.elapsed().as_secs(),
        "transactions": members.status(0).map(|status| status.tip.sequence),
        "height": members.status(0).map(|status| status.tip.height.0),
    });
    for name in FOLDERS {
        at[name] = json!((du(&data.join(name)) as f64 / 1048576.0 * 10.0).round() / 10.0);
    }
    eprintln!("{at}");
    at
}

/// Configures frequent checkpoints and a short expiry for transactions.
fn settle(members: &Members, words: &Words) {
    amend(members, |parameters| {
        parameters["checkpoints"] = json!({
            "every_blocks": words.checkpoint_blocks, "every_bytes": 0, "segment_bytes": 65_536,
        });
        parameters["expiry_blocks_max"] = json!(words.expiry_blocks);
    });
}

/// Overwrites the same keys until `ends` is set.
fn load(genesis: &Path, doors: &[String], words: &Words, ends: &AtomicBool) {
    let text = fs::read_to_string(genesis).expect("a genesis file");
    let genesis = Genesis::from_json(&text).expect("a genesis file");
    let apis = doors.iter().map(|door| Api::new(door).expect("an address"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let options = Options {
            limit: LIMIT,
            groups_under_way_max: 8,
            ..Options::grouping()
        };
        let client = Client::new(
            Arc::new(HttpTransport(apis.collect())),
            TrustRoot::of(&genesis).expect("a valid genesis file"),
            &genesis.parameters,
            SecretKey::from_seed([9; 32]),
            options,
        );
        let lane = |lane: u64| {
            let client = client.clone();
            async move {
                let mut number = lane;
                while !ends.load(Ordering::Relaxed) {
                    let key = format!("account/{:08}", number % words.keys);
                    let mut value = vec![0; words.value_bytes];
                    value[..8].copy_from_slice(&number.to_le_bytes());
                    let operation = Operation::Put {
                        key: key.as_bytes(),
                        value: &value,
                    };
                    let operation = Bytes::from(operation.to_bytes().expect("within bounds"));
                    let done = client.submit(operation, Wait::Durable).await;
                    done.expect("it is committed");
                    number += words.lanes;
                }
            }
        };
        futures_util::future::join_all((0..words.lanes).map(lane)).await;
    });
}

/// Changes the parameters in every copy of the genesis file. The ledger must not have started yet.
pub(crate) fn amend(members: &Members, change: impl FnOnce(&mut Value)) {
    let path = members.genesis();
    let text = fs::read_to_string(&path).expect("a genesis file");
    let mut document: Value = serde_json::from_str(&text).expect("JSON");
    change(&mut document["parameters"]);
    let copies = (0..members.count()).map(|number| members.at(number).dir.join("genesis.json"));
    let copies = copies.filter(|path| path.exists());
    for path in copies.chain([path]) {
        fs::write(path, document.to_string()).expect("written");
    }
}

/// Returns the disk usage of a directory in bytes.
pub(crate) fn du(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => du(&entry.path()),
        Ok(meta) => meta.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}
