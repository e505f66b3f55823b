//! The `bench` command, which measures a ledger under load from the outside.
//!
//! The command starts its own ledger, unless `--api` or `--dir` selects one. It warms the ledger up
//! and then measures it with an open or a closed loop (Schroeder et al., "Open Versus Closed",
//! 2006). Afterwards the command reads the transactions back to check that every acknowledged one
//! executed exactly once. It always stops the processes that it started, even if it fails.

mod etcd;
mod etcd_client;
mod folder;
mod ledger;
mod load;
mod profile;
mod report;
mod resource_usage;
mod threads;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use self::etcd::Etcd;
use self::folder::Folder;
use self::ledger::Ledger;
use self::load::{Outcome, Pace, Service, drive};
use self::profile::Profile;
use self::report::{Beside, Figures, PerTransaction, Ratios, Report, by_members, grown};
use self::resource_usage::{Gauge, Reading};
use super::args::{BenchArgs, BenchMode, Common, Progress, Store};
use super::dev::Signals;
use super::failure::{Exit, Failure};
use super::next_step::{next, on_ledger};
use super::output::Output;
use super::processes::{LedgerOptions, Processes};
use super::reads::follow;
use super::target::{QUICK, Targets, read_genesis, seconds};
use crate::crypto::PublicKey;

/// How long to wait for acknowledged transactions to appear in the event stream.
const READ_BACK: Duration = Duration::from_secs(10);
/// The warm-up takes one fifth of the measured time, up to [`WARM_UP_MAX`].
const WARM_UP_SHARE: u32 = 5;
const WARM_UP_MAX: Duration = Duration::from_secs(2);

/// The settings of one `bench` command.
struct Bench<'a> {
    common: &'a Common,
    args: &'a BenchArgs,
    pace: Pace,
    length: Duration,
    profile: Option<Profile>,
}

/// The results of one run, with the resource usage before and after it.
struct Measured<T> {
    outcome: Outcome<T>,
    before: Reading,
    after: Reading,
    took: Duration,
}

pub(crate) async fn run(common: &Common, args: &BenchArgs) -> Result<ExitCode, Failure> {
    refuse_other_modes(args.mode)?;
    let is_running = !common.api.is_empty() || common.dir.is_some();
    if is_running && args.members.len() > 1 {
        let what =
            "--members asks for several new ledgers, but --api or --dir selects a running one";
        return Err(Failure::usage(what, "omit one of these options"));
    }
    if is_running && args.engines.is_given() {
        let what =
            "engines can be chosen only for a new ledger, but --api or --dir selects a running one";
        return Err(Failure::usage(what, "omit one of these options"));
    }
    if args.profile.is_some() && args.members.len() > 1 {
        let what = "--profile records one ledger, but --members asks for several";
        return Err(Failure::usage(what, "give a single number to --members"));
    }
    let mut signals = Signals::listen()?;
    // Check first that the external tools are installed, so that a missing tool does not waste a
    // measurement.
    let version = { args.beside }
        .map(|Store::Etcd| etcd::version(&args.etcd))
        .transpose()?;
    let profile = match &args.profile {
        Some(file) => Some(Profile::new(file).await?),
        None => None,
    };
    let bench = Bench {
        common,
        args,
        pace: Pace::of(args)?,
        length: seconds(args.seconds, "--seconds")?,
        profile,
    };
    let mut reports = Vec::new();
    let done = async {
        if is_running {
            let targets = Targets::find(common)?;
            reports.push(until_signal(&mut signals, bench.ledger(&targets)).await?);
        } else {
            for &members in &args.members {
                reports.push(bench.own(members, &mut signals).await?);
            }
        }
        if let Some(version) = version {
            let figures = bench.etcd(&mut signals).await?;
            for report in &mut reports {
                report.beside = Some(Beside {
                    name: Etcd::NAME,
                    version: version.clone(),
                    members: etcd::MEMBERS,
                    ratios: Ratios::of(&report.figures, &figures),
                    figures: figures.clone(),
                });
            }
        }
        Ok(())
    };
    let done: Result<(), Failure> = done.await;
    // Print the completed measurements even if a later one failed.
    print(common, args, &reports)?;
    done?;
    reports.iter().try_for_each(judge)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `act`, or fails if a signal arrives first.
async fn until_signal<T>(
    signals: &mut Signals,
    act: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        done = act => done,
        () = signals.any() => {
            let next = "any completed measurements are shown above; run the command again for the \
                        rest";
            Err(Failure::refused("interrupted", next))
        }
    }
}

