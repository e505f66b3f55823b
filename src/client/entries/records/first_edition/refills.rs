//! Refuses the common ways in which an erased value could return in edition 1.
//!
//! An erasure leaves a record's version as it is, so the ledger would accept a write that was
//! prepared before it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::records::{Condition, Query, Transaction, Version};
use consortium_machine::business_mutants::Bug;
use consortium_rulebook::{Group, Mismatch, Space};

use crate::entries::records::erasure::{has_erasable_part, has_erasable_value};
use crate::entries::records::open::{Opening, Record, read_boxed};
use crate::entries::records::pending::Current;
use crate::entries::records::rulebooks::FUTURE;
use crate::entries::records::split::{Write, has_field};
use crate::entries::{Content, Error, Hidden};

/// The end of the id of a proposed part whose writer has seen the erasure of the part before it.
/// The ledger does not record when a value was erased, so nothing else shows that to a party. The
/// mark is in the id because a party that cannot read the part must see it too.
const ERASURE_SEEN: [u8; 4] = *b"seen";

/// Returns whether the part at `part_key` has the mark [`ERASURE_SEEN`].
fn has_seen_erasure(part_key: &[u8]) -> bool {
    part_key.ends_with(hex::encode(ERASURE_SEEN).as_bytes())
}

impl Write<'_> {
    /// Adds [`ERASURE_SEEN`] to the `id` of a proposed part that respects the erasure.
    pub(in crate::entries::records) fn mark_erasure_seen(&self, group: &Group, id: &mut [u8]) {
        if self.is_proposed() && self.respects_erasure(group) {
            let start = id.len() - ERASURE_SEEN.len();
            id[start..].copy_from_slice(&ERASURE_SEEN);
        }
    }

    /// Returns whether the writer sees that `group` was erased, and either leaves the erased fields
    /// empty or expects one of them in its set.
    fn respects_erasure(&self, group: &Group) -> bool {
        let fields = group.fields.iter();
        let erased = Vec::from_iter(fields.filter(|name| self.old.is_erased_in(group, name)));
        if erased.is_empty() {
            return false;
        }

        let is_expected = |name: &str| self.set.is_some_and(|set| has_field(&set.expected, name));
        erased.iter().all(|name| self.new.filled(name).is_none())
            || self.rewrites_erased
            || erased.iter().any(|name| is_expected(name.as_str()))
    }

    /// Fails if a write that requires the current version gives a value to a field that is erased
    /// in it. A set that expects the field is exempt, because only `null` matches there.
    pub(in crate::entries::records) fn refuse_refill(&self) -> Result<(), Error> {
        if self.rewrites_erased || Bug::Refill.is_planted() {
            return Ok(());
        }

        for (name, reason) in &self.old.hidden {
            let is_expected = self.set.is_some_and(|set| has_field(&set.expected, name));
            if *reason == Hidden::Forgotten && self.new.filled(name).is_some() && !is_expected {
                return Err(Error::Erased {
                    key: self.key.clone(),
                    field: name.clone(),
                });
            }
        }
        Ok(())
    }
}

/// Fails if a proposal that turns `old` into `new` fills an erased field without expecting it. The
/// other parties would refuse such terms in [`Opening::refuse_restorations`].
pub(in crate::entries::records) fn refuse_proposed_refill(
    space: &Space,
    key: &Bytes,
    old: &Record,
    new: &Record,
) -> Result<(), Error> {
    for group in &space.groups {
        let Some(reference) = new.references.get(&group.name) else {
            continue;
        };
        let is_kept = old.references.get(&group.name) == Some(reference);
        if !group.is_erasable || is_kept || has_seen_erasure(&reference.key(key)) {
            continue;
        }

        for name in &group.fields {
            if new.fields.filled(name).is_some() && old.is_erased_in(group, name) {
                return Err(Error::Erased {
                    key: key.clone(),
                    field: name.clone(),
                });
            }
        }
    }
    Ok(())
}

impl Opening {
    /// Adds to `current` the erasures of the parts that the writer cannot read. A proposal must
    /// show that its writer knew of them, or else the other parties refuse it.
    pub(in crate::entries::records) async fn find_erased_groups(
        &self,
        key: &Bytes,
        current: &mut Current,
    ) -> Result<(), Error> {
        let mut reasons = current.record.hidden.values();
        if !reasons.any(|reason| *reason == Hidden::NotParty) {
            return Ok(());
        }
        let Some(stored) = &current.stored else {
            return Ok(());
        };

        let opening = Self::finding_erasures(&self.ledger);
        if let Some(record) = opening.record(key, stored, current.block).await? {
            current.record.erased_groups.extend(record.erased_groups);
            current.record.erased_fields.extend(record.erased_fields);
        }
        Ok(())
    }

