//! Shows the terms of an agreement, and computes the digest that binds a decision to them.
//!
//! Invariants:
//! - Every condition and change appears in the shown terms. A value that does not have the types of
//!   its space appears as its text, because the API's form would hide what is wrong with it. Tested
//!   by `terms_that_a_form_would_not_produce_are_shown_as_they_are`.
//! - The digest changes with every write to a record that the agreement changes, even if the shown
//!   terms stay the same. Tested by `two_different_people_approve_what_they_saw`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_business_procedures::documents::acceptance::{Proposed, documents_of};
use consortium_business_procedures::terms::{Group, groups_with};
use consortium_client::entries::HiddenField;
use consortium_crypto::{Digest, sha256};
use consortium_documents::Document;
use consortium_records::unstable::{is_erasure_count, is_total_key};
use consortium_records::{Agreement, Condition, FieldSet, FieldValue};
use consortium_rulebook::Space;
use consortium_sheets::Json;

use super::case::Case;
use crate::api::{self, Action, AgreementDocument, Fields, Summary, Term};
use crate::desk::Desk;
use crate::problem::Problem;
use crate::records::show_hidden;
use crate::spaces::{ActiveRulebook, text_of};

/// An agreement's terms as a person sees them.
pub(crate) struct Terms {
    pub(crate) shown: api::Terms,
    pub(crate) digest: Digest,
    pub(crate) documents: Vec<Document>,
}

/// The visible content of the records that an agreement changes, indexed by key.
#[derive(Default)]
struct Old {
    values: BTreeMap<Bytes, Bytes>,
    hidden: BTreeMap<Bytes, Vec<HiddenField>>,
}

impl Desk {
    pub(crate) async fn terms(
        &self,
        case: &Case,
        rulebook: &ActiveRulebook,
    ) -> Result<Terms, Problem> {
        let mut shown = api::Terms::default();
        let mut documents = Vec::new();
        let mut states = Vec::new();

        if let Ok(opened) = &case.opened {
            // Once an agreement is closed, the current values are no longer the old ones.
            let mut old = Old::default();
            if case.is_undecided() {
                let records = Box::pin(self.present_records(opened, rulebook)).await?;
                let changed = records.values().filter(|record| record.is_newer_than(case));
                shown.records_changed = Some(changed.count());

                for (key, record) in records {
                    // The height tells of hidden changes, and the value of two in one block.
                    let value = record.fields.as_deref().unwrap_or_default();
                    let state = sha256(&[&record.height.to_be_bytes(), value]);
                    states.extend_from_slice(state.as_bytes());
                    if !record.hidden_fields.is_empty() {
                        old.hidden.insert(key.clone(), record.hidden_fields);
                    }
                    if let Some(fields) = record.fields {
                        old.values.insert(key, fields);
                    }
                }
            }

            shown.terms = self.changes_of(case, opened, &old, rulebook).await;
            shown.conditions = conditions(opened);
            shown.summary = summary(opened, old, rulebook);

            for Proposed {
                keys,
                path,
                document,
            } in documents_of(opened)
            {
                let Some(key) = keys.first() else {
                    continue;
                };
                let field = path.split('.').find(|name| !name.is_empty());
                shown.documents.push(AgreementDocument {
                    index: documents.len(),
                    key: rulebook.short_key(key),
                    field: field.map(str::to_owned),
                    name: document.name().to_owned(),
                    size: document.size(),
                    sha256: document.sha256(),
                });
                documents.push(document);
            }
        }

        // The id commits to the title, the parties and the signed bytes.
        let text = serde_json::to_value(&shown)
            .map_err(Problem::internal)?
            .to_string();
        let digest = sha256(&[case.sealed.id.as_bytes(), text.as_bytes(), &states]);
        Ok(Terms {
            shown,
            digest,
            documents,
        })
    }

    async fn changes_of(
        &self,
        case: &Case,
        opened: &Agreement,
        old: &Old,
        rulebook: &ActiveRulebook,
    ) -> Vec<Term> {
        let mut hidden = Vec::new();
        if case.draft.is_none() {
            hidden = self
                .entries
                .hidden_in(&case.sealed)
                .await
                .unwrap_or_default();
        }

        let term = |action: Action, keys: &[&Bytes]| {
            let space = rulebook.space_of(keys[0]);
            let hidden = hidden.iter().filter(|(key, _)| keys.contains(&key));
            let only = match keys {
                [key] => old.values.get(*key),
                _ => None,
            };
            Term {
                action,
                space: space.map(|space| space.name.clone()),
                keys: keys.iter().map(|key| rulebook.short_key(key)).collect(),
                old: only.and_then(|value| Json::parse(value)?.to_fields()),
                hidden_fields: hidden.map(|(_, field)| show_hidden(field)).collect(),
                fields: None,
                text: None,
                expected: None,
                old_hidden_fields: None,
            }
        };

        let mut terms = Vec::new();
        for (key, value) in &opened.ordinary_terms().changes {
            let Some(value) = value else {
                terms.push(term(Action::Delete, &[key]));
                continue;
            };

            let mut put = term(Action::Put, &[key]);
            match typed(value, rulebook.space_of(key), false) {
                Some(fields) => put.fields = Some(fields),
                None => put.text = Some(text_of(value)),
            }
            if let Some(fields) = old.hidden.get(key) {
                put.old_hidden_fields = Some(fields.iter().map(show_hidden).collect());
            }
            terms.push(put);
        }

        for set in opened.sets() {
            for keys in by_space(set, rulebook) {
                let space = rulebook.space_of(keys[0]);
                let mut shown = term(Action::Set, &keys);
                let fields = typed(set.fields.as_bytes(), space, true);
                match fields.zip(typed(set.expected.as_bytes(), space, false)) {
                    Some((fields, expected)) => {
                        shown.fields = Some(fields);
                        shown.expected = Some(expected);
                    }
                    None => shown.text = Some(format!("{} if {}", set.fields, set.expected)),
                }
                terms.push(shown);
            }
        }
        terms
    }
}

