//! Rule files and files of cases.

use super::*;

/// Returns the TOML blocks of the reference page: its rules, and then its cases.
fn documented() -> (RuleSet, Vec<Case>) {
    let page = include_str!("../../../../docs/reference/rules.md");
    let mut blocks = page
        .split("```toml\n")
        .skip(1)
        .map(|it| it.split("```").next().unwrap());
    let rules = RuleSet::from_file(blocks.next().unwrap(), Revision::First).unwrap();
    (rules, read_cases(blocks.next().unwrap(), 0, 0).unwrap())
}

#[test]
fn the_documented_rules_pass_the_documented_cases() {
    let (rules, cases) = documented();
    assert_eq!(
        Vec::from_iter(rules.rules().iter().map(Rule::message)),
        [
            &INVOICES.map(|it| it.0)[..],
            &["an invoice has no other fields"]
        ]
        .concat()
    );
    assert_eq!(
        Vec::from_iter(cases.iter().map(|case| case.run(&rules))),
        [Ok(()), Ok(())]
    );
}

#[test]
fn a_case_fails_unless_the_named_rule_rejects_it_in_the_expected_way() {
    let (rules, cases) = documented();
    let mut case = cases[1].clone();
    let expected = "expected rule \"only the bank marks an invoice paid\" to be false, but";
    case.example.signers = vec!["bank".to_owned()];
    assert_eq!(
        case.run(&rules),
        Err(format!("{expected} the write is accepted"))
    );
    case.example.new = Some("{}".to_owned());
    assert!(
        case.run(&rules)
            .unwrap_err()
            .ends_with("the field \"status\" is missing")
    );
    case.is_error = true;
    assert_eq!(case.run(&rules), Ok(()));
    case.rejected = None;
    assert!(
        case.run(&rules)
            .unwrap_err()
            .starts_with("expected the write to be accepted")
    );
}

#[test]
fn a_malformed_case_is_reported_with_its_line() {
    for (text, line, part) in [
        ("\n[[case]]\nname = 'a'", 2, "accepted = true"),
        ("[[case]]\naccepted = true", 1, "needs a name"),
        ("[[case]]\nname = 'a'\nsigner = []", 3, "unknown field"),
    ] {
        let error = read_cases(text, 0, 0).unwrap_err();
        assert!(
            error.line == line && error.message.contains(part),
            "{error}"
        );
    }
}

#[test]
fn an_error_points_to_its_line_and_column_in_the_file() {
    for (text, expected) in [
        ("# note\n\"é\" = 'true && nwe'", (2, 16)),
        ("a = '''\ntrue &&\n  nwe'''", (3, 3)),
        ("a = '''\r\ntrue &&\r\n  nwe'''", (3, 3)),
        (r#"a = "\"\u00e9\" == nwe""#, (1, 20)),
        ("a = \"\"\"true && \\\n   nwe\"\"\"", (2, 4)),
        ("a = 'true &&'", (1, 13)),
        ("a = 'true'\nb = true", (2, 1)),
        ("a = 'true'\na = 'true'", (2, 1)),
        ("a = 'true'\n\"\\u001b\" = 'true'", (2, 1)),
    ] {
        let error = RuleSet::from_file(text, Revision::First).unwrap_err();
        assert_eq!((error.line, error.column), expected, "{text}: {error}");
    }
}

#[test]
fn a_printed_set_reads_back_unchanged() {
    let rules = compile(&[
        ("z \\ it's", r#"key == "\\""#),
        ("b", "key == 'a' // comment\n\t|| key == ''"),
        ("a", r#"key == '''"""\n'''"#),
    ]);
    let file = rules.to_file();
    assert_eq!(
        RuleSet::from_file(&file, Revision::First).as_ref(),
        Ok(&rules)
    );
    assert_eq!(
        RuleSet::from_file(&file.replace('\n', "\r\n"), Revision::First),
        Ok(rules)
    );
}

#[test]
fn a_case_takes_toml_dates_and_otherwise_the_given_clock() {
    let read = |line| {
        let text = format!("[[case]]\nname = 'a'\naccepted = true\n{line}");
        let cases = read_cases(&text, 77, 1).map_err(|error| error.line)?;
        Ok((cases[0].example.now, cases[0].example.forgetting))
    };
    for (line, expected) in [
        ("", Ok((77, None))),
        ("now = 5", Ok((5, None))),
        ("now = 1970-01-02", Ok((86_400, None))),
        ("now = 1970-01-01 01:00:30.5+01:00", Ok((30, None))),
        ("forget_written = 1970-01-01T00:01:00Z", Ok((77, Some(60)))),
        ("now = 1970-01-01T00:00:00", Err(4)),
        ("now = '1970-01-01'", Err(4)),
    ] {
        assert_eq!(read(line), expected, "{line}");
    }
}
