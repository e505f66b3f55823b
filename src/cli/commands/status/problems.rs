//! Chooses the problems that `status` shows for each member.

use std::path::Path;

use consortium_api::Finding;

use super::{Report, Row};

/// Returns the problems of a member that does not report any itself, if its directory is known.
pub(super) fn in_directory(dir: Option<&Path>) -> Vec<Finding> {
    dir.map_or_else(Vec::new, consortium_node::problems_in_directory)
}

/// Returns the lines about the problems of the member in `row`.
///
/// All members see the same failed partners, so only the one that represents the ledger shows its
/// whole list. The others show their notes and warnings.
pub(super) fn lines(report: &Report, row: &Row) -> Vec<String> {
    let part = &row.part;
    let mut lines = Vec::from_iter(part.note.clone());

    let representative = report.health.as_ref().map(|health| health.member);
    let shows_all = !row.reachable || row.id == representative;
    if !shows_all || part.findings.is_empty() {
        lines.extend(part.warnings.iter().cloned());
        return lines;
    }

    for finding in &part.findings {
        let note = part.note.as_deref().unwrap_or_default();
        let is_the_note = note.starts_with(&finding.summary);
        let is_the_reason =
            report.reason.is_some() && finding.failed_check.as_deref() == Some("view");
        if !is_the_note && !is_the_reason {
            lines.push(finding.to_string());
        }
    }
    lines
}
