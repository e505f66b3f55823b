//! A campaign that runs random DDL and DML against a source database while `share` and `apply` are
//! killed at random, and then compares the source, the ledger and the copies.
//!
//! The seed determines the statements and the kills, but not their timing. A seed spends most of
//! its time waiting, so many jobs run side by side. Each job has two servers, which it empties
//! between seeds, and each seed has a new ledger with one member.

mod session;
mod site;
mod statements;
mod trial;
mod verdict;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use clap::Args;
use serde_json::{Value, json};

use self::site::Site;
use self::trial::{Record, Trial};
use self::verdict::Failure;
use super::{Lacking, Plan};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds to run
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// Number of transactions and faults for each seed
    #[arg(long, default_value_t = 80)]
    steps: u32,
    /// Number of seeds that run at the same time
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..))]
    jobs: u64,
}

/// The results of one job or of all jobs.
#[derive(Default)]
struct Results {
    version: String,
    steps: BTreeMap<&'static str, u64>,
    outcomes: BTreeMap<&'static str, u64>,
    failures: BTreeMap<u64, String>,
}

pub(crate) fn campaign(plan: &Plan, arguments: &Arguments) -> Result<Value, Lacking> {
    let next_seed = AtomicU64::new(arguments.seed);
    let jobs: Vec<Result<Results, Lacking>> = std::thread::scope(|scope| {
        let start = |_| scope.spawn(|| job(plan, arguments, &next_seed));
        let jobs = Vec::from_iter((0..arguments.jobs.min(arguments.seeds)).map(start));
        let results = jobs.into_iter().map(|job| job.join());
        results.map(|it| it.expect("the job finishes")).collect()
    });
    let mut results = Results::default();
    for job in jobs {
        let job = job?;
        add(&mut results.steps, job.steps);
        add(&mut results.outcomes, job.outcomes);
        results.failures.extend(job.failures);
        results.version = results.version.max(job.version);
    }
    let facts = json!({
        "postgresql": results.version,
        "first seed": arguments.seed,
        "seeds": results.outcomes,
        "steps": results.steps,
    });
    let violations = Vec::from_iter(results.failures.into_values());
    Ok(json!({ "campaign": "table-changes", "facts": facts, "violations": violations }))
}

fn add(sums: &mut BTreeMap<&'static str, u64>, more: BTreeMap<&'static str, u64>) {
    for (name, count) in more {
        *sums.entry(name).or_default() += count;
    }
}

/// Runs seeds until none is left.
fn job(plan: &Plan, arguments: &Arguments, next_seed: &AtomicU64) -> Result<Results, Lacking> {
    let mut results = Results::default();
    let mut reusable = None;
    loop {
        let seed = next_seed.fetch_add(1, Ordering::Relaxed);
        if seed >= arguments.seed + arguments.seeds {
            return Ok(results);
        }
        let mut site = reusable.take().map_or_else(|| Site::new(plan), Ok)?;
        results.version = site.source.run("SHOW server_version");
        let (start, mut record) = (Instant::now(), Record::default());
        let run = || Trial::new(&mut site, &mut record, seed).run(arguments.steps);
        let result = catch_unwind(AssertUnwindSafe(run));
        let result = result.unwrap_or_else(|panic| Err(Failure::of_panic(&*panic)));
        let outcome = result.as_ref().map_or_else(Failure::kind, |()| "equal");
        let mut line = format!("seed {seed}: {outcome} after {:.0?}", start.elapsed());
        match result {
            Ok(()) => reusable = Some(site),
            Err(failure) => {
                let folder = site.keep_evidence(&record.transcript, failure.details());
                line += &format!(", see {}", folder.join("failure.txt").display());
                results.failures.insert(seed, line.clone());
            }
        }
        eprintln!("{line}");
        *results.outcomes.entry(outcome).or_default() += 1;
        add(&mut results.steps, record.counts);
    }
}
