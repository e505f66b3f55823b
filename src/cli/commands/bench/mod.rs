//! The `bench` command, which measures a ledger under load from the outside.
//!
//! The command starts its own ledger, unless `--api` or `--dir` selects one, and lets
//! `consortium-bench` measure it. It always stops the processes that it started, even if it fails.

pub(crate) mod args;
mod other_program;
mod tables;
mod tls;

use std::path::Path;
use std::time::Duration;

use consortium_admin::{Cluster, LedgerOptions, LocalAccess, Processes, require_tls_and_token};
use consortium_api::Role;
use consortium_bench::etcd::{self, Etcd};
use consortium_bench::report::{Baseline, Beside, Delay, Figures, Ratios, Report};
use consortium_bench::{
    BenchError, Flood, Keys, LedgerTarget, Load, Pace, Profile, Relay, SIZE_BYTES_MIN, Step,
    SubmitTo, TempDir, limit_cache,
};
use consortium_datadir::config::CONFIG_FILE;
use consortium_engine_client::Api;
use futures_util::future::LocalBoxFuture;

use self::args::{BenchArgs, BenchMode, KeyOrder, Receiver, Store};
use self::tls::Transport;
use crate::shared::plugins;
use crate::shared::reads::proved;
use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::{Output, progress, say};
use crate::shell::signals::Signals;
use crate::shell::target::Targets;
use crate::shell::values::seconds;

/// The default number of writes in flight in a closed loop.
const CLIENTS: u32 = 64;
/// The largest ledger whose traffic can be delayed. Each connection needs four threads.
const DELAYED_MEMBERS_MAX: u16 = 16;

/// Prepares a new ledger for `--transfers`.
pub(crate) type PrepareTransfers =
    for<'a> fn(&'a Targets, &'a Cluster) -> LocalBoxFuture<'a, Result<(), Failure>>;

/// The settings of one `bench` command.
struct Bench<'a> {
    prepare_transfers: PrepareTransfers,
    common: &'a Common,
    args: &'a BenchArgs,
    load: Load,
    profile: Option<Profile>,
}

pub(crate) fn run(
    common: &Common,
    args: &BenchArgs,
    prepare_transfers: PrepareTransfers,
) -> Result<(), Failure> {
    consortium_bench::block_on(measure(common, args, prepare_transfers))?
}

