//! An example of `SharedList`: workers divide jobs using an agreed membership list, without a
//! ledger.
//!
//! Jobs are assigned by rendezvous hashing, so workers that have the same list agree on who runs
//! each job without any further messages. The optional argument selects the engine. See
//! `docs/use/write-an-engine.md`.

mod network;

use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;

use consortium::committee::Height;
use consortium::crypto::{SecretKey, sha256};
use consortium::membership::{ChangeKind, Edit, List, Listed, SharedListSetup};
use network::Network;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const FOUNDERS: [&str; 4] = ["ada", "bea", "cy", "dan"];
const JOBS: [&str; 8] = [
    "backup", "billing", "crawl", "index", "mail", "report", "resize", "sweep",
];

fn main() -> ExitCode {
    let engine = std::env::args().nth(1);
    match run(engine.as_deref().unwrap_or("quorum-broadcast")) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(engine: &str) -> Result<Network> {
    let mut network = Network::default();
    for name in FOUNDERS.into_iter().chain(["eve"]) {
        network.start(name, setup(name, engine)?)?;
    }
    println!("{engine}: {}", network.list("ada").consistency());
    let followed = show(&network, 0)?;

    network.propose("ada", &[Edit::Put(listed("eve"))])?;
    network.run_to(Height(1))?;
    let followed = show(&network, followed)?;

    network.crash("bea");
    network.propose("ada", &[Edit::Remove(listed("bea").id)])?;
    network.run_to(Height(2))?;
    show(&network, followed)?;
    Ok(network)
}

fn setup(name: &str, engine: &str) -> Result<SharedListSetup> {
    Ok(SharedListSetup {
        group: "workers".into(),
        engine: engine.into(),
        rule: Arc::new(|author, _edits, _list| author.name == "ada"),
        list: List::new(Height(0), FOUNDERS.map(listed).into())?,
        identity: key(name),
        seed: sha256(&[b"seed", name.as_bytes()]).0,
    })
}

/// Prints the changes from position `from` onwards, and the jobs that each worker derives from its
/// own list. Returns the next position.
fn show(network: &Network, from: u64) -> Result<u64> {
    let roster = network.list("ada").roster();
    println!("\nheight {}", roster.list().height());
    for (_, change) in roster.changes(from)? {
        match &change.what {
            ChangeKind::Joined(member) => println!("{} joined", member.name),
            ChangeKind::Altered(member) => println!("{} changed", member.name),
            ChangeKind::Left => println!("{} left", change.id),
        }
    }
    for Listed { name, .. } in roster.list().members() {
        let jobs = jobs_of(name, network.list(name).roster().list());
        println!("  {name:4} {}", jobs.join(" "));
    }
    Ok(roster.next_place())
}

/// Returns the jobs for which `name` has the highest score. Few jobs move when the list changes.
fn jobs_of(name: &str, list: &List) -> Vec<&'static str> {
    let is_own = |job: &&str| {
        let score = |member: &&Listed| sha256(&[member.identity.as_bytes(), job.as_bytes()]);
        let best = list.members().iter().max_by_key(score);
        best.is_some_and(|best| best.name == name)
    };
    JOBS.into_iter().filter(is_own).collect()
}

fn listed(name: &str) -> Listed {
    Listed::new(name, key(name).public())
}

/// Derives a key from a name, so that every run is the same. A real program must use random keys
/// and seeds.
fn key(name: &str) -> SecretKey {
    SecretKey::from_seed(sha256(&[name.as_bytes()]).0)
}

#[cfg(test)]
mod tests;
