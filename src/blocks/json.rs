//! Parses JSON that people or their programs wrote, and rejects an object that repeats a field.
//!
//! `serde_json` keeps only the last of two equal names in a map or a `Value`. A transaction with
//! two `if` fields would then lose a condition without any error.

use consortium_util::json::{Problem, Scalar, check_with};
use serde::de::{Deserialize, Error};

/// The maximum number of characters of a field name that an error message quotes.
const SHOWN_CHARS_MAX: usize = 80;
/// The most arrays and objects that `serde_json` can nest.
const DEPTH_MAX: usize = 127;

/// Parses `json` like [`serde_json::from_slice`], but fails if any object repeats a field.
pub fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> serde_json::Result<T> {
    let Err(error) = check_with(json, DEPTH_MAX, fits_a_double) else {
        return serde_json::from_slice(json);
    };

    let what = if let Problem::RepeatedField(name) = error.problem {
        let name: String = name.escape_debug().take(SHOWN_CHARS_MAX).collect();
        format!("duplicate field `{name}`")
    } else {
        // `serde_json` finds all other problems too, and says what it expected.
        serde_json::from_slice::<serde_json::Value>(json)?;
        "invalid JSON".to_owned()
    };

    let lines = || json[..error.offset].rsplit(|byte| *byte == b'\n');
    let line = lines().count();
    let column = lines().next().map_or(0, <[u8]>::len);
    Err(Error::custom(format!(
        "{what} at line {line} column {column}"
    )))
}

/// Rejects a number that `serde_json` cannot hold, even in a field that the caller ignores.
fn fits_a_double(scalar: Scalar<'_>) -> Result<(), &'static str> {
    match scalar {
        Scalar::Number(text) if serde_json::from_str::<f64>(text).is_err() => {
            Err("number out of range")
        }
        Scalar::Number(_) | Scalar::String(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_repeated_field_is_rejected_at_any_depth_and_in_any_spelling() {
        for json in [
            r#"{"if": 1, "if": 1}"#,
            r#"{"do": [0, {"x": {"if": [], "y": 2, "if": null}}]}"#,
            r#"{"if": 1, "\u0069f": 2}"#,
        ] {
            let error = parse::<Value>(json.as_bytes()).expect_err(json).to_string();
            assert!(
                error.starts_with("duplicate field `if` at line 1"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_document_without_a_repeated_field_is_judged_as_serde_json_judges_it() {
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        for json in [
            &nested(DEPTH_MAX),
            &nested(DEPTH_MAX + 1),
            &"9".repeat(308),
            &"9".repeat(309),
            "[1e308, 1e-999, 0e999, -0]",
            "[1e309]",
            r#"["\u0000", "\ud83d\ude00"]"#,
            r#"["\ud83d"]"#,
            "null",
            "[1,]",
            "{} {}",
            "\u{feff}{}",
            "",
        ] {
            let actual = parse::<serde::de::IgnoredAny>(json.as_bytes()).err();
            let expected = serde_json::from_str::<Value>(json).err();
            let text = |error: serde_json::Error| error.to_string();
            assert_eq!(actual.map(text), expected.map(text), "{json}");
        }
    }

    #[test]
    fn the_same_name_in_different_objects_is_accepted() {
        let json = r#"{"a": {"a": [{"a": -1.5}, {"a": -1}, 1]}, "A": [true, null, "a", "a"]}"#;
        let expected: Value = serde_json::from_str(json).expect("JSON");
        assert_eq!(parse::<Value>(json.as_bytes()).expect("accepted"), expected);
    }
}
