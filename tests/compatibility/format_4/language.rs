//! Pins what revision 2 of the language of rules does with every kind of operand, and its limits.
//!
//! The fingerprint was recorded when the format was frozen.

use consortium_rules::Revision::Second;
use consortium_rules::{Example, RuleSet};

use crate::operands::{check, fingerprint};

const FORMS: &str = r"A.exists_one(x,x==B) A.filter(x,B) A.map(x,B) A.map(x,x==B,x) A.sum()
    [A,B].sum() A.distinct() [A,B].distinct() A.split(B) A.substring(B) '2027'.substring(A,B)
    A.matches(r'^\d{1,4}(?:-\w+)*$') A.matches(r'[^0-2]\S|\s?.\.') timestamp(A) duration(A)
    A.getFullYear() A.getMonth() A.getDate() A.getDayOfWeek() A.getHours() string(A+B)
    string(A-B) onForget(A)";
const VALUES: &str = "1e37 '2027-01-31' timestamp(1800000000) duration('-90m') changes";

#[test]
fn every_operator_has_the_same_result_and_cost_for_every_type() {
    let [forms, values] = [FORMS, VALUES].map(|all| Vec::from_iter(all.split_whitespace()));
    assert_eq!(
        fingerprint(Second, &forms, &values),
        "2d437770eac4e0a3fd90a03ced372314"
    );
}

#[test]
fn a_pattern_has_its_limits() {
    type Pattern = fn(usize) -> String;
    let limits: [(&str, usize, Pattern); 3] = [
        ("count", 1000, |n| format!("a{{{n}}}")),
        ("instructions", 2048, |n| {
            format!("a{{1000}}b{{1000}}c{{{}}}", n - 2000)
        }),
        ("groups", 32, |n| {
            format!("{}a{}", "(".repeat(n), ")".repeat(n))
        }),
    ];
    let result = |pattern: String| check(Second, &format!("!''.matches('{pattern}')"), "1").0;
    for (limit, most, pattern) in limits {
        assert_eq!(result(pattern(most)), "", "{limit}");
        assert_eq!(result(pattern(most + 1)), "does not compile", "{limit}");
    }
}

#[test]
fn each_checked_key_and_each_stored_byte_adds_steps() {
    let mut example = Example::default();
    (example.old, example.new) = (Some("1".repeat(10)), Some("1".into()));
    example.state.insert("k".into(), "1".repeat(7));
    let mut set = RuleSet::new(Second);
    let reads_twice = "get('k') == get('k')";
    set.add("r", reads_twice).expect("a valid rule");
    let limit = set.try_example(&example).steps.limit();
    assert_eq!(limit, (10_000 + 4) + 50_000 + 4 * (10 + 7));
}
