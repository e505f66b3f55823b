//! Measures the rate of the typed client on a running ledger of `examples/counter`.
//!
//! ```sh
//! counter dev --members 4 --application counter --dir ledger &
//! cargo run --release -p consortium-embed --example rate -- ledger 1024 10
//! ```
//!
//! The arguments are the ledger's directory, the number of callers and the seconds to measure.
//! Compare the result with `consortium bench --application kv --clients 1024`.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use consortium_admin::{Cluster, random};
use consortium_application::Outcome;
use consortium_application::typed::Interface;
use consortium_crypto::SecretKey;
use consortium_datadir::member_dir::read_genesis;
use consortium_embed::Client;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

/// Results that arrive this early are not counted, because the connections are still opening.
const WARM_UP: Duration = Duration::from_secs(2);

/// The types of the counter, which is a program and so cannot be imported.
struct Counter;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Add(u64),
}

impl Interface for Counter {
    type Operation = Operation;
    type Reply = u64;
    type Error = !;
    type Query = ();
    type Answer = u64;

    const APPLICATION: Option<&'static str> = Some("counter");

    fn decode(outcome: &Outcome) -> Option<Result<u64, !>> {
        serde_json::from_slice(&outcome.bytes).ok().map(Ok)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [dir, callers, seconds] = &arguments[..] else {
        return Err("usage: rate DIRECTORY CALLERS SECONDS".into());
    };
    let duration = Duration::from_secs(seconds.parse()?);

    let cluster = Cluster::read(Path::new(dir))?.ok_or("the directory has no cluster.json")?;
    let urls: Vec<&str> = cluster.members.iter().map(|member| &*member.api).collect();
    let genesis = read_genesis(&cluster.genesis)?;
    let client = Client::connect(&urls, &genesis, SecretKey::from_seed(random()?)).await?;

    let start = Instant::now() + WARM_UP;
    let mut tasks = JoinSet::new();
    for _ in 0..callers.parse::<u32>()? {
        tasks.spawn(call(client.clone(), start, start + duration));
    }

    let total: u64 = tasks.join_all().await.into_iter().sum::<Result<_, _>>()?;
    println!(
        "{:.0} operations per second",
        total as f64 / duration.as_secs_f64()
    );
    Ok(())
}

/// Submits one operation after another, and counts the results between `start` and `end`.
async fn call(
    client: Client<Counter>,
    start: Instant,
    end: Instant,
) -> Result<u64, consortium_embed::Error> {
    let mut count = 0;
    loop {
        let Ok(_total) = client.submit(&Operation::Add(1)).await?;
        let now = Instant::now();
        if now >= end {
            return Ok(count);
        }
        count += u64::from(now >= start);
    }
}