async fn measure(
    common: &Common,
    args: &BenchArgs,
    prepare_transfers: PrepareTransfers,
) -> Result<(), Failure> {
    refuse_other_modes(args.mode)?;

    let is_running = common.lists_members() || common.dir.is_some();
    check_options(args, is_running)?;

    let mut signals = Signals::listen()?;

    // Check first that the external tools are installed, so that a missing tool does not waste a
    // measurement.
    let version = match args.beside {
        Some(Store::Etcd) => Some(etcd::version(&args.etcd)?),
        None => None,
    };
    let profile = match &args.profile {
        Some(file) => Some(Profile::new(file).await?),
        None => None,
    };

    let bench = Bench {
        prepare_transfers,
        common,
        args,
        load: Load {
            pace: pace(args)?,
            length: seconds(args.seconds, "--seconds")?,
            size_bytes: args.size,
            keys: match args.keys {
                KeyOrder::Random => Keys::Random,
                KeyOrder::Ascending => Keys::Ascending,
                KeyOrder::Existing => Keys::Existing,
            },
            seed: u64::from_le_bytes(consortium_admin::random()?),
            fill_keys: args.fill.into(),
            is_cold: args.cold,
            batch_signature: args.batch_signature.into(),
            wait: args.wait.into(),
            timeout: seconds(common.timeout, "--timeout")?,
        },
        profile,
    };

    if let Some(rounds) = args.compare_tls {
        return bench.compare_tls(rounds, &mut signals).await;
    }

    let mut reports = Vec::new();
    let done = async {
        if is_running {
            let measuring = bench.ledger(|| Targets::find(common));
            reports.push(until_signal(&mut signals, measuring).await?);
        } else {
            for &members in &args.members {
                let program = args.program.as_deref();
                let measuring = bench.new_ledger(program, members, Transport::Plain, &mut signals);
                reports.push(measuring.await?);
                if let Some(program) = &args.baseline
                    && let Some(ours) = reports.last_mut()
                {
                    let measuring =
                        bench.new_ledger(Some(program), members, Transport::Plain, &mut signals);
                    let report = measuring.await?;
                    check_report(&report)?;
                    ours.baseline = Some(Box::new(Baseline {
                        program: program.display().to_string(),
                        ratios: Ratios::of(&ours.figures, &report.figures),
                        report,
                    }));
                }
            }
        }

        if let Some(version) = version {
            let figures = bench.etcd(&mut signals).await?;
            for report in &mut reports {
                report.beside = Some(Beside {
                    name: "etcd",
                    version: version.clone(),
                    members: etcd::MEMBERS,
                    ratios: Ratios::of(&report.figures, &figures),
                    delay: bench.delay(&figures),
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
    reports.iter().try_for_each(check_report)
}

/// Rejects options that contradict each other, or that do not suit a running ledger.
fn check_options(args: &BenchArgs, is_running: bool) -> Result<(), Failure> {
    let reject_if = |is_conflict: bool, what: &str, next: &str| {
        if is_conflict {
            return Err(Failure::usage(ErrorName::ConflictingOptions, what, next));
        }
        Ok(())
    };
    let is_several = args.members.len() > 1;
    let omit_one = "omit one of these options";

    reject_if(
        is_running && is_several,
        "--members asks for several new ledgers, but --api or --dir selects a running one",
        omit_one,
    )?;
    reject_if(
        is_running && args.engines.is_given(),
        "engines can be chosen only for a new ledger, but --api or --dir selects a running one",
        omit_one,
    )?;
    let options = [
        ("--checkpoint-mib", args.checkpoint_mib.is_some()),
        ("--cold", args.cold),
        ("--one-down", args.one_down),
        ("--transfers", args.transfers),
        ("--round-trip-ms", args.round_trip_ms.is_some()),
        ("--program", args.program.is_some()),
        ("--baseline", args.baseline.is_some()),
    ];
    for (option, is_given) in options {
        let what = format!("{option} needs a new ledger, but --api or --dir selects a running one");
        reject_if(is_running && is_given, &what, omit_one)?;
    }

    reject_if(
        args.cold && (args.fill == 0 || args.application != "records"),
        "--cold needs a state of `records` that is larger than a member's cache",
        "add --application records --fill 600000, for example",
    )?;
    reject_if(
        args.profile.is_some() && is_several,
        "--profile records one ledger, but --members asks for several",
        "give a single number to --members",
    )?;
    reject_if(
        args.compare_tls.is_some() && (is_running || is_several),
        "--compare-tls starts its own ledgers, which all have the same size",
        "omit --api and --dir, and give a single number to --members",
    )?;
    reject_if(
        args.keys == KeyOrder::Existing && args.fill == 0,
        "--keys existing overwrites the records of --fill, but there are none",
        "add --fill 100000, for example",
    )?;

    if args.one_down && args.members.iter().any(|members| *members < 4) {
        let what = "--one-down needs at least 4 members, because fewer cannot tolerate a failure";
        let next = "give another number to --members";
        return Err(Failure::usage(ErrorName::OutOfRange, what, next));
    }

    let can_be_delayed = |members| (2..=DELAYED_MEMBERS_MAX).contains(members);
    if args.round_trip_ms.is_some() && !args.members.iter().all(can_be_delayed) {
        let what = format!("--round-trip-ms needs 2 to {DELAYED_MEMBERS_MAX} members");
        return Err(Failure::usage(
            ErrorName::OutOfRange,
            what,
            "give another number to --members",
        ));
    }

    // Find out now if a program is unusable, instead of after the first measurement.
    for program in args.program.iter().chain(&args.baseline) {
        other_program::ledger_format(program)?;
    }

    Ok(())
}

/// Runs the future `act`, or fails if a signal arrives first.
async fn until_signal<T>(
    signals: &mut Signals,
    act: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        done = act => done,
        () = signals.any() => {
            let next = "any completed measurements are shown above; run the command again for the \
                        rest";
            Err(Failure::refused(ErrorName::Interrupted, "interrupted", next))
        }
    }
}

fn pace(args: &BenchArgs) -> Result<Pace, Failure> {
    match args.rate {
        Some(rate) if rate > 0.0 && rate <= 1e6 => Ok(Pace::Rate(rate)),
        Some(rate) => Err(Failure::usage(
            ErrorName::OutOfRange,
            format!("--rate {rate} is out of range"),
            "give a number of transactions per second above 0 and at most 1000000",
        )),
        None => Ok(Pace::Closed(args.clients.unwrap_or(CLIENTS).max(1))),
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
        ErrorName::NeedsNewerProgram,
        format!("this release cannot run in {lacks}"),
        "use --mode R (signed, on disk). To measure weaker guarantees, add --wait ordered or \
         --wait executed",
    ))
}

impl Bench<'_> {
    /// Starts a temporary ledger and measures it. Its members run `program`, or this program.
    async fn new_ledger(
        &self,
        program: Option<&Path>,
        members: u16,
        transport: Transport,
        signals: &mut Signals,
    ) -> Result<Report, Failure> {
        let mut options = LedgerOptions::new(members, self.args.tables.name());
        if let Some(program) = program {
            options.founding.version = other_program::ledger_format(program)?;
        }
        let application = if self.args.transfers {
            "records"
        } else {
            &self.args.application
        };
        options.parameters.application = plugins::known_application(application)?;
        let engines = &self.args.engines;
        engines.apply_to(&mut options.parameters, members.into())?;
        if let Some(mib) = self.args.checkpoint_mib {
            options.parameters.checkpoints.every_bytes = u64::from(mib) << 20;
        }

        let mut relays = Vec::new();
        if self.args.round_trip_ms.is_some() {
            for number in 0..members {
                let name = format!("member-{number}");
                let relay = Relay::bind().map_err(BenchError::System)?;
                let peers = &mut options.config.neighbours.peers;
                peers.insert(name.clone(), relay.address().to_string());
                options.founding.names.push(name);
                relays.push(relay);
            }
        }

        let dir = TempDir::create("bench")?;
        let cluster = Cluster::create(dir.path(), &options)?;
        if self.args.cold {
            for member in cluster.all() {
                limit_cache(&member.dir.join(CONFIG_FILE)).map_err(BenchError::Cold)?;
            }
        }

        let round_trip = self.round_trip().unwrap_or_default();
        for (relay, member) in relays.iter().zip(cluster.all()) {
            let started = relay.forward_to(member.p2p.clone(), round_trip);
            started.map_err(BenchError::System)?;
        }

        let mut tokens = Vec::new();
        if transport == Transport::TlsWithToken {
            for member in cluster.all() {
                tokens.push((member, require_tls_and_token(member).await?));
            }
        }

        let mut processes = Processes::start(program, dir.path(), &options, say)?;
        let measured = until_signal(signals, async {
            processes.ready().await?;
            processes.write()?;
            let common_here = Common {
                dir: Some(processes.dir.clone()),
                genesis: Some(processes.cluster.genesis.clone()),
                ..self.common.clone()
            };

            let connect = || {
                let mut targets = Targets::find(&common_here)?;
                // Use ordinary tokens, because the operator's may be cheaper to check.
                for (target, (member, token)) in targets.members.iter_mut().zip(&tokens) {
                    let access = LocalAccess::new(&member.dir, &member.api);
                    let credentials = access.trust()?.with_token(token)?;
                    target.api = Api::with_credentials(&access.url, &credentials)?;
                }
                Ok(targets)
            };
            if self.args.transfers {
                (self.prepare_transfers)(&connect()?, &cluster).await?;
            }
            self.ledger(connect).await
        });
        let measured = measured.await;
        processes.stop().await;

        let mut report = measured?;
        report.delay = self.delay(&report.figures);
        Ok(report)
    }

    fn round_trip(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.args.round_trip_ms?.into()))
    }

    /// Expresses the latency in `figures` in message delays, if the traffic is delayed.
    fn delay(&self, figures: &Figures) -> Option<Delay> {
        Some(Delay::of(self.args.round_trip_ms?, &figures.latency_ms))
    }

    /// Measures a running ledger. Each call of `connect` returns new connections to its members.
    async fn ledger(
        &self,
        connect: impl Fn() -> Result<Targets, Failure>,
    ) -> Result<Report, Failure> {
        let targets = &connect()?;
        let flood = match self.args.flood {
            Some(clients) => Some(Flood {
                clients,
                apis: connect()?.apis(),
            }),
            None => None,
        };
        let ledger = LedgerTarget {
            apis: targets.apis(),
            genesis: targets.genesis.as_ref(),
            local: targets
                .members
                .iter()
                .flat_map(|member| &member.known)
                .collect(),
            submit_to: self.submit_to(),
            flood,
            has_one_down: self.args.one_down,
            has_transfers: self.args.transfers,
        };

        let progress = Box::new(progress(self.common, "bench"));
        let measuring = ledger.measure(self.load, self.profile.as_ref(), progress);
        match measuring.await {
            Err(BenchError::ReadBack(error)) => Err(proved::failure(targets, &error)),
            measured => Ok(measured?),
        }
    }

    /// Returns the members that get the load, which applies to the ledger and to etcd alike.
    fn submit_to(&self) -> SubmitTo {
        // Only the traffic between members is delayed, so a client that could reach all of them
        // would be in every data centre at once.
        let default_receiver = self.args.round_trip_ms.map(|_| Receiver::Follower);
        match self.args.submit_to.or(default_receiver) {
            None | Some(Receiver::Any) => SubmitTo::Any,
            Some(Receiver::Leader) => SubmitTo::First(Role::Leader),
            Some(Receiver::Follower) => SubmitTo::First(Role::Follower),
        }
    }

    /// Starts a temporary etcd cluster and measures it.
    async fn etcd(&self, signals: &mut Signals) -> Result<Figures, Failure> {
        let mut etcd = Etcd::start(&self.args.etcd, self.load, self.round_trip())?;
        let measuring = etcd.measure(self.submit_to(), Box::new(progress(self.common, "etcd")));

        let figures = until_signal(signals, async { Ok(measuring.await?) }).await;
        etcd.stop().await;
        figures
    }
}

