//! Checks that rules and the other users of the strict JSON reader agree, case by case.

use consortium_util::json::{self, Problem, VALUE_DEPTH_MAX};

use super::{Revision, evaluate_in, table, write};

#[test]
fn rules_accept_the_same_json_as_the_other_readers() {
    let cases = r#"
        [[], {}, [[], 1], {"a": {}, "b": []}] => accepted
        [[] 1] => is not valid JSON (at byte 4)
        [,1] => is not valid JSON (at byte 1)
        [1} => is not valid JSON (at byte 2)
        {1: 2} => is not valid JSON (at byte 1)
        {"a" 2} => is not valid JSON (at byte 5)
        [-0, 0.5E+3, 1e999, 123456789012345678901234567890] => accepted
        - => is not valid JSON (at byte 1)
        +1 => is not valid JSON (at byte 0)
        .5 => is not valid JSON (at byte 0)
        1e+ => is not valid JSON (at byte 3)
        {"a": {"a": 1}, "A": 2} => accepted
        [{"a": 1, "\u0061": 2}] => has the same field twice (at byte 22)
        "\u0000 \ud83d\ude00 \uffff é" => accepted
        "\ude00" => is not valid JSON (at byte 7)
        "\ud83d\u0041" => is not valid JSON (at byte 13)
        "\u+123" => is not valid JSON (at byte 1)
        "\é" => is not valid JSON (at byte 1)
        "a => is not valid JSON (at byte 2)
        true false => is not valid JSON (at byte 5)
        {} // comment => is not valid JSON (at byte 3)
    "#;
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let deepest_twice = format!("[{0},{0}]", nested(31));
    let too_deep = nested(33);
    let more = [
        (&*deepest_twice, "accepted"),
        (
            &*too_deep,
            "is nested more than 32 levels deep (at byte 32)",
        ),
        (" \t\r\n1 \t\r\n", "accepted"),
        ("1\u{a0}", "is not valid JSON (at byte 1)"),
        ("\u{feff}{}", "is not valid JSON (at byte 0)"),
    ];

    for (document, expected) in table(cases).chain(more) {
        for revision in [Revision::First, Revision::Second] {
            let example = write(None, Some(document), "alice");
            let actual = evaluate_in(revision, "new == null ? 0 : 1", &example);
            let verdict = match actual.as_str() {
                "1" => "accepted",
                error => error.trim_start_matches("error: the new value "),
            };
            assert_eq!(verdict, expected, "{document}");
        }

        let checked = json::check(document.as_bytes(), VALUE_DEPTH_MAX);
        let verdict = match checked.map_err(|error| error.problem) {
            Ok(()) => "accepted",
            Err(Problem::Malformed) => "is not valid JSON",
            Err(Problem::RepeatedField(_)) => "has the same field twice",
            Err(Problem::TooDeep) => "is nested",
            Err(Problem::Unwanted(reason)) => reason,
        };
        assert!(expected.starts_with(verdict), "{document}: {verdict}");
    }
}
