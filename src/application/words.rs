//! Describes an operation in words, for ballots and for proofs.
//!
//! The description is built from the operation's JSON form, and leaves out none of its fields, so
//! that a voter sees everything that would change. Keys and values are quoted, so that they cannot
//! pass for a part of the sentence. The wording is for people and may change between releases.

use serde_json::{Map, Value, json};

use super::{Application, Plugin, kv, ordered_json};

/// The fields that name what an operation is about, which directly follow its name.
const SUBJECTS: [&str; 4] = ["prefix", "key", "account", "id"];

/// The names and words of an application that extends the operations and result codes of `kv`. The
/// application registers it with `inventory::submit!`.
#[derive(Debug)]
pub struct Vocabulary {
    /// The application.
    pub plugin: &'static Plugin,
    /// Returns the name of a result code, in snake case.
    pub code_name: fn(u16) -> Option<&'static str>,
    /// Returns the JSON form of an operation, even if events show it in hex.
    pub decode: fn(&[u8]) -> Option<Value>,
    /// The names of the operations that have a wording of their own. Any other operation is
    /// described by its name and its fields.
    pub wordings: &'static [(&'static str, Wording)],
}

/// Describes an operation, given its fields. Returns `None` if they are not understood.
pub type Wording = fn(Words, &Map<String, Value>) -> Option<String>;

inventory::collect!(Vocabulary);

static KV: Vocabulary = Vocabulary {
    plugin: &kv::PLUGIN,
    code_name: |code| kv::Code::try_from(code).ok().map(kv::Code::name),
    decode: |_| None,
    wordings: &[],
};

pub(crate) fn vocabularies() -> impl Iterator<Item = &'static Vocabulary> {
    std::iter::once(&KV).chain(inventory::iter::<Vocabulary>())
}

fn vocabulary_of(name: &str) -> Option<&'static Vocabulary> {
    vocabularies().find(|vocabulary| vocabulary.plugin.name == name)
}

/// Returns the JSON form of `operation`. Unlike [`ordered_json`], it also decodes the operations
/// that events show in hex.
pub fn readable_json(application: &dyn Application, operation: &[u8]) -> Value {
    // A form counts only if this application reads it back as the same bytes.
    let mut forms = vocabularies().filter_map(|vocabulary| (vocabulary.decode)(operation));
    let form = forms.find(|json| application.operation_from_json(json).as_deref() == Ok(operation));
    form.unwrap_or_else(|| ordered_json(application, operation))
}

/// Returns whether the application called `name` has a [`Vocabulary`], and therefore the operations
/// of `kv`.
pub fn is_built_in(name: &str) -> bool {
    vocabulary_of(name).is_some()
}

/// Describes the operation `json` of the application called `name` in the imperative, such as
/// `set "a" to "1"`. Values that are longer than `chars_max` are abbreviated.
pub fn describe(name: &str, json: &Value, chars_max: usize) -> String {
    let vocabulary = vocabulary_of(name);
    let words = Words {
        vocabulary: vocabulary.unwrap_or(&KV),
        chars_max,
        is_hex: false,
    };

    if vocabulary.is_some()
        && let Some(described) = words.operation(json)
    {
        return described;
    }
    format!("execute {}", words.abbreviate(json.to_string()))
}

/// Describes the parts of one operation.
#[derive(Clone, Copy, Debug)]
pub struct Words {
    vocabulary: &'static Vocabulary,
    chars_max: usize,
    /// Whether the operation's keys and values are written in hex.
    is_hex: bool,
}

impl Words {
    /// Describes an operation. Returns `None` if its form is not understood.
    pub fn operation(self, json: &Value) -> Option<String> {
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
            _ => match self.wording(name) {
                Some(wording) => wording(words, fields)?,
                None => words.other(name, fields),
            },
        })
    }

    fn wording(self, name: &str) -> Option<Wording> {
        let mut wordings = self.vocabulary.wordings.iter();
        let (_, wording) = wordings.find(|(known, _)| *known == name)?;
        Some(*wording)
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

            // A field that is named after an operation contains such an operation.
            let inner = match self.wording(field) {
                Some(_) => self.operation(&json!({ field: value })),
                None => None,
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
    pub fn bytes(self, text: &str) -> String {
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
pub fn only_field(json: &Value) -> Option<(&str, &Map<String, Value>)> {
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
                r#"{"get":{"key":"0123456789abcdefg"}}"#,
                r#"read "0123456789abcde"…"#,
            ),
            (r#""00ff""#, r#"execute "00ff""#),
        ] {
            let json = serde_json::from_str(json).expect(json);
            assert_eq!(describe("kv", &json, 16), want);
        }
        let foreign = json!({"del": {"key": "a"}});
        assert_eq!(
            describe("bank", &foreign, 99),
            r#"execute {"del":{"key":"a"}}"#
        );
    }
}
