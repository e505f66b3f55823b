//! Benchmarks a `records` ledger against etcd, beside a flooding client, and with distant members.
//!
//! Each round runs `consortium bench` once for every workload. Ratios compare measurements from the
//! same round, so that changes in the machine's speed affect both sides. The output is a Markdown
//! table of the medians over all rounds. A run that fails, or in which a write fails, is left out
//! of the medians and listed below the table.
//!
//! The ratios to etcd have no goals, because they depend more on the processor and the disk than on
//! any one change. To judge a change, use `consortium bench --baseline`.

use std::fmt::Write;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;

use super::{Lacking, Plan, pieces, temporary_dir, tool};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Duration of each measurement in seconds. The heaviest loads run three times as long.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of times to repeat all measurements
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of keys that the ledger and etcd hold before they are compared
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    fill: u32,
    /// MiB of operations between checkpoints under the heaviest load
    #[arg(long, default_value_t = 32)]
    checkpoint_mib: u32,
    /// Also measure single signatures under load, overload and an idle ledger
    #[arg(long)]
    all: bool,
}

/// The size of an operation in bytes.
const SIZE: usize = 512;
/// The offered load in the overload test, as a multiple of the best measured throughput.
const OVERLOAD_FACTOR: f64 = 3.0;
/// The duration of the overload test, which is long enough for writes to time out and be resent.
const OVERLOAD_SECONDS: f64 = 60.0;

/// One measurement from one round.
struct Row {
    load: &'static str,
    figure: &'static str,
    measurement: Measurement,
    goal: Goal,
}

