//! Groups the equal changes of an agreement, so that a person can read a hand-over of many records.
//!
//! The groups of an update's sets contain all their terms: every key, every field and every
//! expected value. The groups of ordinary puts only say how those puts differ from the old records,
//! so show the transaction beside them. The wording is for people, and may change between releases.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use bytes::Bytes;

use super::agreement::Agreement;
use super::fields::{Field, fields_of, string_in};
use super::transaction::{Condition, Transaction};
use super::update::FieldSet;

/// If the old values divide a set into more groups than this, the summary leaves them out.
const GROUPS_OF_A_SET_MAX: usize = 8;
/// The same for the number of a set's fields, which bounds the work for each of its records.
const SHOWN_OLD_VALUES_MAX: usize = 32;

/// Records that an agreement changes in the same way.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EqualChanges {
    /// The keys of the records, in ascending order.
    pub keys: Vec<Bytes>,
    /// What happens to their fields.
    pub fields: Vec<FieldChange>,
    /// Whether the records are replaced by puts, instead of having only these fields set.
    pub is_put: bool,
}

/// What an agreement does to one field, or requires of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct FieldChange {
    /// The field's name.
    pub name: String,
    /// The value before, if it is known.
    pub old: Option<FieldValue>,
    /// Whether the agreement executes only with that old value. Otherwise it is merely the current
    /// one, and can change before the last acceptance.
    pub is_old_required: bool,
    /// The value afterwards, or `None` if the field is only required to have its old value.
    pub new: Option<FieldValue>,
}

/// The value of a field. It displays simple strings without their quotes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FieldValue {
    /// The field has the value with this JSON text.
    Json(String),
    /// The record has no such field.
    Missing,
}

impl Agreement {
    /// Returns the groups of equal changes. `current` has the current values of as many keys as
    /// the caller knows, and may be empty. Puts appear only in groups of two or more.
    pub fn equal_changes(&self, current: &BTreeMap<Bytes, Bytes>) -> Vec<EqualChanges> {
        let mut groups = of_puts(self.ordinary_terms(), current);
        for set in self.update.iter().flat_map(|update| &update.sets) {
            let mut of_this = of_set(set, current);
            if of_this.len() > GROUPS_OF_A_SET_MAX {
                of_this = of_set(set, &BTreeMap::new());
            }
            groups.append(&mut of_this);
        }
        groups
    }
}

impl EqualChanges {
    /// Returns a line such as `holder: maker → haulier, 600 packs`, where `noun` is `packs`. It
    /// contains the proposer's text, so escape its invisible characters before you show it.
    pub fn describe(&self, noun: &str) -> String {
        let fields = Vec::from_iter(self.fields.iter().map(ToString::to_string));
        let mut line = fields.join("; ");

        let written = match self.keys.len() {
            1 => write!(line, ", 1 record"),
            count => write!(line, ", {count} {noun}"),
        };
        written.expect("writing to a String must not fail");

        let is_current = |field: &FieldChange| field.old.is_some() && !field.is_old_required;
        if self.fields.iter().any(is_current) {
            line += " (old values as of now, which can change unless the terms require a version)";
        }
        line
    }
}

impl fmt::Display for FieldChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = if is_simple(&self.name) {
            self.name.clone()
        } else {
            serde_json::Value::from(&*self.name).to_string()
        };

        match (&self.old, &self.new) {
            (Some(old), Some(new)) => write!(f, "{name}: {old} → {new}"),
            (None, Some(new)) => write!(f, "{name}: (any) → {new}"),
            (Some(old), None) => write!(f, "only if {name} is {old}"),
            (None, None) => f.write_str(&name),
        }
    }
}

impl fmt::Display for FieldValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Json(json) => match string_in(json) {
                Some(text) if is_simple(&text) => f.write_str(&text),
                Some(_) | None => f.write_str(json),
            },
            Self::Missing => f.write_str("(none)"),
        }
    }
}

/// Returns whether `text` can be shown without quotes, because it looks neither like another kind
/// of value nor like a part of the sentence.
fn is_simple(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_./".contains(letter);
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(is_allowed)
        && !matches!(text, "true" | "false" | "null")
}

/// The fields of a record by their names.
struct Record<'a>(BTreeMap<String, &'a str>);

