//! Finds the effects of a row that its author may not expect, so that they can be shown first.

use std::collections::{BTreeMap, BTreeSet};

use consortium_rulebook::{Group, Space};
use serde_json::value::RawValue;

use super::plan::Plan;
use super::private::fields_of;
use super::update::Refusal;

pub(super) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// The plan for a row, and its effects. A row that is not written has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub plan: Plan,
    /// Whether the key has a value now, which a deleted key does not.
    pub has_value: bool,
    /// The fields that have a value now, and none in the row.
    pub removed_fields: Vec<String>,
    /// The private fields of which each company becomes a reader.
    pub new_readers: BTreeMap<String, BTreeSet<String>>,
    /// The record that is written instead of the row's value, for example by an update.
    pub merged: Option<Vec<u8>>,
    /// The reason for [`Plan::Refused`].
    pub refusal: Option<Refusal>,
    /// Whether the row is skipped because of an erasure, although it changes other fields too.
    pub drops_changes: bool,
}

impl Decision {
    /// Describes a row that removes no field and adds no reader.
    pub fn without_effects(plan: Plan, has_value: bool) -> Self {
        Self {
            plan,
            has_value,
            removed_fields: Vec::new(),
            new_readers: BTreeMap::new(),
            merged: None,
            refusal: None,
            drops_changes: false,
        }
    }

    /// Describes a row that stops the import.
    pub fn refused(refusal: Refusal, has_value: bool) -> Self {
        Self {
            refusal: Some(refusal),
            ..Self::without_effects(Plan::Refused, has_value)
        }
    }

    /// Describes the write of `new` over `old`. `space` is needed only if it has private fields.
    pub(super) fn new(plan: Plan, new: &[u8], old: Option<&[u8]>, space: Option<&Space>) -> Self {
        let mut decision = Self::without_effects(plan, old.is_some());
        if !matches!(plan, Plan::Write { .. }) {
            return decision;
        }

        let new = filled_fields(new);
        let old = old.map(filled_fields).unwrap_or_default();
        let removed = old.keys().filter(|name| !new.contains_key(*name));
        decision.removed_fields = removed.cloned().collect();

        let Some(space) = space else {
            return decision;
        };
        for group in &space.groups {
            let is_filled = |name: &&String| new.contains_key(*name);
            for company in readers(group, &new).difference(&readers(group, &old)) {
                for name in group.fields.iter().filter(is_filled) {
                    let fields = decision.new_readers.entry(company.clone()).or_default();
                    fields.insert(name.clone());
                }
            }
        }
        decision
    }
}

pub(super) fn filled_fields(value: &[u8]) -> Fields<'_> {
    let mut fields = fields_of(value).unwrap_or_default();
    fields.retain(|_, field| field.get() != "null");
    fields
}

/// Returns the companies that can read `group` in `record`.
pub(super) fn readers(group: &Group, record: &Fields<'_>) -> BTreeSet<String> {
    let mut companies = BTreeSet::from_iter(group.companies.iter().cloned());
    for name in &group.reader_fields {
        if let Some(field) = record.get(name)
            && let Ok(company) = serde_json::from_str::<String>(field.get())
        {
            companies.insert(company);
        }
    }
    companies
}

pub(super) fn to_json(fields: &Fields<'_>) -> Vec<u8> {
    serde_json::to_vec(fields).expect("JSON must serialise again")
}
