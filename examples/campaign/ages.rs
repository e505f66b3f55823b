//! Writes ten times what a ledger can hold, closing each period as it goes, and checks that the
//! members do not wear out.
//!
//! A vote scales the ledger down, so that it has room for a tenth of the entries. Memory, disk,
//! start time and write rate in the last tenth are compared with the second tenth. The first one is
//! left out, because the log and the snapshots are still growing to their steady size. At the end,
//! the members are stopped, and entries of every period are verified from the archives.
//!
//! ```text
//! campaign --members 1 ages --entries 10000000
//! ```

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use consortium::api::Wait;
use consortium::application::records::{Operation, Transaction};
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium_datadir::keys;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::members::Members;
use super::steady::{amend, du};
use super::{Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of entries to write in all
    #[arg(long, default_value_t = 10_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(40_000..))]
    entries: u64,
}

const PERIODS_PER_TENTH: u64 = 4;
const PERIODS: u64 = 10 * PERIODS_PER_TENTH;
/// The factor by which the last tenth may be worse than the second.
const FACTOR_MAX: f64 = 1.25;
/// The number of puts in a transaction.
const PUTS: usize = 1000;
/// The number of transactions in flight.
const UNDER_WAY: usize = 16;
/// The number of starts of which the fastest counts, because other processes only add time.
const STARTS: usize = 3;
/// The number of entries of each period that are verified.
const SAMPLES: u64 = 3;
/// The bytes that the ledger charges for a version in addition to its key and value.
const VERSION_BYTES: u64 = 128;
/// The smallest size of a log file, so that the log is pruned in small steps.
const LOG_FILE_MIB: u32 = 8;

fn prefix(period: u64) -> String {
    format!("books/{period:02}/")
}

fn entry(period: u64, number: u64) -> (String, String) {
    let key = format!("{}{number:09}", prefix(period));
    (key, format!("{period:02}-{number:029}"))
}

