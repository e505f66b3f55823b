//! Runs the test cases of a space.

use consortium_application::records::{Mode, Who};
use consortium_rules::{Case, Example, Rule, names_signer};

use super::{Finding, Report};
use crate::book::Edition;
use crate::book::Rulebook;
use crate::private::Group;
use crate::space::Space;

pub(super) fn run(book: &Rulebook, space: &Space, report: &mut Report) {
    for test in &space.cases {
        let mut case = test.case.clone();
        case.example.state = book.case_state.clone();
        case.example.state.extend(test.case.example.state.clone());

        match outcome(&mut case, space, book.edition) {
            Ok(()) => report.passed += 1,
            Err(reason) => {
                let message = format!("case \"{}\": {reason}", case.name);
                let failure = Finding::new(space, test.line, &message);
                report.failures.push(failure);
            }
        }
    }

    for ((message, _), line) in space.written_rules.iter().zip(&space.rule_lines) {
        let mut cases = space.cases.iter();
        if !cases.any(|test| test.case.rejected.as_ref() == Some(message)) {
            let message = format!("no case is rejected by the rule \"{message}\"");
            report.uncovered.push(Finding::new(space, *line, &message));
        }
    }
}

fn outcome(case: &mut Case, space: &Space, edition: Edition) -> Result<(), String> {
    let Some(expected) = &case.rejected else {
        case.run(&space.whole_rules)?;
        return match refusal(&case.example, space, edition) {
            Some(why) => Err(format!("expected the write to be accepted, but {why}")),
            None => Ok(()),
        };
    };

    // An author need not know whether a generated rule is false or fails for a wrong value.
    let is_expected = |rule: &Rule| rule.message() == expected;
    let generated = &space.whole_rules.rules()[..space.generated_count()];
    let result = case.run(&space.whole_rules);
    if result.is_err() && generated.iter().any(is_expected) {
        case.is_error = !case.is_error;
        return case.run(&space.whole_rules).or(result);
    }
    result
}

/// Returns why the ledger would refuse the write before it comes to the rules. A case that names no
/// signers leaves open who writes.
fn refusal(write: &Example, space: &Space, edition: Edition) -> Option<&'static str> {
    if write.forgetting.is_some() {
        return None;
    }

    let has_signed = |writer: &Who| {
        let name = writer.to_string();
        *writer == Who::Everybody || write.signers.iter().any(|who| names_signer(&name, who))
    };
    if !write.signers.is_empty() && !space.settings.writers.iter().any(has_signed) {
        return Some("none of its signers is a writer of the space");
    }

    if edition >= Edition::Second
        && !write.signers.is_empty()
        && let (None, Some(new)) = (&write.old, &write.new)
        && !space
            .groups
            .iter()
            .all(|group| group.may_begin(new, &write.signers))
    {
        return Some("only a reader of a private field can give it its first value");
    }

    let old = write.old.as_deref()?;
    let lacks_reader = |group: &Group| !group.may_change(old, write.new.as_deref(), &write.signers);
    if !write.signers.is_empty() && space.groups.iter().any(lacks_reader) {
        return Some("only a reader of a private field can change it or its readers");
    }

    let grows = write.new.as_ref().is_some_and(|new| new.starts_with(old));
    match space.settings.mode {
        Mode::Once => Some("an entry of this space can be written only once"),
        Mode::Grow if !grows => Some("the space is append-only"),
        Mode::Grow | Mode::Change => None,
    }
}
