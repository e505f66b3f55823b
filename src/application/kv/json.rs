//! Converts `kv` operations and outcomes to and from JSON, as `src/api/openapi.json` specifies.
//!
//! The operations are `{"put": {"key", "value"}}`, `{"get": {"key"}}`, `{"del": {"key"}}`,
//! `{"cas": {"key", "old", "new"}}` and `{"raw": {"bytes": hex}}`. An `old` of `null` means that
//! the key must be absent.
//!
//! If any key or value in an operation is not valid UTF-8, all of them are written in hex, and
//! `"encoding": "hex"` is added. An operation therefore always converts back to the same bytes.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::super::{CheckError, Outcome};
use super::{Code, Operation};

/// How keys and values are written in JSON.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encoding {
    /// As text.
    #[default]
    Utf8,
    /// As hex digits.
    Hex,
}

impl Encoding {
    /// Returns whether this is the default, which JSON leaves out.
    pub fn is_utf8(&self) -> bool {
        *self == Encoding::Utf8
    }

    /// Returns UTF-8 if all `parts` are valid text, and hex otherwise.
    pub fn of(parts: &[&[u8]]) -> Self {
        let text = parts.iter().all(|part| std::str::from_utf8(part).is_ok());
        if text { Encoding::Utf8 } else { Encoding::Hex }
    }

    /// Encodes `bytes` as text.
    pub fn write(self, bytes: &[u8]) -> String {
        match self {
            Encoding::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
            Encoding::Hex => hex::encode(bytes),
        }
    }

    /// Decodes `text`, and fails if it should be hex but is not.
    pub fn read(self, text: &str) -> Result<Vec<u8>, CheckError> {
        match self {
            Encoding::Utf8 => Ok(text.as_bytes().to_vec()),
            Encoding::Hex => hex::decode(text).map_err(check_error),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Form {
    Put {
        key: String,
        value: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    Get {
        key: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    Del {
        key: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    Cas {
        key: String,
        // Make the field required. Otherwise omitting it would silently mean `null`.
        #[serde(deserialize_with = "Option::deserialize")]
        old: Option<String>,
        new: String,
        #[serde(default, skip_serializing_if = "Encoding::is_utf8")]
        encoding: Encoding,
    },
    Raw {
        bytes: String,
    },
}

/// Returns the rejection of an operation for the reason `error`.
pub fn check_error(error: impl ToString) -> CheckError {
    CheckError {
        reason: error.to_string(),
    }
}

/// Converts an operation to JSON. Invalid bytes become a hex string.
pub(super) fn operation(bytes: &[u8]) -> Value {
    let Ok(operation) = Operation::from_bytes(bytes) else {
        return hex::encode(bytes).into();
    };

    let form = match operation {
        Operation::Put { key, value } => {
            let encoding = Encoding::of(&[key, value]);
            Form::Put {
                key: encoding.write(key),
                value: encoding.write(value),
                encoding,
            }
        }
        Operation::Get { key } => {
            let encoding = Encoding::of(&[key]);
            Form::Get {
                key: encoding.write(key),
                encoding,
            }
        }
        Operation::Delete { key } => {
            let encoding = Encoding::of(&[key]);
            Form::Del {
                key: encoding.write(key),
                encoding,
            }
        }
        Operation::CompareAndSet { key, old, new } => {
            let encoding = Encoding::of(&[key, old.unwrap_or_default(), new]);
            Form::Cas {
                key: encoding.write(key),
                old: old.map(|old| encoding.write(old)),
                new: encoding.write(new),
                encoding,
            }
        }
        Operation::Raw { bytes } => Form::Raw {
            bytes: hex::encode(bytes),
        },
    };

    serde_json::to_value(form).expect("an operation must serialise to JSON")
}

/// Encodes an operation that was written as JSON, and checks its limits.
pub(super) fn parse(value: &Value) -> Result<Vec<u8>, CheckError> {
    let encoded = match Form::deserialize(value).map_err(check_error)? {
        Form::Put {
            key,
            value,
            encoding,
        } => Operation::Put {
            key: &encoding.read(&key)?,
            value: &encoding.read(&value)?,
        }
        .to_bytes(),
        Form::Get { key, encoding } => Operation::Get {
            key: &encoding.read(&key)?,
        }
        .to_bytes(),
        Form::Del { key, encoding } => Operation::Delete {
            key: &encoding.read(&key)?,
        }
        .to_bytes(),
        Form::Cas {
            key,
            old,
            new,
            encoding,
        } => Operation::CompareAndSet {
            key: &encoding.read(&key)?,
            old: old.map(|old| encoding.read(&old)).transpose()?.as_deref(),
            new: &encoding.read(&new)?,
        }
        .to_bytes(),
        Form::Raw { bytes } => Operation::Raw {
            bytes: &hex::decode(bytes).map_err(check_error)?,
        }
        .to_bytes(),
    };

    encoded.map_err(check_error)
}

/// Converts an outcome to JSON, with its `code` and the code's name as `status`. A put adds
/// `existed`, a get adds `value` and `encoding`, and a failed compare-and-set adds the digest of
/// the current value as `present`.
pub(super) fn outcome(operation: &[u8], outcome: &Outcome) -> Value {
    let bytes = &outcome.bytes[..];
    let Ok(code) = Code::try_from(outcome.code) else {
        return json!({ "code": outcome.code, "bytes": hex::encode(bytes) });
    };

    let mut shown = json!({ "code": outcome.code, "status": code.name() });
    match (code, Operation::from_bytes(operation)) {
        (Code::Done, Ok(Operation::Put { .. })) => shown["existed"] = (bytes == [1]).into(),
        (Code::Done, Ok(Operation::Get { .. })) => {
            let encoding = Encoding::of(&[bytes]);
            shown["value"] = encoding.write(bytes).into();
            shown["encoding"] = json!(encoding);
        }
        (Code::Mismatch, _) if bytes.is_empty() => shown["present"] = Value::Null,
        (Code::Mismatch, _) => shown["present"] = hex::encode(bytes).into(),
        _ => {}
    }

    shown
}