    /// Fails if the sealed `terms` of an agreement require a version that has been erased, and
    /// write its values again. An erasure keeps the version, so the ledger would execute them.
    /// `records` are the records with private fields in the terms.
    pub(in crate::entries::records) async fn refuse_restorations(
        &self,
        terms: &Transaction,
        records: &BTreeMap<Bytes, Record>,
    ) -> Result<(), Error> {
        let mut checked = BTreeSet::new();
        for (key, condition) in &terms.conditions {
            let Condition::Version(number @ 1..) = *condition else {
                continue;
            };
            if !checked.insert((key, number)) {
                continue;
            }

            if has_erasable_value(terms, key) && self.is_forgotten(key, number).await? {
                let message = "the terms require a version that has been erased, and could restore \
                               it. To write the record again on purpose, delete it first";
                return Err(Error::record(key, Mismatch::new(None, message.into())));
            }

            if has_erasable_part(terms, key)
                && let Some(new) = records.get(key)
                && let Some(name) = self.restored_field(key, number, new).await?
            {
                let message = format!(
                    "{name} has been erased, and the terms could restore it, so propose the change \
                     again. To fill the field on purpose, use a set that expects it to be null"
                );
                return Err(Error::record(key, Mismatch::new(Some(name), message)));
            }
        }
        Ok(())
    }

    async fn is_forgotten(&self, key: &Bytes, number: u64) -> Result<bool, Error> {
        if let Some(version) = self.raw_version(key, number).await? {
            return Ok(version.is_forgotten);
        }

        // An erasure of the newest version covers all earlier ones.
        match read_boxed(&self.ledger, key.clone()).await {
            Ok(newest) => Ok(newest.content == Content::Forgotten),
            Err(Error::Read(error)) if error.is_beyond_scopes() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns a field that is erased in the version `number`, and that `new` may fill although its
    /// proposer may not have known that. The reader need not be able to read either of them.
    async fn restored_field(
        &self,
        key: &Bytes,
        number: u64,
        new: &Record,
    ) -> Result<Option<String>, Error> {
        let Some(version) = self.raw_version(key, number).await? else {
            return Ok(None);
        };
        let stored = version.value.unwrap_or_default();
        let block = (version.time_us, version.height);
        let opening = Self::finding_erasures(&self.ledger);
        let old = opening.record(key, &stored, block).await?;
        let old = old.unwrap_or_default();
        let Some((_, groups)) = self.ledger.groups_before(key, FUTURE).await? else {
            return Ok(None);
        };

        for group in groups.iter() {
            let Some(reference) = new.references.get(&group.name) else {
                continue;
            };
            let is_kept = old.references.get(&group.name) == Some(reference);
            if is_kept || has_seen_erasure(&reference.key(key)) {
                continue;
            }

            for name in &group.fields {
                let is_unread = new.hidden.get(name) == Some(&Hidden::NotParty);
                let may_be_filled = is_unread || new.fields.filled(name).is_some();
                if may_be_filled && old.is_erased_in(group, name) {
                    return Ok(Some(name.clone()));
                }
            }
        }
        Ok(None)
    }

    /// Returns a version of the stored `key`, unless it is provably gone or beyond the scopes.
    async fn raw_version(&self, key: &Bytes, number: u64) -> Result<Option<Version>, Error> {
        let query = Query::History {
            key: key.clone(),
            from: Some(number),
            limit: 1,
        };
        let origin = self.ledger.ledger_reader().origin();
        let page = match Box::pin(origin.page(query.clone())).await {
            Ok(page) => page,
            // No agreement can write a closed key, but a faulty member can call any key closed.
            Err(error) if error.claims_closed() => {
                let closing = Box::pin(origin.closing_at(&query)).await;
                return if closing.is_some() {
                    Ok(None)
                } else {
                    Err(error)
                };
            }
            Err(Error::Read(error)) if error.is_beyond_scopes() => return Ok(None),
            Err(error) => return Err(error),
        };

        let first = page.answer.entries.first();
        let version = first.and_then(|entry| entry.version.clone());
        Ok(version.filter(|version| version.number == number))
    }
}
