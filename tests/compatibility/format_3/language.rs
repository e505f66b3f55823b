//! Pins what revision 1 of the language of rules does with every kind of operand.
//!
//! The fingerprint was recorded when the format was frozen.

use consortium_rules::Revision::First;

use crate::operands::{check, fingerprint};

#[test]
fn every_operator_has_the_same_result_and_cost_for_every_type() {
    assert_eq!(
        fingerprint(First, &[], &[]),
        "2880dc1192283f4271524496ee167070"
    );
}

#[test]
fn a_rule_has_8_mib_of_memory_and_reports_which_value_is_not_json() {
    let failed = |reason| format!("rule \"r\" failed: {reason}");
    let not_json = failed("the old value is not valid JSON (at byte 0)");
    assert_eq!(check(First, "old.a", "1").0, not_json);

    // The value is in memory once, and each sum adds two copies of its 100,000 bytes.
    let long = format!("\"{}\"", "x".repeat(100_000));
    let sums = |count| check(First, &vec!["new + new != ''"; count].join(" && "), &long).0;
    assert_eq!(sums(41), "");
    assert_eq!(sums(42), failed("the values need too much memory"));
}
