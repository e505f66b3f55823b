//! The text of the `upgrade` commands.

use consortium_procedures::upgrade::{Entry, Report};

use crate::shell::output::{or_dash, pairs, table};

/// Explains why no switch can be submitted.
pub(super) fn why_not(report: &Report) -> String {
    let Some(next) = report.next else {
        return format!(
            "the ledger uses {}, and no member supports anything newer",
            report.rules
        );
    };

    let needed = match report.rules.format() {
        ..=2 => "every member",
        3.. => "n − f members",
    };
    let missing: Vec<&str> = report
        .missing()
        .map(|member| member.name.as_str())
        .collect();
    let missing = missing.join(", ");
    format!("the upgrade to {next} needs the consent of {needed}. Missing: {missing}")
}

/// Returns the notes that follow the report.
pub(super) fn advice(report: &Report) -> Vec<String> {
    let mut notes = Vec::new();
    if report.next.is_none() {
        return notes;
    }

    if !report.fits() {
        notes.push(format!(
            "warning: only {} consents fit in one transaction on this ledger. If the upgrade \
             needs more, it is not possible",
            report.consents_max
        ));
    }
    if report.missing().any(Entry::is_departing) {
        notes.push(
            "note: a member that is leaving or was removed counts until the view ends. \
             `consortium key rotate --dir MEMBER_DIR` ends it"
                .into(),
        );
    }

    notes.push(if report.is_about_to_switch() {
        "note: all members have consented, so the ledger is about to switch".into()
    } else if report.enough {
        "next: wait for the missing members, or switch without them with `consortium upgrade \
         now --dir MEMBER_DIR`. A member that lacks the new format or revision then pauses"
            .into()
    } else {
        "next: each missing operator installs the release, restarts the member, and runs \
         `consortium upgrade consent --dir MEMBER_DIR`"
            .into()
    });
    notes
}

pub(super) fn describe(report: &Report) -> String {
    let head = pairs(&[
        ("rules", report.rules.to_string()),
        ("since", report.since.to_string()),
        ("next", or_dash(report.next)),
    ]);

    let rows = report.members.iter().map(|member| {
        let consent = match (report.next, member.consents) {
            (None, _) => "-",
            (Some(_), true) => "given",
            (Some(_), false) => "missing",
        };
        vec![
            member.name.clone(),
            member.status.clone(),
            or_dash(member.supported),
            consent.into(),
        ]
    });
    let heads = ["member", "status", "supports", "consent"];
    format!("{head}\n\n{}", table(&heads, &rows.collect::<Vec<_>>()))
}
