//! Tests of reading, compiling and checking rulebooks.

mod actions;
mod cells;
mod checks;
mod companies;
mod derived;
mod editions;
mod figures;
mod files;
mod finished;
mod large_sets;
mod pins;
mod private;
mod protections;
mod types;

use crate::{Report, Rulebook};

pub(crate) const PACKS: &str = include_str!("packs.toml");
pub(crate) const EVERYTHING: &str = include_str!("everything.toml");

#[track_caller]
pub(crate) fn parse(text: &str) -> Rulebook {
    Rulebook::parse(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Checks `text` in edition 2. The findings count their lines without the one that is added.
#[track_caller]
pub(crate) fn checked(text: &str) -> Report {
    let mut report = parse(&format!("edition = 2\n{text}")).check();
    let lists = [
        &mut report.problems,
        &mut report.warnings,
        &mut report.failures,
    ];
    for finding in lists.into_iter().flatten() {
        finding.line -= 1;
    }
    report
}

/// Returns a rulebook whose first space is `s`, owned by alice, with `rest` from line 3 on.
fn with_space(rest: &str) -> String {
    format!("[spaces.s]\nowner = 'alice'\n{rest}\n")
}

/// Checks that `text` is refused with a message that contains `part`.
#[track_caller]
fn assert_refused(text: &str, part: &str) {
    let error = Rulebook::parse(text).expect_err(text);
    assert!(error.message.contains(part), "{error}\n{text}");
}

/// Checks that `text` has no problem, and that its only case passes.
#[track_caller]
fn assert_passes(text: &str) -> Report {
    let report = parse(text).check();
    assert!(report.is_ok() && report.passed == 1, "{report:#?}");
    report
}
