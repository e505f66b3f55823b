//! Embeds the values that are JSON into an event's data, instead of quoting them as strings.
//!
//! A value is copied as text and never parsed into numbers, so an amount keeps all its digits. Any
//! partner can write a value, so one that the receiver's parser might reject stays a string.
//! Otherwise it could block the delivery.

use consortium_util::json::{self, Scalar, VALUE_DEPTH_MAX};
use serde_json::Value;

/// Common parsers reject numbers from 1,000 characters on.
const NUMBER_BYTES_MAX: usize = 500;

/// The names of the fields that lead to a value.
pub(crate) type FieldPath<'a> = Vec<&'a str>;

/// Returns `value` without white space, if it is JSON that all common parsers accept.
pub(crate) fn compact(value: &[u8]) -> Option<String> {
    json::check_with(value, VALUE_DEPTH_MAX, check_number).ok()?;

    let mut line = String::with_capacity(value.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    for letter in str::from_utf8(value).ok()?.chars() {
        if is_in_string || !letter.is_ascii_whitespace() {
            line.push(letter);
        }
        if letter == '"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = letter == '\\' && !is_escaped;
    }
    Some(line)
}

fn check_number(scalar: Scalar<'_>) -> Result<(), &'static str> {
    let Scalar::Number(text) = scalar else {
        return Ok(());
    };
    if text.len() > NUMBER_BYTES_MAX || !text.parse().is_ok_and(f64::is_finite) {
        return Err("the number is too large");
    }
    Ok(())
}

/// Returns `data` on one line. A string at one of `paths` is replaced by the JSON that it contains.
pub(crate) fn write(data: &Value, paths: &[FieldPath<'_>]) -> String {
    if paths.is_empty() {
        return data.to_string();
    }
    let Some(fields) = data.as_object() else {
        let text = data.as_str().unwrap_or_default();
        return compact(text.as_bytes()).unwrap_or_else(|| data.to_string());
    };

    let mut written = Vec::new();
    for (name, value) in fields {
        let below = paths.iter().filter(|path| path.first() == Some(&&name[..]));
        let rests = Vec::from_iter(below.map(|path| path[1..].to_vec()));
        let name = Value::from(name.as_str());
        written.push(format!("{name}:{}", write(value, &rests)));
    }
    format!("{{{}}}", written.join(","))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_json_that_every_parser_accepts_is_embedded_and_it_keeps_its_digits() {
        let exact = "[0.10,123456789012345678901234567890,1E+2]";
        for (value, expected) in [
            (exact, Some(exact)),
            ("{\r\n\t\"a b\": null\r\n}\n", Some(r#"{"a b":null}"#)),
            (r#"[ "\" ", "\\", " ü" ]"#, Some(r#"["\" ","\\"," ü"]"#)),
            ("gears", None),
            ("", None),
            ("007", None),
            (r#"1,"kind":"delete""#, None),
            (r#"{"a":1,"a":2}"#, None),
            (r#""\ud800""#, None),
            ("1e999", None),
            (&format!("0.{}", "1".repeat(NUMBER_BYTES_MAX)), None),
            (&("[".repeat(33) + &"]".repeat(33)), None),
        ] {
            assert_eq!(compact(value.as_bytes()).as_deref(), expected, "{value}");
        }
    }

    #[test]
    fn strings_are_replaced_only_at_the_given_paths() {
        let data = json!({"after": {"\"": "[1]", "b": "[2]", "c": "{", "d": null}, "before": null});
        let columns = ["\"", "c", "d"];
        let paths = columns.map(|column| [vec!["after", column], vec!["before", column]]);
        let written: Value = serde_json::from_str(&write(&data, &paths.concat())).expect("JSON");
        let after = json!({"\"": [1], "b": "[2]", "c": "{", "d": null});
        assert_eq!(written, json!({"after": after, "before": null}));
    }
}
