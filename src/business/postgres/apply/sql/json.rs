//! Decides whether a partner's bytes may become a `jsonb` value.
//!
//! PostgreSQL rejects some valid JSON, such as `\u0000` and `1e999999`. It also changes some: it
//! keeps the last of two equal fields, and prints `1e131071` with all its zeros. A value must
//! therefore pass the strict reader that rules use, and also stay within PostgreSQL's limits.

use consortium_util::json::{Problem, Scalar, VALUE_DEPTH_MAX, check_with};

/// The most characters of a number, and its greatest exponent. Every `double` is within both.
const NUMBER_MAX: usize = 400;

const MALFORMED: &str = "the value is not JSON";

/// Returns `bytes` as text if they are acceptable JSON, or else a sentence that says why not.
pub(super) fn check(bytes: &[u8]) -> Result<&str, &'static str> {
    check_with(bytes, VALUE_DEPTH_MAX, fits_jsonb).map_err(|error| match error.problem {
        Problem::Malformed => MALFORMED,
        Problem::RepeatedField(_) => "the value has the same field twice",
        Problem::TooDeep => "the value is nested more than 32 levels deep",
        Problem::Unwanted(reason) => reason,
    })?;
    str::from_utf8(bytes).map_err(|_| MALFORMED)
}

fn fits_jsonb(scalar: Scalar<'_>) -> Result<(), &'static str> {
    match scalar {
        Scalar::String(text) if text.contains('\0') => {
            Err("the value has the character U+0000, which PostgreSQL cannot store")
        }
        Scalar::Number(text) if is_too_long(text) => {
            Err("the value has a number with too many digits")
        }
        Scalar::String(_) | Scalar::Number(_) => Ok(()),
    }
}

fn is_too_long(number: &str) -> bool {
    let (_, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let exponent = exponent.trim_start_matches(['+', '-']).parse::<usize>();
    number.len() > NUMBER_MAX || !exponent.is_ok_and(|exponent| exponent <= NUMBER_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_json_that_every_parser_reads_alike_is_accepted() {
        let deep = |depth| "[".repeat(depth) + &"]".repeat(depth);
        for (text, problem) in [
            (r#" {"a": [1, -0.5e+10, "\u00e9\"", null], "é": {}} "#, None),
            (&deep(32), None),
            (&deep(33), Some("nested")),
            (r#"{"a": 1, "\u0061": 2}"#, Some("twice")),
            (r#""\u0000""#, Some("U+0000")),
            ("1e401", Some("digits")),
            ("1e-99999999999999999999999", Some("digits")),
            (&"9".repeat(401), Some("digits")),
            (r#""\ud800""#, Some("not JSON")),
            ("\"\\é", Some("not JSON")),
            ("[1,]", Some("not JSON")),
            ("01", Some("not JSON")),
            ("", Some("not JSON")),
        ] {
            match (check(text.as_bytes()), problem) {
                (Ok(_), None) => {}
                (Err(why), Some(problem)) if why.contains(problem) => {}
                (got, _) => panic!("{text}: {got:?}"),
            }
        }
    }
}
