//! The names and words with which the engine shows the operations and results of `records`.

use consortium_application::words::{Vocabulary, Words, only_field};
use serde_json::{Map, Value};

use crate::{Operation, PLUGIN, code_name};

inventory::submit!(Vocabulary {
    plugin: &PLUGIN,
    code_name,
    decode: |bytes| Some(Operation::from_bytes(bytes).ok()?.to_json()),
    wordings: &[("transact", transaction)],
});

fn transaction(words: Words, fields: &Map<String, Value>) -> Option<String> {
    let items = |name: &str| {
        fields
            .get(name)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let changes: Option<Vec<_>> = items("do").map(|change| words.operation(change)).collect();
    let conditions: Option<Vec<_>> = items("if").map(|json| condition(words, json)).collect();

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

fn condition(words: Words, json: &Value) -> Option<String> {
    let (name, fields) = only_field(json)?;
    let field = |name: &str| Some(words.bytes(fields.get(name)?.as_str()?));
    let key = field("key")?;

    match name {
        "absent" => Some(format!("{key} does not exist")),
        "value" => Some(format!("{key} is {}", field("value")?)),
        "version" => Some(format!("{key} has version {}", fields.get("version")?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use consortium_application::words::describe;

    #[test]
    fn operations_are_described_with_their_transactions_and_fields() {
        for (json, want) in [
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
                r#"{"accept":{"id":"ab","transact":{"do":[{"del":{"key":"a"}}]}}}"#,
                r#"accept "ab" (transact: delete "a")"#,
            ),
        ] {
            let json = serde_json::from_str(json).expect(json);
            assert_eq!(describe("records", &json, 16), want);
        }
    }
}
