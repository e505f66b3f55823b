//! Tests of the language. Results are certified, so an expectation here must never be changed.

use super::*;

#[cfg(feature = "files")]
mod files;
mod json;
mod language;
#[cfg(feature = "files")]
mod manual;
mod properties;
mod second;
mod sets;
mod third;

const INVOICES: [(&str, &str); 3] = [
    (
        "a new invoice is due and names an order",
        r#"old != null || (new.status == "due" && get("orders/" + new.order) != null)"#,
    ),
    (
        "only the bank marks an invoice paid",
        r#"old == null || new.status == old.status
            || (old.status == "due" && new.status == "paid" && signed("bank"))"#,
    ),
    (
        "the amount never changes",
        "old == null || new.cents == old.cents",
    ),
];

fn compile(rules: &[(&str, &str)]) -> RuleSet {
    let mut set = RuleSet::default();
    for (message, expression) in rules {
        set.add(message, expression).unwrap();
    }
    set
}

/// Returns the two sides of each line of the form `INPUT => EXPECTED`.
fn table(lines: &str) -> impl Iterator<Item = (&str, &str)> {
    lines
        .trim()
        .lines()
        .map(|line| line.trim().split_once(" => ").unwrap())
}

fn second(expression: &str) -> RuleSet {
    let mut set = RuleSet::new(Revision::Second);
    set.add("a", expression).unwrap();
    set
}

fn write(old: Option<&str>, new: Option<&str>, signer: &str) -> Example {
    Example {
        key: "invoices/1".to_owned(),
        old: old.map(str::to_owned),
        new: new.map(str::to_owned),
        signers: vec![signer.to_owned()],
        now: 1_700_000_000,
        height: 7,
        state: [("orders/17".to_owned(), r#"{"cents":500}"#.to_owned())].into(),
        ..Example::default()
    }
}

/// Returns the value of `source` as a literal, or the reason why it has none.
fn evaluate(source: &str, example: &Example) -> String {
    evaluate_in(Revision::First, source, example)
}

fn evaluate_in(revision: Revision, source: &str, example: &Example) -> String {
    let expression =
        Expression::compile(source, revision).unwrap_or_else(|error| panic!("{source}: {error}"));
    let value = expression.evaluate(&mut example.clone(), &mut example.steps());
    value.unwrap_or_else(|reason| format!("error: {reason}"))
}

/// Returns `accepted`, or the text of the rejection.
fn check(rules: &RuleSet, example: &Example) -> String {
    let checked = rules.check(
        &mut example.clone(),
        &mut example.steps(),
        &mut Scratch::default(),
    );
    checked.map_or_else(
        |rejection| rejection.to_string(),
        |()| "accepted".to_owned(),
    )
}
