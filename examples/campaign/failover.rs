//! Repeatedly kills the leader under load, and measures how long it takes until the ledger commits
//! again.
//!
//! The time is measured at a surviving member. It ends when a transaction that was submitted after
//! the kill commits, so transactions that were already in flight cannot shorten it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use consortium::api::Wait;
use consortium::application::kv::Operation;
use consortium::blocks::Genesis;
use consortium::client::{Api, Client, EventStream, HttpTransport, Options, TrustRoot};
use consortium::crypto::SecretKey;
use serde_json::{Value, json};

use super::history::Put;
use super::{Lacking, Plan, Run, report};

/// The timeout for a commit. A timeout is recorded as an outage of this length.
const LIMIT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct Words {
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 100)]
    kills: usize,
}

/// The measurements for one kill.
struct Outage {
    /// The time until a transaction that was submitted after the kill committed.
    fresh: Duration,
    /// The longest gap between commits during that time.
    silent: Duration,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    let mut run = plan.start("failover", |_, _| {});
    run.load.wait_for(plan.enough());
    let probe = Probe::new(&run);
    let (mut fresh, mut silent, mut back) = (Vec::new(), Vec::new(), Vec::new());
    let (mut puts, mut stalls) = (Vec::new(), 0);
    for kill in 0..words.kills {
        let leader = run.members.leader();
        let observer = (leader + 1 + kill % (plan.members - 1)) % plan.members;
        // The probe does not share the load's clock, so its put counts as sent before all others.
        let put = Put {
            key: "probe".into(),
            value: format!("probe-{kill}"),
            sent_us: 0,
            acknowledged: None,
        };
        let outage = probe.measure(&mut run, (leader, observer), &put);
        puts.push(put);
        run.members.ended(leader);
        let start = Instant::now();
        run.members.start(leader);
        let tip = run
            .members
            .status(observer)
            .map(|status| status.tip.sequence);
        run.members.reach(leader, tip.unwrap_or_default());
        run.members.until("a ready member", |members| {
            members.is_ready(leader).then_some(())
        });
        back.push(start.elapsed());
        run.load.wait_for(plan.enough());
        stalls += usize::from(outage.fresh >= LIMIT);
        eprintln!(
            "{kill}: longest gap {:?}, new commit after {:?}",
            outage.silent, outage.fresh
        );
        fresh.push(outage.fresh);
        silent.push(outage.silent);
    }
    let facts = json!({
        "kills": words.kills,
        "no_commit_within_30_s": stalls,
        "fresh_commit_ms": spread(fresh),
        "silence_ms": spread(silent),
        "back_and_caught_up_ms": spread(back),
    });
    let verdict = run.finish_with(puts);
    Ok(report("failover", &verdict, facts))
}

/// Returns the nearest-rank percentiles and the sorted values, in milliseconds.
fn spread(mut times: Vec<Duration>) -> Value {
    times.sort_unstable();
    let ms: Vec<u128> = times.iter().map(Duration::as_millis).collect();
    let rank = |percent: usize| ms.get((ms.len() * percent).div_ceil(100).saturating_sub(1));
    json!({ "p50": rank(50), "p90": rank(90), "p99": rank(99), "max": ms.last(), "all": ms })
}

/// A client that is separate from the load, with connections to all members.
struct Probe {
    runtime: tokio::runtime::Runtime,
    client: Client,
    doors: Vec<Api>,
}

impl Probe {
    fn new(run: &Run) -> Self {
        // Use two threads, so that submitting does not delay the timestamps of events.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build();
        let runtime = runtime.expect("a runtime");
        let text = std::fs::read_to_string(run.members.genesis()).expect("a genesis file");
        let genesis = Genesis::from_json(&text).expect("a genesis file");
        let doors = run.members.apis();
        let doors: Vec<Api> = doors.iter().flat_map(|door| Api::new(door)).collect();
        let client = runtime.block_on(async {
            Client::new(
                Arc::new(HttpTransport(doors.clone())),
                TrustRoot::of(&genesis).expect("a valid genesis file"),
                &genesis.parameters,
                SecretKey::from_seed([9; 32]),
                Options::grouping(),
            )
        });
        Self {
            runtime,
            client,
            doors,
        }
    }

    /// Kills `leader`, submits `put` at once, and times the events at `observer` until the put
    /// appears.
    fn measure(&self, run: &mut Run, (leader, observer): (usize, usize), put: &Put) -> Outage {
        let door = self.doors[observer].clone();
        let events = self.runtime.block_on(async {
            let tip = door.status(LIMIT).await.expect("the observer answers").tip;
            let last = tip.sequence.saturating_sub(1);
            let mut events = door.events(last).await.expect("the observer streams");
            events.next().await.expect("an event that is there already");
            events
        });
        let seen = self.runtime.spawn(watch(events, put.value.clone()));
        let killed = Instant::now();
        run.members.kill_without_waiting(leader);
        let operation = Operation::Put {
            key: put.key.as_bytes(),
            value: put.value.as_bytes(),
        };
        let operation = Bytes::from(operation.to_bytes().expect("a short key and value"));
        let submitted = self.client.submit(operation, Wait::Durable);
        let fresh = self.runtime.block_on(async {
            let both = async { tokio::join!(submitted, seen) };
            let (submitted, seen) = tokio::time::timeout(LIMIT, both).await.ok()?;
            submitted
                .ok()
                .map(|_| seen.expect("a watcher does not panic"))
        });
        let Some(times) = fresh else {
            let (fresh, silent) = (LIMIT, LIMIT);
            return Outage { fresh, silent };
        };
        let after = times.into_iter().filter(|at| *at >= killed);
        let times: Vec<Instant> = std::iter::once(killed).chain(after).collect();
        let silences = times.windows(2).map(|pair| pair[1] - pair[0]);
        Outage {
            silent: silences.max().unwrap_or_default(),
            fresh: times[times.len() - 1] - killed,
        }
    }
}

/// Returns the arrival time of each event, up to the one that puts `value`.
async fn watch(mut events: EventStream, value: String) -> Vec<Instant> {
    let mut times = Vec::new();
    while let Ok(event) = events.next().await {
        times.push(Instant::now());
        if event.operation["put"]["value"] == value.as_str() {
            break;
        }
    }
    times
}