impl From<BenchError> for Failure {
    fn from(error: BenchError) -> Self {
        let next = match error {
            BenchError::Admin(error) => return error.into(),
            BenchError::File(error) => return error.into(),
            BenchError::Client(error) => return error.into(),
            BenchError::TooSmall { .. } => {
                return Self::usage(
                    ErrorName::OutOfRange,
                    error,
                    format!("use at least {SIZE_BYTES_MIN} bytes"),
                );
            }
            BenchError::NoGenesis => {
                return Self::usage(ErrorName::NeedsGenesis, error, "add --genesis FILE");
            }
            BenchError::NoMember | BenchError::ReadBack(_) => {
                return Self::refused(
                    ErrorName::ExperimentFailed,
                    error,
                    next!["check the members with ", on_ledger("status")],
                );
            }
            BenchError::EtcdNotReady(_) => {
                let next = "check that the disk is not full and that the machine is not overloaded";
                return Self::new(Exit::TimedOut, ErrorName::TimedOut, error, next);
            }
            BenchError::NoMemberInRole => "use --submit-to any",
            BenchError::Fill(_) => "lower --fill, or raise --timeout",
            BenchError::Cold(_) => "omit --cold, which needs Linux and a page file",
            BenchError::System(_) => {
                "raise the limits on threads and open files (`ulimit -u` and `ulimit -n`)"
            }
            BenchError::Panicked(_) => "this is a bug; please report it",
            BenchError::EtcdUnavailable { .. } | BenchError::NotEtcd { .. } => {
                "install etcd with `apt-get install etcd-server`, or give its path with --etcd FILE"
            }
            BenchError::EtcdExited { .. } => "run the command again, which chooses different ports",
            BenchError::NothingToProfile => "select a running 'dev' ledger with --dir",
            BenchError::ToolUnavailable {
                step: Step::Perf, ..
            } => "install it with `apt-get install linux-perf`",
            BenchError::ToolFailed {
                step: Step::Perf, ..
            } => "allow profiling with `sudo sysctl kernel.perf_event_paranoid=1`, or run as root",
            BenchError::ToolFailed {
                step: Step::Draw, ..
            } => "raise --seconds to collect more samples",
            BenchError::ToolUnavailable { .. } | BenchError::ToolFailed { .. } => {
                "install it with `cargo install inferno`"
            }
        };

        Self::refused(ErrorName::ExperimentFailed, error, next)
    }
}

