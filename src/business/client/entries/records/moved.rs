//! Keeps a write from losing or bringing back a value whose field has left its group.
//!
//! A part is never changed, so it keeps such a field until its group is written again. If the field
//! has got a value in another group since then, only the newer part keeps the older value from
//! counting. A writer may be unable to read either part, but the rulebook at a part's time says
//! which fields it can have.
//!
//! Invariants:
//! - A write brings back no value that a newer part has replaced. Enforced by `check_superseded`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_rulebook::{Group, Mismatch, Space};

use super::open::{Opening, Record, block_of, fields_of_group, state_of};
use super::rulebooks::Block;
use super::split::{Write, is_in, is_private_in, mismatch};
use crate::entries::{Error, Hidden};

/// A value that no longer counts, because a rulebook has moved its field to another group, whose
/// part has been written since.
#[derive(Clone, Debug)]
pub(super) struct Superseded {
    pub(super) field: String,
    /// The group whose part still has the value.
    pub(super) group: String,
    pub(super) newer_group: String,
    /// Whether the writer can read that part. Otherwise it must assume that there is a value.
    pub(super) is_readable: bool,
}

impl Opening {
    /// Returns the fields that the group `name` has had in any rulebook before `block`.
    pub(super) async fn fields_ever_in(
        &self,
        key: &[u8],
        name: &str,
        mut block: Block,
    ) -> Result<BTreeSet<String>, Error> {
        let mut fields = BTreeSet::new();
        while let Some((adopted, groups)) = self.ledger.groups_before(key, block).await? {
            fields.extend(fields_of_group(&groups, name).iter().cloned());
            block = adopted;
        }
        Ok(fields)
    }

    /// Returns whether two groups of `record` have ever had the same field. This needs no request
    /// for a part.
    async fn has_moved_field(
        &self,
        key: &[u8],
        record: &Record,
        block: Block,
    ) -> Result<bool, Error> {
        let mut seen = BTreeSet::new();
        for name in record.references.keys() {
            for field in self.fields_ever_in(key, name, block).await? {
                if !seen.insert(field) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the superseded values of `record`, which was written in `block`.
    pub(super) async fn superseded(
        &self,
        key: &Bytes,
        record: &Record,
        block: Block,
    ) -> Result<Vec<Superseded>, Error> {
        if record.references.len() < 2 || !self.has_moved_field(key, record, block).await? {
            return Ok(Vec::new());
        }

        let mut parts = Vec::new();
        for (name, reference) in &record.references {
            let entry = self.entry_of(reference.key(key)).await?;
            let written = block_of(&entry).unwrap_or(block);
            let Some((adopted, groups)) = self.ledger.groups_before(key, written).await? else {
                continue;
            };
            let values = state_of(&entry.content, false);
            parts.push((
                adopted,
                name,
                fields_of_group(&groups, name).to_vec(),
                values,
            ));
        }
        parts.sort_by_key(|(adopted, ..)| std::cmp::Reverse(*adopted));

        let mut found = Vec::new();
        let mut newest_groups = BTreeMap::new();
        for (_, name, fields, values) in parts {
            for field in fields {
                let newest = *newest_groups.entry(field.clone()).or_insert(name);
                let may_have_value = match &values {
                    Ok(values) => values.filled(&field).is_some(),
                    Err(reason) => *reason != Hidden::Forgotten,
                };
                if newest != name && may_have_value {
                    found.push(Superseded {
                        field,
                        group: name.clone(),
                        newer_group: newest.clone(),
                        is_readable: values.is_ok(),
                    });
                }
            }
        }
        Ok(found)
    }

    /// Returns the fields that may have a value in a part of `record` which the reader cannot open,
    /// although `space` has taken them out of that part's group. Each comes with the group's name.
    pub(super) async fn unread_former_fields(
        &self,
        key: &Bytes,
        record: &Record,
        space: &Space,
        block: Block,
    ) -> Result<Vec<(String, String)>, Error> {
        let mut found = Vec::new();
        for (name, reference) in &record.references {
            let (part, _) = self.part(key, reference).await?;
            if matches!(part, Ok(_) | Err(Hidden::Forgotten)) {
                continue;
            }

            // The time of the part can take a request, and matters only if the group has shrunk.
            let mut former = self.fields_ever_in(key, name, block).await?;
            let present = fields_of_group(&space.groups, name);
            let is_unseen =
                |field: &String| !is_private_in(space, field) || record.hidden.contains_key(field);
            former.retain(|field| !present.contains(field) && is_unseen(field));
            if former.is_empty() {
                continue;
            }

            let entry = self.entry_of(reference.key(key)).await?;
            if let Some(written) = block_of(&entry)
                && let Some((_, groups)) = self.ledger.groups_before(key, written).await?
            {
                former.retain(|field| fields_of_group(&groups, name).contains(field));
            }
            found.extend(former.into_iter().map(|field| (field, name.clone())));
        }
        Ok(found)
    }
}

impl Write<'_> {
    /// Returns the readable groups with a replaced value that would count again, because the part
    /// that has replaced it goes, and no new part has its field. Those that the write tidies up
    /// count too.
    pub(super) fn uncovered_groups(&self, written: &[&Group]) -> BTreeSet<&String> {
        let mut groups = BTreeSet::new();
        for value in self.superseded.iter().filter(|value| value.is_readable) {
            let is_uncovered =
                self.loses_part(&value.newer_group, written) && !is_in(written, &value.field);
            if is_uncovered || self.tidies_up(value) {
                groups.insert(&value.group);
            }
        }
        groups
    }

    /// Returns whether a party puts a whole record that has the replaced `value` of a removed
    /// field. Until that value goes, the readers of the newer part cannot write their fields.
    fn tidies_up(&self, value: &Superseded) -> bool {
        let parties = &self.old.references[&value.group].space.parties;
        self.set.is_none()
            && !is_private_in(self.space, &value.field)
            && parties.contains(self.writer)
    }

    /// Checks that no replaced value counts again in the record `new`. The writer cannot always
    /// replace or drop the part that has it.
    pub(super) fn check_superseded(&self, new: &Record) -> Result<(), Mismatch> {
        let is_kept = |group: &String| new.references.get(group) == self.old.references.get(group);
        for value in self.superseded {
            let name = &value.field;
            let mut groups = self.space.groups.iter();
            let is_written = match groups.find(|group| group.fields.contains(name)) {
                Some(group) => !is_kept(&group.name),
                None => new.fields.has(name),
            };
            if is_written || is_kept(&value.newer_group) || !is_kept(&value.group) {
                continue;
            }

            let step = if is_private_in(self.space, name) {
                "One of its present readers must set it first".to_owned()
            } else {
                let parties = &self.old.references[&value.group].space.parties;
                let companies = Vec::from_iter(parties.iter().cloned()).join(" or ");
                format!("Ask {companies} to put the whole record again, which drops that value")
            };
            let message = format!(
                "this write could bring back the value that {name} had before the rulebook gave \
                 it other readers. {step}"
            );
            return Err(mismatch(name, message));
        }
        Ok(())
    }
}