/// Returns the lines for an agreement in a list, which need no current values.
pub(crate) fn outline(agreement: &Agreement, rulebook: &ActiveRulebook) -> Vec<String> {
    let mut keys_by_space: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, value) in &agreement.ordinary_terms().changes {
        let space = rulebook.space_of(key);
        let verb = if value.is_some() { "" } else { "delete " };
        let name = space.map_or("other keys", |space| &space.name);
        let keys = keys_by_space.entry((name, verb)).or_default();
        keys.push(rulebook.short_key(key));
    }

    let mut lines = Vec::new();
    for ((name, verb), keys) in keys_by_space {
        lines.push(match &keys[..] {
            [only] => format!("{verb}{name}: {only}"),
            _ => format!("{verb}{name}: {} records", keys.len()),
        });
    }

    let groups = groups_with(agreement, BTreeMap::new(), BTreeMap::new());
    let of_sets = groups.into_iter().filter(|group| !group.changes.is_put);
    lines.extend(of_sets.map(|group| line_of(&group, rulebook)));
    lines
}

fn summary(agreement: &Agreement, old: Old, rulebook: &ActiveRulebook) -> Vec<Summary> {
    let mut hidden = BTreeMap::new();
    for (key, fields) in old.hidden {
        let names = fields.into_iter().map(|field| field.name);
        hidden.insert(key, Vec::from_iter(names));
    }

    let has_no_document = |line: &&String| !line.contains("\"secret\":");
    let groups = groups_with(agreement, old.values, hidden).into_iter();
    let shown = groups.map(|group| Summary {
        line: line_of(&group, rulebook),
        present_values: group
            .present_values
            .iter()
            .filter(has_no_document)
            .cloned()
            .collect(),
        count: group.changes.keys.len(),
    });
    shown.collect()
}

/// Describes `group` with the names of its documents, and without the fields that stay as they are.
/// The terms beside it have everything.
fn line_of(group: &Group, rulebook: &ActiveRulebook) -> String {
    if group.changes.is_put && group.changes.fields.is_empty() {
        return group.line.clone();
    }

    let mut changes = group.changes.clone();
    if changes.fields.iter().any(|field| field.old != field.new) {
        changes.fields.retain(|field| field.old != field.new);
    }

    for field in &mut changes.fields {
        for value in field.old.iter_mut().chain(&mut field.new) {
            if let FieldValue::Json(text) = value
                && let Some(json) = Json::parse(text.as_bytes())
            {
                *text = with_file_names(json).to_string();
            }
        }
    }

    let names = BTreeSet::from_iter(changes.keys.iter().map(|key| rulebook.name_for(key)));
    match Vec::from_iter(names)[..] {
        [name] if name.ends_with('s') => changes.describe(name),
        _ => changes.describe("records"),
    }
}

/// Replaces each document in `value` with its name.
fn with_file_names(value: Json) -> Json {
    if value.get("sha256").is_some()
        && let Some(document) = Document::from_json(value.to_string().as_bytes())
    {
        return Json::String(format!("the file {}", document.name()).into());
    }

    match value {
        Json::Array(items) => Json::Array(items.into_iter().map(with_file_names).collect()),
        Json::Object(fields) => {
            let fields = fields.into_iter();
            Json::Object(
                fields
                    .map(|(name, inner)| (name, with_file_names(inner)))
                    .collect(),
            )
        }
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => value,
    }
}

fn conditions(agreement: &Agreement) -> Vec<String> {
    let terms = agreement.ordinary_terms().clone();
    let conditions = terms.without_title().without_people().conditions;

    let sentence = |(key, condition): (Bytes, Condition)| {
        if is_erasure_count(&key) {
            return "no record is erased after this was proposed".into();
        }
        if is_total_key(&key) && matches!(condition, Condition::Version(_)) {
            return "the totals on which this depends have not changed".into();
        }

        let key = text_of(&key);
        match condition {
            Condition::Absent => format!("{key} does not exist"),
            Condition::Version(0) => format!("{key} is new"),
            Condition::Version(number) => format!("{key} still has version {number}"),
            Condition::Value(value) => format!("{key} is {}", text_of(&value)),
            other => format!("{key} meets {other:?}"),
        }
    };

    // The proposer's client repeats the condition on a record with private fields.
    let sentences = BTreeSet::from_iter(conditions.into_iter().map(sentence));
    Vec::from_iter(sentences)
}

/// Returns the API's form of `value`, unless it could be mistaken for another value in that form.
fn typed(value: &[u8], space: Option<&Space>, may_remove: bool) -> Option<Fields> {
    let space = space.filter(|space| !space.fields.is_empty())?;
    let object = Json::parse_object(value)?;
    if object.unknown_field(&space.fields, may_remove).is_some() {
        return None;
    }

    let shown = object.to_fields()?;
    let mut restored = Json::parse(&serde_json::to_vec(&shown).ok()?)?;
    restored.restore_numbers(&space.fields);
    (restored.into_sorted() == object.into_sorted()).then_some(shown)
}

fn by_space<'a>(
    set: &'a FieldSet,
    rulebook: &ActiveRulebook,
) -> impl Iterator<Item = Vec<&'a Bytes>> + use<'a> {
    let mut groups: BTreeMap<String, Vec<&Bytes>> = BTreeMap::new();
    for key in &set.keys {
        let name = rulebook.name_for(key).to_owned();
        groups.entry(name).or_default().push(key);
    }
    groups.into_values()
}