impl<'a> Record<'a> {
    fn of(value: &'a [u8]) -> Option<Self> {
        Some(Self::of_fields(&fields_of(value)?))
    }

    fn of_fields(fields: &[Field<'a>]) -> Self {
        let pairs = fields
            .iter()
            .map(|field| (field.name.to_string(), field.value));
        Self(pairs.collect())
    }

    fn get(&self, name: &str) -> FieldValue {
        match self.0.get(name) {
            Some(json) => FieldValue::Json((*json).to_owned()),
            None => FieldValue::Missing,
        }
    }
}

fn of_set(set: &FieldSet, current: &BTreeMap<Bytes, Bytes>) -> Vec<EqualChanges> {
    let Ok(patch) = set.patch() else {
        return Vec::new();
    };
    let fields = Record::of_fields(&patch.fields);
    let expected = Record::of_fields(&patch.expected);

    // Only the old values that are not required can differ between the records.
    let mut by_old_values: BTreeMap<Option<Vec<FieldValue>>, Vec<Bytes>> = BTreeMap::new();
    let free = Vec::from_iter(
        fields
            .0
            .keys()
            .filter(|name| !expected.0.contains_key(*name)),
    );
    for key in &set.keys {
        let mut old_values = None;
        if !free.is_empty()
            && free.len() <= SHOWN_OLD_VALUES_MAX
            && let Some(record) = current.get(key).and_then(|value| Record::of(value))
        {
            old_values = Some(free.iter().map(|name| record.get(name)).collect());
        }
        by_old_values
            .entry(old_values)
            .or_default()
            .push(key.clone());
    }

    let mut groups = Vec::new();
    for (old_values, keys) in by_old_values {
        let mut old_values = old_values.into_iter().flatten();
        let mut changes = Vec::new();
        for name in fields.0.keys() {
            let is_old_required = expected.0.contains_key(name);
            changes.push(FieldChange {
                name: name.clone(),
                old: if is_old_required {
                    Some(expected.get(name))
                } else {
                    old_values.next()
                },
                is_old_required,
                new: Some(fields.get(name)),
            });
        }

        for name in expected
            .0
            .keys()
            .filter(|name| !fields.0.contains_key(*name))
        {
            changes.push(FieldChange {
                name: name.clone(),
                old: Some(expected.get(name)),
                is_old_required: true,
                new: None,
            });
        }

        groups.push(EqualChanges {
            keys,
            fields: changes,
            is_put: false,
        });
        // The caller discards the result if it has more groups than this.
        if groups.len() > GROUPS_OF_A_SET_MAX {
            break;
        }
    }
    groups
}

fn of_puts(transaction: &Transaction, current: &BTreeMap<Bytes, Bytes>) -> Vec<EqualChanges> {
    let mut required = BTreeMap::new();
    for (key, condition) in &transaction.conditions {
        if let Condition::Value(value) = condition {
            required.insert(key, value);
        }
    }

    let mut by_changes: BTreeMap<Vec<FieldChange>, Vec<Bytes>> = BTreeMap::new();
    for (key, new) in &transaction.changes {
        let old = required.get(key).copied().or_else(|| current.get(key));
        if let Some(old) = old.and_then(|old| Record::of(old))
            && let Some(new) = new.as_deref().and_then(Record::of)
        {
            let changes = differences(&old, &new, required.contains_key(key));
            by_changes.entry(changes).or_default().push(key.clone());
        }
    }

    let mut groups = Vec::new();
    for (fields, mut keys) in by_changes {
        if !fields.is_empty() && keys.len() > 1 {
            keys.sort();
            groups.push(EqualChanges {
                keys,
                fields,
                is_put: true,
            });
        }
    }
    groups
}

fn differences(old: &Record<'_>, new: &Record<'_>, is_old_required: bool) -> Vec<FieldChange> {
    let added = new.0.keys().filter(|name| !old.0.contains_key(*name));
    let names = old.0.keys().chain(added);
    let changed = names.filter(|name| old.0.get(*name) != new.0.get(*name));

    let change = |name: &String| FieldChange {
        name: name.clone(),
        old: Some(old.get(name)),
        is_old_required,
        new: Some(new.get(name)),
    };
    changed.map(change).collect()
}
