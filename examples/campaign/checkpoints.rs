//! Measures checkpoints of a large state under load, and how long a wiped member takes to bootstrap
//! from one.
//!
//! The member is recovered with the commands that an operator would use, and can be killed
//! repeatedly during its download. The amount of data transferred comes from the other members'
//! metrics.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::load::{Load, Pace};
use super::members::Members;
use super::{Lacking, Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Words {
    /// Size of the state in MiB
    #[arg(long, default_value_t = 256)]
    mib: u64,
    /// Size of each value in bytes
    #[arg(long, default_value_t = 65_536)]
    value_bytes: usize,
    /// Number of times to kill the member while it fetches the checkpoint
    #[arg(long, default_value_t = 0)]
    kills: u32,
    /// Duration of a baseline measurement in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Number of snapshots to take under load, each after a baseline period
    #[arg(long, default_value_t = 8)]
    cuts: u32,
    /// Percentage of the state to rewrite before each of those snapshots
    #[arg(long, default_value_t = 1.0)]
    changed_percent: f64,
    /// Nice value for the bootstrapping member, which shares processors with the others
    #[arg(long, default_value_t = 0)]
    nice: u8,
    /// Seed that selects the rewritten keys and the times of the kills
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The timeout for each step.
const LIMIT: Duration = Duration::from_secs(900);
/// How long to wait for background disk activity to finish before a measurement.
const REST: Duration = Duration::from_secs(15);
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns the index of the member that is wiped, which is the last one.
fn lost(members: &Members) -> usize {
    members.count() - 1
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let folder = temporary_dir();
    let dir = folder.path().join("ledger");
    let mut members = plan.members(&dir);
    settle(&members);
    members.start_all();
    members.leader();
    let started = Instant::now();
    let count = (words.mib << 20) / words.value_bytes as u64;
    write(&members, words, 0, &(0..count).collect::<Vec<u64>>());
    let filled = started.elapsed().as_secs_f64();
    eprintln!("{} MiB in {filled:.1} s", words.mib);
    let (genesis, doors) = (members.genesis(), members.apis());
    let load = Load::start("checkpoints", &genesis, &doors, plan.size);
    load.wait_for(plan.enough());
    std::thread::park_timeout(REST); // Let the disk activity from filling the state finish.
    let first = cut(&members, &load, words, 1, |_| {});
    let all = |holds: &dyn Fn(&Path) -> bool| {
        (0..members.count()).all(|number| holds(&members.at(number).dir))
    };
    until("a checkpoint at every member", || {
        all(&|dir| checkpoint(dir).is_some())
    });
    until("the logs to be pruned", || {
        all(&|dir| first_log_file(dir) > 1)
    });
    let disks = (0..members.count()).map(|number| du(&members.at(number).dir) >> 20);
    let disks: Vec<u64> = disks.collect();
    let mut dice = ChaCha8Rng::seed_from_u64(words.seed);
    let changed = (count as f64 * words.changed_percent / 100.0).ceil() as u64;
    let cuts = cut(&members, &load, words, words.cuts, |round| {
        let numbers: Vec<u64> = (0..changed).map(|_| dice.random_range(0..count)).collect();
        write(&members, words, round, &numbers);
    });
    let fetched = come_back(&mut members, &load, words);
    load.finish();
    members.settle();
    let codes = members.end();
    Ok(json!({
        "campaign": "checkpoints",
        "violations": [],
        "facts": {
            "state_mib": words.mib,
            "fill_seconds": filled,
            "disk_mib": disks,
            "first_snapshot": first,
            "snapshots": cuts,
            "fetched": fetched,
            "exit_codes": codes,
        },
    }))
}

/// Wipes a member under load, bootstraps it again, and returns the measurements.
fn come_back(members: &mut Members, load: &Load, words: &Words) -> Value {
    let lost = lost(members);
    let id = members.status(lost).expect("it runs").member.id.to_string();
    members.kill(lost);
    let with_three = Stretch::of(members, load, words);
    fs::remove_dir_all(members.at(lost).dir.join("data")).expect("the data directory exists");
    let doors: Vec<String> = (0..lost)
        .map(|number| members.at(number).api.clone())
        .collect();
    let own = members.at(lost).dir.display().to_string();
    members.json(&["rejoin", "--dir", &own, "--api", &doors.join(",")]);
    let sent = |members: &Members| -> Vec<f64> {
        let name = "consortium_sent_bytes_total";
        let to = |number: usize| members.metric_of(number, name, &[&id, "bulk"]);
        (0..lost)
            .map(|number| to(number).unwrap_or_default())
            .collect()
    };
    let before = sent(members);
    let stretch = Stretch::begin(members);
    let begun = Instant::now();
    start(members, words);
    let kills = fetch(members, words, begun);
    let fetched = begun.elapsed().as_secs_f64();
    let own = members.processor_seconds(lost);
    let during = stretch.end(members, load);
    let given = sent(members).into_iter().zip(before);
    let given: Vec<f64> = given.map(|(now, then)| now - then).collect();
    until("the wiped member to catch up", || {
        let tip = |number| members.status(number).map(|status| status.tip.sequence);
        let tips = tip(lost).zip(tip(0));
        tips.is_some_and(|(own, other)| own + 10_000 > other)
    });
    let caught_up = begun.elapsed().as_secs_f64();
    talk(&members.at(lost).dir);
    let bytes = snapshot_bytes(members, lost).unwrap_or(words.mib << 20) as f64;
    let all: f64 = given.iter().sum();
    let most = given.iter().copied().fold(0.0, f64::max);
    json!({
        "snapshot_bytes": bytes,
        "seconds": fetched,
        "megabytes_per_second": bytes / 1e6 / fetched,
        "caught_up_seconds": caught_up,
        "kills": kills,
        "sent_bytes": given,
        "sent_per_byte": all / bytes,
        "most_of_mean": most / (all / given.len() as f64),
        "before": with_three.report(),
        "meanwhile": during.report(),
        "processor_seconds_of_its_last_process": own,
    })
}

/// The throughput and processor use over a period.
struct Stretch {
    pace: Pace,
    seconds: f64,
    /// The mean processor time of the members that are not wiped.
    processor: f64,
}

struct Begun {
    at: Instant,
    processor: f64,
}

impl Stretch {
    fn begin(members: &Members) -> Begun {
        Begun {
            at: Instant::now(),
            processor: processor(members),
        }
    }

    /// Measures a period of `--seconds`.
    fn of(members: &Members, load: &Load, words: &Words) -> Self {
        let begun = Self::begin(members);
        std::thread::park_timeout(Duration::from_secs(words.seconds));
        begun.end(members, load)
    }

    fn report(&self) -> Value {
        let mut report = words_of(self.pace);
        report["seconds"] = json!(self.seconds);
        report["processor_share_of_a_member"] = json!(self.processor / self.seconds);
        report
    }
}

fn words_of(pace: Pace) -> Value {
    json!({
        "committed_per_second": pace.per_second,
        "p50_ms": pace.p50_ms,
        "p99_ms": pace.p99_ms,
    })
}

impl Begun {
    fn end(self, members: &Members, load: &Load) -> Stretch {
        Stretch {
            pace: load.pace_since(self.at),
            seconds: self.at.elapsed().as_secs_f64(),
            processor: processor(members) - self.processor,
        }
    }
}

fn processor(members: &Members) -> f64 {
    let count = lost(members);
    let seconds = (0..count).map(|number| members.processor_seconds(number));
    seconds.sum::<f64>() / count as f64
}

/// Takes `cuts` checkpoints under load, and compares the latency during them with a baseline.
///
/// Each round calls `change`, measures a baseline for as long as the previous checkpoint took, and
/// requests a checkpoint. The latencies of all rounds are pooled, because one checkpoint is too
/// short for a p99.
fn cut(
    members: &Members,
    load: &Load,
    words: &Words,
    cuts: u32,
    mut change: impl FnMut(u64),
) -> Value {
    let own = members.at(0).dir.display().to_string();
    let (mut calm, mut cut) = (Vec::new(), Vec::new());
    let mut length = Duration::from_secs(words.seconds);
    for round in 1..=cuts {
        change(round.into());
        let begun = Instant::now();
        std::thread::park_timeout(length);
        let asked = Instant::now();
        calm.push((begun, asked));
        members.json(&["checkpoint", "now", "--dir", &own, "--timeout", "600"]);
        cut.push((asked, Instant::now()));
        length = asked.elapsed();
        std::thread::park_timeout(REST); // Let pruning finish before the next baseline.
    }
    let seconds = cut.iter().map(|(from, to)| (*to - *from).as_secs_f64());
    let seconds: Vec<f64> = seconds.collect();
    json!({
        "calm": words_of(load.pace_in(&calm)),
        "while_they_are_taken": words_of(load.pace_in(&cut)),
        "seconds_of_each": seconds,
    })
}

fn start(members: &mut Members, words: &Words) {
    let (lost, nice) = (lost(members), words.nice.to_string());
    members.start_under(lost, &["nice", "-n", &nice]);
}

/// Waits until the wiped member has a checkpoint, killing it up to `--kills` times meanwhile.
/// Returns the number of kills.
fn fetch(members: &mut Members, words: &Words, begun: Instant) -> u32 {
    let mut dice = ChaCha8Rng::seed_from_u64(words.seed);
    let lost = lost(members);
    let dir = members.at(lost).dir.clone();
    let mut kills = 0;
    while checkpoint(&dir).is_none() {
        assert!(
            begun.elapsed() < LIMIT,
            "no checkpoint was fetched, see {}/output.log",
            dir.display()
        );
        if kills < words.kills && is_fetching(&dir.join("data")) {
            std::thread::park_timeout(Duration::from_millis(dice.random_range(50..600)));
            if checkpoint(&dir).is_none() {
                members.kill(lost);
                start(members, words);
                kills += 1;
            }
        }
        std::thread::park_timeout(PAUSE);
    }
    kills
}

/// Configures the ledger to take checkpoints only on request.
fn settle(members: &Members) {
    amend(members, |parameters| {
        parameters["checkpoints"] = json!({
            "every_blocks": 0, "every_bytes": 0, "segment_bytes": 65_536,
        });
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

/// Writes the keys with these `numbers`, using different values in each round.
fn write(members: &Members, words: &Words, round: u64, numbers: &[u64]) {
    let text = fs::read_to_string(members.genesis()).expect("a genesis file");
    let genesis = Genesis::from_json(&text).expect("a genesis file");
    let doors = members.apis();
    let apis: Vec<Api> = doors
        .iter()
        .map(|door| Api::new(door).expect("an address"))
        .collect();
    let (bytes, lanes) = (words.value_bytes, 32);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let client = Client::new(
            Arc::new(HttpTransport(apis)),
            TrustRoot::of(&genesis).expect("a valid genesis file"),
            &genesis.parameters,
            SecretKey::from_seed([u8::try_from(round).unwrap_or(u8::MAX); 32]),
            Options {
                limit: LIMIT,
                ..Options::grouping()
            },
        );
        let mut tasks = tokio::task::JoinSet::new();
        for lane in 0..lanes {
            let client = client.clone();
            let numbers: Vec<u64> = numbers.iter().skip(lane).step_by(lanes).copied().collect();
            tasks.spawn(async move {
                for number in numbers {
                    let key = format!("fill/{number:09}");
                    let mut dice = ChaCha8Rng::seed_from_u64(number ^ round << 40);
                    let mut value = vec![0; bytes];
                    dice.fill(&mut value[..]);
                    let operation = Operation::Put {
                        key: key.as_bytes(),
                        value: &value,
                    };
                    let operation = Bytes::from(operation.to_bytes().expect("within bounds"));
                    let done = client.submit(operation, Wait::Durable).await;
                    done.expect("it is committed");
                }
            });
        }
        while let Some(ended) = tasks.join_next().await {
            ended.expect("a client does not panic");
        }
    });
}

fn until(what: &str, mut look: impl FnMut() -> bool) {
    let started = Instant::now();
    while !look() {
        assert!(started.elapsed() < LIMIT, "timed out waiting for {what}");
        std::thread::park_timeout(PAUSE);
    }
}

/// Returns the file name of the newest checkpoint in a member's directory.
fn checkpoint(dir: &Path) -> Option<String> {
    let entries = fs::read_dir(dir.join("data/snapshots")).ok()?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".checkpoint")).max()
}

/// Returns whether the member is downloading a snapshot.
fn is_fetching(data: &Path) -> bool {
    data.join("bootstrap/target").exists()
}

fn snapshot_bytes(members: &Members, number: usize) -> Option<u64> {
    let entries = fs::read_dir(members.at(number).dir.join("data/snapshots"))
        .ok()?
        .flatten();
    let packs = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(".pack"));
    Some(
        packs
            .filter_map(|entry| entry.metadata().ok())
            .map(|meta| meta.len())
            .sum(),
    )
}

fn first_log_file(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir.join("data/log"))
        .into_iter()
        .flatten()
        .flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let numbers = names.filter_map(|name| name.strip_suffix(".log")?.parse().ok());
    numbers.min().unwrap_or_default()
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

/// Prints the member's log lines about its bootstrap.
fn talk(dir: &Path) {
    let text = fs::read_to_string(dir.join("output.log")).unwrap_or_default();
    let words = [
        "bootstrap",
        "checkpoint",
        "snapshot",
        "segments",
        "replay",
        "http://",
    ];
    let lines = text
        .lines()
        .filter(|line| words.iter().any(|word| line.contains(word)));
    lines.for_each(|line| eprintln!("{line}"));
}
