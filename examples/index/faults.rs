//! Loads the index while members are frozen, restarted and killed, and compares that with a run
//! without faults.
//!
//! Clients load the index repeatedly until all members have recovered. Each pass writes different
//! values, so a delayed duplicate from an earlier pass would be detected. The run without faults
//! makes the same number of passes.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::Failed;
use super::blocks::Count;
use super::ledger::Ledger;
use super::members::Members;

/// The number of outstanding submissions per client. It keeps the load below the ledger's capacity,
/// so that a recovering member can catch up.
const UNDER_WAY: usize = 8;
/// How many times the leader is killed.
const KILLS: usize = 2;
/// The number of transactions that shows that the ledger is making progress. It is more than can be
/// in flight.
const ENOUGH: u64 = 256;
/// Fewer than one in this many transactions may be ordered twice.
const COPIES_ONE_IN: u64 = 100;

/// The measurements of one run.
struct Outcome {
    passes: usize,
    took: Duration,
    slowest: Duration,
    count: Count,
}

/// Loads `entries` into two new ledgers in `folder`, the first with faults and the second without.
pub(crate) async fn run(
    folder: &Path,
    entries: &[(String, String)],
    frozen_seconds: u64,
) -> Result<(), Failed> {
    let frozen = Duration::from_secs(frozen_seconds);
    println!("\nwith faults:");
    let faults = measure(&folder.join("faults"), entries, 1, Some(frozen)).await?;
    println!("\nwithout faults:");
    let well = measure(&folder.join("well"), entries, faults.passes, None).await?;
    let heads = ["", "seconds", "per second", "slowest", "executed", "copies"];
    println!("\n{}", row(heads.map(str::to_owned)));
    let runs = [("with faults", faults), ("no faults", well)];
    for (name, run) in &runs {
        let seconds = run.took.as_secs_f64();
        let rate = (entries.len() * run.passes) as f64 / seconds;
        println!(
            "{}",
            row([
                (*name).to_owned(),
                format!("{seconds:.1}"),
                format!("{rate:.0}"),
                format!("{:.2} s", run.slowest.as_secs_f64()),
                run.count.executed.to_string(),
                run.count.copies().to_string(),
            ])
        );
    }
    let has_many = |count: &Count| count.copies() * COPIES_ONE_IN >= count.executed;
    match runs.iter().find(|(_, run)| has_many(&run.count)) {
        Some((name, _)) => {
            Err(format!("{name}: 1 in {COPIES_ONE_IN} or more are duplicates").into())
        }
        None => Ok(()),
    }
}

/// Formats one row of the results table.
fn row([name, cells @ ..]: [String; 6]) -> String {
    let cells = cells.map(|cell| format!("{cell:>12}"));
    format!("{name:<12}{}", cells.concat())
}

/// Loads `entries` at least `passes` times, and until the last fault is over.
async fn measure(
    dir: &Path,
    entries: &[(String, String)],
    passes: usize,
    frozen: Option<Duration>,
) -> Result<Outcome, Failed> {
    let mut members = Members::start(dir).await?;
    let ledger = Ledger::open(dir)?;
    let is_over = Arc::new(AtomicBool::new(false));
    let count = tokio::spawn(Count::follow(ledger.doors.clone(), Arc::clone(&is_over)));
    let clock = Clock(Instant::now());
    let are_well = Cell::new(false);
    let failing = async {
        if let Some(frozen) = frozen {
            fail(&mut members, &clock, frozen).await?;
        }
        are_well.set(true);
        Ok(())
    };
    let loading = async {
        let mut pass = 0;
        while pass < passes || !are_well.get() {
            pass += 1;
            ledger.load(&of_pass(entries, pass), UNDER_WAY).await?;
            clock.say(&format!(
                "pass {pass}: {} packages are loaded",
                entries.len()
            ));
        }
        Ok::<_, Failed>(pass)
    };
    let ((), passes) = tokio::try_join!(failing, loading)?;
    let took = clock.0.elapsed();
    is_over.store(true, Ordering::Release);
    let count = count.await??;
    let wanted = of_pass(entries, passes).into_iter().collect();
    ledger.check(&wanted).await?;
    members.end().await?;
    Ok(Outcome {
        passes,
        took,
        slowest: ledger.slowest(),
        count,
    })
}

/// Returns the entries with values that are unique to this pass.
fn of_pass(entries: &[(String, String)], pass: usize) -> Vec<(String, String)> {
    let put = |(name, value): &(String, String)| (name.clone(), format!("{value}\nPass: {pass}"));
    entries.iter().map(put).collect()
}

/// Freezes one member, restarts another, and kills the leader twice. Each member catches up before
/// the next fault.
async fn fail(members: &mut Members, clock: &Clock, frozen: Duration) -> Result<(), Failed> {
    let first = members.follower(None).await?;
    clock.say(&format!("member-{first} is frozen for {frozen:?}"));
    members.freeze(first, frozen).await?;
    clock.say(&format!("member-{first} resumes"));
    back(members, clock, first).await?;

    let second = members.follower(Some(first)).await?;
    clock.say(&format!("member-{second} restarts"));
    members.end_one(second, Signal::TERM).await?;
    members.start_one(second)?;
    back(members, clock, second).await?;

    for _ in 0..KILLS {
        let leader = members.leader().await?;
        clock.say(&format!("the leader, member-{leader}, is killed"));
        members.end_one(leader, Signal::KILL).await?;
        let took = members.go_on(ENOUGH).await?;
        clock.say(&format!(
            "{ENOUGH} more transactions took {took:.1?}, restarting it"
        ));
        members.start_one(leader)?;
        back(members, clock, leader).await?;
    }
    Ok(())
}

async fn back(members: &Members, clock: &Clock, number: usize) -> Result<(), Failed> {
    let took = members.level(number).await?;
    clock.say(&format!("member-{number} has caught up after {took:.1?}"));
    Ok(())
}

/// Prints messages with the time since the start of the run.
struct Clock(Instant);

impl Clock {
    fn say(&self, what: &str) {
        println!("{:7.1} s  {what}", self.0.elapsed().as_secs_f64());
    }
}
