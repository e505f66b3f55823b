//! Keeps production code readable, and its stated invariants checked.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::source::{Source, Token};
use crate::{SOURCES, at, check};

/// The phrases with which an invariant names the function, test or type that keeps it true.
const CHECKED_BY: [&str; 3] = ["asserted in `", "tested by `", "enforced by `"];

/// The keywords that precede the name of an item.
const DEFINING: [&str; 7] = [
    "fn",
    "struct",
    "enum",
    "trait",
    "type",
    "const",
    "macro_rules",
];

static DEFINED: LazyLock<BTreeSet<&str>> = LazyLock::new(|| defined_names(&SOURCES));

#[test]
fn production_code_is_not_packed_to_save_lines() {
    check(packed);
}

#[test]
fn every_invariant_names_its_assertion_or_test() {
    check(|source| unchecked_invariants(source, &DEFINED));
}

#[test]
fn no_module_is_named_after_a_format() {
    check(named_after_format);
}

fn packed(source: &Source) -> Vec<String> {
    if source.home().is_none() {
        return Vec::new();
    }

    let filters = source.sequences_outside_tests(&[".", "filter", "(", "|", "_", "|"]);
    let unnamed = source.sequences_outside_tests(&["it"]);
    [
        at(
            source,
            pairs(source),
            "binds several values; write a `let` for each",
        ),
        at(source, filters, "hides a condition in `filter`; write `if`"),
        at(
            source,
            unnamed,
            "calls a value `it`; name it after what it holds",
        ),
    ]
    .concat()
}

/// Returns the lines of the statements `let (a, b) = (x, y);` outside tests.
fn pairs(source: &Source) -> Vec<usize> {
    let mut lines = Vec::new();
    for (index, token) in source.tokens.iter().enumerate() {
        if token.text != "let" || source.is_test(token.line) {
            continue;
        }
        let Some([equals, value @ ..]) = after_tuple(&source.tokens[index + 1..]) else {
            continue;
        };
        let Some([end, ..]) = after_tuple(value) else {
            continue;
        };
        if equals.text == "=" && end.text == ";" {
            lines.push(token.line);
        }
    }
    lines
}

/// If `tokens` begin with a tuple, returns those that follow it.
fn after_tuple(tokens: &[Token]) -> Option<&[Token]> {
    if tokens.first()?.text != "(" {
        return None;
    }

    let mut depth = 0;
    let mut has_comma = false;
    for (index, token) in tokens.iter().enumerate() {
        match token.text.as_str() {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            "," if depth == 1 => has_comma = true,
            _ => {}
        }
        if depth == 0 {
            return has_comma.then_some(&tokens[index + 1..]);
        }
    }
    None
}

fn unchecked_invariants(source: &Source, defined: &BTreeSet<&str>) -> Vec<String> {
    let mut found = Vec::new();
    if source.home().is_none() || source.is_test(1) {
        return found;
    }

    for (line, invariant) in invariants(&source.text) {
        let place = format!("{}:{line}", source.path);
        let lower_case = invariant.to_ascii_lowercase();
        let starts = CHECKED_BY
            .iter()
            .filter_map(|phrase| lower_case.find(phrase));
        let Some(start) = starts.min() else {
            found.push(format!("{place}: the invariant names no assertion or test"));
            continue;
        };

        let name = invariant[start..].split('`').nth(1).unwrap_or_default();
        if !defined.contains(name) {
            found.push(format!("{place}: `{name}` is not defined"));
        }
    }
    found
}

/// Returns the items of the list `Invariants:` in a module's comment, each with its first line.
fn invariants(text: &str) -> Vec<(usize, String)> {
    let lines = (1..).zip(text.lines());
    let list = lines.skip_while(|(_, line)| !line.starts_with("//! Invariant"));

    let mut items: Vec<(usize, String)> = Vec::new();
    for (number, line) in list.skip(1) {
        if let Some(start) = line.strip_prefix("//! - ") {
            items.push((number, start.to_owned()));
        } else if let Some((_, item)) = items.last_mut() {
            let Some(more) = line.strip_prefix("//!  ") else {
                break;
            };
            item.push_str(more);
        }
    }
    items
}

fn defined_names(sources: &[Source]) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for source in sources {
        let words = source.tokens.iter().map(|token| token.text.as_str());
        let words: Vec<&str> = words.filter(|word| *word != "!").collect();
        let definitions = words.windows(2).filter(|pair| DEFINING.contains(&pair[0]));
        names.extend(definitions.map(|pair| pair[1]));
    }
    names
}

fn named_after_format(source: &Source) -> Vec<String> {
    let mut suffixes = source.path.split("format_").skip(1);
    let has_number = suffixes.any(|suffix| suffix.starts_with(|c: char| c.is_ascii_digit()));
    if !has_number || source.is_test(1) {
        return Vec::new();
    }
    at(
        source,
        vec![1],
        "is named after a format; name it after its subject",
    )
}

#[test]
fn packed_code_is_found_outside_tests() {
    for (text, faults) in [
        ("let (a, b) = (x, f(y, z));", 1),
        ("let (a, b) = f(x, y);", 0),
        ("let (a, b) = (self.f)(x, y);", 0),
        ("let url = url.filter(|_| is_copied);", 1),
        ("spaces.find(|it| it.is_closed)", 2),
        ("spaces.find(|space| space.is_closed) // finds it", 0),
    ] {
        let count = |path| packed(&Source::new(path, text)).len();
        assert_eq!(count("src/fsm/view.rs"), faults, "{text}");
        assert_eq!(count("src/fsm/tests.rs"), 0, "{text}");
    }
}

#[test]
fn an_invariant_without_an_existing_check_is_found() {
    let text = "//! A module.\n//!\n//! Invariants:\n\
        //! - First. Asserted\n//!   in `install`.\n\
        //! - Second.\n\
        //! - Third. Tested by `renamed`.\n\
        //!\n//! - Another list.\n\
        fn install() {}";
    let sources = [Source::new("src/fsm/view.rs", text)];
    let expected = [
        "src/fsm/view.rs:6: the invariant names no assertion or test",
        "src/fsm/view.rs:7: `renamed` is not defined",
    ];
    assert_eq!(
        unchecked_invariants(&sources[0], &defined_names(&sources)),
        expected
    );
}

#[test]
fn only_tests_may_be_named_after_a_format() {
    let count = |path| named_after_format(&Source::new(path, "")).len();
    assert_eq!(count("src/cli/verify/format_3.rs"), 1);
    assert_eq!(count("src/cli/format_words.rs"), 0);
    assert_eq!(count("src/membership/register/tests/format_4.rs"), 0);
}
