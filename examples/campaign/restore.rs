//! Measures the memory of `restore`, `verify` and a successor's member with a large state, and the
//! processor time of a restore before and after the history has grown tenfold.
//!
//! The reference for memory is an ordinary member that has been restarted with that state and has
//! then worked for a while. The report also has its peak directly after the restart, when its
//! caches are empty. Each figure is printed as soon as it is known. The ledger has one member, and
//! the disk needs room for six times `--mib` and twice `--history-mib`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};

use super::export::peak_kib_of;
use super::members::{Members, processor_seconds};
use super::records::{Ledger, key, put};
use super::{LOG_FILE_MIB, Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Total size of the values in MiB
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..))]
    mib: u64,
    /// Size of one value
    #[arg(long, default_value_t = 16_384, value_parser = clap::value_parser!(u64).range(1..))]
    value_bytes: u64,
    /// MiB of overwrites in the additional blocks (default: nine times --mib), or 0 to measure only
    /// the memory
    #[arg(long)]
    history_mib: Option<u64>,
}

/// The highest acceptable ratio, for both memory and time.
const RATIO_MAX: f64 = 1.5;
const HISTORY_FACTOR: u64 = 10;
const LONG_RESTORE: &str = "restore, long history";
/// The size of each overwrite. They all go to one key, so the state does not grow.
const OVERWRITE_BYTES: u64 = 64 << 10;
/// The most MiB that the ordinary member overwrites after its restart, in as many blocks.
const WORK_MIB_MAX: u64 = 256;
/// The time between two samples of a process.
const POLL: Duration = Duration::from_millis(20);
/// How long a large state may take to be loaded or checkpointed.
const LIMIT_SECONDS: u64 = 3600;

/// The cost of one step.
#[derive(Clone, Copy, Debug, Serialize)]
struct Figure {
    peak_mib: u64,
    seconds: f64,
    processor_seconds: f64,
}

/// The figures so far, and the directory in which commands run.
struct Trial<'a> {
    program: &'a Path,
    dir: &'a Path,
    /// The peak memory of the ordinary member.
    member_mib: u64,
    figures: BTreeMap<&'static str, Figure>,
}

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let plan = Plan {
        members: 1,
        init: vec![
            "--checkpoint-blocks=0".into(),
            "--checkpoint-bytes=0".into(),
        ],
        ..plan.clone()
    };
    let (mut ledger, folder) = (Ledger::start(&plan, "records", false), temporary_dir());
    let mut trial = Trial {
        program: &plan.program,
        dir: folder.path(),
        member_mib: 0,
        figures: BTreeMap::new(),
    };
    fs::copy(ledger.members.genesis(), trial.dir.join("genesis.json")).expect("copied");
    std::os::unix::fs::symlink(ledger.members.folder(0), trial.dir.join("old")).expect("linked");
    let count = (arguments.mib << 20) / arguments.value_bytes;
    eprintln!("writing {count} values");
    ledger.write((0..count).map(|number| put(&key(number), arguments.value_bytes as usize)));
    let short = trial.archive(&ledger);
    ledger.members.end_one(0);
    let restarted = start(&mut ledger.members);
    let work_mib = arguments.mib.min(WORK_MIB_MAX);
    lengthen(&ledger, work_mib, work_mib << 20);
    let member_mib = ledger.members.peak_resident_mib(0).expect("it runs");
    eprintln!("the ordinary member has used {member_mib} MiB for {short} blocks");
    trial.member_mib = member_mib;
    ledger.members.end_one(0);

    trial.measure("verify --dir", "verify --genesis genesis.json --dir old");
    trial.measure(
        "verify --archive",
        "verify --genesis genesis.json --archive archive",
    );

    let history_mib = arguments
        .history_mib
        .unwrap_or((HISTORY_FACTOR - 1) * arguments.mib);
    let (mut long, mut last_restore) = (None, "restore");
    if history_mib > 0 {
        trial.restore("restore");
        fs::remove_dir_all(trial.dir.join("new")).expect("removed");
        start(&mut ledger.members);
        lengthen(&ledger, (HISTORY_FACTOR - 1) * short, history_mib << 20);
        (long, last_restore) = (Some(trial.archive(&ledger)), LONG_RESTORE);
    }
    drop(ledger);
    trial.restore(last_restore);
    fs::remove_dir_all(trial.dir.join("archive")).expect("removed");
    trial.start_successor(&key(count - 1), arguments.value_bytes);

    let figures = trial.figures;
    let time_ratio = figures.get(LONG_RESTORE).map(|long| {
        let ratio = long.processor_seconds / figures["restore"].processor_seconds;
        ("processor time of restore".into(), ratio)
    });
    let ratios = figures.iter().map(|(name, it)| {
        (
            format!("memory of {name}"),
            it.peak_mib as f64 / member_mib as f64,
        )
    });
    let ratios = BTreeMap::from_iter(ratios.chain(time_ratio));
    let violations = ratios.iter().filter(|(_, ratio)| **ratio > RATIO_MAX);
    let violations = Vec::from_iter(violations.map(|(name, _)| name));
    let facts = json!({
        "values_mib": arguments.mib,
        "blocks": [short, long],
        "history_mib": [arguments.mib, arguments.mib + work_mib + history_mib],
        "ordinary_member": { "restarted": restarted, "working_peak_mib": member_mib },
        "figures": figures,
        "ratios": ratios,
    });
    json!({ "campaign": "restore", "facts": facts, "violations": violations })
}

