//! Benchmarks the ledger against etcd and against the raw cost of signatures, and also under
//! overload and when idle.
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
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 8.0)]
    seconds: f64,
    /// Number of times to repeat all measurements
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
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

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<String, Lacking> {
    tool(&["etcd", "--version"])?;
    let rounds = (1..=words.rounds).map(|round| {
        eprintln!("round {round} of {}", words.rounds);
        one_round(plan, words.seconds)
    });
    let rounds: Vec<Vec<Row>> = rounds.collect();
    Ok(markdown(plan.members, words, &rounds) + "\n" + &pieces::run())
}

fn one_round(plan: &Plan, seconds: f64) -> Vec<Row> {
    use Goal::{AtLeast, AtMost};
    let bench = |load: &str| bench(plan, seconds, load);
    let row = |load, figure, held, goal| Row {
        load,
        figure,
        held,
        goal,
    };
    let checks_us = pieces::check_us() * plan.members as f64;
    let less_checks = |(ours, theirs): Held| (ours - checks_us, theirs);

    let lone = bench("--clients 1 --batch-signature 1 --beside etcd");
    let some = bench("--clients 32 --batch-signature 1 --beside etcd");
    let many = bench("--clients 1024 --batch-signature 32 --beside etcd");
    let each = bench("--clients 1024 --batch-signature 1");
    let best = number(&many, SPEED);
    let rate = (best * TOO_MUCH).round();
    let over = bench(&format!("--rate {rate} --batch-signature 32"));
    let idle = idle(plan, Duration::from_secs_f64(seconds));

    let alone = "1 client";
    let few = "32 clients, 1 per signature";
    let groups = "1,024 clients, 32 per signature";
    let singles = "1,024 clients, 1 per signature";
    let flood = "2.5 times the peak load";
    let a_second = "commits per second";
    let (cpu, cpu_less) = (
        "processor time, µs",
        "processor time without signatures, µs",
    );
    let checks = (number(&each, CPU), Some(("signatures alone", checks_us)));
    let flooded = (number(&over, SPEED), Some(("peak", best)));
    let lone_cpu = less_checks(beside(&lone, CPU));
    let some_cpu = less_checks(beside(&some, CPU));
    let refusals = (number(&over, "/refusals"), None);
    let changes = (number(&over, "/leader_changes"), None);
    vec![
        row(alone, "p50, ms", beside(&lone, P50), AtMost(3.0)),
        row(alone, cpu_less, lone_cpu, AtMost(2.0)),
        row(few, a_second, beside(&some, SPEED), AtLeast(1.0)),
        row(few, cpu_less, some_cpu, AtMost(1.0)),
        row(groups, a_second, beside(&many, SPEED), AtLeast(4.0)),
        row(groups, cpu, beside(&many, CPU), AtMost(0.25)),
        row(singles, cpu, checks, AtMost(0.9)),
        row(flood, a_second, flooded, AtLeast(0.9)),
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
         --size {SIZE} --seconds {seconds} {load}"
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
        "`campaign bench --seconds {} --rounds {}`: {members} members, operations of {SIZE} bytes, \
         `--wait durable`.\netcd has three members and gets the same load. Values are medians of \
         the rounds.\nProcessor time is the total of all servers per transaction. Signatures \
         means verifying\nthe client's signature once on each member.\n\n\
         | load | figure | ledger | baseline | ratio | goal |\n|---|---|---|---|---|---|\n",
        words.seconds, words.rounds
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
