//! Runs many seeds, and shrinks and saves the plans that fail.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::Result;
use crate::coverage::{Coverage, possible_pairs};
use crate::exceptions;
use crate::findings::{Finding, Symptom};
use crate::plan::{Plan, generate, shrink};
use crate::worker::Worker;
use crate::world::Report;

/// Every tenth seed runs twice, to show that a replay is exact.
const REPLAY_INTERVAL: u64 = 10;

#[derive(clap::Args)]
pub(crate) struct Search {
    /// The number of seeds to run.
    #[arg(long, value_name = "N", default_value_t = 10)]
    seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    first: u64,
    /// The number of steps in each plan [default: about 100].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    steps: Option<u16>,
    /// Start no further seed after this time, such as 30min.
    #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
    duration: Option<Duration>,
    /// The number of seeds that run at once [default: one for each processor].
    #[arg(long, value_name = "N")]
    jobs: Option<NonZero<usize>>,
    /// Continue after a failure, and save failing plans without shrinking them.
    #[arg(long = "keep-going")]
    keeps_going: bool,
    /// Fail if a possible pair of steps has never succeeded on one record, or if most steps fail.
    #[arg(long = "require-pairs")]
    requires_pairs: bool,
    /// Only print the plans of the seeds.
    #[arg(long = "print")]
    only_prints: bool,
    /// The directory for failing plans.
    #[arg(long, value_name = "DIR", default_value = "target/business")]
    out: PathBuf,
}

#[derive(Default)]
struct Progress {
    started: u64,
    /// The steps that have run a second time.
    replayed_steps: usize,
    coverage: Coverage,
    /// The seeds that needed each exception.
    exceptions: BTreeMap<String, Vec<u64>>,
    failures: Vec<(Plan, Report)>,
}

impl Search {
    /// Returns whether all seeds have passed.
    pub(crate) fn run(&self, worker: &Worker) -> Result<bool> {
        let began = Instant::now();
        let jobs = self
            .jobs
            .or(thread::available_parallelism().ok())
            .map_or(1, usize::from);
        let progress = Mutex::default();
        if self.only_prints {
            while let Some(plan) = self.next_plan(worker, &mut lock(&progress), began) {
                println!("{plan}");
            }
            return Ok(true);
        }

        thread::scope(|scope| {
            let work = || self.work(worker, &progress, began);
            let threads = Vec::from_iter((0..jobs).map(|_| scope.spawn(work)));
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().expect("no job panics"))
        })?;

