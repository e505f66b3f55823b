//! Lets only what the rulebook allows happen to a record, in the cases that its rules cannot cover,
//! because they depend on other records or on earlier rulebooks.
//!
//! A part is never changed, so it keeps a field that a rulebook has moved to another group, until
//! that group is written. Such a field is *stranded*. Members cannot see whether it has a value, so
//! they assume that it has. The texts are part of certified results, so they must not change.
//!
//! Invariants, from format 7:
//! - A record is not deleted while another may refer to it. Enforced by `check_unreferenced`.
//! - Only a present reader of a stranded field lets its part go. Enforced by `check_moved_fields`.
//! - Neither a document nor a fixed field is erased against the rulebook. Enforced by
//!   `check_erasable`.
//! - An erased value returns under a new field name or in a plain space only if its writer states
//!   the erasure. Enforced by `may_restore_under_new_name` and `check_not_over_erased`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_confidential::PRIVATE;

use super::step::Step;
use crate::encoding::code::{Code, refused};
use crate::encoding::declarations::{Declarations, is_for_documents};
use crate::encoding::erasure_counts::erasure_count_key;
use crate::encoding::fields::{fields_of, string_in};
use crate::encoding::private_fields::{PartReference, record_of_part, references_in};
use crate::encoding::protections::{DeclaredGroup, Protection};
use crate::encoding::references::{UNCOUNTED, group_of};
use crate::encoding::rows::{self, ERASED};
use crate::encoding::rulebook_approvals::SpaceTransition;
use crate::state::eras::{When, when};
use crate::state::totals::{Kept, Shifts};

/// A field whose value may be only in a part of another group than its present one.
struct Stranded {
    field: String,
    is_fixed: bool,
    present_group: DeclaredGroup,
}

impl Step<'_, '_> {
    /// Checks the change of `key` to `new`. `shifts` has the effects of the whole transaction.
    pub(super) fn check_protections(
        &mut self,
        key: &[u8],
        new: Option<&[u8]>,
        shifts: &Shifts,
    ) -> Result<(), Outcome> {
        if new.is_none() {
            self.check_unreferenced(key, shifts)?;
        }
        if self.spaces.eras.is_regrouped(key) && *self.signer != Signer::Vote {
            self.check_moved_fields(key, new)?;
        }
        Ok(())
    }

    fn check_unreferenced(&mut self, key: &[u8], shifts: &Shifts) -> Result<(), Outcome> {
        for (kept, reference) in self.spaces.totals.referring_to(key) {
            let name = &key[reference.target.len()..];
            let count_key = [&kept.prefix[..], group_of(name)].concat();

            self.meter.keys(1)?;
            let stored = self.value_of(&count_key)?;
            let count = match shifts.0.get(&count_key[..]) {
                Some(shift) => shift.applied_to(stored.as_deref()),
                None => stored,
            };
            let (record, refers) = if count.is_some() {
                ("a record", "refers")
            } else if self.hides_values(&kept.total.source) {
                ("a record that the members cannot read", "may refer")
            } else if self.is_older_than_count(key, &kept)? {
                ("a closed record", "may refer")
            } else {
                continue;
            };

            if self.value_of(key)?.is_some() {
                let source = String::from_utf8_lossy(&kept.total.source);
                let why = format!(
                    "the record cannot be deleted, because the field {} of {record} under \
                     {source} {refers} to it",
                    reference.path
                );
                return Err(self.refused_in_space(key, Code::Fixed, &why));
            }
        }
        Ok(())
    }

    /// Returns whether the space at `prefix` is confidential or forgettable.
    fn hides_values(&self, prefix: &[u8]) -> bool {
        let space = self.spaces.at(prefix);
        prefix.starts_with(PRIVATE.as_bytes())
            || space.is_some_and(|space| space.rules.is_forgettable)
    }

    /// Returns whether `count` has missed closed records, and `key` may have existed in their time.
    fn is_older_than_count(&mut self, key: &[u8], count: &Kept) -> Result<bool, Outcome> {
        if !self.spaces.closings.has_dropped(&count.total.source) {
            return Ok(false);
        }

        self.meter.keys(2)?;
        let Some(mark) = self.head(&[&count.prefix[..], UNCOUNTED].concat(), false)? else {
            return Ok(false);
        };
        let Some(head) = self.head(key, false)? else {
            return Ok(false);
        };

        let oldest = self.draft.oldest(key, &head).unwrap_or(head.version);
        Ok(oldest.number > 1 || when(&oldest) <= when(&mark.version))
    }

