//! Workers share out jobs by a list of members that they agree on. There is no ledger.
//!
//! Source: `docs/use/write-an-engine.md`; rendezvous hashing. In: the choice of an engine.
//! Out: who does which job, as workers come and go. Holds: workers with one list give each job to
//! one of them without a word about jobs. Elsewhere: links and disks (`network`).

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

/// Prints the changes from place `from` on, and what each worker takes on by its own list.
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

/// A job goes to the member that scores highest for it, so few move when the list changes.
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

/// Keys and seeds follow from names so that every run is the same; a real program draws them.
fn key(name: &str) -> SecretKey {
    SecretKey::from_seed(sha256(&[name.as_bytes()]).0)
}

#[cfg(test)]
mod tests;
