//! Measures the peak memory of `list`, `history` and `tail` after a short and a long history, when
//! they read a member and when they read an archive.
//!
//! The writes go to a fixed set of keys. Those retain ten versions each, so the state stops growing
//! after 100,000 writes, unless `--keep-all` puts the keys into spaces that retain every version.
//! Without that option, it is a violation if a command's memory grows with the history.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Instant;

use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::records::{Ledger, key, put};
use super::{Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of transactions at each measurement, in ascending order
    #[arg(long, value_delimiter = ',', default_value = "300000,1000000")]
    transactions: Vec<u64>,
    /// Retain every version of every key
    #[arg(long)]
    keep_all: bool,
}

const KEYS: u64 = 10_000;
/// The number of versions of the key whose history is read.
const LONG_VERSIONS: u64 = 10;
/// How much more memory a command may need than at the first measurement. The caches and the
/// extents of an archive may not have reached their full size by then.
const GROWTH_MIB_MAX: u64 = 48;

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    // Without checkpoints, the member prunes nothing, so `tail` can read every transaction from it.
    let init = ["--checkpoint-blocks=0", "--checkpoint-bytes=0"];
    let plan = Plan {
        members: 1,
        init: init.map(String::from).into(),
        ..plan.clone()
    };
    let ledger = Ledger::start(&plan, "records", arguments.keep_all);
    let folder = temporary_dir();
    let (dir, genesis) = (ledger.members.folder(0), ledger.members.genesis());
    let [archive, dir, genesis] =
        [folder.path(), &dir, &genesis].map(|path| path.to_str().expect("a path in UTF-8"));
    let door = &ledger.members.apis()[0];
    // The history must be longer than a pipe holds. See `measure`.
    ledger.write((0..LONG_VERSIONS).map(|_| put("long", 20_000)));
    let (mut written, mut facts) = (0, Map::new());
    let (mut first_peaks, mut violations) = (BTreeMap::new(), Vec::new());
    for &count in &arguments.transactions {
        ledger.write((written..count).map(|number| put(&key(number % KEYS), 16)));
        written = count;
        let archived = ledger.members.json(&["archive", archive, "--dir", dir]);
        let mut figures = json!({ "blocks": archived["height"] });
        for (source, from) in [
            ("member", ["--api", door]),
            ("archive", ["--archive", archive]),
        ] {
            for (question, rows_min) in [
                ("list s", count.min(KEYS)),
                ("history long", LONG_VERSIONS),
                ("tail --from 0", count),
            ] {
                let mut command = Command::new(&plan.program);
                command.args(question.split(' ')).args(from);
                let figure = measure(command.args(["--genesis", genesis, "-o", "csv"]));
                let what = format!("{count} transactions, {source}, {question}");
                eprintln!("{what}: {figure:?}");
                if figure.lines <= rows_min {
                    violations.push(format!("{what}: only {} lines", figure.lines));
                }
                let peak = figure.peak_mib;
                let first = *first_peaks.entry((source, question)).or_insert(peak);
                if peak > first + GROWTH_MIB_MAX && !arguments.keep_all {
                    violations.push(format!("{what}: grew from {first} to {peak} MiB"));
                }
                figures[source][question] = json!(figure);
            }
        }
        facts.insert(count.to_string(), figures);
    }
    json!({ "campaign": "export", "facts": facts, "violations": violations })
}

/// The cost and the output of one command.
#[derive(Debug, Serialize)]
struct Figure {
    peak_mib: u64,
    seconds: f64,
    lines: u64,
}

/// Runs `command`, and samples its peak memory whenever it prints. It cannot end while its pipe is
/// full, so the last sample misses at most the last 64 KiB of output.
fn measure(command: &mut Command) -> Figure {
    let begun = Instant::now();
    let child = command.stdout(Stdio::piped()).spawn();
    let mut child = child.expect("the program starts");
    let mut output = child.stdout.take().expect("a pipe");
    let (mut buffer, mut lines, mut peak_kib) = (vec![0; 1 << 16], 0, None);
    while let length @ 1.. = output.read(&mut buffer).expect("the pipe is readable") {
        lines += buffer[..length].iter().filter(|it| **it == b'\n').count() as u64;
        peak_kib = peak_kib.max(peak_kib_of(child.id()));
    }
    assert!(child.wait().expect("it ends").success(), "{command:?}");
    Figure {
        peak_mib: peak_kib.expect("the output is longer than a pipe holds") >> 10,
        seconds: (begun.elapsed().as_secs_f64() * 10.0).round() / 10.0,
        lines,
    }
}

pub(crate) fn peak_kib_of(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
}
