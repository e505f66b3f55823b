//! Pins what the language of rules does with every kind of operand.
//!
//! The stored ledger shows each construct and each error once. A result also depends on which error
//! comes first and on the steps that were taken, so this test applies every operator and function
//! to values of all types. Its fingerprint was recorded when the format was frozen.

use consortium::crypto::{Domain, Hasher};
use consortium_rules::{Example, RuleSet, Scratch};

const OPERATORS: &str = "+ - * / % == != < <= > >= in && ||";
const FORMS: &str = "!A -A A.a A[B] A?B:true has(A.a) size(A) A.startsWith(B) A.endsWith(B) \
                     A.contains(B) A.all(x,B) A.exists(x,x==B) int(A) string(A) decimal(A,B) \
                     dyn(A) signed(A) get(A) after(A) {A:B}";
const VALUES: &str = "null true 0 -9223372036854775808 '2' [0,'2'] {'a':true} new.fraction old";

/// Returns the rejection of a write under one rule, and the steps that the check took.
fn check(expression: &str, new: &str) -> (String, u64) {
    let mut example = Example::default();
    (example.old, example.new) = (Some("not JSON".into()), Some(new.into()));
    let (mut set, mut steps) = (RuleSet::default(), example.steps());
    if set.add("r", expression).is_err() {
        return ("does not compile".into(), 0);
    }
    let checked = set.check(&mut example, &mut steps, &mut Scratch::default());
    let rejection = checked.err().map(|rejection| rejection.to_string());
    (rejection.unwrap_or_default(), steps.used())
}

#[test]
fn every_operator_has_the_same_result_and_cost_for_every_type() {
    let operators = OPERATORS.split(' ').map(|it| format!("A {it} B"));
    let mut fingerprint = Hasher::new(Domain::State);
    for form in operators.chain(FORMS.split(' ').map(String::from)) {
        for a in VALUES.split(' ') {
            for b in VALUES.split(' ') {
                let expression = form.replace('A', &format!("({a})")).replace('B', b);
                // The error for a missing field quotes the value, if that can be a field's name.
                for rule in [format!("{{}}[{expression}]"), expression] {
                    let (rejection, steps) = check(&rule, r#"{"fraction": 1.5}"#);
                    fingerprint.update(format!("{rejection} {steps}\n").as_bytes());
                }
            }
        }
    }
    assert_eq!(
        fingerprint.finish().to_string()[..32],
        *"2880dc1192283f4271524496ee167070"
    );
}

#[test]
fn a_rule_has_8_mib_of_memory_and_reports_which_value_is_not_json() {
    let failed = |reason| format!("rule \"r\" failed: {reason}");
    let not_json = failed("the old value is not valid JSON (at byte 0)");
    assert_eq!(check("old.a", "1").0, not_json);

    // The value is in memory once, and each sum adds two copies of its 100,000 bytes.
    let long = format!("\"{}\"", "x".repeat(100_000));
    let sums = |count| check(&vec!["new + new != ''"; count].join(" && "), &long).0;
    assert_eq!(sums(41), "");
    assert_eq!(sums(42), failed("the values need too much memory"));
}