/// The measurements of one tenth of the run.
#[derive(Default)]
struct Tenth {
    seconds: f64,
    processor_seconds: f64,
    /// The largest of the samples that are taken when a period is full. A restart would hide a leak
    /// from the later ones.
    resident_mib: f64,
    /// The sum of those samples for the disk.
    disk_mib: f64,
    /// The start time after each closing. One alone would depend on the merges that are due in the
    /// database at that moment.
    starts_seconds: Vec<f64>,
}

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let (folder, per_period) = (temporary_dir(), arguments.entries.div_ceil(PERIODS));
    let (key, value) = entry(0, 0);
    let entry_bytes = (key.len() + value.len()) as u64;
    let capacity_bytes = PERIODS_PER_TENTH * per_period * (VERSION_BYTES + entry_bytes);
    let dir = folder.path().join("ledger");
    let mut members = Members::make(&plan.program, &dir, plan.members, LOG_FILE_MIB);
    members.tables.clone_from(&plan.tables);
    // Every period then has the same share of snapshots and of pruning.
    amend(&members, |parameters| {
        let every_bytes = per_period * entry_bytes / 2;
        parameters["checkpoints"] = json!({ "every_blocks": 0, "every_bytes": every_bytes });
    });
    members.start_all();
    members.leader();
    let (mut violations, mut tenths) = (Vec::new(), Vec::new());
    let room = scale_down(&members, capacity_bytes);
    if room > capacity_bytes {
        violations.push(format!(
            "the ledger has room for {room} bytes, not {capacity_bytes}"
        ));
    }
    let writer = Writer::new(&members);
    for number in 0..10 {
        let mut tenth = Tenth::default();
        for period in number * PERIODS_PER_TENTH..(number + 1) * PERIODS_PER_TENTH {
            let (begun, before) = (Instant::now(), members.processor_seconds(0));
            writer.fill(period, per_period);
            let resident_mib = members.resident_mib(0).unwrap_or_default() as f64;
            tenth.resident_mib = tenth.resident_mib.max(resident_mib);
            tenth.disk_mib += du(&members.at(0).dir.join("data")) as f64 / f64::from(1 << 20);
            close(&members, folder.path(), period);
            tenth.seconds += begun.elapsed().as_secs_f64();
            tenth.processor_seconds += members.processor_seconds(0) - before;
            // A restart would hide a leak, so there is none between the two compared tenths.
            if [1, 9].contains(&number) {
                tenth.starts_seconds.push(start_seconds(&mut members));
            }
        }
        let (periods, entries) = (
            PERIODS_PER_TENTH as f64,
            (PERIODS_PER_TENTH * per_period) as f64,
        );
        let starts = &tenth.starts_seconds;
        let start_seconds = (!starts.is_empty()).then(|| starts.iter().sum::<f64>() / periods);
        let facts = json!({
            "resident_mib": tenth.resident_mib,
            "disk_mib": tenth.disk_mib / periods,
            "start_seconds": start_seconds,
            "starts_seconds": starts,
            "entries_per_second": entries / tenth.seconds,
            "processor_us_per_entry": tenth.processor_seconds * 1e6 / entries,
        });
        eprintln!("tenth {}: {facts}", number + 1);
        tenths.push(facts);
    }
    let ratio = |name: &str| {
        let [second, last] = [1, 9].map(|it| tenths[it][name].as_f64().expect("a number"));
        last / second
    };
    let factors = [
        ("memory", ratio("resident_mib")),
        ("disk", ratio("disk_mib")),
        ("start_time", ratio("start_seconds")),
        ("time_per_entry", 1.0 / ratio("entries_per_second")),
        ("processor_time_per_entry", ratio("processor_us_per_entry")),
    ];
    let worn = factors.iter().filter(|(_, factor)| *factor > FACTOR_MAX);
    violations.extend(worn.map(|(name, factor)| format!("{name} grew by a factor of {factor:.2}")));
    members.end();
    violations.extend((0..PERIODS).flat_map(|it| verify(&members, folder.path(), it, per_period)));
    let facts = json!({
        "entries": PERIODS * per_period,
        "capacity_bytes": room,
        "archive_bytes": du(&folder.path().join("archive-0")),
        "verified_entries": PERIODS * SAMPLES,
        "last_tenth_over_second": Value::from_iter(factors),
        "tenths": tenths,
    });
    json!({ "campaign": "ages", "facts": facts, "violations": violations })
}

fn command(members: &Members, member: usize, line: &str) -> Value {
    let dir = members.at(member).dir.to_string_lossy();
    members.json(&Vec::from_iter(line.split(' ').chain(["--dir", &dir])))
}

/// Creates the space, and votes away all storage beyond `bytes`. Returns the room that is left.
fn scale_down(members: &Members, bytes: u64) -> u64 {
    let stored = || {
        let usage = command(members, 0, "quota");
        let mut all = usage["resources"].as_array().expect("a list").iter();
        all.find(|it| it["resource"] == "stored_bytes")
            .expect("the resource")
            .clone()
    };
    let account = |stored: &Value, member: Value, field: &str| {
        let mut all = stored["accounts"].as_array().expect("a list").iter();
        all.find(|it| it["member"] == member)
            .and_then(|it| it[field].as_u64())
            .expect("a number")
    };
    let vote = |whose: &str, bytes: u64| {
        for member in 0..members.count() - (members.count() - 1) / 3 {
            members.settle();
            command(
                members,
                member,
                &format!("quota share {whose} --stored-bytes {bytes}"),
            );
        }
        members.settle();
    };
    command(members, 0, "space create books/ --writers member-0");
    vote("member-0", bytes);
    // No unnamed key writes here, so their share can take up all of the common room.
    let before = stored();
    let common = before["common"].as_u64().expect("a number");
    vote("--unnamed", account(&before, Value::Null, "share") + common);
    account(&stored(), "member-0".into(), "available")
}

