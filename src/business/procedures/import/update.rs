//! Changes only the fields for which a row has a value, or that were edited in the desk's workbook.
//!
//! The row is merged into the record as our key reads it, and the result is written on the
//! condition of the version that was read. This works in every kind of space, and
//! [`Entries`](consortium_client::entries::Entries) keeps the private fields that we cannot read.
//!
//! Invariants:
//! - An update restores no erased field, gives no private value other readers, and removes a field
//!   only if its cell was cleared in the desk's workbook. Enforced by `plan_update`. Tested by
//!   `an_update_changes_only_the_columns_of_its_file`.
//! - An edit in the desk's workbook is never written over a change of its field since the export,
//!   even one that has restored the exported value. Tested by
//!   `an_edit_is_not_written_again_after_a_colleague_has_undone_it`.

use bytes::Bytes;
use consortium_client::entries::{Content, Hidden};
use consortium_records::Version;
use consortium_rulebook::Space;
use consortium_sheets::{Edit, Entry, comparable_field};

use super::decision::{Decision, filled_fields, readers, to_json};
use super::plan::{Found, Plan};
use super::private::{Records, fields_of, fills_erased_field};
use super::{Error, Existing, Judge};

/// Why a row cannot be written. The message includes the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the record does not exist, so correct the key or complete the row: {reason}")]
    Incomplete { reason: String },
    #[error("the updated record would be invalid, so correct the row: {reason}")]
    Invalid { reason: String },
    #[error(
        "the record still has the field {field}, which the rulebook no longer declares, so import \
         the whole record without that field, with --existing replace"
    )]
    Leftover { field: String },
    #[error("the record was deleted, so remove the row")]
    Deleted,
    #[error("the row or its record has no fields that this key can read, so remove the row")]
    Unreadable,
    #[error("this key cannot read {field} in the record, so leave that cell empty")]
    Hidden { field: String },
    #[error(
        "the row would change who can read the private field {field}, so hand the record over \
         separately"
    )]
    Readers { field: String },
    #[error("the record has changed during the import, so import the file again")]
    Changed,
    #[error("the row's number has been taken during the import, so import the file again")]
    NumberTaken,
    #[error("the books are closed for this key, so remove the row")]
    Closed,
}

impl Judge {
    /// Returns whether `row` is merged into its record.
    pub(super) fn is_update(&self, row: &Entry) -> bool {
        self.existing == Existing::Update || row.edit.is_some()
    }

    /// Decides about a row that an update would write as a new record.
    pub(super) fn plan_creation(&self, row: &Entry, version: u64) -> Decision {
        if row.edit.as_ref().is_some_and(|edit| !edit.is_whole) {
            let reason = "the workbook does not have all of its values".into();
            return Decision::refused(Refusal::Incomplete { reason }, false);
        }
        if let Some(reason) = self.mismatch(&row.key, &row.value) {
            return Decision::refused(Refusal::Incomplete { reason }, false);
        }
        let space = self.private_space(&row.key);
        Decision::new(Plan::Write { version }, &row.value, None, space)
    }

