//! Measures the peak memory of `list`, `history` and `tail` after a short and a long history, when
//! they read a member and when they read an archive.
//!
//! The writes go to a fixed set of keys. Those retain ten versions each, so the state stops growing
//! after 100,000 writes, unless `--keep-all` puts the keys into spaces that retain every version.

use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Instant;

use clap::Args;
use serde_json::{Map, Value, json};

use super::Plan;
use super::records::{Ledger, key, put};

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
/// The archive is updated after this many writes, so that the member prunes nothing that it lacks.
const ARCHIVED_EVERY: u64 = 100_000;

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let plan = Plan {
        members: 1,
        ..plan.clone()
    };
    let ledger = Ledger::start(&plan, "records", arguments.keep_all);
    let folder = tempfile::Builder::new().prefix("campaign-").tempdir();
    let folder = folder.expect("a temporary directory");
    let (dir, genesis) = (ledger.members.folder(0), ledger.members.genesis());
    let [archive, dir, genesis] =
        [folder.path(), &dir, &genesis].map(|path| path.to_str().expect("a path in UTF-8"));
    let door = &ledger.members.doors()[0];
    // The history must be longer than a pipe holds. See `measure`.
    ledger.write((0..10).map(|_| put("long", 20_000)));
    let (mut written, mut facts) = (0, Map::new());
    for &count in &arguments.transactions {
        while written < count {
            let end = count.min(written + ARCHIVED_EVERY);
            ledger.write((written..end).map(|number| put(&key(number % KEYS), 16)));
            ledger.members.told(&["archive", archive, "--dir", dir]);
            written = end;
        }
        let mut figures = json!({});
        for (source, from) in [
            ("member", ["--api", door]),
            ("archive", ["--archive", archive]),
        ] {
            for question in ["list s", "history long", "tail --from 0"] {
                let mut command = Command::new(&plan.program);
                command.args(question.split(' ')).args(from);
                let figure = measure(command.args(["--genesis", genesis, "-o", "csv"]));
                eprintln!("{count} transactions, {source}, {question}: {figure}");
                figures[source][question] = figure;
            }
        }
        facts.insert(count.to_string(), figures);
    }
    json!({ "campaign": "export", "facts": facts, "violations": [] })
}

/// Runs `command`, and samples its peak memory whenever it prints. It cannot end while its pipe is
/// full, so the last sample misses at most the last 64 KiB of output.
fn measure(command: &mut Command) -> Value {
    let begun = Instant::now();
    let child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = child.expect("the program starts");
    let mut output = child.stdout.take().expect("a pipe");
    let (mut buffer, mut lines, mut peak_kib) = (vec![0; 1 << 16], 0, None);
    while let length @ 1.. = output.read(&mut buffer).expect("the pipe is readable") {
        lines += buffer[..length].iter().filter(|it| **it == b'\n').count();
        peak_kib = peak_kib.max(peak_kib_of(child.id()));
    }
    assert!(child.wait().expect("it ends").success(), "{command:?}");
    let (peak_mib, seconds) = (peak_kib.map(|kib| kib >> 10), begun.elapsed().as_secs_f64());
    json!({ "peak_mib": peak_mib, "seconds": (seconds * 10.0).round() / 10.0, "lines": lines })
}

fn peak_kib_of(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
}