/// Closes a period as in production, where each member makes a copy of its own.
fn close(members: &Members, folder: &Path, period: u64) {
    let mut closing = Value::Null;
    for member in 0..members.count() {
        let archive = folder.join(format!("archive-{member}"));
        let line = format!(
            "space close {} --archive {}",
            prefix(period),
            archive.display()
        );
        members.settle();
        if period == 0 {
            command(members, member, &format!("archive {}", archive.display()));
        }
        closing = command(members, member, &line);
    }
    assert_eq!(closing["phase"], "closed", "{closing}");
}

/// Restarts member 0 several times, and returns the shortest time until it was ready.
fn start_seconds(members: &mut Members) -> f64 {
    let mut restart = |_| {
        members.end_one(0);
        let begun = Instant::now();
        members.start(0);
        while !members.is_ready(0) {
            assert!(
                begun.elapsed() < super::members::LIMIT,
                "the member does not start"
            );
            std::thread::park_timeout(Duration::from_millis(2));
        }
        begun.elapsed().as_secs_f64()
    };
    (0..STARTS).map(&mut restart).fold(f64::INFINITY, f64::min)
}

/// Proves the first, the last and some other entries of a period. Returns those that are wrong.
fn verify(members: &Members, folder: &Path, period: u64, count: u64) -> Vec<String> {
    let archive = folder.join(format!("archive-{}", period as usize % members.count()));
    let paths = [members.genesis(), archive, folder.join("entry.proof")];
    let [genesis, archive, proof] = paths.each_ref().map(|it| it.to_str().expect("text"));
    let check = |sample: u64| {
        let (key, value) = entry(period, sample * (count - 1) / (SAMPLES - 1));
        let files = ["--genesis", genesis, "--proof", proof];
        members.json(&[&["get", &key, "--archive", archive], &files[..]].concat());
        let report = members.json(&[&["verify"], &files[..]].concat());
        let proved = &report["proof"]["page"]["entries"][0];
        let is_right = proved["key"] == key && proved["value"] == value;
        (!is_right).then(|| format!("{key} is proved to be {proved}"))
    };
    (0..SAMPLES).filter_map(check).collect()
}

/// A client that signs as the first member, whose share the entries use.
struct Writer {
    client: Client,
    runtime: Runtime,
}

impl Writer {
    fn new(members: &Members) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let _inside = runtime.enter();
        let text = std::fs::read_to_string(members.genesis()).expect("a genesis file");
        let genesis = Genesis::from_json(&text).expect("a genesis file");
        let apis = members
            .apis()
            .into_iter()
            .map(|it| Api::new(&it).expect("an address"));
        let client = Client::new(
            Arc::new(HttpTransport(apis.collect())),
            TrustRoot::of(&genesis).expect("a valid genesis file"),
            &genesis.parameters,
            keys::identity(&members.at(0).dir).expect("the member's key"),
            Options::grouping(),
        );
        Self { client, runtime }
    }

    fn fill(&self, period: u64, count: u64) {
        let write = |first: u64| async move {
            let entries = (first..count.min(first + PUTS as u64)).map(|it| entry(period, it));
            let puts = entries.fold(Transaction::default(), |all, (key, value)| {
                all.put(key, value)
            });
            let operation = Operation::Transact(puts).to_bytes().expect("within bounds");
            let done = self.client.submit(operation.into(), Wait::Durable).await;
            match done.map_err(|error| error.to_string())?.result {
                Some(result) if result.code != 0 => Err(result.value),
                Some(_) | None => Ok(()),
            }
        };
        let writes = stream::iter((0..count).step_by(PUTS)).map(write);
        let written = self
            .runtime
            .block_on(writes.buffer_unordered(UNDER_WAY).try_collect::<()>());
        written.unwrap_or_else(|error| panic!("period {period}: {error}"));
    }
}