    fn check_moved_fields(&mut self, key: &[u8], new: Option<&[u8]>) -> Result<(), Outcome> {
        let Some(old) = self.value_of(key)? else {
            return Ok(());
        };
        let references = references_in(&old).unwrap_or_default();
        let kept = new.and_then(references_in).unwrap_or_default();

        for (group, reference) in &references {
            if kept.get(group) == Some(reference) {
                continue;
            }

            for stranded in self.stranded_fields(key, &references, group)? {
                let readers = self.readers_in(key, &old, &stranded.present_group);
                let signers = std::iter::once(self.signer).chain(self.cosigners);
                let mut companies = signers.filter_map(Signer::member);
                if readers.is_empty() || companies.any(|company| readers.contains(company)) {
                    continue;
                }

                let why = format!(
                    "this write could lose {}, which the rulebook has moved to other readers, so \
                     {} must make it or accept it as an agreement",
                    stranded.field,
                    Vec::from_iter(readers).join(" or ")
                );
                return Err(self.refused_in_space(key, Code::Denied, &why));
            }
        }
        Ok(())
    }

    /// Checks that the rulebook lets the signer erase `key`. A vote can erase any value that is
    /// stored as erasable, for example because it is illegal.
    pub(super) fn check_erasable(&mut self, key: &[u8]) -> Result<(), Outcome> {
        if !self.has(Feature::ProtectedRecords) || *self.signer == Signer::Vote {
            return Ok(());
        }

        if is_for_documents(key)
            && let Some(declarations) = self.spaces.eras.last_with(key)
            && !declarations
                .protection_of(key)
                .is_some_and(|protection| protection.is_erasable)
        {
            let why = "the rulebook does not declare all documents of this space as erasable";
            return Err(self.refused_in_space(key, Code::Fixed, why));
        }

        let Some(record) = record_of_part(key) else {
            return Ok(());
        };
        if !self.spaces.eras.is_regrouped(record) || self.is_dropped(record) {
            return Ok(());
        }

        let value = self.value_of(record)?.unwrap_or_default();
        let references = references_in(&value).unwrap_or_default();
        let mut groups = references.iter();
        let Some((group, _)) = groups.find(|(_, reference)| reference.key(record) == key) else {
            return Ok(());
        };

        let stranded = self.stranded_fields(record, &references, group)?;
        if let Some(fixed) = stranded.iter().find(|stranded| stranded.is_fixed) {
            let why = format!(
                "this would erase {}, which the rulebook has made fixed. Write the record's \
                 private fields again, which stores that one separately, and then erase them",
                fixed.field
            );
            return Err(self.refused_in_space(record, Code::Fixed, &why));
        }
        Ok(())
    }

    /// Returns whether `value` gives the erased record `key` its first value for a public field
    /// that may be the new name of an erased one. That is a field which was declared after the
    /// erasure, if one of the erasable fields of that time is no longer erasable.
    pub(super) fn may_restore_under_new_name(
        &mut self,
        key: &[u8],
        value: &[u8],
    ) -> Result<bool, Outcome> {
        if !self.spaces.eras.is_regrouped(key) {
            return Ok(false);
        }
        let Some(count) = self.head(&erasure_count_key(key), false)? else {
            return Ok(false);
        };
        let old = self.value_of(key)?.unwrap_or_default();

        let eras = &self.spaces.eras;
        let (Some(then), Some(now)) = (eras.at(key, when(&count.version)), eras.newest()) else {
            return Ok(false);
        };
        if erasable_fields(then, key).is_subset(&erasable_fields(now, key)) {
            return Ok(false);
        }

        let known = then.fields_of(key).unwrap_or_default();
        let gained = &filled_fields(value) - &filled_fields(&old);
        Ok(gained.iter().any(|name| !known.contains(name)))
    }

