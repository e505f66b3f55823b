//! Builds an operation from its words or from its JSON form.

use bytes::Bytes;
use consortium_application::kv::{KEY_BYTES_MAX, Operation};
use consortium_application::words::is_built_in;
use consortium_application::{Application, Registry};
use consortium_blocks::json;

use crate::shared::plugins;
use crate::shell::failure::{ErrorName, Failure, SIZE_LIMIT};
use crate::shell::options::Common;
use crate::shell::target::Targets;
use crate::shell::values::key_of;

/// Encodes a JSON operation with the parser of the application whose name is `application`.
pub fn operation_of_json(text: &str, application: &str) -> Result<Bytes, Failure> {
    let application = plugins::application(application).map_err(|error| {
        let next = "this program cannot encode JSON operations for the ledger's application, so \
             submit them with the same program that this ledger's members run";
        Failure::usage(ErrorName::InvalidPlugin, error, next)
    })?;
    let next = || advice_on_json(&*application);

    let value = json::parse(text.as_bytes())
        .map_err(|error| Failure::usage(ErrorName::InvalidOperation, error, next()))?;
    let bytes = application.operation_from_json(&value);
    let bytes =
        bytes.map_err(|error| Failure::usage(ErrorName::InvalidOperation, error, next()))?;
    Ok(bytes.into())
}

/// Encodes an operation such as `["put", "KEY", "VALUE"]`. If there is a `value`, it follows the
/// last word. With `is_hex`, the keys and values in `words` are hexadecimal.
pub fn operation_of(
    words: &[String],
    value: Option<Bytes>,
    is_absent: bool,
    is_hex: bool,
) -> Result<Bytes, Failure> {
    let parts = words.iter().skip(1).map(|word| key_of(word, is_hex));
    let parts = parts.chain(value.map(Ok)).collect::<Result<Vec<_>, _>>()?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();

    let raw;
    let operation = match (words.as_slice(), parts.as_slice()) {
        (["put", ..], [key, value]) => Operation::Put { key, value },
        (["del", ..], [key]) => Operation::Delete { key },
        (["cas", ..], [key, old, new]) if !is_absent => Operation::CompareAndSet {
            key,
            old: Some(old),
            new,
        },
        (["cas", ..], [key, new]) if is_absent => Operation::CompareAndSet {
            key,
            old: None,
            new,
        },
        (["raw", digits], _) => {
            raw = hex::decode(digits).map_err(|error| {
                Failure::usage(
                    ErrorName::InvalidOperation,
                    format!("raw: {error}"),
                    "give two hexadecimal digits for each byte",
                )
            })?;
            Operation::Raw { bytes: &raw }
        }
        _ => {
            return Err(Failure::usage(
                ErrorName::InvalidOperation,
                format!("'{}' is not a valid operation", words.join(" ")),
                "use put KEY VALUE, del KEY, cas KEY OLD NEW, cas --absent KEY NEW, raw HEX, or \
                 JSON. Quote a key or value that contains spaces",
            ));
        }
    };

    let bytes = operation.to_bytes();
    let next = format!("a key must have 1 to {KEY_BYTES_MAX} bytes, and {SIZE_LIMIT}");
    bytes
        .map(Bytes::from)
        .map_err(|error| Failure::usage(ErrorName::InvalidOperation, error, next))
}

fn advice_on_json(application: &dyn Application) -> String {
    match application.first_operation() {
        Some(operation) => format!("a valid operation looks like this: {operation}"),
        None => "check the JSON format of this ledger's application".to_owned(),
    }
}

/// Fails if the ledger's application does not have the operations of `kv`, which are the only ones
/// that can be written in words. `operation` is what the words encode, if they are valid.
pub(crate) fn check_takes_words(common: &Common, operation: Option<&[u8]>) -> Result<(), Failure> {
    let Ok(registry) = Registry::standard() else {
        return Ok(());
    };
    let put = Operation::Put {
        key: b"key",
        value: b"value",
    };
    let put = put.to_bytes().expect("it is within the size limits");

    // The ledger is looked up only if this program has such an application at all.
    for plugin in registry.iter().filter(|plugin| !is_built_in(plugin.name)) {
        let application = (plugin.make)();
        let takes = |operation: &[u8]| application.check(operation).is_ok();
        if takes(&put) || operation.is_some_and(takes) {
            continue;
        }

        let name = plugin.name;
        if Targets::find(common)?.application() == name {
            return Err(Failure::usage(
                ErrorName::InvalidOperation,
                format!("the application '{name}' takes each operation as one argument in JSON"),
                advice_on_json(&*application),
            ));
        }
    }
    Ok(())
}
