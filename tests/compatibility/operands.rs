//! Applies the operators and functions of the language of rules to every kind of operand.
//!
//! A stored ledger shows each construct and each error once. A result also depends on which error
//! comes first and on the steps that were taken, so the tests fingerprint all combinations.

use std::collections::BTreeMap;

use consortium::crypto::{Domain, Hasher};
use consortium_rules::{Example, Revision, RuleSet, Scratch};

/// The operators, the forms and the values of revision 1. `A` and `B` stand for the operands.
const OPERATORS: &str = "+ - * / % == != < <= > >= in && ||";
const FORMS: &str = "!A -A A.a A[B] A?B:true has(A.a) size(A) A.startsWith(B) A.endsWith(B) \
                     A.contains(B) A.all(x,B) A.exists(x,x==B) int(A) string(A) decimal(A,B) \
                     dyn(A) signed(A) get(A) after(A) {A:B}";
const VALUES: &str = "null true 0 -9223372036854775808 '2' [0,'2'] {'a':true} new.fraction old";

/// Returns the rejection of a write under one rule, and the steps that the check took.
pub(crate) fn check(revision: Revision, expression: &str, new: &str) -> (String, u64) {
    let mut example = Example::default();
    (example.old, example.new) = (Some("not JSON".into()), Some(new.into()));
    let (mut set, mut steps) = (RuleSet::new(revision), example.steps());
    if set.add("r", expression).is_err() {
        return ("does not compile".into(), 0);
    }
    let checked = set.check(&mut example, &mut steps, &mut Scratch::default());
    let rejection = checked.err().map(|rejection| rejection.to_string());
    (rejection.unwrap_or_default(), steps.used())
}

/// Hashes the result and the steps of every form with every pair of values. A later revision passes
/// the forms and values that it has added.
pub(crate) fn fingerprint(revision: Revision, forms: &[&str], values: &[&str]) -> String {
    let operators = OPERATORS.split(' ').map(|it| format!("A {it} B"));
    let forms = FORMS.split(' ').chain(forms.iter().copied());
    let values = Vec::from_iter(VALUES.split(' ').chain(values.iter().copied()));
    let mut fingerprint = Hasher::new(Domain::State);
    for form in operators.chain(forms.map(String::from)) {
        // A form with one operand gives the same rule for every `B`.
        let mut known = BTreeMap::new();
        for a in &values {
            for b in &values {
                let expression = form.replace('A', &format!("({a})")).replace('B', b);
                // The error for a missing field quotes the value, if that can be a field's name.
                for rule in [format!("{{}}[{expression}]"), expression] {
                    let checked = |rule: &String| check(revision, rule, r#"{"fraction": 1.5}"#);
                    let (rejection, steps) = known.entry(rule).or_insert_with_key(checked);
                    fingerprint.update(format!("{rejection} {steps}\n").as_bytes());
                }
            }
        }
    }
    fingerprint.finish().to_string()[..32].to_owned()
}
