//! `rulebook check`, and the reading of a rulebook's file for the other commands.

use std::path::Path;

use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::terminal;
use consortium_rulebook::{Finding, Report, Rulebook, pinned};
use serde_json::{Value, json};

use crate::shared::rules::file;

const CORRECT: &str = "correct the file. docs/reference/rulebook.md describes its form, and \
                       docs/operate/upgrade.md how to replace one without an edition";

/// Reads and compiles the file. Its text has plain line feeds, so that partners on different
/// systems propose and approve the same bytes.
pub(super) fn read(path: &Path) -> Result<(String, Rulebook), Failure> {
    let mut text = file::text(path)?.replace("\r\n", "\n");
    if !text.ends_with('\n') {
        text.push('\n');
    }

    match Rulebook::parse(&pinned(&text)) {
        Ok(rulebook) => Ok((text, rulebook)),
        Err(error) => {
            let what = file::marked(path, &text, error.line, error.column, &error);
            Err(Failure::usage(ErrorName::InvalidRulebook, what, CORRECT))
        }
    }
}

pub(super) fn run(common: &Common, path: &Path) -> Result<(), Failure> {
    let (_, rulebook) = read(path)?;
    let report = rulebook.check();

    let document = json!({
        "ok": report.is_ok(),
        "spaces": rulebook.spaces().len(),
        "passed": report.passed,
        "failures": to_json(&report.failures),
        "problems": to_json(&report.problems),
        "warnings": to_json(&report.warnings),
        "uncovered": to_json(&report.uncovered),
    });
    Output::new(common).document(&document, |_| {
        let spaces = rulebook.spaces().len();
        let failed = report.failures.len();
        format!(
            "spaces: {spaces}, test cases: {} passed, {failed} failed",
            report.passed
        )
    })?;

    print_findings("note", path, &report.uncovered);
    require_ok(path, &report)
}

/// Prints what `report` has found, and fails if that is a reason to refuse the rulebook.
pub(super) fn require_ok(path: &Path, report: &Report) -> Result<(), Failure> {
    warn(path, report);
    refuse_problems(path, report)
}

/// Fails if `report`, which has already been printed, has a reason to refuse the rulebook.
pub(super) fn refuse_problems(path: &Path, report: &Report) -> Result<(), Failure> {
    if report.is_ok() {
        return Ok(());
    }

    let what = format!("{} has the problems above", path.display());
    Err(Failure::refused(ErrorName::InvalidRulebook, what, CORRECT))
}

/// Prints what `report` has found in the rulebook called `name`.
pub(super) fn warn(name: &Path, report: &Report) {
    print_findings("warning", name, &report.warnings);
    print_findings("problem", name, &report.problems);
    print_findings("problem", name, &report.failures);
}

fn print_findings(label: &str, name: &Path, findings: &[Finding]) {
    for finding in findings {
        let name = name.display();
        say(terminal::line(&format!("{label}: {name}, {finding}")));
    }
}

fn to_json(findings: &[Finding]) -> Value {
    let each = |finding: &Finding| {
        json!({
            "line": finding.line,
            "space": finding.space,
            "message": finding.message,
        })
    };
    findings.iter().map(each).collect()
}
