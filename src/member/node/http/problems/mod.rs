//! The one list of a member's problems, and the ways in which the API shows it.
//!
//! `facts` gathers what the member knows, and `judge` turns that into problems without any I/O, by
//! the table in `kinds`. Each route gathers only the facts that its caller may see:
//!
//! | Shown by | Problems | Caller |
//! |---|---|---|
//! | `/readyz` | Those that fail a check, named only by that check | Anybody |
//! | `note` in `/v1/status` | The first that keeps the member from voting | Any credential |
//! | `warnings` in `/v1/status` | Those with its machine and duties | The scope `monitor` |
//! | `/v1/health`, `/readyz?verbose`, `/metrics` | All | The scope `monitor` |
//!
//! The first two need only the member's memory. `status` and the console show `/v1/health`.
//!
//! Invariants:
//! - Every kind of problem fires an alert and has an entry in the runbook. Tested by
//!   `every_kind_fires_an_alert_and_is_in_the_runbook`.
//! - A member advises `rejoin` for a missing key only once it has caught up. Tested by
//!   `a_member_without_its_key_is_told_to_rejoin_only_once_it_has_caught_up`.

mod facts;
mod judge;
mod kinds;
mod resources;
#[cfg(test)]
mod tests;

use std::path::Path;

use consortium_api::{Finding, Health, ReadyCheck};

use self::facts::{Facts, Service, Upkeep};
use self::judge::{Check, Problem, judge};
pub(super) use self::kinds::clock_difference_seconds;
pub(super) use self::resources::Disk;
use super::metrics::Metrics;
use crate::handle::Parts;

/// Returns the checks of `/readyz`.
pub(super) fn ready_checks(parts: &Parts) -> Vec<ReadyCheck> {
    let service = Service::of(parts);
    checks(&service, &judge(&Facts::of_service(&service)))
}

/// Returns the reason why the member does not vote, if there is one.
pub(super) fn note(parts: &Parts) -> Option<String> {
    let service = Service::of(parts);
    let mut problems = judge(&Facts::of_service(&service)).into_iter();
    let first = problems.find(|problem| problem.kind.check.is_some_and(Check::concerns_voting));
    first.map(|problem| problem.text)
}

/// Returns the problems that need the operator although the member still works.
pub(super) fn warnings(parts: &Parts) -> Vec<String> {
    let problems = judge(&Facts::of_upkeep(&Upkeep::of(parts)));
    problems.into_iter().map(|problem| problem.text).collect()
}

/// Returns the problems that the directory of a member shows while that member does not respond.
pub fn problems_in_directory(dir: &Path) -> Vec<Finding> {
    let problems = judge(&Facts::of_upkeep(&Upkeep::of_directory(dir)));
    problems.iter().map(Problem::to_finding).collect()
}

/// Returns the response to `GET /v1/health`.
pub(super) fn health(parts: &Parts) -> Health {
    Assessment::of(parts).health
}

/// Registers the metrics that follow from the list, and returns the report on which they are based.
pub(super) fn register_metrics(parts: &Parts, metrics: &mut Metrics) -> Health {
    let assessment = Assessment::of(parts);

    let help = "1 if the readiness check passes";
    for check in assessment.checks {
        metrics.gauge_by(
            "ready_check",
            help,
            &[("check", &check.name)],
            check.ok.into(),
        );
    }

    // Every kind has a series even while it has no problem, so that a dashboard can list them.
    let kinds = kinds::all(facts::duty_kinds(parts));
    let absent = kinds.iter().map(|kind| (kind, 0));
    let present = assessment.problems.iter().map(|problem| (&problem.kind, 1));
    for (kind, count) in absent.chain(present) {
        let labels = [("kind", kind.name), ("level", kind.level.name())];
        metrics.gauge_by("problems", "current problems, by kind", &labels, count);
        if kind.is_upkeep() {
            let help = "problems that need the operator";
            metrics.gauge_by("warnings", help, &labels[..1], count);
        }
    }

    assessment.health
}

/// Everything that the member concludes from one set of facts.
struct Assessment {
    problems: Vec<Problem>,
    checks: Vec<ReadyCheck>,
    health: Health,
}

impl Assessment {
    fn of(parts: &Parts) -> Self {
        let service = Service::of(parts);
        let mut health = super::health::observed(parts);
        let problems = judge(&Facts {
            service: Some(&service),
            ledger: Some(&health),
            upkeep: Some(&Upkeep::of(parts)),
        });
        let checks = checks(&service, &problems);

        health.ready = checks.iter().all(|check| check.ok);
        for problem in &problems {
            let Problem { kind, text } = problem;
            let sentence = match kind.check {
                Some(check) => format!("{} is not ready ({}): {text}", health.name, check.name()),
                None => text.clone(),
            };
            health.add_problem(kind.level, sentence);
            health.findings.push(problem.to_finding());
        }

        Self {
            problems,
            checks,
            health,
        }
    }
}

/// Returns every readiness check. One fails if there is a problem that names it.
fn checks(service: &Service, problems: &[Problem]) -> Vec<ReadyCheck> {
    let result = |check: Check| {
        let mut problems = problems.iter();
        let problem = problems.find(|problem| problem.kind.check == Some(check));
        ReadyCheck {
            name: check.name().into(),
            ok: problem.is_none(),
            detail: match problem {
                Some(problem) => problem.text.clone(),
                None => detail_if_passed(check, service),
            },
        }
    };
    Check::ALL.map(result).into()
}

fn detail_if_passed(check: Check, service: &Service) -> String {
    match check {
        Check::Membership => "not removed".into(),
        Check::Halted => "no".into(),
        Check::Log => format!(
            "{} messages are waiting for the log to be synced",
            service.outputs_held
        ),
        Check::Tables => "no damage found".into(),
        Check::Level => format!("at height {}", service.height),
        Check::Connected => format!(
            "{} of {} members, {} needed",
            service.connected, service.seats, service.quorum
        ),
        Check::View => format!("{} {}", service.view, service.view_state),
        Check::Ordering => format!("{} {}", service.role, service.state),
    }
}