/// Prints one report, or a list if several ledger sizes were requested.
fn print(common: &Common, args: &BenchArgs, reports: &[Report]) -> Result<(), Failure> {
    let output = Output::new(common);
    match reports {
        [] => Ok(()),
        [report] if args.members.len() == 1 => output.document(report, tables::text),
        reports => output.document(&reports, |reports| tables::by_members(reports)),
    }
}

/// Fails if a transaction was lost or duplicated, or if none was committed.
fn check_report(report: &Report) -> Result<(), Failure> {
    if report.lost > 0 || report.duplicated > 0 {
        let lost = report.lost;
        let duplicated = report.duplicated;
        return Err(Failure::violation(
            ErrorName::InvariantViolated,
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
            ErrorName::TimedOut,
            what,
            "check that a quorum of members is running, or raise --seconds or --timeout. The \
             ledger must take values from any key, as a new ledger of `dev` does",
        ));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Command;
    use crate::tests::parse;

    fn args(line: &str) -> Option<BenchArgs> {
        let words = ["consortium", "bench"].into_iter().chain(line.split(' '));
        let cli = parse(words.filter(|word| !word.is_empty()).map(Into::into)).ok()?;
        let Command::Bench(args) = cli.command else {
            return None;
        };
        Some(args)
    }

    #[test]
    fn a_missing_etcd_comes_with_how_to_get_it() {
        let failure = Failure::from(etcd::version("no-etcd".as_ref()).expect_err("there is none"));
        assert_eq!(failure.what, "cannot find the program 'no-etcd'");
        let next = failure.next.to_string();
        assert!(next.contains("apt-get install etcd-server"), "{next}");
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