    /// Checks that a new space does not take as plain values the keys whose values a vote has
    /// erased together with their forgettable space.
    pub(super) fn check_not_over_erased(
        &mut self,
        transition: &SpaceTransition,
    ) -> Result<(), Outcome> {
        let declared = &transition.declared;
        let was_plain = transition.current.as_ref();
        let was_plain = was_plain.is_some_and(|current| !current.settings.is_forgettable);
        if !self.has(Feature::ProtectedRecords) || declared.settings.is_forgettable || was_plain {
            return Ok(());
        }

        let erased = rows::row(ERASED, &declared.prefix);
        self.touch(&erased, false)?;
        let mut has_erased = false;
        self.draft.rows_of(&erased, |_, _| {
            has_erased = true;
            false
        });
        if !has_erased {
            return Ok(());
        }

        let why = b": values under this prefix have been erased, so its space must be forgettable";
        let why = [b"space ", &declared.prefix[..], why].concat();
        Err(refused(Code::BadRules, why))
    }

    /// Returns the stranded fields in the part that the `references` of `record` have for `group`.
    fn stranded_fields(
        &mut self,
        record: &[u8],
        references: &BTreeMap<String, PartReference>,
        group: &str,
    ) -> Result<Vec<Stranded>, Outcome> {
        let Some(part) = self.declared_part(record, group, &references[group])? else {
            return Ok(Vec::new());
        };
        if part.is_erased {
            return Ok(Vec::new());
        }

        let declarations = self.spaces.declarations.clone().unwrap_or_default();
        let protection = declarations.protection_of(record);
        let present_groups = protection.into_iter().flat_map(|own| &own.groups);

        let mut stranded = Vec::new();
        for present in present_groups.filter(|present| present.name != group) {
            let moved = present.fields.iter();
            for (field, is_fixed) in moved.filter(|(field, _)| part.group.has(field)) {
                let successor = match references.get(&present.name) {
                    Some(reference) => self.declared_part(record, &present.name, reference)?,
                    None => None,
                };
                if successor.is_some_and(|own| own.written >= part.written && own.group.has(field))
                {
                    continue;
                }

                stranded.push(Stranded {
                    field: field.clone(),
                    is_fixed: *is_fixed,
                    present_group: present.clone(),
                });
            }
        }
        Ok(stranded)
    }

    fn declared_part(
        &mut self,
        record: &[u8],
        group: &str,
        reference: &PartReference,
    ) -> Result<Option<DeclaredPart>, Outcome> {
        let key = reference.key(record);
        if self.is_dropped(&key) {
            return Ok(None);
        }
        let Some(head) = self.head(&key, false)? else {
            return Ok(None);
        };

        let written = when(&head.version);
        let then = self.spaces.eras.at(record, written);
        let group = then.and_then(|then| then.protection_of(record)?.group(group));
        Ok(group.map(|group| DeclaredPart {
            written,
            group: group.clone(),
            is_erased: head.forgotten >= head.version.number,
        }))
    }

    /// Returns the companies that can read `group` in the record `value` at `key`.
    fn readers_in(&self, key: &[u8], value: &[u8], group: &DeclaredGroup) -> BTreeSet<String> {
        let declarations = self.spaces.declarations.as_ref();
        let declared = declarations.and_then(|declarations| declarations.fields_of(key));
        let fields = fields_of(value).unwrap_or_default();

        let mut companies = BTreeSet::new();
        for reader in group.readers() {
            if !declared
                .unwrap_or_default()
                .iter()
                .any(|name| name == reader)
            {
                companies.insert(reader.to_owned());
            } else if let Some(field) = fields.iter().find(|field| field.name == reader) {
                companies.extend(string_in(field.value).map(String::from));
            }
        }
        companies
    }

    fn value_of(&mut self, key: &[u8]) -> Result<Option<Bytes>, Outcome> {
        Ok(self.head(key, false)?.and_then(|head| head.version.value))
    }

    fn refused_in_space(&mut self, key: &[u8], code: Code, why: &str) -> Outcome {
        *self.failed_key = Some(Bytes::copy_from_slice(key));
        match self.spaces.of(key) {
            Some(space) => space.refused(code, why),
            None => refused(code, why.to_owned()),
        }
    }
}

/// A part with its group as the rulebook at its time had it.
struct DeclaredPart {
    written: When,
    group: DeclaredGroup,
    is_erased: bool,
}

fn erasable_fields<'a>(declarations: &'a Declarations, key: &[u8]) -> BTreeSet<&'a String> {
    let protection = declarations.protection_of(key).into_iter();
    protection.flat_map(Protection::erasable_fields).collect()
}

fn filled_fields(record: &[u8]) -> BTreeSet<String> {
    let fields = fields_of(record).unwrap_or_default().into_iter();
    let filled = fields.filter(|field| field.value != "null");
    filled.map(|field| field.name.into_owned()).collect()
}
