//! Benchmarks the `records` application.
//!
//! The first part compares the processor time per put of `kv`, `records` without spaces and
//! `records` with spaces, using the same puts. The second part measures read latency, memory use
//! and startup time with a large state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use consortium::api::Wait;
use consortium::application::kv;
use consortium::application::records::{Operation, Rules as SpaceRules, Who};
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use consortium_datadir::keys;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::members::Members;
use super::{Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Words {
    /// Number of entries in the large state, of 100 bytes each, on a single member
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    entries: u64,
    /// Number of 512-byte puts in each measurement of processor time
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(1..))]
    puts: u64,
    /// Number of times to repeat those measurements
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
}

const SPACES: u64 = 1000;
/// The number of versions of the key whose history is read.
const VERSIONS: u64 = 10_000;
/// The number of concurrent puts, and the number of clients that sign them.
const UNDER_WAY: usize = 1024;
const CLIENTS: u8 = 8;
/// A long measurement must survive a slow disk or a busy machine.
const SUBMIT_LIMIT: Duration = Duration::from_secs(600);
/// The number of reads of each kind.
const READS: u64 = 501;

pub(crate) fn run(plan: &Plan, words: &Words) -> Value {
    let facts = json!({ "cost": cost(plan, words), "large": large(plan, words.entries) });
    json!({ "campaign": "records", "facts": facts, "violations": [] })
}

/// Measures the processor time of all members per put. Ratios are computed within each round, and
/// their medians are reported.
fn cost(plan: &Plan, words: &Words) -> Value {
    let measure = |(application, has_spaces)| {
        let ledger = Ledger::start(plan, application, has_spaces);
        let used = || (0..plan.members).map(|it| ledger.members.processor_seconds(it));
        let before: f64 = used().sum();
        ledger.write((0..words.puts).map(|number| put(&key(number), 482)));
        ledger.members.settle();
        let each_us = (used().sum::<f64>() - before) * 1e6 / words.puts as f64;
        eprintln!("{application}, spaces {has_spaces}: {each_us:.0} µs");
        each_us
    };
    let kinds = [("kv", false), ("records", false), ("records", true)];
    let rounds: Vec<_> = (0..words.rounds).map(|_| kinds.map(measure)).collect();
    let of = |figure: fn(&[f64; 3]) -> f64| median(rounds.iter().map(figure).collect());
    json!({
        "us_per_put": { "kv": of(|it| it[0]), "open": of(|it| it[1]), "in_spaces": of(|it| it[2]) },
        "in_spaces_to_open": of(|it| it[2] / it[1]),
        "in_spaces_to_kv": of(|it| it[2] / it[0]),
    })
}

fn large(plan: &Plan, entries: u64) -> Value {
    let plan = Plan {
        members: 1,
        ..plan.clone()
    };
    let mut ledger = Ledger::start(&plan, "records", true);
    eprintln!("writing {entries} entries");
    ledger.write((0..entries).map(|number| put(&key(number), 70)));
    ledger.write((1..VERSIONS).map(|_| put(&key(0), 70)));
    ledger.members.settle();
    let written_mib = ledger.members.resident_mib(0);
    ledger.members.end_one(0);
    let begun = Instant::now();
    ledger.members.start(0);
    let is_ready = |members: &Members| members.is_ready(0).then_some(());
    ledger.members.until("a member that is ready", is_ready);
    let (start_seconds, started_mib) = (
        begun.elapsed().as_secs_f64(),
        ledger.members.resident_mib(0),
    );
    let any = |read: u64| read * 7919 % entries;
    let history = |read| format!("history?key={}&from={}", key(0), 100 + read * 19);
    json!({
        "entries": entries,
        "start_seconds": start_seconds,
        "resident_mib": { "written": written_mib, "started": started_mib },
        "p50_ms": {
            "get": ledger.time(|read| format!("kv/{}?", key(any(read)))),
            "page_of_100": ledger.time(|read| format!("list?from={}", key(any(read)))),
            "history_page_of_100": ledger.time(history),
        },
    })
}

/// Returns a key of 30 bytes. Consecutive numbers are in different spaces.
pub(crate) fn key(number: u64) -> String {
    format!("s{:03}/{number:025}", number % SPACES)
}

