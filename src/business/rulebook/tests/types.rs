//! Tests the rules that fields and key templates compile to.

use std::collections::BTreeMap;

use consortium_rules::{Example, Scratch};

use super::{EVERYTHING, PACKS, parse, with_space};
use crate::Space;

fn space(rest: &str) -> Space {
    parse(&with_space(rest)).spaces()[0].clone()
}

fn write(key: &str, old: Option<&str>, new: Option<&str>) -> Example {
    let mut example = Example::default();
    example.key = key.into();
    example.old = old.map(str::to_owned);
    example.new = new.map(str::to_owned);
    example
}

/// Returns the steps of an accepted write, or the text of the rejection.
fn outcome(space: &Space, mut write: Example) -> Result<u64, String> {
    let mut steps = write.steps();
    let scratch = &mut Scratch::default();
    let checked = space.rule_set.check(&mut write, &mut steps, scratch);
    checked.map_err(|rejection| rejection.to_string())?;
    Ok(steps.used())
}

/// Never change the expected rules. Approvers with different releases must compute the same bytes.
#[test]
fn the_compiled_rules_are_frozen() {
    let rulebook = parse(EVERYTHING);
    let listed = |space: &Space| format!("[{}]\n{}", space.name, space.rule_set.to_file());
    let compiled = String::from_iter(rulebook.spaces().iter().map(listed));
    let expected = include_str!("everything.rules");
    for (line, expected) in compiled.lines().zip(expected.lines()) {
        assert_eq!(line, expected);
    }
    assert_eq!(compiled, expected);

    let odd = space(
        "prefix = 'a\"\\'\nkey = '{a}'\nfields.a.one_of = ['\"', 'é']\n\
         fields.b = { type = 'decimal', places = 1 }",
    );
    let rules = odd.rule_set.rules();
    let messages = Vec::from_iter(rules.iter().map(|rule| rule.message()));
    let expected = [
        "a must be one of the values in the rulebook",
        "b must be a number with at most 1 decimal place",
        "a record has no other fields than a, b",
        "the key must follow its template",
    ];
    assert_eq!(messages, expected);
    assert!(rules[0].expression().ends_with(r#"new.a in ["\"", "é"]"#));
    assert!(rules[3].expression().ends_with(r#"key == "a\"\\" + new.a"#));
}

#[test]
fn each_type_accepts_its_values_and_a_rejection_names_the_field() {
    let hash = "a".repeat(64);
    let file = format!(r#""name":"a","size":3,"sha256":"{hash}""#);
    let id = format!(r#""id":"{}""#, &hash[..32]);
    let documents = format!(r#"{{{file}}} {{{file},{id},"secret":"{hash}","x":1}}"#);
    let other_objects = format!(
        r#"{{{file},{id}}} {{{}}} {{{}}}"#,
        file.replace('3', "-1"),
        file.replace("aa\"", "aA\"")
    );

    for (kind, accepted, rejected) in [
        ("'text'", r#""" "é\n""#, r#"1 true "\u0000" ["a"]"#),
        (
            "'integer'",
            "0 -9223372036854775808 5.0 5e2",
            r#"1.5 "1" 9223372036854775808 true"#,
        ),
        ("'decimal'", "1 -0.000001 1e37", r#""1" 1e38 1e-39 [1]"#),
        (
            "{ type = 'decimal', places = 2 }",
            "1 12.50 12.500 -92233720368547758.08",
            r#""1" 12.501 92233720368547758.08"#,
        ),
        ("'boolean'", "true false", r#"1 "true""#),
        (
            "'date'",
            r#""2028-02-29" "0001-01-01""#,
            r#"20270131 "2027-02-29" "2027-01-31T00:00:00Z" "31.01.2027""#,
        ),
        (
            "'time'",
            r#""2027-01-31T23:59:59Z" "2027-01-31T23:00:00.5-15:59""#,
            r#"0 "2027-01-31" "2027-01-31T12:00:00" "2027-01-31T12:00:00+16:00""#,
        ),
        ("{ one_of = ['a', '1'] }", r#""a" "1""#, r#"1 "A""#),
        ("'member'", r#""alice""#, r#""bob" "alice/erp""#),
        ("'document'", &documents, &other_objects),
        (
            "{ lines = { n = 'integer' } }",
            r#"[] [{"n":1},{"n":2}]"#,
            r#""" [1] [{}] [{"n":"1"}] [{"n":1,"m":1}]"#,
        ),
    ] {
        let space = space(&format!("fields.x = {kind}"));
        let check = |json: &str| {
            let value = format!(r#"{{"x":{json}}}"#);
            let stored = outcome(&space, write("s/1", None, Some(&value)));
            let checked = space.check_value(b"s/1", value.as_bytes());
            assert_eq!(stored.is_ok(), checked.is_ok(), "{kind}: {json}");
            checked.map_err(|mismatch| mismatch.field)
        };

        for json in accepted.split(' ') {
            assert_eq!(check(json), Ok(()), "{kind}: {json}");
        }
        for json in rejected.split(' ').chain(["null", "{}"]) {
            assert_eq!(check(json), Err(Some("x".into())), "{kind}: {json}");
        }

        let missing = outcome(&space, write("s/1", None, Some("{}"))).unwrap_err();
        assert!(missing.starts_with("rule \"x must be"), "{missing}");
        assert!(missing.ends_with("is not met"), "{missing}");
    }
}

#[test]
fn a_value_is_an_object_with_no_other_fields_even_if_members_cannot_see_it() {
    let fields = "fields = { a = 'text', b = { type = 'integer', optional = true } }";
    for hidden in ["", "forgettable = true", "readers = []"] {
        let space = space(&format!("{fields}\n{hidden}"));
        assert_eq!(space.rule_set.rules().is_empty(), !hidden.is_empty());

        for (value, expected) in [
            (r#"{"a":""}"#, ""),
            (r#"{"a":"","b":null}"#, ""),
            (r#"{"a":"","b":1}"#, ""),
            (
                r#"{"a":"","c":1}"#,
                "a record has no other fields than a, b",
            ),
            (r#"{"a":"","b":""}"#, "b must be a whole number"),
            (r#"["a"]"#, "the value must be a JSON object"),
            ("plain", "the new value is not"),
        ] {
            let checked = space.check_value(b"s/1", value.as_bytes());
            let message = checked.err().map(|error| error.to_string());
            assert_eq!(message.is_none(), expected.is_empty(), "{value}");
            assert!(message.unwrap_or_default().starts_with(expected), "{value}");
        }
    }
}

#[test]
fn a_fixed_field_is_set_once_and_its_record_cannot_be_deleted() {
    let field = "fields.a = { type = 'integer', optional = true, fixed = true }";
    let fixed = space(field);
    let one = Some(r#"{"a":1}"#);
    for (old, new, rejection) in [
        (None, one, ""),
        (Some("{}"), one, ""),
        (Some(r#"{"a":null}"#), one, ""),
        (one, Some(r#"{"a":1.0}"#), ""),
        (one, Some(r#"{"a":2}"#), "a cannot change"),
        (one, Some(r#"{"a":null}"#), "a cannot change"),
        (one, Some("{}"), "a cannot change"),
        (one, None, "a record cannot be deleted"),
    ] {
        let expected = (!rejection.is_empty()).then(|| format!("rule \"{rejection}\" is not met"));
        assert_eq!(outcome(&fixed, write("s/1", old, new)).err(), expected);
    }

    let in_key = "fields.a = 'integer'\nkey = '{a}'";
    for deletable in [&format!("{field}\ndeletable = true"), in_key] {
        assert!(outcome(&space(deletable), write("s/1", one, None)).is_ok());
    }
}

#[test]
fn two_records_never_share_a_key() {
    let texts = ["", "a", "/", "-", "a/", "/a", "-a", "a-", "a/-a", "-/"];
    let target = "[spaces.t]\nowner = 'a'\nkey = '{x}/{y}'\nfields = { x = 'text', y = 'text' }";
    for (template, middle) in [
        ("{a}/{b}/{c}", "'text'"),
        ("{a}-/{b}--{c}-", "'text'"),
        ("{a}/{b}/{c}", "{ refers_to = 't' }"),
        ("{a}/-{b}/-{c}", "{ refers_to = 't' }"),
    ] {
        let fields = format!("fields = {{ a = 'text', b = {middle}, c = 'text' }}");
        let space = space(&format!("key = '{template}'\n{fields}\n{target}"));

        let mut accepted = BTreeMap::new();
        for number in 0..1000 {
            let [a, b, c] = [100, 10, 1].map(|unit| texts[number / unit % 10]);
            let record = BTreeMap::from([("a", a), ("b", b), ("c", c)]);
            let template = space.key.as_ref().unwrap();
            let key = template.build(|field| Some(record[field].into())).unwrap();
            let value = serde_json::to_string(&record).unwrap();
            if space.check_value(&key, value.as_bytes()).is_ok() {
                assert_eq!(accepted.insert(key, value), None, "{template}");
            }
        }

        // One field may still contain the separator.
        let free = if middle == "'text'" { "c" } else { "b" };
        let has_slash = |value: &String| value.contains(&format!(r#""{free}":"a/""#));
        assert!(accepted.values().any(has_slash), "{template}");
    }
}

#[test]
fn a_reference_is_looked_up_only_when_it_is_new_and_a_hand_over_is_cheap() {
    let rulebook = parse(PACKS);
    let packs = &rulebook.spaces()[1];
    let key = "packs/B2027-014/00012345";
    let pack = |holder: &str| {
        let identity = r#""batch":"B2027-014","serial":"00012345""#;
        format!(r#"{{{identity},"holder":"{holder}","state":"active"}}"#)
    };

    let mut creation = write(key, None, Some(&pack("maker")));
    let missing = "rule \"batch must exist in batches\" is not met";
    assert_eq!(outcome(packs, creation.clone()), Err(missing.into()));
    let batch = ("batches/B2027-014".into(), Some("{}".into()));
    creation.changes.extend([batch]);
    let creation_steps = outcome(packs, creation).unwrap();

    // The batch is not in the state, so a lookup would reject this write.
    let mut hand_over = write(key, Some(&pack("maker")), Some(&pack("wholesaler")));
    hand_over.signers = vec!["maker".into(), "wholesaler".into()];
    let steps = outcome(packs, hand_over).unwrap();
    println!("a new pack takes {creation_steps} steps, and a hand-over {steps}");
    assert!(steps <= 200, "{steps}");
}