/// Our value, and the name and value of its baseline if it has one.
type Measurement = (f64, Option<(&'static str, f64)>);

#[derive(Clone, Copy)]
enum Goal {
    AtLeast(f64),
    AtMost(f64),
    /// The value is only informational.
    None,
}

/// JSON pointers into the output of `consortium bench`.
const SPEED: &str = "/committed_per_second";
const P50: &str = "/latency_ms/p50";
const CPU: &str = "/cpu_us_per_tx/members";

/// The names of the figures that appear in several rows.
const RATE_LABEL: &str = "commits per second";
const CPU_LABEL: &str = "processor time, µs";

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Result<String, Lacking> {
    tool(&["etcd", "--version"])?;
    let mut runner = Runner {
        plan,
        failures: Vec::new(),
    };
    let rounds = (1..=arguments.rounds).map(|round| {
        eprintln!("round {round} of {}", arguments.rounds);
        one_round(&mut runner, arguments)
    });
    let rounds: Vec<Vec<Row>> = rounds.collect();
    let mut text = markdown(plan.members, arguments, &rounds);
    for failure in runner.failures {
        write!(text, "\nLeft out: {failure}\n").expect("text");
    }
    Ok(text)
}

fn row(load: &'static str, figure: &'static str, measurement: Measurement, goal: Goal) -> Row {
    Row {
        load,
        figure,
        measurement,
        goal,
    }
}

fn one_round(runner: &mut Runner<'_>, arguments: &Arguments) -> Vec<Row> {
    use Goal::{AtLeast, AtMost};
    let (seconds, fill, mib) = (arguments.seconds, arguments.fill, arguments.checkpoint_mib);
    let long = 3.0 * seconds;
    let mut compared =
        |seconds, load: &str| runner.bench(seconds, &format!("{load} --fill {fill} --beside etcd"));
    let heavy = format!("--clients 1024 --batch-signature 32 --checkpoint-mib {mib}");
    let many = compared(long, &heavy);
    let again = compared(long, &format!("{heavy} --keys existing"));
    let some = compared(seconds, "--clients 32 --batch-signature 1");
    // A lone write is faster at a leader, so both systems must get it in the same role.
    let [leader, follower] = ["leader", "follower"].map(|role| {
        let load = format!("--clients 1 --batch-signature 1 --submit-to {role}");
        compared(seconds, &load)
    });
    let polite = runner.bench(long, "--clients 1 --flood 256");
    let far = runner.bench(seconds, "--clients 1 --round-trip-ms 40");
    let some_far = "--clients 32 --batch-signature 1 --round-trip-ms 40 --beside etcd";
    let some_far = runner.bench(seconds, some_far);

    let groups = "1,024 clients, 32 per signature";
    let overwrites = "the same with overwrites";
    let few = "32 clients, 1 per signature";
    let (at_leader, at_follower) = ("1 client at the leader", "1 client at a follower");
    let flooded = "1 client beside a flood of 256";
    let distant = "1 client, members 40 ms apart";
    let few_distant = "32 clients, members 40 ms apart";
    let alone = |report: &Value, place| (number(report, place), None);
    let p99_alone = ("alone", number(&polite, "/latency_ms/p99"));
    let p99 = (number(&polite, "/flooded/latency_ms/p99"), Some(p99_alone));
    let flood_rate = alone(&polite, "/flooded/flood_per_second");
    let trips = (number(&far, P50), Some(("round trip", 40.0)));
    let clients = alone(&many, "/cpu_us_per_tx/clients");
    let etcd_clients = alone(&many, "/beside/cpu_us_per_tx/clients");
    let checkpoints = alone(&many, "/checkpoints");
    let mut rows = vec![
        row(groups, RATE_LABEL, beside(&many, SPEED), Goal::None),
        row(groups, CPU_LABEL, beside(&many, CPU), Goal::None),
        row(groups, "client's processor time, µs", clients, Goal::None),
        row(groups, "etcd client's time, µs", etcd_clients, Goal::None),
        row(groups, "checkpoints", checkpoints, AtLeast(1.0)),
        row(overwrites, RATE_LABEL, beside(&again, SPEED), Goal::None),
        row(overwrites, CPU_LABEL, beside(&again, CPU), Goal::None),
        row(few, RATE_LABEL, beside(&some, SPEED), Goal::None),
        row(few, CPU_LABEL, beside(&some, CPU), Goal::None),
        row(at_leader, "p50, ms", beside(&leader, P50), Goal::None),
        row(at_follower, "p50, ms", beside(&follower, P50), Goal::None),
        row(at_follower, CPU_LABEL, beside(&follower, CPU), Goal::None),
        row(flooded, "p99, ms", p99, AtMost(3.0)),
        row(
            flooded,
            "flood's commits per second",
            flood_rate,
            Goal::None,
        ),
        row(distant, "p50, ms", trips, AtMost(3.0)),
        row(
            few_distant,
            RATE_LABEL,
            beside(&some_far, SPEED),
            Goal::None,
        ),
    ];
    if arguments.all {
        rows.extend(further_rows(runner, seconds, number(&many, SPEED)));
    }
    rows
}

/// Measures the loads that only `--all` asks for. `best` is the highest throughput so far.
fn further_rows(runner: &mut Runner<'_>, seconds: f64, best: f64) -> [Row; 6] {
    use Goal::{AtLeast, AtMost};
    let plan = runner.plan;
    let each = runner.bench(seconds, "--clients 1024 --batch-signature 1");
    let rate = (best * OVERLOAD_FACTOR).round();
    // Writes are expected to fail under overload.
    let over = runner.bench_allowing_failures(
        OVERLOAD_SECONDS,
        &format!("--rate {rate} --batch-signature 32"),
    );
    let idle = idle(plan, Duration::from_secs_f64(seconds));

    let singles = "1,024 clients, 1 per signature";
    let flood = "three times the peak load";
    let checks_us = pieces::check_us() * plan.members as f64;
    let checks = (number(&each, CPU), Some(("signatures alone", checks_us)));
    let first_rate = number(&over, "/sustained/first_per_second");
    let flooded = (first_rate, Some(("peak", best)));
    let sustained = (
        number(&over, "/sustained/per_second"),
        Some(("at first", first_rate)),
    );
    let refusals = (number(&over, "/refusals"), None);
    let changes = (number(&over, "/leader_changes"), None);
    [
        row(singles, CPU_LABEL, checks, AtMost(0.9)),
        row(flood, RATE_LABEL, flooded, AtLeast(0.8)),
        row(flood, "the same for a minute", sustained, AtLeast(0.8)),
        row(flood, "busy responses", refusals, Goal::None),
        row(flood, "leader changes", changes, AtMost(0.0)),
        row("idle", "% of a core per member", (idle, None), AtMost(1.0)),
    ]
}

/// Runs `consortium bench`, and remembers the runs whose figures cannot be used.
struct Runner<'a> {
    plan: &'a Plan,
    failures: Vec<String>,
}

impl Runner<'_> {
    /// Measures a new ledger with the options `load`. Returns the report, or null if the command or
    /// any write has failed, because rates and latencies cover only the committed writes.
    fn bench(&mut self, seconds: f64, load: &str) -> Value {
        let report = self.bench_allowing_failures(seconds, load);
        for part in ["", "/beside", "/flooded"] {
            let failed = number(&report, &format!("{part}/failed"));
            if failed > 0.0 {
                let first = report.pointer(&format!("{part}/first_failure"));
                let first = first.and_then(Value::as_str).unwrap_or("not recorded");
                return self.fail(load, &format!("{part}/failed is {failed} (first: {first})"));
            }
        }
        if number(&report, "/flooded/flood_per_second") <= 0.0 {
            return self.fail(load, "the flood committed nothing");
        }
        report
    }

    fn bench_allowing_failures(&mut self, seconds: f64, load: &str) -> Value {
        let plan = self.plan;
        let mut line = format!(
            "bench -o json --progress none --wait durable --members {} --application records \
             --size {SIZE} --seconds {seconds} {load}",
            plan.members
        );
        if let Some(tables) = &plan.tables {
            write!(line, " --tables {tables}").expect("text");
        }
        let output = Command::new(&plan.program).args(line.split(' ')).output();
        let output = output.expect("the program should start");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        // The whole report is logged, so that an interrupted campaign still leaves its figures.
        eprintln!("{load}: {report}");
        if !output.status.success() {
            return self.fail(load, String::from_utf8_lossy(&output.stderr).trim());
        }
        report
    }

    fn fail(&mut self, load: &str, why: &str) -> Value {
        eprintln!("{load}: left out: {why}");
        self.failures.push(format!("`{load}`: {why}"));
        Value::Null
    }
}

