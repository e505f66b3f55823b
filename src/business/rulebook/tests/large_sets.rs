//! Tests the limits of the large rule sets that only a rulebook can give a space.

use consortium_rules::{LARGE_RULES_BYTES_MAX, LARGE_RULES_MAX, Revision, RuleSet};

#[test]
fn only_a_large_set_exceeds_the_ordinary_limits() {
    let mut many = RuleSet::large(Revision::Second);
    let mut ordinary = RuleSet::new(Revision::Second);
    for number in 0..LARGE_RULES_MAX {
        many.add(&number.to_string(), "true").unwrap();
        let is_added = ordinary.add(&number.to_string(), "true").is_ok();
        assert_eq!(is_added, number < 32);
        assert_eq!(many == ordinary, is_added);
    }
    assert!(many.add("one more", "true").is_err());

    let mut long = RuleSet::large(Revision::Second);
    let comment = "x".repeat(LARGE_RULES_BYTES_MAX - 12);
    assert!(long.add("ab", &format!("true//{comment}")).is_err());
    long.add("a", &format!("true//{comment}")).unwrap();
    assert_eq!(long.to_bytes().len(), LARGE_RULES_BYTES_MAX);

    for set in [many, long] {
        let bytes = set.to_bytes();
        assert_eq!(RuleSet::from_bytes(&bytes, Revision::Second), None);
        let large = RuleSet::from_large_bytes(&bytes, Revision::Second);
        assert_eq!(large, Some(set));
        assert_eq!(RuleSet::from_any_bytes(&bytes), large);
    }
}
