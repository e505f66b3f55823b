//! Reads the JSON form of a transaction that the SQL functions take, which can also set fields.
//!
//! The members cannot set the fields of a confidential record, and must never see them. We
//! therefore read such a record, set its fields, and write it on the condition that it still has
//! the version that we have read.
//!
//! Invariants:
//! - No set with a confidential key is signed. Enforced by `without_confidential_sets`.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use consortium_api::Encoding;
use consortium_application::Application;
use consortium_client::confidential::is_private;
use consortium_client::entries::{self, Content, Entries, Entry};
use consortium_records::{Condition, FieldError, FieldSet, KEYS_MAX, Records, Update};
use serde::Deserialize;
use serde_json::{Value, json};

use super::request::{Unsent, invalid, refused, transaction_of};
use crate::apply::sql::problem_of_read;

/// The most confidential records in one request. Each takes a condition and a change, of which an
/// agreement can have 256.
const CONFIDENTIAL_RECORDS_MAX: usize = 128;

/// A step `set`, whose objects `functions.sql` has turned into text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SetStep {
    key: Option<String>,
    #[serde(default)]
    keys: Vec<String>,
    fields: String,
    expected: Option<String>,
}

/// Reads `given`. The result has no sets if it is an ordinary transaction.
pub(super) fn read(given: &Value) -> Result<Update, Unsent> {
    let mut ordinary = given.clone();
    if let Some(parts) = ordinary.as_object_mut()
        && let Some(option) = parts.remove("rewrite_erased")
        && !option.is_boolean()
    {
        return Err(invalid("rewrite_erased must be true or false"));
    }

    let mut steps = Vec::new();
    if let Some(Value::Array(changes)) = ordinary.get_mut("do") {
        let is_set = |step: &Value| {
            let parts = step.as_object().map(serde_json::Map::len);
            parts == Some(1) && step["set"].is_object()
        };
        (steps, *changes) = mem::take(changes).into_iter().partition(is_set);
    }

    let encoding = if given["encoding"] == "hex" {
        Encoding::Hex
    } else {
        Encoding::default()
    };
    let sets = read_sets(&steps, encoding)?;

    let bytes = Records::new().operation_from_json(&json!({ "transact": ordinary }));
    let bytes = bytes.map_err(|error| invalid(without_value(&error.to_string())))?;
    let all = transaction_of(&bytes);
    let size = all.conditions.len() + all.changes.len();
    if size > KEYS_MAX || size == 0 && sets.is_empty() {
        return Err(invalid(format!(
            "a transaction must have 1 to {KEYS_MAX} conditions and changes"
        )));
    }
    Ok(Update::new(all, sets))
}

/// Removes the misplaced value that the JSON parser quotes, because it may be a secret.
fn without_value(error: &str) -> String {
    match error.rsplit_once(", expected ") {
        Some((_, expected)) => format!("the transaction is malformed: expected {expected}"),
        None => error.into(),
    }
}

/// Reads the steps, and joins those with the same fields, because the ledger encodes them once.
fn read_sets(steps: &[Value], encoding: Encoding) -> Result<Vec<FieldSet>, Unsent> {
    let bytes = |text: &str| {
        let bytes = encoding.read(text);
        bytes.ok_or_else(|| invalid("a key or an object of a set is not in hex"))
    };
    let object = |text: &str| String::from_utf8(bytes(text)?).map_err(invalid);

    let mut joined = BTreeMap::<_, Vec<_>>::new();
    for step in steps {
        // The error could quote a confidential field.
        let step = SetStep::deserialize(&step["set"]).map_err(|_| {
            invalid("a set takes a key or keys, an object fields, and an optional object expected")
        })?;

        let fields = object(&step.fields)?;
        let expected = step.expected.as_deref().map_or(Ok("{}".into()), object)?;
        let keys = joined.entry((fields, expected)).or_default();
        for key in step.key.iter().chain(&step.keys) {
            keys.push(bytes(key)?);
        }
    }

    let sets = joined.into_iter();
    let sets = sets.map(|((fields, expected), keys)| FieldSet::new(keys, fields).only_if(expected));
    Ok(sets.collect())
}

/// Returns `update` with a condition and a put in place of each confidential record in its sets.
pub(super) async fn without_confidential_sets(
    entries: &Entries,
    mut update: Update,
) -> Result<Update, Unsent> {
    if update.records().filter(|key| is_private(key)).count() > CONFIDENTIAL_RECORDS_MAX {
        return Err(invalid(format!(
            "a request can set the fields of at most {CONFIDENTIAL_RECORDS_MAX} confidential \
             records"
        )));
    }

    for mut set in mem::take(&mut update.sets) {
        let had_keys = !set.keys.is_empty();
        for key in set.keys.iter().filter(|key| is_private(key)) {
            let (condition, value) = set_fields(entries, key, &set).await?;
            let all = update.transaction.only_if(key.clone(), condition);
            update.transaction = all.put(key.clone(), value);
        }

        // A set that never had a key is a mistake, which encoding it reports.
        set.keys.retain(|key| !is_private(key));
        if !had_keys || !set.keys.is_empty() {
            update.sets.push(set);
        }
    }
    Ok(update)
}

/// Returns the new value of the record at `key`, and the condition under which it is correct. No
/// message names the key or a field, because the outbox keeps it for longer than those.
async fn set_fields(
    entries: &Entries,
    key: &Bytes,
    set: &FieldSet,
) -> Result<(Condition, Bytes), Unsent> {
    let unreadable = || refused("confidential", "apply cannot read the record");
    let entry = read_record(entries, key).await?.ok_or_else(unreadable)?;

    let old = match entry.content {
        Content::Value(old) => old,
        Content::Absent => return Err(refused("unmet", FieldError::Absent)),
        Content::Forgotten | _ => return Err(unreadable()),
    };
    let new = set.apply(Some(&old))?;

    let by_version = entry.version.map(Condition::Version);
    Ok((by_version.unwrap_or(Condition::Value(old)), new))
}

/// Reads the record at `key`. Returns `None` if the members refuse to show it to us.
pub(super) async fn read_record(entries: &Entries, key: &[u8]) -> Result<Option<Entry>, Unsent> {
    match Box::pin(entries.read(key)).await {
        Ok(entry) => Ok(Some(entry)),
        Err(entries::Error::Read(error)) => {
            problem_of_read(error)?;
            Ok(None)
        }
        Err(entries::Error::Confidential(error)) => Err(error.into()),
        Err(error) => Err(Unsent::Failed(error.into())),
    }
}