        let progress = lock(&progress);
        let is_covered = self.summarise(&progress)?;
        if let Some((plan, report)) = progress.failures.first()
            && !self.keeps_going
        {
            self.shrink(worker, plan.clone(), report.clone())?;
        }
        Ok(progress.failures.is_empty() && is_covered)
    }

    fn next_plan(&self, worker: &Worker, progress: &mut Progress, began: Instant) -> Option<Plan> {
        let has_failed = !progress.failures.is_empty() && !self.keeps_going;
        let is_late = self
            .duration
            .is_some_and(|duration| began.elapsed() > duration);
        if has_failed || is_late || progress.started == self.seeds {
            return None;
        }

        let seed = self.first.wrapping_add(progress.started);
        progress.started += 1;
        let steps = self.steps.map(usize::from);
        Some(generate::plan(seed, steps, worker.settings.is_real))
    }

    fn work(&self, worker: &Worker, progress: &Mutex<Progress>, began: Instant) -> Result<()> {
        loop {
            let Some(plan) = self.next_plan(worker, &mut lock(progress), began) else {
                return Ok(());
            };

            let mut report = worker.run(&plan)?;
            let can_replay = report.traffic.is_some() && !worker.keeps_files;
            if can_replay && report.failure.is_none() && plan.seed.is_multiple_of(REPLAY_INTERVAL) {
                lock(progress).replayed_steps += plan.steps.len();
                if worker.run(&plan)? != report {
                    report.failure = Some(Finding::new(
                        Symptom::ReplayDiffers,
                        "a second run has sent other bytes",
                    ));
                }
            }

            let mut progress = lock(progress);
            progress.coverage.add(&plan, &report.outcomes);
            for name in &report.exceptions {
                progress
                    .exceptions
                    .entry(name.clone())
                    .or_default()
                    .push(plan.seed);
            }
            if let Some(finding) = &report.failure {
                println!(
                    "Seed {} FAILED after {} steps: {finding}",
                    plan.seed,
                    report.outcomes.len()
                );
                self.save(&format!("seed-{}", plan.seed), &plan, finding)?;
                progress.failures.push((plan, report));
            }
        }
    }

    /// Prints the counts, and returns whether they meet `--require-pairs`.
    fn summarise(&self, progress: &Progress) -> Result<bool> {
        println!(
            "{:18} {:>7} {:>7} {:>7}",
            "STEP", "DONE", "FAILED", "SKIPPED"
        );
        for (kind, counts) in &progress.coverage.kinds {
            println!(
                "{:18} {:7} {:7} {:7}",
                kind.word(),
                counts.done,
                counts.failed,
                counts.skipped
            );
        }
        print_exceptions(&progress.exceptions);

        let total = progress.coverage.total();
        let steps = total.done + total.failed + total.skipped + progress.replayed_steps;
        let seconds = processor_seconds()?;
        println!(
            "{} seeds ran {steps} steps in {seconds:.0} processor seconds, which is {:.0} an hour.",
            progress.started,
            steps as f64 * 3600.0 / seconds.max(f64::EPSILON),
        );

        let missing = progress.coverage.missing_pairs();
        let possible = possible_pairs().len();
        println!(
            "{} of {possible} possible pairs of steps have succeeded.",
            possible - missing.len()
        );
        if !self.requires_pairs {
            return Ok(true);
        }

        for (first, second) in &missing {
            println!("FAILED: {second} has never succeeded after {first}.");
        }
        let most_succeed = total.done > total.failed + total.skipped;
        if !most_succeed {
            println!("FAILED: most steps were refused or skipped.");
        }
        Ok(missing.is_empty() && most_succeed)
    }

    /// Shrinks a plan that has failed with `report`, and saves and prints the result.
    pub(crate) fn shrink(&self, worker: &Worker, mut plan: Plan, report: Report) -> Result<()> {
        let Some(mut finding) = report.failure else {
            return Ok(());
        };
        if finding.symptom == Symptom::ReplayDiffers {
            return Ok(());
        }
        let mut quiet = worker.clone();
        quiet.settings.is_verbose = false;
        quiet.keeps_files = false;

        // A run that has crashed does not say how far it got.
        let length = |outcomes: &[_]| {
            if outcomes.is_empty() {
                usize::MAX
            } else {
                outcomes.len()
            }
        };
        plan.steps.truncate(length(&report.outcomes));
        println!("Shrinking {} steps.", plan.steps.len());

        let shrunk = shrink::shrink(plan, |candidate| {
            let report = quiet.run(candidate).ok()?;
            let other = report.failure?;
            if other.symptom != finding.symptom
                || exceptions::allowing(&other) != exceptions::allowing(&finding)
            {
                return None;
            }
            finding = other;
            Some(length(&report.outcomes))
        });

        println!("{finding}\n{shrunk}");
        self.save(&format!("seed-{}-shrunk", shrunk.seed), &shrunk, &finding)
    }

    fn save(&self, name: &str, plan: &Plan, finding: &Finding) -> Result<()> {
        let comment = finding.to_string().replace('\n', "\n# ");
        let path = self.out.join(format!("{name}.plan"));
        let saved = fs::create_dir_all(&self.out)
            .and_then(|()| fs::write(&path, format!("# {comment}\n{plan}")));
        saved.map_err(|error| format!("cannot save {}: {error}", path.display()))?;

        println!("Saved {} steps as {}", plan.steps.len(), path.display());
        Ok(())
    }
}

fn print_exceptions(seeds_by_name: &BTreeMap<String, Vec<u64>>) {
    for (name, seeds) in seeds_by_name {
        println!(
            "The limit {name} was met by {} seeds, such as {}.",
            seeds.len(),
            seeds[0]
        );
    }
}

fn lock(progress: &Mutex<Progress>) -> MutexGuard<'_, Progress> {
    progress.lock().expect("no job panics")
}

/// Returns the processor time of this process and of the workers that have ended.
fn processor_seconds() -> Result<f64> {
    // In proc(5), the fields 14 to 17 have these times, and the third follows the program's name.
    let status = fs::read_to_string("/proc/self/stat")?;
    let fields = status.rsplit(") ").next().unwrap_or_default().split(' ');
    let ticks: Result<f64, _> = fields.skip(11).take(4).map(str::parse::<f64>).sum();
    Ok(ticks? / rustix::param::clock_ticks_per_second() as f64)
}
