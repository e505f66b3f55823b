//! Finds the actions that are never offered, never get their deadline, or show a private value.

use consortium_rules::outline;

use super::private_keys::has_private_step;
use super::shapes::{Analysis, Write};
use super::types::simplify;
use super::{Finding, Report};
use crate::action::Action;
use crate::error::suggestion;
use crate::private::PrivateRule;
use crate::rulebook::Rulebook;
use crate::space::Space;

const PRIVATE_BRANCH: &str = "reads another record or a total only for some private values, which \
    shows them to the member that the desk asks. Use that record at the start of when, or copy its \
    field into a computed one";

pub(super) fn check(rulebook: &Rulebook, space: &Space, report: &mut Report) {
    for action in &space.actions {
        if let Some(problem) = problem(rulebook, space, action) {
            let message = format!("the action {} {problem}", action.name);
            report
                .problems
                .push(Finding::new(space, action.line, &message));
        }
    }
}

fn problem(rulebook: &Rulebook, space: &Space, action: &Action) -> Option<String> {
    for party in &action.by {
        let name = &party.source;
        if party.formula.is_none() && !rulebook.members.contains(name) {
            let fields = space.fields.iter().map(|field| &field.name);
            let advice = suggestion(name, fields.chain(&rulebook.members).map(String::as_str));
            return Some(format!(
                "is for '{name}', which is no field or company: {advice}"
            ));
        }
    }

    let expressions = action.by.iter().chain(&action.when).chain(&action.due);
    let formulas = expressions.filter_map(|expression| expression.formula.as_ref());
    let steps = formulas.flat_map(|formula| outline(&formula.compiled, &space.prefix));
    if has_private_step(rulebook, space, steps.collect()) {
        return Some(PRIVATE_BRANCH.into());
    }

    let mut conditions = Vec::new();
    if let Some(when) = &action.when {
        conditions.push((when.formula.clone()?, "is never open"));
    }
    if let Some(due) = &action.due {
        let value = due.formula.as_ref()?.expression.strip_prefix("string")?;
        let is_time = PrivateRule::of_formula(space, "due", &format!("timestamp{value} != null"));
        conditions.push((is_time.ok()?, "never has a deadline"));
    }

    for (condition, problem) in conditions {
        let plain = outline(&condition.compiled, &space.prefix).pop()?;
        let simplified = simplify(space, &condition.compiled.rules()[0])?;
        let term = simplified.term.as_ref().unwrap_or(&plain);
        if Analysis::can_be_true(rulebook, space, term, Write::Change) {
            continue;
        }

        let doubts = Analysis::notes(rulebook, space, &plain).doubts;
        return Some(match simplified.doubts.first().or(doubts.first()) {
            Some(doubt) => format!("{problem}. It {doubt}"),
            None => problem.into(),
        });
    }
    None
}
