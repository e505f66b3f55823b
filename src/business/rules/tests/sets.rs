//! Checking writes against a set of rules, and the stored form of the set.

use super::*;

const DUE: &str = r#"{"order":"17","status":"due","cents":500}"#;
const PAID: &str = r#"{"order":"17","status":"paid","cents":500}"#;

#[test]
fn a_write_is_rejected_with_the_message_of_the_first_rule_that_is_not_true() {
    let rules = compile(&INVOICES);
    let [first, second, third] = INVOICES.map(|(message, _)| format!("rule \"{message}\""));
    let (unordered, cheaper) = (DUE.replace("17", "18"), DUE.replace("500", "5"));
    let cases = [
        (None, Some(DUE), "maker", "accepted".to_owned()),
        (
            Some(DUE),
            Some(PAID),
            "bank/payments",
            "accepted".to_owned(),
        ),
        (
            None,
            Some(&*unordered),
            "maker",
            format!("{first} is not met"),
        ),
        (
            Some(DUE),
            Some(PAID),
            "maker",
            format!("{second} is not met"),
        ),
        (
            Some(DUE),
            Some(&*cheaper),
            "maker",
            format!("{third} is not met"),
        ),
        (
            Some(DUE),
            None,
            "bank",
            format!("{second} failed: selecting a field cannot be applied to null"),
        ),
    ];
    for (old, new, signer, expected) in cases {
        assert_eq!(check(&rules, &write(old, new, signer)), expected);
    }
    let trial = rules.try_example(&write(Some(PAID), Some(&cheaper), "bank"));
    assert_eq!(
        trial.results,
        [Ok(()), Err(Reason::False), Err(Reason::False)]
    );
}

#[test]
fn the_new_value_must_be_json_if_a_rule_mentions_a_value() {
    let text = write(None, Some("price 120"), "bank");
    assert_eq!(
        check(&compile(&[("a", "signed('bank')")]), &text),
        "accepted"
    );
    assert_eq!(
        check(&compile(&[("a", "old == null")]), &text),
        "rule \"a\" failed: the new value is not valid JSON (at byte 0)"
    );
    assert_eq!(
        check(&compile(&[("a", "key")]), &text),
        "rule \"a\" failed: the test for true cannot be applied to a string"
    );
}

#[test]
fn a_hidden_value_can_only_be_compared_with_null() {
    let mut example = write(Some(DUE), Some(DUE), "bank");
    example.is_hidden = true;
    assert_eq!(
        evaluate("[new != null, null == old]", &example),
        "[true, false]"
    );
    for source in [
        "new == old",
        "new != 1",
        "has(new.status)",
        "size(get(key))",
        "[new] == [old]",
    ] {
        assert_eq!(
            evaluate(source, &example),
            format!("error: {}", Reason::Hidden),
            "{source}"
        );
    }
}

/// A ledger with a binary key and a binary value, which refuses to read other keys.
struct Binary;

impl Context for Binary {
    fn key(&self) -> &[u8] {
        b"\xff"
    }

    fn old_value(&self) -> Stored<'_> {
        Stored::Plain(b"\"\xff\"")
    }

    fn new_value(&self) -> Stored<'_> {
        Stored::Absent
    }

    fn now(&self) -> i64 {
        0
    }

    fn height(&self) -> i64 {
        0
    }

    fn signed(&self, _: &str) -> bool {
        false
    }

    fn get(&mut self, _: &[u8]) -> Result<Stored<'_>, Stopped> {
        Err(Stopped)
    }

    fn after(&mut self, _: &[u8]) -> Result<Stored<'_>, Stopped> {
        Err(Stopped)
    }
}

#[test]
fn binary_data_and_a_refused_read_reject_the_write() {
    for (source, expected) in [
        ("key != ''", "the key is not valid UTF-8"),
        ("old != null", "the old value is not valid JSON (at byte 1)"),
        (
            "get('a') == null || true",
            "the ledger refused to read another key",
        ),
    ] {
        let (steps, scratch) = (&mut Steps::for_operation(0), &mut Scratch::default());
        let checked = compile(&[("a", source)]).check(&mut Binary, steps, scratch);
        assert_eq!(checked.unwrap_err().reason.to_string(), expected);
    }
}

#[test]
fn a_short_write_can_replace_the_most_expensive_old_values() {
    let fields = Vec::from_iter((0..13_000).map(|field| format!("\"{field}\":0"))).join(",");
    for old in [
        format!("[{}0]", "0,".repeat(65_000)),
        format!("{{{fields}}}"),
    ] {
        let example = write(Some(&old), None, "bank");
        assert_eq!(
            check(&compile(&[("a", "size(old) > 0")]), &example),
            "accepted"
        );
    }
}

