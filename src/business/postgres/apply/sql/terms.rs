//! Shows the terms of an agreement, as the rows of `ledger.agreement_changes` and as JSON.
//!
//! Applications accept agreements after checking one of these forms, so both have everything that
//! would execute. Each record whose fields are set has its own row, because a query checks keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_client::entries::{Hidden, HiddenField};
use consortium_records::{Condition, FieldSet, Transaction, Update};
use serde_json::Value;
use tokio_postgres::Client;

use super::json;
use super::row::{as_text, key_text};
use crate::Halt;
use crate::statements::{Statements, Values};

/// The most that the sets of an agreement may take as rows. A small proposal can repeat 64 KiB of
/// fields for thousands of keys, but the ledger executes at most 2 MiB of them and 1 MiB of keys.
pub(super) const EXPANDED_BYTES_MAX: usize = 3 << 20;

/// The overhead of a row and its index entry. It excludes the key and both copies of the value.
const ROW_BYTES: usize = 256;
/// Terms whose rows take no more than this are always shown.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// The most that the rows of one company's open proposals may take, if large terms are added. It is
/// enough for about 20 hand-overs of 8,192 records.
const OPEN_BYTES_MAX: usize = 128 << 20;

/// The rows of `consortium.agreement_changes` that [`execute_with_terms`] passes.
pub(super) const TERMS: &str =
    "SELECT $1, number, operation, key, value::jsonb, raw, version::numeric, problem
    FROM unnest($2, $3, $4, $5, $6, $7) WITH ORDINALITY
        u(operation, key, value, raw, version, problem, number)";

pub(super) const HIDDEN: &str = "these fields are hidden: ";

/// The `problem` of each record in the terms that has hidden private fields.
#[derive(Default)]
pub(super) struct HiddenTerms(BTreeMap<Bytes, String>);

impl HiddenTerms {
    pub(super) fn of(hidden: Vec<(Bytes, HiddenField)>) -> Self {
        let mut problems = BTreeMap::new();
        for (key, field) in hidden {
            let problem: &mut String = problems.entry(key).or_default();
            *problem += if problem.is_empty() { HIDDEN } else { ", " };
            *problem += &field.to_string();
        }
        Self(problems)
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = &str> {
        self.0.values().map(String::as_str)
    }

    /// Returns whether the record with this `problem` can open differently at a later time.
    pub(super) fn can_change(problem: &str, is_same_reader: bool) -> bool {
        // A grant can arrive, and a member can begin or cease to serve a closed book.
        let has = |reason: Hidden| problem.contains(&format!("({})", reason.name()));
        let is_temporary = has(Hidden::NoKey) || has(Hidden::Unavailable);
        problem.starts_with(HIDDEN) && (is_temporary || !is_same_reader)
    }
}

/// A condition or a change.
#[derive(Clone, Copy)]
struct Term<'a> {
    /// Its name in the JSON form of a transaction, or `fields` for the expected fields of a set.
    kind: &'static str,
    key: &'a [u8],
    value: Option<&'a [u8]>,
    version: Option<u64>,
}

/// Returns the size of the keys and objects in the rows of the sets.
pub(super) fn expanded_bytes(terms: &Update) -> usize {
    let objects_bytes = |set: &FieldSet| set.keys.len() * (set.fields.len() + set.expected.len());
    let keys_bytes: usize = terms.records().map(|key| key.len()).sum();
    keys_bytes + terms.sets.iter().map(objects_bytes).sum::<usize>()
}

/// Returns whether the company of `proposer` has room for the rows of its proposal `id`.
pub(super) async fn has_room(
    client: &Client,
    id: &str,
    proposer: &str,
    terms: &Update,
) -> Result<bool, Halt> {
    let needed_bytes: usize = terms_of(terms)
        .iter()
        .map(|term| ROW_BYTES + term.key.len() + 2 * term.value.map_or(0, <[u8]>::len))
        .sum();
    if needed_bytes <= SMALL_BYTES_MAX {
        return Ok(true);
    }

    let ask = format!(
        "SELECT FROM consortium.agreements a
            JOIN consortium.agreement_changes c ON c.agreement = a.id
        WHERE a.state = 'open' AND a.id <> $1
            AND split_part(a.proposer, '/', 1) = split_part($2, '/', 1)
        HAVING sum({ROW_BYTES} + octet_length(c.key) + 2 * coalesce(octet_length(c.raw), 0))
            + {needed_bytes} > {OPEN_BYTES_MAX}"
    );
    Ok(!client.finds(&ask, &[&id, &proposer]).await?)
}

/// Runs a statement that reads [`TERMS`], and returns whether it has found or changed a row.
pub(super) async fn execute_with_terms(
    client: &Client,
    statement: &str,
    id: &str,
    terms: &Update,
    hidden: &HiddenTerms,
) -> Result<bool, Halt> {
    let mut operations = Vec::new();
    let mut keys = Vec::new();
    let mut raws = Vec::new();
    let mut versions = Vec::new();
    let mut texts = Vec::new();
    let mut problems = Vec::new();
    for term in terms_of(terms) {
        operations.push(match term.kind {
            change @ ("put" | "set") => change.into(),
            "del" => "delete".into(),
            condition => format!("if_{condition}"),
        });
        keys.push(key_text(term.key));
        raws.push(term.value);
        versions.push(term.version.map(|version| version.to_string()));

        let checked = term.value.map(json::check);
        let hidden = if term.kind == "put" {
            hidden.0.get(term.key)
        } else {
            None
        };
        texts.push(checked.and_then(Result::ok));
        problems.push(checked.and_then(Result::err).or(hidden.map(String::as_str)));
    }

    let values: Values<'_> = &[&id, &operations, &keys, &texts, &raws, &versions, &problems];
    Ok(client.run(statement, values).await? > 0)
}

