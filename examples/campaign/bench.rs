//! Benchmarks a `records` ledger against etcd, beside a flooding client, and with distant members.
//!
//! Each round runs `consortium bench` once for every workload. Ratios compare measurements from the
//! same round, so that changes in the machine's speed affect both sides. The output is a Markdown
//! table of the medians over all rounds.

use std::fmt::Write;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;

use super::{Lacking, Plan, pieces, tool};

#[derive(Args)]
pub(crate) struct Words {
    /// Duration of each measurement in seconds. The heaviest load runs three times as long.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of times to repeat all measurements
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of keys that the ledger and etcd hold before they are compared
    #[arg(long, default_value_t = 100_000)]
    fill: u32,
    /// MiB of operations between checkpoints under the heaviest load
    #[arg(long, default_value_t = 64)]
    checkpoint_mib: u32,
    /// Also measure single signatures under load, overload and an idle ledger
    #[arg(long)]
    all: bool,
}

/// The size of an operation in bytes.
const SIZE: usize = 512;
/// The offered load in the overload test, as a multiple of the best measured throughput.
const TOO_MUCH: f64 = 2.5;

/// One measurement from one round.
struct Row {
    load: &'static str,
    figure: &'static str,
    held: Held,
    goal: Goal,
}

/// Our value, and the name and value of its baseline if it has one.
type Held = (f64, Option<(&'static str, f64)>);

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
const A_SECOND: &str = "commits per second";
const CPU_US: &str = "processor time, µs";

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<String, Lacking> {
    tool(&["etcd", "--version"])?;
    let rounds = (1..=words.rounds).map(|round| {
        eprintln!("round {round} of {}", words.rounds);
        one_round(plan, words)
    });
    let rounds: Vec<Vec<Row>> = rounds.collect();
    Ok(markdown(plan.members, words, &rounds))
}

fn row(load: &'static str, figure: &'static str, held: Held, goal: Goal) -> Row {
    Row {
        load,
        figure,
        held,
        goal,
    }
}

fn one_round(plan: &Plan, words: &Words) -> Vec<Row> {
    use Goal::{AtLeast, AtMost};
    let seconds = words.seconds;
    let compared = |seconds, load: &str| {
        let fill = words.fill;
        bench(
            plan,
            seconds,
            &format!("{load} --fill {fill} --beside etcd"),
        )
    };
    let mib = words.checkpoint_mib;
    let many = format!("--clients 1024 --batch-signature 32 --checkpoint-mib {mib}");
    let many = compared(3.0 * seconds, &many);
    let some = compared(seconds, "--clients 32 --batch-signature 1");
    let lone = compared(seconds, "--clients 1 --batch-signature 1");
    let polite = bench(plan, seconds, "--clients 1 --flood 256");
    let far = bench(plan, seconds, "--clients 1 --round-trip-ms 40");

    let groups = "1,024 clients, 32 per signature";
    let few = "32 clients, 1 per signature";
    let alone = |told: &Value, place| (number(told, place), None);
    let p99_alone = ("alone", number(&polite, "/latency_ms/p99"));
    let p99 = (number(&polite, "/flooded/latency_ms/p99"), Some(p99_alone));
    let trips = (number(&far, P50), Some(("round trip", 40.0)));
    let clients = alone(&many, "/cpu_us_per_tx/clients");
    let mut rows = vec![
        row(groups, A_SECOND, beside(&many, SPEED), AtLeast(2.5)),
        row(groups, CPU_US, beside(&many, CPU), AtMost(0.4)),
        row(groups, "client's processor time, µs", clients, AtMost(8.0)),
        row(
            groups,
            "checkpoints",
            alone(&many, "/checkpoints"),
            AtLeast(1.0),
        ),
        row(few, A_SECOND, beside(&some, SPEED), AtLeast(0.8)),
        row(few, CPU_US, beside(&some, CPU), Goal::None),
        row("1 client", "p50, ms", beside(&lone, P50), AtMost(3.0)),
        row("1 client", CPU_US, beside(&lone, CPU), Goal::None),
        row(
            "1 client beside a flood of 256",
            "p99, ms",
            p99,
            AtMost(3.0),
        ),
        row(
            "1 client, members 40 ms apart",
            "p50, ms",
            trips,
            AtMost(3.0),
        ),
    ];
    if words.all {
        rows.extend(further_rows(plan, seconds, number(&many, SPEED)));
    }
    rows
}

/// Measures the loads that only `--all` asks for. `best` is the highest throughput so far.
fn further_rows(plan: &Plan, seconds: f64, best: f64) -> [Row; 5] {
    use Goal::{AtLeast, AtMost};
    let each = bench(plan, seconds, "--clients 1024 --batch-signature 1");
    let rate = (best * TOO_MUCH).round();
    let over = bench(
        plan,
        seconds,
        &format!("--rate {rate} --batch-signature 32"),
    );
    let idle = idle(plan, Duration::from_secs_f64(seconds));

    let singles = "1,024 clients, 1 per signature";
    let flood = "2.5 times the peak load";
    let checks_us = pieces::check_us() * plan.members as f64;
    let checks = (number(&each, CPU), Some(("signatures alone", checks_us)));
    let flooded = (number(&over, SPEED), Some(("peak", best)));
    let refusals = (number(&over, "/refusals"), None);
    let changes = (number(&over, "/leader_changes"), None);
    [
        row(singles, CPU_US, checks, AtMost(0.9)),
        row(flood, A_SECOND, flooded, AtLeast(0.9)),
        row(flood, "busy responses", refusals, Goal::None),
        row(flood, "leader changes", changes, AtMost(0.0)),
        row("idle", "% of a core per member", (idle, None), AtMost(1.0)),
    ]
}

/// Runs `consortium bench` on a new ledger with the options `load`, and returns its report.
fn bench(plan: &Plan, seconds: f64, load: &str) -> Value {
    let (members, tables) = (plan.members, plan.tables.as_deref().unwrap_or("redb"));
    let words = format!(
        "bench -o json --progress none --wait durable --members {members} --tables {tables} \
         --application records --keys random --size {SIZE} --seconds {seconds} {load}"
    );
    let output = Command::new(&plan.program).args(words.split(' ')).output();
    let output = output.expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words}: {said}");
    let told = serde_json::from_slice(&output.stdout).expect("JSON");
    eprintln!("{load}: {:.0} per second", number(&told, SPEED));
    told
}

/// Returns the value at the JSON pointer `place`, with etcd's value as its baseline.
fn beside(told: &Value, place: &str) -> Held {
    let theirs = number(told, &format!("/beside{place}"));
    (number(told, place), Some(("etcd", theirs)))
}

fn number(of: &Value, place: &str) -> f64 {
    let found = of.pointer(place).and_then(Value::as_f64);
    found.unwrap_or(f64::NAN)
}

/// Returns the processor use of a member of an idle ledger, in percent of a core.
fn idle(plan: &Plan, length: Duration) -> f64 {
    let folder = tempfile::Builder::new().prefix("campaign-").tempdir();
    let folder = folder.expect("a temporary directory");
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

fn markdown(members: usize, words: &Words, rounds: &[Vec<Row>]) -> String {
    let mut text = format!(
        "`campaign bench --seconds {} --rounds {}`: {members} members with `records`, operations \
         of {SIZE} bytes under random keys, `--wait durable`.\netcd has three members and gets \
         the same keys. Both hold {} keys beforehand. Values are medians of the rounds.\n\
         Processor time is the total of all servers per transaction.\n\n\
         | load | figure | ledger | baseline | ratio | goal |\n|---|---|---|---|---|---|\n",
        words.seconds, words.rounds, words.fill
    );
    for (at, first) in rounds[0].iter().enumerate() {
        let of = |figure: fn(&Row) -> f64| median(rounds.iter().map(|rows| figure(&rows[at])));
        let judged = of(Row::judged);
        let (beside, ratio) = match first.held.1 {
            Some((name, _)) => {
                let theirs = of(|row| row.held.1.map_or(f64::NAN, |(_, theirs)| theirs));
                (format!("{name} {}", short(theirs)), short(judged))
            }
            None => Default::default(),
        };
        let (load, figure, ours) = (first.load, first.figure, short(of(|row| row.held.0)));
        let goal = first.goal.told(judged);
        let line = [load, figure, &ours, &beside, &ratio, &goal].join(" | ");
        writeln!(text, "| {line} |").expect("text");
    }
    text
}

impl Row {
    /// Returns the value that is compared with the goal: the ratio to the baseline, or the value
    /// itself.
    fn judged(&self) -> f64 {
        let (ours, beside) = self.held;
        beside.map_or(ours, |(_, theirs)| ours / theirs)
    }
}

impl Goal {
    /// Describes the goal, and says so if `judged` misses it.
    fn told(self, judged: f64) -> String {
        let (words, is_met) = match self {
            Goal::None => return String::new(),
            Goal::AtLeast(least) => (format!("at least {least}"), judged >= least),
            Goal::AtMost(0.0) => ("none".into(), judged <= 0.0),
            Goal::AtMost(most) => (format!("at most {most}"), judged <= most),
        };
        if is_met { words } else { words + ", missed" }
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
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
