//! Pins what revision 3 of the language of rules does with every kind of operand, and its limits.
//!
//! The fingerprint was recorded when the format was frozen.

use consortium_rules::Revision::Third;

use crate::operands::{check, fingerprint};

/// The names of the zones have no `A` or `B`, because those stand for the operands.
const FORMS: &str = "round(A,B) string(round(A/B,2)) addDays(A,B) string(written(A))
    date(A,'UTC0') date(A,'<+13>-13<+14>,M9.5.0/3,M4.1.0/4')";
const VALUES: &str = "18 1e37 '2027-01-31' timestamp(1800009000)";

#[test]
fn every_operator_has_the_same_result_and_cost_for_every_type() {
    let [forms, values] = [FORMS, VALUES].map(|all| Vec::from_iter(all.split_whitespace()));
    assert_eq!(
        fingerprint(Third, &forms, &values),
        "efc7818f481c7438ed7334d34306f463"
    );
}

#[test]
fn a_time_zone_has_its_limits() {
    let result = |zone: String| check(Third, &format!("date(0, '{zone}') != ''"), "1").0;
    for (zone, valid, invalid) in [
        ("#0", "UTC", "UT"),
        ("UTC#", "167", "168"),
        ("UTC0:#", "59", "60"),
        ("GMT0BST,M#.1.0,M1.1.0", "12", "13"),
        ("GMT0BST,M3.#.0,M1.1.0", "5", "6"),
        ("GMT0BST,M3.1.#,M1.1.0", "6", "7"),
    ] {
        assert_eq!(result(zone.replace('#', valid)), "", "{zone}");
        assert_eq!(
            result(zone.replace('#', invalid)),
            "does not compile",
            "{zone}"
        );
    }
}