fn refuse_other_modes(mode: BenchMode) -> Result<(), Failure> {
    let lacks = match mode {
        BenchMode::R => return Ok(()),
        BenchMode::U => "mode U (unsigned, in memory): the ledger always signs and writes to disk",
        BenchMode::D => "mode D (unsigned, on disk): the ledger always signs transactions",
        BenchMode::S => "mode S (signed, in memory): the ledger always writes its votes to disk",
    };
    Err(Failure::refused(
        format!("this release cannot run in {lacks}"),
        "use --mode R (signed, on disk). To measure weaker guarantees, add --wait ordered or \
         --wait executed",
    ))
}

impl Bench<'_> {
    /// Starts a temporary ledger and measures it.
    async fn own(&self, members: u16, signals: &mut Signals) -> Result<Report, Failure> {
        let mut options = LedgerOptions::plain(members, self.args.tables);
        options.parameters.application = super::tools::known_application(&self.args.application)?;
        let engines = &self.args.engines;
        engines.settle(&mut options.parameters, members.into())?;
        let folder = Folder::make("bench")?;
        let mut processes = Processes::start(folder.path(), &options)?;
        let measured = until_signal(signals, async {
            processes.ready().await?;
            processes.write()?;
            let common_here = Common {
                dir: Some(processes.dir.clone()),
                ..self.common.clone()
            };
            let mut targets = Targets::find(&common_here)?;
            targets.genesis = Some(read_genesis(&processes.cluster.genesis)?);
            self.ledger(&targets).await
        });
        let measured = measured.await;
        processes.end().await;
        measured
    }

    /// Measures a running ledger.
    async fn ledger(&self, targets: &Targets) -> Result<Report, Failure> {
        let first = sequence(targets).await?;
        let ledger = Ledger::new(self.args, targets, self.pace)?;
        let gauge = Gauge::of(targets);
        let measured = self.measure(&ledger, &gauge, self.profile.as_ref());
        let measured = measured.await?;
        let (lost, duplicated) = read_back(targets, first, &measured.outcome).await?;
        Ok(self.report(targets.members.len(), &measured, (lost, duplicated)))
    }

    /// Starts a temporary etcd cluster and measures it.
    async fn etcd(&self, signals: &mut Signals) -> Result<Figures, Failure> {
        let limit = seconds(self.common.timeout, "--timeout")?;
        let mut etcd = Etcd::start(&self.args.etcd, self.args.size, limit)?;
        let measured = until_signal(signals, async {
            etcd.ready().await?;
            let gauge = Gauge::of_processes(etcd.pids());
            self.measure(&etcd, &gauge, None).await
        });
        let measured = measured.await;
        etcd.end().await;
        Ok(measured?.figures())
    }

    /// Warms `service` up and then measures it.
    async fn measure<S: Service>(
        &self,
        service: &S,
        gauge: &Gauge,
        profile: Option<&Profile>,
    ) -> Result<Measured<S::Named>, Failure> {
        let quiet = Common {
            progress: Progress::None,
            ..self.common.clone()
        };
        let warm_up = (self.length / WARM_UP_SHARE).min(WARM_UP_MAX);
        let warmed = drive(service, &quiet, self.pace, warm_up, 0).await?;
        let recording = profile.map(|profile| profile.record(gauge.pids()));
        let recording = recording.transpose()?;
        let before = gauge.read().await;
        let start = Instant::now();
        let (pace, first) = (self.pace, warmed.submitted);
        let outcome = drive(service, self.common, pace, self.length, first).await?;
        let took = start.elapsed();
        let after = gauge.read().await;
        if let Some(recording) = recording {
            recording.draw().await?;
        }
        Ok(Measured {
            outcome,
            before,
            after,
            took,
        })
    }

    fn report<T>(
        &self,
        members: usize,
        measured: &Measured<T>,
        (lost, duplicated): (u64, u64),
    ) -> Report {
        let (before, after) = (&measured.before, &measured.after);
        let figures = measured.figures();
        let per_tx = PerTransaction::of(figures.committed, (before, after));
        Report {
            mode: "R",
            members,
            size_bytes: self.args.size,
            log_bytes_per_tx: per_tx.log_bytes,
            table_bytes_per_tx: per_tx.table_bytes,
            fsyncs_per_second: grown(before.syncs, after.syncs).map(|s| s / figures.seconds),
            lost,
            duplicated,
            refusals: grown(before.refusals, after.refusals),
            leader_changes: grown(before.regency, after.regency),
            per_tx,
            beside: None,
            figures,
        }
    }
}