#[test]
fn an_accepted_write_allocates_nothing() {
    let (rules, scratch) = (compile(&INVOICES), &mut Scratch::default());
    for mut example in [
        write(None, Some(DUE), "maker"),
        write(Some(DUE), Some(PAID), "bank"),
    ] {
        let mut run = || {
            rules
                .check(&mut example, &mut Steps::for_operation(0), scratch)
                .unwrap()
        };
        run();
        assert_eq!(allocation_counter::measure(run).count_total, 0);
    }
}

#[test]
fn a_set_has_exactly_one_stored_form() {
    let stored = b"\x01\x02\x01a\x04\x00true\x02bc\x05\x00false";
    let rules = compile(&[("a", " true\n"), ("bc", "false")]);
    assert_eq!(rules.to_bytes(), stored);
    assert_eq!(RuleSet::from_bytes(stored, Revision::First), Some(rules));
    let invalid: [&[u8]; 6] = [
        b"\x02\x00",
        b"\x01\x00\x00",
        b"\x01\x01\x01a\x05\x00true ",
        b"\x01\x01\x01a\x04\x00tru",
        b"\x01\x01\x01\n\x04\x00true",
        b"\x01\x02\x01a\x04\x00true\x01a\x04\x00true",
    ];
    for bytes in invalid {
        assert_eq!(
            RuleSet::from_bytes(bytes, Revision::First),
            None,
            "{bytes:?}"
        );
    }
}

#[test]
fn a_set_is_bounded_and_a_failed_addition_leaves_it_unchanged() {
    let mut rules = RuleSet::default();
    let text = |length| format!("'{}'", "a".repeat(length));
    assert!(rules.add("a", &text(RULES_BYTES_MAX - 7)).is_err());
    assert!(rules.add("a", "'text' +").is_err());
    assert_eq!(rules, RuleSet::default());
    assert_eq!(
        compile(&[("a", &text(RULES_BYTES_MAX - 8))])
            .to_bytes()
            .len(),
        RULES_BYTES_MAX
    );
    let added = (0..40).filter(|index| rules.add(&index.to_string(), "true").is_ok());
    assert_eq!(added.count(), RULES_MAX);
}

#[test]
fn changing_or_removing_a_rule_counts_as_weakening() {
    let earlier = compile(&[("a", "true"), ("b", "now > 1")]);
    assert!(compile(&[("c", "false"), ("b", "now > 1"), ("a", "true")]).includes(&earlier));
    assert!(!compile(&[("a", "true"), ("b", "now > 2")]).includes(&earlier));
    assert!(!compile(&[("a", "true")]).includes(&earlier));
}

#[test]
fn the_keys_that_a_rule_reads_are_known_in_advance() {
    let cases: [(&str, &[&str]); 7] = [
        ("signed('orders/')", &[]),
        (
            "get('orders/' + new.order + '/x') == after('orders/' + key)",
            &["orders/*", "orders/in/*"],
        ),
        ("get('a' + ('b' + 'c'))", &["abc"]),
        ("get(key + '/lines')", &["in/*"]),
        ("get(now > 1 ? 'a' : 'b/' + key)", &["a", "b/in/*"]),
        ("get(get('a').next)", &["*", "a"]),
        ("new.all(key, get(key) != null)", &["*"]),
    ];
    for (source, expected) in cases {
        let reads = compile(&[("a", source)])
            .reads(b"in/")
            .into_iter()
            .map(|read| {
                String::from_utf8(read.prefix).unwrap() + if read.is_exact { "" } else { "*" }
            });
        assert_eq!(Vec::from_iter(reads), expected, "{source}");
    }
}

#[test]
fn comparing_a_value_with_null_does_not_use_its_contents() {
    for (source, of_own, of_other) in [
        (
            "old == null && null != new && get('a') != null",
            false,
            false,
        ),
        ("new.cents == null || after('a') == null", true, false),
        ("old == new || get('a').cents != null", true, true),
        ("get(new.order) != null", true, false),
        ("signed('bank') && get('a') == 1", false, true),
    ] {
        let set = compile(&[("a", source)]);
        assert_eq!(set.rules()[0].uses_contents(), of_own, "{source}");
        assert_eq!(set.reads(b"in/")[0].uses_contents, of_other, "{source}");
    }
}

#[test]
fn many_keys_cannot_raise_the_budget_without_bound() {
    let mut steps = crate::Steps::for_operation(100);
    (0..4096).for_each(|_| steps.allow_write(4096));
    assert_eq!(steps.limit(), crate::OPERATION_STEPS_MAX + 100);
}
