//! Parses one line of `submit -`, which is an operation in words or in JSON.
//!
//! Words can be quoted as in a shell. An unquoted last word extends to the end of the line, so that
//! `put greeting hello world` works as expected.

use bytes::Bytes;
use consortium_blocks::lookalike;
use serde_json::Value;

use crate::shared::operations::{operation_of, operation_of_json};
use crate::shell::failure::{ErrorName, Failure};

/// The characters that separate words.
const SEPARATORS: [char; 2] = [' ', '\t'];

/// Encodes the operation in `line`, or returns `None` for an empty line or a comment.
pub(crate) fn operation_of_line(line: &str, application: &str) -> Result<Option<Bytes>, Failure> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }

    // A line that is exactly one quoted string is parsed as a JSON operation. A line that only
    // starts with a quoted word is parsed as words.
    let is_text = line.starts_with('"') && serde_json::from_str::<Value>(line).is_ok();
    if line.starts_with('{') || is_text {
        return operation_of_json(line, application).map(Some);
    }
    if line.contains('\0') {
        // Most editors do not show a zero byte, and it would end up on the ledger permanently.
        let next = "remove the zero byte. If it is intended, write the operation as JSON and use \
             \\u0000";
        return Err(Failure::usage(
            ErrorName::InvalidEncoding,
            "the line contains a zero byte",
            next,
        ));
    }

    let count = match line.split(SEPARATORS).next() {
        Some("cas") => 4,
        Some("put") => 3,
        Some(_) | None => 2,
    };
    let operation = words(line, count).and_then(|mut words| {
        let is_absent = words.starts_with(&["cas".into(), "--absent".into()]);
        if is_absent {
            words.remove(1);
        }
        operation_of(&words, None, is_absent, false)
    });

    let hint = lookalike(line).map_or_else(String::new, |hint| format!("; {hint}"));
    operation.map(Some).map_err(|refused| Failure {
        what: refused.what + &hint,
        ..refused
    })
}

/// Splits `line` into at most `count` words. An unquoted last word takes the rest of the line.
fn words(line: &str, count: usize) -> Result<Vec<String>, Failure> {
    let mut words = Vec::new();
    let mut rest = line;
    while !rest.is_empty() {
        let is_last = words.len() + 1 == count;
        let quoted = quoted(rest);
        let (word, remainder) = match quoted {
            // If text follows the closing quote of the last word, the quotes are literal, as in
            // `'a' or 'b'`.
            Some((word, remainder)) if !is_last || remainder.is_empty() => (word, remainder),
            Some(_) | None if is_last => (rest.to_owned(), ""),
            Some(_) | None if rest.starts_with(['"', '\'']) => {
                let what =
                    format!("{rest}: the closing quote is missing or is not followed by a space");
                return Err(Failure::usage(
                    ErrorName::InvalidOperation,
                    what,
                    "quote the whole word, as in a shell",
                ));
            }
            Some(_) | None => {
                let (word, remainder) = rest.split_once(SEPARATORS).unwrap_or((rest, ""));
                (word.to_owned(), remainder)
            }
        };

        words.push(word);
        rest = remainder.trim_start_matches(SEPARATORS);
    }
    Ok(words)
}

/// Returns the quoted word at the start of `text` and the remainder, or `None` if there is no such
/// word.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut letters = text.char_indices();
    let (_, quote) = letters
        .next()
        .filter(|(_, letter)| matches!(letter, '"' | '\''))?;

    let mut word = String::new();
    while let Some((at, letter)) = letters.next() {
        if letter == quote {
            let remainder = &text[at + 1..];
            let ends = remainder.is_empty() || remainder.starts_with(SEPARATORS);
            return ends.then_some((word, remainder));
        }

        // As in a shell, a backslash between double quotes escapes a quote or another backslash.
        let may_escape = quote == '"' && letter == '\\';
        if may_escape && let Some(escaped @ ('"' | '\\')) = text[at + 1..].chars().next() {
            letters.next();
            word.push(escaped);
        } else {
            word.push(letter);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_people_mean_them() {
        let split = |line: &str| words(line, 3).expect(line);
        for (line, want) in [
            ("put greeting hello", ["put", "greeting", "hello"]),
            (
                "put greeting hello world",
                ["put", "greeting", "hello world"],
            ),
            (
                "put greeting \"hello world\"",
                ["put", "greeting", "hello world"],
            ),
            ("put 'order 22' paid", ["put", "order 22", "paid"]),
            ("put\tgreeting\t hello", ["put", "greeting", "hello"]),
            ("put a it's fine", ["put", "a", "it's fine"]),
            ("put a 'yes' or 'no'", ["put", "a", "'yes' or 'no'"]),
            (
                "put a \"say \\\"hi\\\" \\n\"",
                ["put", "a", "say \"hi\" \\n"],
            ),
            ("put a 'a\\b'", ["put", "a", "a\\b"]),
            ("put a \"\"", ["put", "a", ""]),
            ("put 'café 1' \"5 €\"", ["put", "café 1", "5 €"]),
        ] {
            assert_eq!(split(line), want, "{line}");
        }
        for line in ["put 'order 22 paid", "put \"a\"b c"] {
            assert!(words(line, 3).is_err(), "{line}");
        }
    }

    #[test]
    fn an_operation_that_repeats_a_field_is_rejected() {
        let line = r#"{"cas": {"key": "a", "old": "1", "old": null, "new": "2"}}"#;
        let failure = operation_of_line(line, "kv").expect_err("a condition would be lost");
        assert!(
            failure.what.contains("duplicate field `old`"),
            "{}",
            failure.what
        );
    }

    #[test]
    fn what_is_no_operation_on_purpose_is_passed_over() {
        for line in ["", "  \t", "# paid in May", "   # too"] {
            assert_eq!(operation_of_line(line, "kv").expect(line), None);
        }
        let put = operation_of_line("put a b", "kv").expect("a put");
        assert_eq!(
            operation_of_line("  put a b  \r", "kv").expect("a put"),
            put
        );
        let absent = operation_of_line("cas --absent order-17 paid in May", "kv").expect("a cas");
        let word = |word: &str| word.to_owned();
        let words = ["cas", "order-17", "paid in May"].map(word);
        assert_eq!(
            absent,
            Some(operation_of(&words, None, true, false).expect("a cas"))
        );
        let filled = operation_of_line("put a b\0\0", "kv").expect_err("from a column");
        assert!(filled.what.contains("zero byte"), "{}", filled.what);
        assert!(operation_of_line("paid a b", "kv").is_err());
        let odd = operation_of_line("put\u{a0}a\u{a0}b", "kv").expect_err("one word");
        assert!(odd.what.ends_with("of a plain space"), "{}", odd.what);
    }
}