pub(crate) fn put(key: &str, value_bytes: usize) -> Bytes {
    let (key, value) = (key.as_bytes(), &vec![b'v'; value_bytes][..]);
    let bytes = kv::Operation::Put { key, value }.to_bytes();
    bytes.expect("within bounds").into()
}

pub(crate) fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// A running ledger with its clients.
pub(crate) struct Ledger {
    clients: Vec<Client>,
    /// A client with the first member's identity key.
    pub(crate) owner: Client,
    pub(crate) runtime: Runtime,
    pub(crate) members: Members,
    _folder: tempfile::TempDir,
}

impl Ledger {
    /// Starts a new ledger. If `has_spaces` is true, creates spaces that its clients may write to.
    pub(crate) fn start(plan: &Plan, application: &str, has_spaces: bool) -> Self {
        let folder = temporary_dir();
        let plan = Plan {
            application: application.into(),
            ..plan.clone()
        };
        let mut members = plan.members(&folder.path().join("ledger"));
        members.start_all();
        members.leader();
        let runtime = Runtime::new().expect("a runtime");
        let text = std::fs::read_to_string(members.genesis()).expect("a genesis file");
        let genesis = Genesis::from_json(&text).expect("a genesis file");
        let apis = members.apis().into_iter();
        let apis = apis.map(|door| Api::new(&door).expect("an address"));
        let apis = Arc::new(HttpTransport(apis.collect()));
        let client = |secret| {
            let _inside = runtime.enter();
            let rules = TrustRoot::of(&genesis).expect("a valid genesis file");
            let options = Options {
                limit: SUBMIT_LIMIT,
                ..Options::grouping()
            };
            Client::new(apis.clone(), rules, &genesis.parameters, secret, options)
        };
        let secrets = (1..=CLIENTS).map(|number| SecretKey::from_seed([number; 32]));
        let clients: Vec<Client> = secrets.map(client).collect();
        let rules = SpaceRules {
            writers: clients.iter().map(|it| Who::Key(it.public())).collect(),
            ..SpaceRules::default()
        };
        let spaces = (0..SPACES).filter(|_| has_spaces).map(|number| {
            let create = Operation::CreateSpace(format!("s{number:03}/").into(), rules.clone());
            Bytes::from(create.to_bytes().expect("within bounds"))
        });
        let owner = client(keys::identity(&members.folder(0)).expect("its key"));
        runtime.block_on(submit_all(std::slice::from_ref(&owner), spaces));
        Self {
            clients,
            owner,
            runtime,
            members,
            _folder: folder,
        }
    }

    pub(crate) fn write(&self, operations: impl Iterator<Item = Bytes>) {
        self.runtime.block_on(submit_all(&self.clients, operations));
    }

    /// Returns the median latency of sequential requests for `path` under `/v1`, without and with a
    /// proof.
    fn time(&self, path: impl Fn(u64) -> String) -> Value {
        let (door, http) = (&self.members.apis()[0], consortium_testing::http());
        let [plain, certified] = [false, true].map(|is_certified| {
            let once = |read| {
                let address = format!("{door}/v1/{}&certified={is_certified}", path(read));
                let (begun, request) = (Instant::now(), http.get(address));
                let body = self.runtime.block_on(async {
                    let answer = request.timeout(Duration::from_secs(10)).send().await?;
                    answer.error_for_status()?.bytes().await
                });
                body.expect("it answers");
                begun.elapsed().as_secs_f64() * 1e3
            };
            median((0..READS).map(once).collect())
        });
        json!({ "plain": plain, "certified": certified })
    }
}

/// Submits `operations` through `clients` in rotation, and asserts that each succeeds.
pub(crate) async fn submit_all(clients: &[Client], operations: impl Iterator<Item = Bytes>) {
    let submit = async |(client, operation): (&Client, Bytes)| {
        let told = client.submit(operation, Wait::Durable).await;
        let result = told.expect("it is committed").result;
        assert_eq!(result.map(|result| result.code), Some(0));
    };
    let all = stream::iter(clients.iter().cycle().zip(operations));
    all.for_each_concurrent(UNDER_WAY, submit).await;
}
