//! `status --check`, which prints one line and reports the ledger's health in its exit code.
//!
//! The codes are those of Nagios plug-ins, which most monitoring systems understand.

use std::process::ExitCode;

use consortium_api::{Finding, Health, HealthLevel, Standing};
use consortium_datadir::partner::PartnerSettings;
use consortium_procedures::partners;
use futures_util::future::join_all;
use serde::Serialize;

use crate::commands::status;
use crate::commands::status::ledger_health::{margin, representative};
use crate::shell::failure::Failure;
use crate::shell::next_step::fill_member_note;
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::target::{Target, Targets};
use crate::shell::terminal;

/// The result of the check.
#[derive(Serialize)]
struct Verdict {
    level: HealthLevel,
    problems: Vec<String>,
    /// The problems with their kinds and next steps, from the report and from the directories of
    /// the members that have sent none.
    findings: Vec<Finding>,
    /// The report on which the result is based, if a member has sent one.
    health: Option<Health>,
}

/// The reason why a member has sent no report, and the level that applies if no member has.
struct NoReport {
    level: HealthLevel,
    problem: String,
    /// The problems that the member's directory shows, such as a full disk.
    findings: Vec<Finding>,
}

pub(super) async fn run(common: &Common) -> Result<ExitCode, Failure> {
    let answers = match Targets::find(common) {
        Ok(targets) => {
            let members = targets.members.iter();
            let mut answers = join_all(members.map(|target| ask(common, &targets, target))).await;
            answers.extend(missing_sponsor(common, &targets).await.map(Err));
            answers
        }
        Err(failure) => vec![Err(NoReport {
            level: HealthLevel::Unknown,
            problem: format!("{}; {}", failure.what, failure.next),
            findings: Vec::new(),
        })],
    };

    let verdict = Verdict::of(answers);
    Output::new(common).document(&verdict, Verdict::line)?;
    Ok(ExitCode::from(verdict.level.exit_code()))
}

/// Returns a warning if `--dir` is the directory of a partner that no member sponsors.
async fn missing_sponsor(common: &Common, targets: &Targets) -> Option<NoReport> {
    let name = PartnerSettings::load(common.dir.as_deref()?).ok()??.name;
    let (_, entry) = partners::find(targets, &name).await.ok()?;
    let standing = entry?.partner?;
    if standing.sponsored {
        return None;
    }

    Some(NoReport {
        level: HealthLevel::Warning,
        problem: format!(
            "{name} cannot write, because {} has suspended it or has left. Ask a member to take \
             it over with `consortium member sponsor`",
            standing.sponsor
        ),
        findings: Vec::new(),
    })
}

async fn ask(common: &Common, targets: &Targets, target: &Target) -> Result<Health, NoReport> {
    let limit = targets.limit.min(status::CHECK_LIMIT);
    let (standing, health) =
        tokio::join!(targets.standing(target, limit), target.api.health(limit));

    let (level, what) = match (standing, health) {
        (Ok(Standing::Serving(_)), Ok(mut health)) => {
            for problem in &mut health.problems {
                *problem = fill_member_note(target.dir(common), problem);
            }
            return Ok(health);
        }
        (Ok(Standing::Starting(_)), _) => (HealthLevel::Warning, "is still starting".into()),
        (Ok(Standing::Serving(_)), Err(error)) => {
            (HealthLevel::Unknown, format!("{NO_REPORT}: {error}"))
        }
        (Err(error), _) if error.is_access_denied() => {
            (HealthLevel::Unknown, format!("denies access: {error}"))
        }
        (Err(error), _) => (HealthLevel::Critical, format!("does not respond: {error}")),
    };

    Err(NoReport {
        level,
        problem: format!("the member at {} {what}", target.api.base()),
        findings: status::problems::in_directory(target.dir(common)),
    })
}

/// Follows the name of a running member that has sent no report.
pub(super) const NO_REPORT: &str = "did not report on the other members";

impl Verdict {
    fn of(answers: Vec<Result<Health, NoReport>>) -> Self {
        let mut reports = Vec::new();
        let mut missing = Vec::new();
        for answer in answers {
            match answer {
                Ok(health) => reports.push(health),
                Err(no_report) => missing.push(no_report),
            }
        }

        let health = representative(reports);
        let mildest = missing.iter().map(|no_report| no_report.level).min();
        let level = match (&health, mildest) {
            (Some(health), None) => health.level,
            (Some(health), Some(_)) => health.level.max(HealthLevel::Warning),
            (None, mildest) => mildest.unwrap_or(HealthLevel::Unknown),
        };

        let mut problems = Vec::new();
        let mut findings = Vec::new();
        if let Some(health) = &health {
            problems.clone_from(&health.problems);
            findings.clone_from(&health.findings);
        }
        for no_report in missing {
            problems.push(no_report.problem);
            problems.extend(no_report.findings.iter().map(|one| one.summary.clone()));
            findings.extend(no_report.findings);
        }

        Self {
            level,
            problems,
            findings,
            health,
        }
    }

    fn line(&self) -> String {
        let mut parts = self.problems.clone();
        parts.extend(self.health.iter().map(|health| margin(&health.committee)));
        // Monitoring systems read the text after a bar as measurements, and a name may contain one.
        let text = parts.join("; ").replace('|', "\\u007c");
        terminal::line(&format!("{}: {text}", self.level.name().to_uppercase()))
    }
}

#[cfg(test)]
mod tests {
    use HealthLevel::{Critical, Unknown, Warning};

    use super::*;
    use consortium_committee::MemberId;
    use consortium_crypto::Digest;

    fn reports(level: HealthLevel) -> Result<Health, NoReport> {
        let mut health = Health::new(MemberId(Digest::ZERO), "alice".into(), String::new());
        health.committee.has_quorum = true;
        health.add_problem(level, "a|b\nOK".into());
        Ok(health)
    }

    fn fails(level: HealthLevel) -> Result<Health, NoReport> {
        Err(NoReport {
            level,
            problem: String::new(),
            findings: Vec::new(),
        })
    }

    #[test]
    fn the_exit_code_follows_the_majority_of_the_members_that_were_asked() {
        let ok = || reports(HealthLevel::Ok);
        for (case, answers, code) in [
            ("healthy", vec![ok()], 0),
            ("a false alarm", vec![ok(), reports(Critical), ok()], 0),
            (
                "a false calm",
                vec![ok(), reports(Critical), reports(Critical)],
                2,
            ),
            ("one API is down", vec![ok(), fails(Critical)], 1),
            ("starting", vec![fails(Warning)], 1),
            ("the only member is down", vec![fails(Critical)], 2),
            ("no access", vec![fails(Unknown)], 3),
        ] {
            assert_eq!(Verdict::of(answers).level.exit_code(), code, "{case}");
        }
    }

    #[test]
    fn a_problem_cannot_add_a_line_or_measurements() {
        assert_eq!(
            Verdict::of(vec![reports(Warning)]).line(),
            "WARNING: a\\u007cb\\nOK; the ledger is not certain to survive another failure"
        );
    }
}