/// Returns all conditions, and then all changes.
fn terms_of(terms: &Update) -> Vec<Term<'_>> {
    let mut all = conditions_of(&terms.transaction);
    for set in terms.sets.iter().filter(|set| has_expected(set)) {
        all.extend(for_each_key(set, "fields", &set.expected));
    }

    all.extend(changes_of(&terms.transaction));
    for set in &terms.sets {
        all.extend(for_each_key(set, "set", &set.fields));
    }
    all
}

fn has_expected(set: &FieldSet) -> bool {
    set.expected != "{}"
}

fn for_each_key<'a>(
    set: &'a FieldSet,
    kind: &'static str,
    object: &'a str,
) -> impl Iterator<Item = Term<'a>> {
    set.keys.iter().map(move |key| Term {
        kind,
        key,
        value: Some(object.as_bytes()),
        version: None,
    })
}

fn conditions_of(all: &Transaction) -> Vec<Term<'_>> {
    let mut terms = Vec::new();
    for (key, condition) in &all.conditions {
        let (kind, value, version) = match condition {
            Condition::Value(value) => ("value", Some(&value[..]), None),
            Condition::Version(number) => ("version", None, Some(*number)),
            Condition::Absent | _ => ("absent", None, None),
        };
        terms.push(Term {
            kind,
            key,
            value,
            version,
        });
    }
    terms
}

fn changes_of(all: &Transaction) -> Vec<Term<'_>> {
    let changes = all.changes.iter().map(|(key, value)| Term {
        kind: if value.is_some() { "put" } else { "del" },
        key,
        value: value.as_deref(),
        version: None,
    });
    changes.collect()
}

/// Returns `terms` in the form that `ledger.transact` takes. A value that is an acceptable JSON
/// object or array appears as such, and any other as a string.
pub(super) fn to_json(terms: &Update) -> String {
    let conditions = conditions_of(&terms.transaction);
    let changes = changes_of(&terms.transaction);
    let ordinary = conditions.iter().chain(&changes);
    let parts = ordinary.flat_map(|term| term.value.into_iter().chain([term.key]));
    let mut parts = parts.chain(terms.records().map(|key| &key[..]));
    let writer = JsonWriter {
        is_text: parts.all(|part| as_text(part).is_some()),
    };

    let mut steps = Vec::from_iter(changes.iter().map(|term| writer.step(*term)));
    steps.extend(terms.sets.iter().map(|set| writer.set(set)));
    let mut json = format!("{{\"do\":[{}]", steps.join(","));
    if !conditions.is_empty() {
        let steps = Vec::from_iter(conditions.iter().map(|term| writer.step(*term)));
        json += &format!(",\"if\":[{}]", steps.join(","));
    }
    if !writer.is_text {
        json += ",\"encoding\":\"hex\"";
    }
    json + "}"
}

/// Writes JSON by hand, because a library would round the numbers in values.
struct JsonWriter {
    /// Whether all keys and values are text. Otherwise all are written in hex.
    is_text: bool,
}

impl JsonWriter {
    fn string(&self, bytes: &[u8]) -> String {
        match as_text(bytes) {
            Some(text) if self.is_text => Value::from(text).to_string(),
            _ => format!("\"{}\"", hex::encode(bytes)),
        }
    }

    fn value(&self, bytes: &[u8]) -> String {
        match json::check(bytes) {
            Ok(text) if self.is_text && text.starts_with(['{', '[']) => text.to_owned(),
            _ => self.string(bytes),
        }
    }

    fn step(&self, term: Term<'_>) -> String {
        let mut fields = format!("\"key\":{}", self.string(term.key));
        if let Some(value) = term.value {
            fields += &format!(",\"value\":{}", self.value(value));
        }
        if let Some(version) = term.version {
            fields += &format!(",\"version\":{version}");
        }
        format!("{{\"{}\":{{{fields}}}}}", term.kind)
    }

    fn set(&self, set: &FieldSet) -> String {
        let keys = Vec::from_iter(set.keys.iter().map(|key| self.string(key)));
        let mut fields = format!("\"keys\":[{}]", keys.join(","));
        fields += &format!(",\"fields\":{}", self.value(set.fields.as_bytes()));
        if has_expected(set) {
            fields += &format!(",\"expected\":{}", self.value(set.expected.as_bytes()));
        }
        format!("{{\"set\":{{{fields}}}}}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn terms_show_json_values_as_json_and_fall_back_to_text_and_then_hex() {
        let parsed = |all| {
            let json = to_json(&Update::from(all));
            serde_json::from_str::<Value>(&json).unwrap()
        };
        let all = Transaction::default().only_if("a", Condition::Version(2));
        let all = all.put("a", r#"{"x": 1}"#).put("b", r#"{"x":1,"x":2}"#);
        let puts = [
            json!({"put": {"key": "a", "value": {"x": 1}}}),
            json!({"put": {"key": "b", "value": r#"{"x":1,"x":2}"#}}),
        ];
        let conditions = [json!({"version": {"key": "a", "version": 2}})];
        assert_eq!(parsed(all), json!({"if": conditions, "do": puts}));
        let binary = Transaction::default().put("a", "\0").delete("b");
        let changes = json!([{"put": {"key": "61", "value": "00"}}, {"del": {"key": "62"}}]);
        assert_eq!(parsed(binary), json!({"do": changes, "encoding": "hex"}));
    }
}