/// Returns the value at the JSON pointer `place`, with etcd's value as its baseline.
fn beside(report: &Value, place: &str) -> Measurement {
    let theirs = number(report, &format!("/beside{place}"));
    (number(report, place), Some(("etcd", theirs)))
}

fn number(of: &Value, place: &str) -> f64 {
    let found = of.pointer(place).and_then(Value::as_f64);
    found.unwrap_or(f64::NAN)
}

/// Returns the processor use of a member of an idle ledger, in percent of a core.
fn idle(plan: &Plan, length: Duration) -> f64 {
    let folder = temporary_dir();
    let mut members = plan.members(&folder.path().join("ledger"));
    members.start_all();
    members.leader();
    let used = || -> f64 {
        let all = (0..plan.members).map(|number| members.processor_seconds(number));
        all.sum()
    };
    let (before, start) = (used(), Instant::now());
    std::thread::park_timeout(length);
    let share = (used() - before) / start.elapsed().as_secs_f64();
    members.end();
    100.0 * share / plan.members as f64
}

fn markdown(members: usize, arguments: &Arguments, rounds: &[Vec<Row>]) -> String {
    let mut text = format!(
        "`campaign bench --seconds {} --rounds {}`: {members} members with `records`, operations \
         of {SIZE} bytes under random keys, `--wait durable`.\netcd has three members and gets \
         the same keys. In the rows that compare them without a delay, both hold {} keys of 100 \
         bytes beforehand. \
         The other rows start empty.\nEach write sets one key, which is new except in the rows \
         for overwrites. There are no reads or deletions.\nA state that fits a member's cache \
         is never read from disk.\nValues are medians of the rounds. Processor \
         time is the total of all servers per transaction, up to the last response.\n\n\
         | load | figure | ledger | baseline | ratio | goal |\n|---|---|---|---|---|---|\n",
        arguments.seconds, arguments.rounds, arguments.fill
    );
    for (at, first) in rounds[0].iter().enumerate() {
        let of = |figure: fn(&Row) -> f64| median(rounds.iter().map(|rows| figure(&rows[at])));
        let judged = of(Row::judged);
        let (beside, ratio) = match first.measurement.1 {
            Some((name, _)) => {
                let theirs = of(|row| row.measurement.1.map_or(f64::NAN, |(_, theirs)| theirs));
                (format!("{name} {}", short(theirs)), short(judged))
            }
            None => Default::default(),
        };
        let (load, figure, ours) = (first.load, first.figure, short(of(|row| row.measurement.0)));
        let goal = first.goal.describe(judged);
        let line = [load, figure, &ours, &beside, &ratio, &goal].join(" | ");
        writeln!(text, "| {line} |").expect("text");
    }
    text
}

impl Row {
    /// Returns the value that is compared with the goal: the ratio to the baseline, or the value
    /// itself.
    fn judged(&self) -> f64 {
        let (ours, beside) = self.measurement;
        beside.map_or(ours, |(_, theirs)| ours / theirs)
    }
}

impl Goal {
    /// Describes the goal, and says so if `judged` misses it.
    fn describe(self, judged: f64) -> String {
        let (goal, is_met) = match self {
            Goal::None => return String::new(),
            Goal::AtLeast(_) | Goal::AtMost(_) if judged.is_nan() => return "not measured".into(),
            Goal::AtLeast(least) => (format!("at least {least}"), judged >= least),
            Goal::AtMost(0.0) => ("none".into(), judged <= 0.0),
            Goal::AtMost(most) => (format!("at most {most}"), judged <= most),
        };
        if is_met { goal } else { goal + ", missed" }
    }
}

/// Returns the median of the values that were measured, or NaN if there is none.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.filter(|value| !value.is_nan()).collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => f64::NAN,
        count => values[(count - 1) / 2].midpoint(values[count / 2]),
    }
}

/// Formats `value` with about three significant digits.
fn short(value: f64) -> String {
    let decimals = match value.abs() {
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    format!("{value:.decimals$}")
}