    /// Decides about the update of a key whose newest version is `now`.
    pub(super) async fn plan_update(
        &self,
        row: &Entry,
        stored_key: &Bytes,
        now: &Version,
        records: &Records,
    ) -> Result<Decision, Error> {
        let has_value = now.value.is_some();
        let skip = |plan| Ok(Decision::without_effects(plan, has_value));
        let refuse = |refusal| Ok(Decision::refused(refusal, has_value));

        let outdated = if self.existing == Existing::Keep {
            Plan::Keep
        } else {
            Plan::Outdated
        };

        let record = records.get(stored_key);
        let (found, content) = match record {
            Some(record) => (Found::Other, record.content.clone()),
            None => self.find(row, stored_key, now).await?,
        };
        if matches!(found, Found::Same | Found::Forgotten) {
            return skip(Plan::of(found, now.number, None, Existing::Update));
        }

        let Content::Value(old) = &content else {
            return if has_value {
                refuse(Refusal::Unreadable)
            } else if self.was_ever_forgotten(stored_key, now, None).await? {
                skip(Plan::Keep)
            } else {
                refuse(Refusal::Deleted)
            };
        };
        let merged = match &row.edit {
            Some(edit) => edit.apply(old),
            None => merge(old, &row.value),
        };
        let (merged, changed) = match merged {
            Some(merged) => merged,
            None if row.edit.is_none() => return refuse(Refusal::Unreadable),
            None => return skip(outdated),
        };
        if changed.is_empty() {
            return skip(Plan::Unchanged);
        }

        // An export of the current version cannot have anything that was forgotten before it.
        let fields = Some(changed.as_slice());
        let is_current = row.exported_version == Some(now.number);
        if fills_erased_field(row, record)
            || !is_current && self.was_ever_forgotten(stored_key, now, fields).await?
        {
            return self.keep_erased(&row.key, &changed).await;
        }

        // A field that we cannot compare would be written again by every run.
        let mut hidden_names = Vec::new();
        for field in record.iter().flat_map(|record| &record.hidden_fields) {
            hidden_names.push(field.name.as_str());
            if changed.contains(&field.name) && field.reason != Hidden::Forgotten {
                let field = field.name.clone();
                return refuse(Refusal::Hidden { field });
            }
        }

        if let Some(edit) = &row.edit
            && !edit.is_from(now.height)
            && Box::pin(self.may_have_changed(&row.key, edit, &changed)).await?
        {
            return skip(outdated);
        }

        let plan = Plan::of(found, now.number, row.exported_version, self.existing);
        if !matches!(plan, Plan::Write { .. }) {
            return skip(plan);
        }
        if let Some(space) = self.private_space(&row.key)
            && let Some(field) = field_with_other_readers(space, old, &merged, &hidden_names)
        {
            return refuse(Refusal::Readers { field });
        }
        let mut old_names = fields_of(old).unwrap_or_default().into_keys();
        if let Some(space) = self.space_of(&row.key)
            && !space.fields.is_empty()
            && let Some(field) = old_names.find(|name| space.field(name).is_none())
        {
            return refuse(Refusal::Leftover { field });
        }
        if hidden_names.is_empty()
            && let Some(reason) = self.mismatch(&row.key, &merged)
        {
            return refuse(Refusal::Invalid { reason });
        }

        Ok(Decision {
            merged: Some(self.without_computed(&row.key, merged, &changed)),
            ..Decision::without_effects(plan, has_value)
        })
    }

    /// Returns whether a version of `key` since the export had another value in one of the
    /// `fields`, or is no longer known.
    async fn may_have_changed(
        &self,
        key: &[u8],
        edit: &Edit,
        fields: &[String],
    ) -> Result<bool, Error> {
        let mut versions = self.entries.history(key).await?;
        while let Some(version) = versions.next().await? {
            if version.height.is_some_and(|height| edit.is_from(height.0)) {
                return Ok(false);
            }

            let Content::Value(record) = &version.content else {
                break;
            };
            if !edit.has_exported_values(record, fields) {
                break;
            }
        }
        Ok(true)
    }

    /// Returns why `value` does not fit the fields of its space, if it does not.
    fn mismatch(&self, key: &[u8], value: &[u8]) -> Option<String> {
        let space = self.space_of(key)?;
        Some(space.check_input(key, value).err()?.message)
    }
}

/// Returns `old` with the values of `row`, and the names of the changed fields, unless one of them
/// is not a JSON object. A null is like an empty cell, and changes nothing.
pub(super) fn merge(old: &[u8], row: &[u8]) -> Option<(Vec<u8>, Vec<String>)> {
    let mut fields = fields_of(old)?;
    let mut changed_fields = Vec::new();
    for (name, new) in fields_of(row)? {
        let is_same = fields
            .get(&name)
            .is_some_and(|old| comparable_field(new.get()) == comparable_field(old.get()));
        if !is_same && new.get() != "null" {
            changed_fields.push(name.clone());
            fields.insert(name, new);
        }
    }

    Some((to_json(&fields), changed_fields))
}

/// Returns a private field that may have a value, and whose readers differ in `old` and `new`.
fn field_with_other_readers(
    space: &Space,
    old: &[u8],
    new: &[u8],
    hidden_names: &[&str],
) -> Option<String> {
    let old = filled_fields(old);
    let new = filled_fields(new);
    let groups = space.groups.iter();
    groups
        .filter(|group| readers(group, &old) != readers(group, &new))
        .flat_map(|group| &group.fields)
        .find(|name| new.contains_key(*name) || hidden_names.contains(&name.as_str()))
        .cloned()
}