impl<T> Measured<T> {
    fn figures(&self) -> Figures {
        Figures::of(&self.outcome, (&self.before, &self.after), self.took)
    }
}

/// Returns the highest count of executed transactions that any member reports.
async fn sequence(targets: &Targets) -> Result<u64, Failure> {
    let asks = targets.members.iter().map(|m| m.api.status(QUICK));
    let answers = join_all(asks).await;
    let sequences = answers.into_iter().flatten().map(|s| s.tip.sequence);
    match sequences.max() {
        Some(sequence) => Ok(sequence),
        None => Err(Failure::refused(
            "no member responds",
            next!["check the members with ", on_ledger("status")],
        )),
    }
}

/// Counts the acknowledged transactions that are missing from the ledger, and those that executed
/// twice.
async fn read_back(
    targets: &Targets,
    first: u64,
    outcome: &Outcome<(PublicKey, u64)>,
) -> Result<(u64, u64), Failure> {
    let mut seen: BTreeMap<(PublicKey, u64), u64> =
        outcome.committed.iter().map(|named| (*named, 0)).collect();
    let deadline = Instant::now() + READ_BACK;
    let mut next = first;
    loop {
        let end = sequence(targets).await?;
        follow(targets, next, end, |event| {
            if let Some(count) = seen.get_mut(&(event.client, event.client_sequence)) {
                *count += 1;
            }
            Ok(())
        })
        .await?;
        next = next.max(end);
        let lost = seen.values().filter(|count| **count == 0).count() as u64;
        if lost == 0 || Instant::now() > deadline {
            let duplicated = seen.values().filter(|count| **count > 1).count() as u64;
            return Ok((lost, duplicated));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Prints one report, or a list if several ledger sizes were requested.
fn print(common: &Common, args: &BenchArgs, reports: &[Report]) -> Result<(), Failure> {
    let output = Output::new(common);
    match reports {
        [] => Ok(()),
        [report] if args.members.len() == 1 => output.document(report, Report::text),
        reports => output.document(&reports, |reports| by_members(reports)),
    }
}

/// Fails if a transaction was lost or duplicated, or if none was committed.
fn judge(report: &Report) -> Result<(), Failure> {
    if report.lost > 0 || report.duplicated > 0 {
        let (lost, duplicated) = (report.lost, report.duplicated);
        return Err(Failure::violation(
            format!(
                "{lost} acknowledged transactions were lost, and {duplicated} were executed twice"
            ),
            "please report this. If you gave --dir, keep the members' directories and check them \
             with `consortium verify`",
        ));
    }
    if report.figures.committed == 0 {
        let why = report.figures.first_failure.as_deref();
        let what = format!(
            "nothing was committed: {}",
            why.unwrap_or("no transaction was sent")
        );
        return Err(Failure::new(
            Exit::TimedOut,
            what,
            "check that a quorum of members is running, or raise --seconds or --timeout",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{ToolVerb, Verb, parse};

    fn args(line: &str) -> Option<BenchArgs> {
        let words = ["consortium", "bench"].into_iter().chain(line.split(' '));
        let cli = parse(words.filter(|word| !word.is_empty()).map(Into::into)).ok()?;
        let Verb::Tool(ToolVerb::Bench(args)) = cli.verb else {
            return None;
        };
        Some(args)
    }

    #[test]
    fn one_ledger_or_several_alone_or_beside_another_store() {
        let plain = args("").expect("no flag is needed");
        assert_eq!((plain.members, plain.beside), (vec![4], None));
        let full = args("--members 4,7,10,16 --beside etcd --etcd ./etcd").expect("they are flags");
        assert_eq!(full.members, [4, 7, 10, 16]);
        assert_eq!(full.beside, Some(Store::Etcd));
        assert_eq!(full.etcd.to_str(), Some("./etcd"));
        for wrong in [
            "--members 0",
            "--members 4,65",
            "--members 4,",
            "--beside postgres",
        ] {
            assert!(args(wrong).is_none(), "{wrong}");
        }
    }
}
