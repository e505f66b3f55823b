//! Summarises the terms of an agreement with the help of the ledger's current state.
//!
//! The state only adds the old values and a name for the records. A summary is complete without
//! it, so a lookup that fails is skipped, for example if a token gets no proofs.
//!
//! Invariants:
//! - A summary that has any group accounts for every changed record. Enforced by `other_changes`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_client::confidential::PRIVATE;
use consortium_records::{
    Agreement, EqualChanges, FieldValue, LIMIT_MAX, PARTS_FIELD, Query, Range, raw_fields,
    record_of_part, references_in,
};
use serde_json::{Map, Value};

use crate::ledger::{Ledger, RequestError, Scan};

/// The most pages that are read for old values. Thousands of adjacent records need only a few.
const PAGES_MAX: usize = 32;
/// The most values of one field that are named. The records with rarer ones are only counted.
const NAMED_VALUES_MAX: usize = 8;
/// Stands for an old value that is missing from a record only because it may be private.
const HIDDEN: &str = "(hidden or none)";

/// Equal changes, with their description in words. A last group without fields has the records that
/// no other group covers.
pub struct Group {
    pub changes: EqualChanges,
    /// A line such as `holder: maker → haulier, 600 packs`, which still has to be escaped.
    pub line: String,
    /// One line for each field whose old value `line` leaves open, with the values that the records
    /// have now, or a line about hidden values. These lines also have to be escaped.
    pub present_values: Vec<String>,
}

/// Returns the groups of `agreement` without asking the members. Use it once that is closed,
/// because the current values are then no longer the old ones.
pub fn groups(agreement: &Agreement) -> Vec<Group> {
    describe(agreement, &Context::default())
}

/// Returns the groups of an open `agreement`.
pub async fn current_groups(ledger: &Ledger, agreement: &Agreement) -> Vec<Group> {
    let mut context = Context::default();
    // What has been read before a failure is still useful.
    context.read(ledger, agreement).await.ok();
    context.set_aside_references(agreement);
    describe(agreement, &context)
}

/// Like [`current_groups`], for a caller that knows the records' `values`, and the names of the
/// fields that are `hidden` from it in each record that has some.
pub fn groups_with(
    agreement: &Agreement,
    values: BTreeMap<Bytes, Bytes>,
    hidden: BTreeMap<Bytes, Vec<String>>,
) -> Vec<Group> {
    let context = Context {
        values,
        hidden,
        spaces: Vec::new(),
    };
    describe(agreement, &context)
}

fn describe(agreement: &Agreement, context: &Context) -> Vec<Group> {
    let mut groups = Vec::new();
    for mut changes in agreement.equal_changes(&context.values) {
        let mut present_values = present_values(&changes, &context.values);
        if changes.is_put {
            present_values.extend(context.mark_hidden(&mut changes));
        }
        groups.push(Group {
            line: changes.describe(context.noun(&changes.keys).unwrap_or("records")),
            present_values,
            changes,
        });
    }

    let others = other_changes(agreement, &groups);
    groups.extend(others);
    groups
}

/// Returns a group for the changes that `groups` leave out, because they are deletions, new records
/// or unlike any other. Without any group there is no summary that could seem complete.
fn other_changes(agreement: &Agreement, groups: &[Group]) -> Option<Group> {
    let mut changes = groups.first()?.changes.clone();

    let covered: BTreeSet<&Bytes> = groups
        .iter()
        .flat_map(|group| &group.changes.keys)
        .collect();
    let mut keys = Vec::new();
    for (key, _) in &agreement.ordinary_terms().changes {
        if !covered.contains(key) && record_of_part(key).is_none() {
            keys.push(key.clone());
        }
    }
    keys.sort();

    let line = match keys.len() {
        0 => return None,
        1 => "1 more record is written or deleted, as shown above".to_owned(),
        count => format!("{count} more records are written or deleted, as shown above"),
    };
    changes.keys = keys;
    changes.fields.clear();
    changes.is_put = true;
    Some(Group {
        changes,
        line,
        present_values: Vec::new(),
    })
}

/// Counts the values of each field separately. Otherwise a proposer could hide whose records it
/// takes, by also setting a field that differs in every record.
fn present_values(changes: &EqualChanges, values: &BTreeMap<Bytes, Bytes>) -> Vec<String> {
    let open_fields = changes.fields.iter().filter(|field| field.old.is_none());
    let mut counts = BTreeMap::from_iter(open_fields.map(|field| (&field.name, BTreeMap::new())));

    let mut read_count = 0;
    for value in changes.keys.iter().filter_map(|key| values.get(key)) {
        let Ok(record) = serde_json::from_slice::<Map<String, Value>>(value) else {
            continue;
        };
        read_count += 1;
        for (name, value) in &record {
            if let Some(by_value) = counts.get_mut(name) {
                *by_value.entry(value.to_string()).or_default() += 1;
            }
        }
    }
    if read_count == 0 {
        return Vec::new();
    }

    let unread_count = changes.keys.len() - read_count;
    let line = |(name, by_value): (&String, BTreeMap<String, usize>)| {
        let missing_count = read_count - by_value.values().sum::<usize>();
        let mut by_count = Vec::from_iter(by_value);
        by_count.sort_by_key(|(_, count)| Reverse(*count));
        let rare = by_count.split_off(by_count.len().min(NAMED_VALUES_MAX));
        let rare_count = rare.iter().map(|(_, count)| count).sum();

        let mut parts = Vec::new();
        for (json, count) in by_count {
            parts.push(format!("{} in {count}", FieldValue::Json(json)));
        }
        for (what, count) in [
            ("something else", rare_count),
            ("not set", missing_count),
            ("not known", unread_count),
        ] {
            if count > 0 {
                parts.push(format!("{what} in {count}"));
            }
        }
        format!("{} is {}", Value::from(name.as_str()), parts.join(", "))
    };
    counts.into_iter().map(line).collect()
}

