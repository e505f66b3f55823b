//! Describes an operation in words, for ballots and for proofs.
//!
//! The description is built from the operation's JSON form, and leaves out none of its fields, so
//! that a voter sees everything that would change. Keys and values are quoted, so that they cannot
//! pass for a part of the sentence. The wording is for people and may change between releases.

use serde_json::{Map, Value, json};

use super::{Application, kv, ordered_json, records};

/// The fields that name what an operation is about, which directly follow its name.
const SUBJECTS: [&str; 4] = ["prefix", "key", "account", "id"];

/// Returns the JSON form of `operation`. Unlike [`ordered_json`], it also decodes the newest
/// operations of `records`, which events show in hex.
pub fn readable_json(application: &dyn Application, operation: &[u8]) -> Value {
    if let Ok(decoded) = records::Operation::from_bytes(operation) {
        let json = decoded.to_json();
        if application.operation_from_json(&json).as_deref() == Ok(operation) {
            return json;
        }
    }

    ordered_json(application, operation)
}

/// Returns whether the application called `name` has the operations of `kv`.
pub fn is_built_in(name: &str) -> bool {
    name == records::PLUGIN.name || name == kv::PLUGIN.name
}

/// Describes the operation `json` of the application called `name` in the imperative, such as
/// `set "a" to "1"`. Values that are longer than `chars_max` are abbreviated.
pub fn describe(name: &str, json: &Value, chars_max: usize) -> String {
    let words = Words {
        chars_max,
        is_hex: false,
    };

    if is_built_in(name)
        && let Some(described) = words.operation(json)
    {
        return described;
    }
    format!("execute {}", words.abbreviate(json.to_string()))
}

#[derive(Clone, Copy)]
struct Words {
    chars_max: usize,
    /// Whether the operation's keys and values are written in hex.
    is_hex: bool,
}

impl Words {
    fn operation(self, json: &Value) -> Option<String> {
        let (name, fields) = only_field(json)?;
        let is_hex = self.is_hex
            || fields
                .get("encoding")
                .is_some_and(|encoding| encoding == "hex");
        let words = Self { is_hex, ..self };
        let field = |name: &str| Some(words.bytes(fields.get(name)?.as_str()?));

        Some(match name {
            "put" => format!("set {} to {}", field("key")?, field("value")?),
            "del" => format!("delete {}", field("key")?),
            "get" => format!("read {}", field("key")?),
            "cas" => {
                let old = field("old").map(|old| format!("its value is {old}"));
                let old = old.as_deref().unwrap_or("it does not exist");
                format!("set {} to {} if {old}", field("key")?, field("new")?)
            }
            "transact" => words.transaction(fields)?,
            _ => words.other(name, fields),
        })
    }

    fn transaction(self, fields: &Map<String, Value>) -> Option<String> {
        let items = |name: &str| {
            fields
                .get(name)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
        };
        let changes: Option<Vec<_>> = items("do").map(|change| self.operation(change)).collect();
        let conditions: Option<Vec<_>> = items("if")
            .map(|condition| self.condition(condition))
            .collect();

        let changes = changes?.join(", ");
        let changes = if changes.is_empty() {
            "change nothing"
        } else {
            &changes
        };
        Some(match conditions?.join(" and ").as_str() {
            "" => changes.to_owned(),
            conditions => format!("{changes}, if {conditions}"),
        })
    }

    fn condition(self, json: &Value) -> Option<String> {
        let (name, fields) = only_field(json)?;
        let field = |name: &str| Some(self.bytes(fields.get(name)?.as_str()?));
        let key = field("key")?;

        match name {
            "absent" => Some(format!("{key} does not exist")),
            "value" => Some(format!("{key} is {}", field("value")?)),
            "version" => Some(format!("{key} has version {}", fields.get("version")?)),
            _ => None,
        }
    }

    /// Describes any operation by its name and its fields.
    fn other(self, name: &str, fields: &Map<String, Value>) -> String {
        let mut text = name.replace('_', " ");
        let mut details = Vec::new();
        for (field, value) in fields.iter().filter(|(field, _)| *field != "encoding") {
            if SUBJECTS.contains(&field.as_str())
                && let Some(subject) = value.as_str()
            {
                text = format!("{text} {}", self.bytes(subject));
                continue;
            }

            let inner = match field.as_str() {
                "transact" => self.operation(&json!({ "transact": value })),
                _ => None,
            };
            let value = inner.unwrap_or_else(|| self.abbreviate(value.to_string()));
            details.push(format!("{}: {value}", field.replace('_', " ")));
        }

        if details.is_empty() {
            text
        } else {
            format!("{text} ({})", details.join("; "))
        }
    }

    /// Formats a key or a value.
    fn bytes(self, text: &str) -> String {
        if !self.is_hex {
            return self.abbreviate(Value::from(text).to_string());
        }

        let decoded = hex::decode(text)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        self.abbreviate(match decoded {
            Some(decoded) => Value::from(decoded).to_string(),
            None => format!("hex:{text}"),
        })
    }

    fn abbreviate(self, text: String) -> String {
        let Some((end, _)) = text.char_indices().nth(self.chars_max) else {
            return text;
        };

        // Close the quotation, so that the rest of the sentence does not look like a part of it.
        let start = text[..end].trim_end_matches('\\');
        let quote = if text.starts_with('"') { "\"" } else { "" };
        format!("{start}{quote}…")
    }
}

/// Returns the name and the fields of an object of the form `{"name": {fields}}`.
fn only_field(json: &Value) -> Option<(&str, &Map<String, Value>)> {
    let object = json.as_object()?;
    if object.len() != 1 {
        return None;
    }

    let (name, fields) = object.iter().next()?;
    Some((name, fields.as_object()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_described_with_quoted_keys_and_values() {
        for (json, want) in [
            (
                r#"{"put":{"key":"a","value":"\" to \"2"}}"#,
                r#"set "a" to "\" to \"2""#,
            ),
            (
                r#"{"put":{"key":"61","value":"ff","encoding":"hex"}}"#,
                r#"set "a" to hex:ff"#,
            ),
            (
                r#"{"cas":{"key":"a","old":null,"new":"1"}}"#,
                r#"set "a" to "1" if it does not exist"#,
            ),
            (
                r#"{"transact":{"if":[{"version":{"key":"a","version":2}}],
                    "do":[{"del":{"key":"a"}}]}}"#,
                r#"delete "a", if "a" has version 2"#,
            ),
            (
                r#"{"change_space":{"prefix":"i/","add_writers":["bob"],"keep_versions":0}}"#,
                r#"change space "i/" (add writers: ["bob"]; keep versions: 0)"#,
            ),
            (
                r#"{"get":{"key":"0123456789abcdefg"}}"#,
                r#"read "0123456789abcde"…"#,
            ),
            (
                r#"{"accept":{"id":"ab","transact":{"do":[{"del":{"key":"a"}}]}}}"#,
                r#"accept "ab" (transact: delete "a")"#,
            ),
            (r#""00ff""#, r#"execute "00ff""#),
        ] {
            let json = serde_json::from_str(json).expect(json);
            assert_eq!(describe("records", &json, 16), want);
        }
        let foreign = json!({"del": {"key": "a"}});
        assert_eq!(
            describe("bank", &foreign, 99),
            r#"execute {"del":{"key":"a"}}"#
        );
    }
}
