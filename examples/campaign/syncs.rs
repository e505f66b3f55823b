//! Kills a member at its n-th sync, or makes that sync fail, for every n in a range.
//!
//! The faults are injected with strace (see "Tampering" in its manual), and each n uses a new
//! ledger. A member whose sync fails must exit with an error.
//!
//! strace counts each thread's syncs separately, so a kill hits the thread that reaches n first.
//! For small n, that is usually the one that fills a spare log file. That thread ignores errors, so
//! a run with `--error` reaches the log's first syncs too.

use clap::Args;
use serde_json::{Value, json};

use super::members::log_tail;
use super::{Lacking, Plan, report, tool};
use crate::judge::Verdict;

#[derive(Args)]
pub(crate) struct Words {
    /// First sync to inject a fault at, counted from 1 in each of the member's threads
    #[arg(long, default_value_t = 1)]
    first: usize,
    /// Last sync to inject a fault at
    #[arg(long, default_value_t = 60)]
    last: usize,
    /// Make the sync fail with this error, such as `EIO` or `ENOSPC`, instead of killing the member
    #[arg(long)]
    error: Option<String>,
    /// System calls that count as syncs
    #[arg(long, default_value = "fdatasync,fsync")]
    calls: String,
}

pub(crate) fn run(plan: &Plan, words: &Words) -> Result<Value, Lacking> {
    tool(&["strace", "-V"])?;
    let mut all = Verdict {
        sent: 0,
        acknowledged: 0,
        executed: 0,
        reads: 0,
        violations: Vec::new(),
    };
    let mut ends = Vec::new();
    for sync in words.first..=words.last {
        let (end, verdict) = one(plan, words, sync);
        eprintln!("{sync}: {end}");
        if words.error.is_some() && end == json!("exit status: 0") {
            all.violations.push(format!(
                "sync {sync} failed, but the member exited with status 0"
            ));
        }
        ends.push(json!({ "sync": sync, "exit": end }));
        all.sent += verdict.sent;
        all.acknowledged += verdict.acknowledged;
        all.executed += verdict.executed;
        all.reads += verdict.reads;
        let of_sync = |what: String| format!("sync {sync}: {what}");
        all.violations
            .extend(verdict.violations.into_iter().map(of_sync));
    }
    let facts = json!({ "error": words.error, "calls": words.calls, "ends": ends });
    Ok(report("syncs", &all, facts))
}

/// Runs one ledger, with the fault injected at the last member's sync number `sync`.
fn one(plan: &Plan, words: &Words, sync: usize) -> (Value, Verdict) {
    let act = match &words.error {
        Some(error) => format!("error={error}"),
        None => "signal=KILL".into(),
    };
    let inject = format!("inject={}:{act}:when={sync}", words.calls);
    let trace = format!("trace={}", words.calls);
    let quiet = ["strace", "-f", "-qqq", "-o", "/dev/null"];
    let tracer = [&quiet[..], &["-e", &trace, "-e", &inject]].concat();
    let victim = plan.members - 1;
    let mut run = plan.start("syncs", |members, _| members.start_under(victim, &tracer));
    let ended = run.members.ended_in_time(victim);
    let said = log_tail(&run.members.at(victim).dir);
    run.members.start(victim);
    run.load.wait_for(plan.enough());
    let mut verdict = run.finish();
    let end = match ended {
        Some(status) => json!(status.to_string()),
        None => {
            verdict
                .violations
                .push(format!("the member did not exit: {said}"));
            Value::Null
        }
    };
    (end, verdict)
}