/// What the ledger's state says about the records of an agreement.
#[derive(Default)]
struct Context {
    values: BTreeMap<Bytes, Bytes>,
    /// The records whose private values are not all in `values`, with the fields that may be such.
    hidden: BTreeMap<Bytes, Vec<String>>,
    /// The prefixes of the spaces that contain the first and the last record.
    spaces: Vec<Bytes>,
}

impl Context {
    async fn read(&mut self, ledger: &Ledger, agreement: &Agreement) -> Result<(), RequestError> {
        // A decrypted key may be a hidden name, which must not be sent to a member.
        let outline = agreement.outline();
        let mut wanted = BTreeSet::new();
        for (key, value) in &outline.changes {
            let is_record = value
                .as_ref()
                .is_some_and(|value| value.trim_ascii_start().starts_with(b"{"));
            if is_record && !key.starts_with(PRIVATE.as_bytes()) {
                wanted.insert(key.clone());
            }
        }

        let (Some(first), Some(last)) = (wanted.first().cloned(), wanted.last().cloned()) else {
            return Ok(());
        };
        if first == last && agreement.update.is_none() {
            return Ok(());
        }

        let scan = Scan::start(ledger).await?;
        for key in [&first, &last] {
            let spaces = scan.spaces(key.clone()).await?.into_iter();
            self.spaces.extend(spaces.map(|space| space.prefix));
        }

        let shared = first
            .iter()
            .zip(&last)
            .take_while(|(one, other)| one == other);
        let prefix = first.slice(..shared.count());
        for _ in 0..PAGES_MAX {
            let Some(from) = wanted.pop_first() else {
                break;
            };
            let range = Range {
                prefix: prefix.clone(),
                from: from.clone(),
                limit: LIMIT_MAX,
            };
            let Some(page) = scan.first(Query::List(range, None)).await? else {
                break;
            };

            for entry in page.answer.entries {
                if (wanted.remove(&entry.key) || entry.key == from)
                    && let Some(value) = entry.version.and_then(|version| version.value)
                {
                    self.values
                        .insert(entry.key, Bytes::copy_from_slice(&value));
                }
            }
            if page.answer.next.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Keeps the references to encrypted parts out of the comparison of stored records with their
    /// puts. They differ in every record, so no two changes would be equal.
    fn set_aside_references(&mut self, agreement: &Agreement) {
        for (key, new) in &agreement.ordinary_terms().changes {
            let Some(stored) = self.values.get_mut(key) else {
                continue;
            };
            let (Some(references), Some(mut old), Some(new)) = (
                references_in(stored),
                raw_fields(stored),
                new.as_deref().and_then(raw_fields),
            ) else {
                continue;
            };

            if !references.is_empty() {
                let names = new.iter().map(|(name, _)| name.clone());
                self.hidden.insert(key.clone(), names.collect());
            }

            // A put that has not been opened still has references of its own.
            old.retain(|(name, _)| name != PARTS_FIELD);
            old.extend(new.into_iter().find(|(name, _)| name == PARTS_FIELD));

            let mut fields = Vec::new();
            for (name, value) in old {
                fields.push(format!("{}:{value}", Value::from(name)));
            }
            *stored = Bytes::from(format!("{{{}}}", fields.join(",")));
        }
    }

    /// Marks the old values that `changes` may only seem to lack. Returns a line that says how many
    /// of the records have hidden values, because a put can also delete those.
    fn mark_hidden(&self, changes: &mut EqualChanges) -> Option<String> {
        let hidden = Vec::from_iter(changes.keys.iter().filter_map(|key| self.hidden.get(key)));
        if hidden.is_empty() {
            return None;
        }

        for field in &mut changes.fields {
            let may_be_hidden = hidden.iter().any(|names| names.contains(&field.name));
            if may_be_hidden && field.old == Some(FieldValue::Missing) {
                field.old = Some(FieldValue::Json(HIDDEN.to_owned()));
            }
        }
        Some(format!(
            "private values are hidden here in {} of these records, and may change too",
            hidden.len()
        ))
    }

    /// Returns the last word of the space that contains all `keys`, as `packs` is of `eu/packs/`.
    fn noun(&self, keys: &[Bytes]) -> Option<&str> {
        let contains_all = |prefix: &&Bytes| keys.iter().all(|key| key.starts_with(prefix));
        let prefix = str::from_utf8(self.spaces.iter().find(contains_all)?).ok()?;

        let word = prefix.trim_end_matches('/').rsplit('/').next()?;
        let is_plural = word.ends_with('s') && word.chars().all(char::is_alphabetic);
        is_plural.then_some(word)
    }
}
