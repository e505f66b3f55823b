//! Puts a job's health into its report, and carries that across a restart.
//!
//! A new process does not know for how long its predecessor was stuck, and one on another machine
//! cannot read the last report. It therefore says what it has yet to show, and whoever stores the
//! report lets the earlier measurements continue. It says so in two gauges.

use std::time::Duration;

use consortium_api::{JobReport, JobState};
use consortium_health::Assessment;

const UNCONFIRMED: &str = "unconfirmed_tasks";
const RESUMING: &str = "resuming_tasks";
/// A measurement is out of date after this time.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(10);

/// Returns `report` with the measurements and the warning in `health`.
pub fn with_health(mut report: JobReport, health: Assessment) -> JobReport {
    report.is_measured = health
        .measured_ago
        .is_some_and(|age| age < MEASUREMENT_AGE_MAX);
    report.lag_seconds = health.lag.as_secs();
    report.stalled_seconds = health.stalled_for.as_secs();
    report
        .gauges
        .insert(UNCONFIRMED.into(), health.unconfirmed_tasks);
    report.gauges.insert(RESUMING.into(), health.resuming_tasks);

    report.problem = match (health.warning, report.problem) {
        (Some(warning), Some(problem)) => Some(format!("{warning}; {problem}")),
        (warning, problem) => warning.or(problem),
    };
    report
}

/// Adds to `report` whatever was wrong in the `last` one, and has not been shown to be over.
pub(super) fn carry_over(report: &mut JobReport, last: JobReport) {
    // A job is not stalled between two daily runs, and an emptied file has no time.
    if last.state == JobState::Finished || last.time_us == 0 {
        return;
    }

    // Rounding each time, and not their difference, keeps errors from adding up.
    let seconds = (report.time_us / 1_000_000).saturating_sub(last.time_us / 1_000_000);
    let has = |gauge| report.gauges.get(gauge).is_some_and(|count| *count > 0);
    if has(RESUMING) {
        report.lag_seconds = report
            .lag_seconds
            .max(last.lag_seconds.saturating_add(seconds));
    }
    if has(UNCONFIRMED) {
        let stalled_seconds = last.stalled_seconds.saturating_add(seconds);
        report.stalled_seconds = report.stalled_seconds.max(stalled_seconds);
        report.problem = report.problem.take().or(last.problem);
        if report.paused.is_empty() {
            report.paused = last.paused;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_clears_only_what_the_new_process_has_shown_to_be_over() {
        use JobState::{Finished, Running, Stopped};
        for (state, tasks, want) in [
            (Running, Some((1, 1)), (110, 210, true)),
            (Stopped, Some((1, 1)), (110, 210, true)),
            (Stopped, Some((0, 1)), (0, 210, false)),
            (Stopped, Some((0, 0)), (0, 0, false)),
            (Finished, Some((1, 1)), (0, 0, false)),
            // A job without the gauges would never say that it has recovered.
            (Stopped, None, (0, 0, false)),
        ] {
            let mut last = JobReport::default();
            last.state = state;
            last.time_us = 5_900_000;
            last.stalled_seconds = 100;
            last.lag_seconds = 200;
            last.problem = Some("a table is paused".into());

            let mut report = JobReport::default();
            report.command = "apply".into();
            report.time_us = 15_100_000;
            if let Some((unconfirmed_tasks, resuming_tasks)) = tasks {
                let health = Assessment {
                    unconfirmed_tasks,
                    resuming_tasks,
                    ..Assessment::default()
                };
                report = with_health(report, health);
            }

            carry_over(&mut report, last);
            assert!(report.is_valid());
            let found = (
                report.stalled_seconds,
                report.lag_seconds,
                report.problem.is_some(),
            );
            assert_eq!(found, want, "{state:?} {tasks:?}");
        }
    }
}
