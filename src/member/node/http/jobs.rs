//! Accepts the reports of jobs on other machines, and turns all reports into metrics and warnings.
//!
//! Partners may have credentials for this API, so a credential does not suffice to report. A report
//! must be signed by this member or by one of its named clients, and be recent and newer than the
//! last one. Nobody else can therefore invent a job, retire it, or keep a dead one alive.

use std::sync::{Mutex, PoisonError};

use consortium_api::{JobReport, Refusal, SignedJobReport};
use consortium_crypto::PublicKey;

use super::metrics::Metrics;
use crate::clock::Clock;
use crate::handle::Parts;
use crate::jobs::{self, Job};

/// The number of jobs at which the member accepts no further ones over HTTP.
const JOBS_MAX: usize = 256;
/// How far the clock of a job's machine may differ from ours.
const SKEW_US_MAX: u64 = 60_000_000;
/// Keeps two requests from writing the same file at once.
static STORING: Mutex<()> = Mutex::new(());

pub(super) fn accept(parts: &Parts, signed: &SignedJobReport) -> Result<(), Refusal> {
    let invalid = |reason: &str| Refusal::Invalid {
        reason: reason.into(),
    };

    if !is_ours(parts, &signed.key) {
        return Err(invalid(
            "only this member and its named clients can report jobs",
        ));
    }
    if !signed.is_authentic(&parts.who.chain) {
        return Err(Refusal::BadSignature);
    }

    let report = serde_json::from_str(&signed.report).ok();
    let report = report.filter(JobReport::is_valid);
    let report = report.ok_or_else(|| invalid("this is not the report of a known kind of job"))?;

    let now_us = Clock::wall().0;
    if report.time_us.abs_diff(now_us) > SKEW_US_MAX {
        return Err(invalid(
            "the clocks of the job and the member differ by more than a minute",
        ));
    }

    let _storing = STORING.lock().unwrap_or_else(PoisonError::into_inner);
    match Job::read(&parts.dir, report.id()) {
        // A time that is far ahead was stored before the clocks were corrected.
        Some(last) if (report.time_us..=now_us + SKEW_US_MAX).contains(&last.report.time_us) => {
            Err(invalid("this report is not newer than the last one"))
        }
        None if jobs::ids(&parts.dir).len() >= JOBS_MAX => Err(invalid(
            "this member has too many jobs; retire some with `status --retire`",
        )),
        Some(_) | None => jobs::store(&parts.dir, &report, serde_json::Map::new()).map_err(|why| {
            let reason = format!("the report cannot be stored: {why}");
            Refusal::Failed { reason }
        }),
    }
}

fn is_ours(parts: &Parts, key: &PublicKey) -> bool {
    let named = super::signers::named(parts).signers;
    let member_of = |key: &PublicKey| {
        named
            .iter()
            .find(|signer| signer.key == *key)
            .map(|signer| &signer.member)
    };
    member_of(key).is_some_and(|member| Some(member) == member_of(&parts.who.identity.public()))
}

pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    let all = jobs::read(&parts.dir);
    all.iter().flat_map(Job::warnings).collect()
}

pub(super) fn register_metrics(parts: &Parts, metrics: &mut Metrics) {
    let now_seconds = Clock::wall().0 / 1_000_000;
    for job in jobs::read(&parts.dir) {
        let command = &job.report.command;
        let labels = [("command", command.as_str()), ("id", job.id.as_str())];
        let mut set = |name: &str, help: &str, value| metrics.gauge_by(name, help, &labels, value);

        set("job_up", "1 if the job is running", job.is_running().into());
        let help = "1 unless the job needs the operator";
        set("job_healthy", help, job.problem().is_none().into());
        let help = "age of the oldest work that the job may not have done";
        set("job_lag_seconds", help, job.lag_seconds());

        for (name, value) in &job.report.gauges {
            let help = "as the job reports it";
            // Unlike other measurements, a point in time stays true when the job has stopped.
            if let Some(event) = name.strip_suffix("_timestamp_seconds") {
                let age = now_seconds.saturating_sub(*value);
                set(&format!("{command}_{event}_age_seconds"), help, age);
            } else if job.is_running() && job.report.is_measured {
                set(&format!("{command}_{name}"), help, *value);
            }
        }
    }
}