/// Adds at least `blocks` blocks, which overwrite one key with about `bytes` in all.
fn lengthen(ledger: &Ledger, blocks: u64, bytes: u64) {
    let writes = (bytes / blocks).div_ceil(OVERWRITE_BYTES).max(1);
    eprintln!("adding {blocks} blocks");
    let operation = put("today", (bytes / blocks / writes) as usize);
    for _ in 0..blocks {
        ledger.write((0..writes).map(|_| operation.clone()));
    }
}

/// Starts the only member, and measures it until it is ready.
fn start(members: &mut Members) -> Figure {
    let begun = Instant::now();
    members.start(0);
    loop {
        let is_ready = members.is_ready(0);
        let peak_mib = members.peak_resident_mib(0).expect("the member runs");
        if is_ready {
            let seconds = begun.elapsed().as_secs_f64();
            let figure = Figure {
                peak_mib,
                seconds,
                processor_seconds: members.processor_seconds(0),
            };
            eprintln!("start: {figure:?}");
            return figure;
        }
        assert!(begun.elapsed().as_secs() < LIMIT_SECONDS, "it gets ready");
        thread::park_timeout(POLL);
    }
}

impl Trial<'_> {
    /// Archives a new checkpoint and all blocks, and returns the ledger's height.
    fn archive(&self, ledger: &Ledger) -> u64 {
        // Members allow a checkpoint on request only some blocks after the previous one.
        lengthen(ledger, 8, 0);
        // The checkpoint lets the member prune, so the blocks before it are archived first.
        self.run("archive archive --dir old");
        self.run(&format!(
            "checkpoint now --dir old --timeout {LIMIT_SECONDS}"
        ));
        lengthen(ledger, 2, 0);
        self.run("archive archive --dir old");
        let status = ledger.members.until("its status", |it| it.status(0));
        status.tip.height.0
    }

    fn restore(&mut self, name: &'static str) {
        // Earlier writes must not be flushed at the expense of this step.
        Command::new("sync")
            .arg("-f")
            .arg(self.dir)
            .status()
            .expect("sync runs");
        self.measure(
            name,
            "restore --archive archive --genesis genesis.json --dir new/member-0",
        );
    }

    /// Starts the successor twice, and checks the value of `key` each time.
    fn start_successor(&mut self, key: &str, value_bytes: u64) {
        let new = self.dir.join("new");
        fs::copy(new.join("member-0/genesis.json"), new.join("genesis.json")).expect("copied");
        // The measurements use plain HTTP without a credential.
        let path = new.join("member-0/member.toml");
        let settings = fs::read_to_string(&path).expect("the successor has settings");
        fs::write(&path, settings.replace("api_ledger_keys = true", "")).expect("written");

        let mut members = Members::make(self.program, &new, 1, LOG_FILE_MIB);
        for name in ["successor, first start", "successor, second start"] {
            let mut figure = start(&mut members);
            let timeout = format!("--timeout={LIMIT_SECONDS}");
            let read = members.json(&["get", key, "--api", &members.at(0).api, &timeout]);
            assert_eq!(read["value"], "v".repeat(value_bytes as usize));
            self.run(&format!(
                "submit put today restored --dir new/member-0 {timeout}"
            ));
            figure.peak_mib = members.peak_resident_mib(0).expect("it runs");
            members.end_one(0);
            self.record(name, figure);
        }
        let line = "verify --genesis new/genesis.json --dir new/member-0";
        self.measure("verify --dir, successor", line);
    }

    fn measure(&mut self, name: &'static str, line: &str) {
        self.record(name, self.run(line));
    }

    fn record(&mut self, name: &'static str, figure: Figure) {
        let ratio = figure.peak_mib as f64 / self.member_mib as f64;
        eprintln!("{name} needs {ratio:.2} times the memory of the ordinary member");
        self.figures.insert(name, figure);
    }

    /// Runs the program, and samples its peak memory and its processor time until it ends.
    fn run(&self, line: &str) -> Figure {
        let (begun, mut command) = (Instant::now(), Command::new(self.program));
        command.args(line.split(' ')).args(["--progress", "none"]);
        command.current_dir(self.dir).env_clear();
        command
            .env("CONSORTIUM_HOME", self.dir.join("home"))
            .env("TMPDIR", self.dir);
        let log = self.dir.join("command.log");
        command.stderr(fs::File::create(&log).expect("a log file"));
        let mut child = command.stdout(Stdio::null()).spawn().expect("it starts");
        let (mut peak_kib, mut used_seconds) = (None, 0.0);
        while child.try_wait().expect("a process").is_none() {
            peak_kib = peak_kib.max(peak_kib_of(child.id()));
            used_seconds = processor_seconds(child.id());
            thread::park_timeout(POLL);
        }
        let status = child.wait().expect("it has ended");
        assert!(status.success(), "{line}: {:?}", fs::read_to_string(log));
        let figure = Figure {
            peak_mib: peak_kib.unwrap_or_default() >> 10,
            seconds: begun.elapsed().as_secs_f64(),
            processor_seconds: used_seconds,
        };
        eprintln!("{line}: {figure:?}");
        figure
    }
}
