//! The calls that every driver performs. Fields in brackets are optional.
//!
//! | Call | Fields | Value |
//! |---|---|---|
//! | `accept`, `accept_update` | `agreement` | |
//! | `agreement` (libraries only) | `agreement` | its `title`, and the `sets` of its update |
//! | `announce` | | |
//! | `cas` | `key`, `value`, (`old`, `id`) | |
//! | `changes` | `from`, `count`, `prefix` | the changes |
//! | `check` | `file`, (`genesis`) | whether a disclosed name is a claim, or the pages' answers |
//! | `create_space` | see [`create_space`] | |
//! | `delete` | `key`, (`id`) | |
//! | `dry_run` | a transaction | `code`, `message` and the `key` that failed |
//! | `events` | `from`, `count`, `prefix` | the events |
//! | `forget` | `key` | |
//! | `get`, `get_forgettable` | `key` | the value |
//! | `history` | `key` | the values, newest first |
//! | `list` | `key`, (`skip_closed`) | the `keys`, and the `closed` prefixes that were skipped |
//! | `list_at` | `key` (a prefix), `at` (a height) | the states of the first page's entries |
//! | `printable` (libraries only) | `value` | the escaped text |
//! | `propose` | `parties`, a transaction, (`id`, `title`) | the agreement's id |
//! | `put`, `put_forgettable` | `key`, `value`, (`id`) | |
//! | `put_all` (libraries only) | `keys`, `value` | each concurrent put's error kind, or null |
//! | `set_owner` (command line only) | `prefix`, `owner` | |
//! | `set_rules` | `prefix`, `rules` | |
//! | `submit` | `operation` in hex, (`id`) | |
//! | `transact` | a transaction, (`id`) | |
//!
//! A transaction is `key` and `value`, or `do` and (`if`), which are lists of `[KEY, VALUE]`. A
//! null value deletes the key or requires it to be absent, and a number requires that version.
//!
//! The calls on entries have the names `entries.NAME`. Their reads also take `at` (a height) and
//! `withholding` (true), their writes take `rewriting_erased` (true), and `prove` takes
//! `with_neighbours` (true).
//!
//! | Name | Fields | Value |
//! |---|---|---|
//! | `delete`, `forget` | `key`, (`id`) | |
//! | `follow` | `key` (a prefix), `from`, `count`, (`reveal`) | `entries`, the next `position` |
//! | `history` | `key` | `entries`, newest first |
//! | `list` | `key` (a prefix) | `entries`, and the `position` as a string |
//! | `prove` | `key` | the `entry`, the text of the `file`, and `reveals_secret` |
//! | `read` | `key` | the entry |
//! | `read_json` | `key` | the parsed value, or null if the key is absent |
//! | `set` | `key`, `fields`, `expected`, (`id`) | |
//! | `transact` | a transaction, (`id`) | |
//! | `write` | `key`, `value`, (`id`) | |
//! | `write_json` | `key`, `json`, (`id`) | |
//!
//! An entry has `key`, `content`, `value` (text, or null unless the content is `value`), `version`,
//! `height` and `signers`. A follower's reload has its prefix as `key`, and the content `reload`.
//! The command line has no `withholding`, and takes `at` only in `list`. It gives the version,
//! height and signers only in `list` and `history`.

use consortium::application::kv;
use serde_json::{Value, json};

/// Returns `call` with further `fields`.
pub(crate) fn with(mut call: Value, fields: &Value) -> Value {
    for (name, value) in fields.as_object().expect("an object") {
        call[name] = value.clone();
    }
    call
}

/// Submits an encoded put. To call the client's own `put`, which also encrypts, use [`write`].
pub(crate) fn put(key: &str, value: &str) -> Value {
    let (key, value) = (key.as_bytes(), value.as_bytes());
    submit(&kv::Operation::Put { key, value })
}

pub(crate) fn submit(operation: &kv::Operation<'_>) -> Value {
    let operation = hex::encode(operation.to_bytes().expect("in bounds"));
    json!({ "call": "submit", "operation": operation })
}

pub(crate) fn read(call: &str, key: &str) -> Value {
    json!({ "call": call, "key": key })
}

pub(crate) fn write(call: &str, key: &str, value: &str) -> Value {
    json!({ "call": call, "key": key, "value": value })
}

pub(crate) fn changes(from: &Value, count: usize, prefix: &str) -> Value {
    json!({ "call": "changes", "from": from, "count": count, "prefix": prefix })
}

pub(crate) fn events(from: u64, count: u64, prefix: &str) -> Value {
    json!({ "call": "events", "from": from, "count": count, "prefix": prefix })
}

/// The `settings` are `writers` (by default everybody), `mode`, `forgettable`, `rules` (expressions
/// by message), `readers` and `hide_keys`.
pub(crate) fn create_space(prefix: &str, settings: &Value) -> Value {
    let call = json!({ "call": "create_space", "prefix": prefix, "writers": ["everybody"] });
    with(call, settings)
}

pub(crate) fn transact(changes: &Value) -> Value {
    json!({ "call": "transact", "do": changes })
}

pub(crate) fn propose(party: &str, changes: &Value) -> Value {
    json!({ "call": "propose", "parties": [party], "do": changes })
}

pub(crate) fn accept(agreement: &Value) -> Value {
    json!({ "call": "accept", "agreement": agreement })
}
