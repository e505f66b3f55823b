//! Executes `forget`, and keeps an erased value from returning.
//!
//! An erasure raises a count for its key, or for its record if it erases a part. The count has
//! an entry of its own, which lies in no space and belongs to no account, so no deletion, rulebook
//! or vote removes it. The texts are part of certified results, so they must not change.
//!
//! Invariants:
//! - After an erasure, the key gets an erasable value or a part only from a transaction that states
//!   the present count. Enforced by `check_erasures`.
//! - Only a party erases a part. Enforced by `check_may_forget`.
//! - A part is written only with its record, so a stranger cannot raise that record's count.
//!   Enforced by `check_parts`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::{Outcome, Signer, kv};
use consortium_blocks::Feature;
use consortium_rules::Rule;

use super::step::Step;
use super::writes::bare_outcome;
use crate::encoding::code::{Code, refused};
use crate::encoding::erasure_counts::{erasure_count_key, stated_erasures};
use crate::encoding::private_fields::{FieldSpace, record_of_part, references_in};
use crate::encoding::rows::{Head, Version};
use crate::encoding::space::{Keep, Rules, Space, Who};
use crate::encoding::transaction::Transaction;

impl Step<'_, '_> {
    /// Marks all values of `key` as erased.
    pub(crate) fn forget(&mut self, key: &[u8]) -> Result<(), Outcome> {
        self.check_may_forget(key)?;
        self.check_erasable(key)?;
        let count = self.count_to_raise(key)?;

        if let Some((prefix, _)) = self.spaces.closings.of(key) {
            self.forget_frozen(key, &prefix.clone())?;
        } else {
            let head = self.head(key, true)?;
            let head = head.ok_or(bare_outcome(kv::Code::Absent))?;
            self.check_forget_rules(key, head.version.time_us)?;
            self.draft.forget(key, head);
        }

        if let Some((count_key, head)) = count {
            self.raise_count(&count_key, head);
        }
        Ok(())
    }

    /// Below format 7, only a rulebook of edition 2 makes erasures final.
    fn are_erasures_final(&self) -> bool {
        self.has(Feature::FinalErasures) || self.spaces.declarations.is_some()
    }

    fn check_may_forget(&mut self, key: &[u8]) -> Result<(), Outcome> {
        if !self.may_forget_part(key) {
            self.spaces.check_forget(key, self.signer)?;
        }

        let Some(((fields, _), record)) = FieldSpace::of(key).zip(record_of_part(key)) else {
            return Ok(());
        };
        if !self.has(Feature::Editions) || *self.signer == Signer::Vote {
            return Ok(());
        }

        // A company that has handed a record over has written the new holder's part.
        let is_party = fields.parties.contains(self.signer.account());
        if self.are_erasures_final() && !is_party {
            let why = "only a party of this version can erase its private fields";
            return Err(refused(Code::Denied, why));
        }
        self.check_rules_of_record(record)
    }

    /// Checks the erasure of a part against the rules of its `record`.
    fn check_rules_of_record(&mut self, record: &[u8]) -> Result<(), Outcome> {
        let rules = self.spaces.ruled.of(record);
        if !rules.is_some_and(|set| set.rules().iter().any(Rule::is_for_forget)) {
            return Ok(());
        }
        if self.is_dropped(record) {
            return self.check_dropped_erasure(record);
        }

        // Once a vote has removed the record, its rules have nothing to retain.
        match self.head(record, false)? {
            Some(head) => self.check_forget_rules(record, head.version.time_us),
            None => Ok(()),
        }
    }

    /// Returns the key and the entry of the count that the erasure of `key` raises.
    fn count_to_raise(&mut self, key: &[u8]) -> Result<Option<(Bytes, Option<Head>)>, Outcome> {
        // A dropped key can never be written again.
        if !self.are_erasures_final() || self.is_dropped(key) {
            return Ok(None);
        }

        let count_key = erasure_count_key(record_of_part(key).unwrap_or(key));
        let count = self.head(&count_key, true)?;

        // A former party could otherwise outdate the present ones' writes as often as it likes.
        if let Some(record) = record_of_part(key)
            && count.is_some()
            && self.is_former_party(record)?
        {
            let head = self.head(key, false)?;
            if head.is_some_and(|head| head.forgotten >= head.version.number) {
                return Ok(None);
            }
        }
        Ok(Some((count_key, count)))
    }

    /// Returns whether the private fields of `record` now belong only to other companies.
    fn is_former_party(&mut self, record: &[u8]) -> Result<bool, Outcome> {
        if self.is_dropped(record) || *self.signer == Signer::Vote {
            return Ok(false);
        }

        let value = self
            .head(record, false)?
            .and_then(|head| head.version.value);
        let references = value.and_then(|value| references_in(&value));
        let references = references.unwrap_or_default();
        let company = self.signer.account();
        let is_party = references
            .values()
            .any(|reference| reference.space.parties.contains(company));
        Ok(!references.is_empty() && !is_party)
    }

    fn raise_count(&mut self, count_key: &[u8], head: Option<Head>) {
        // The version has no value, so listings skip it. These settings retain it permanently.
        let retention = Space {
            prefix: Bytes::new(),
            owner: Who::Everybody,
            rules: Rules {
                keep: Keep {
                    versions: 1,
                    seconds: 0,
                },
                is_forgettable: true,
                ..Rules::default()
            },
        };
        let next = Version::voted(self.block);
        self.draft
            .write(count_key, Some(&retention), head, next, None);
    }

    /// Checks that `transaction` states a count for each erased key that it could restore. Whether
    /// that is the present count is checked with its other conditions.
    pub(super) fn check_erasures(&mut self, transaction: &Transaction) -> Result<(), Outcome> {
        if !self.are_erasures_final() {
            return Ok(());
        }

        let mut parts: BTreeMap<&[u8], Vec<&Bytes>> = BTreeMap::new();
        let mut others = Vec::new();
        for (key, value) in &transaction.changes {
            match (value, record_of_part(key)) {
                (Some(_), Some(record)) => parts.entry(record).or_default().push(key),
                (Some(value), None) => others.push((key, value)),
                (None, _) => {}
            }
        }

        let stated = stated_erasures(transaction);
        for (key, value) in others {
            // Lasting parts count too, because a rulebook can make an erased field lasting.
            let is_erased = match parts.remove(&key[..]) {
                Some(parts) => {
                    self.check_parts(key, value, &parts)?;
                    self.has_count(key)? || self.replaces_erased_part(key, value)?
                }
                None => self.is_erased_key(key)? || self.may_restore_under_new_name(key, value)?,
            };
            if is_erased && !stated.contains_key(&erasure_count_key(key)) {
                *self.failed_key = Some(key.clone());
                return Err(self.erased(key));
            }
        }

        if !parts.is_empty() {
            return Err(stray_part());
        }
        Ok(())
    }

    /// Like [`Step::check_erasures`], for a put, which can state no count.
    pub(super) fn check_put_after_erasure(
        &mut self,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Outcome> {
        if !self.are_erasures_final() {
            return Ok(());
        }
        if record_of_part(key).is_some() {
            return Err(stray_part());
        }
        if self.is_erased_key(key)? || self.may_restore_under_new_name(key, value)? {
            return Err(self.erased(key));
        }
        Ok(())
    }

    /// Checks that the new `value` of `record` refers to each of `parts`.
    fn check_parts(&self, record: &[u8], value: &[u8], parts: &[&Bytes]) -> Result<(), Outcome> {
        let space = self.spaces.of(record);
        if !space.is_some_and(|space| space.rules.has_private_fields()) {
            return Err(stray_part());
        }

        let references = references_in(value).unwrap_or_default();
        let keys = references.values().map(|reference| reference.key(record));
        let keys = BTreeSet::from_iter(keys);
        if !parts.iter().all(|part| keys.contains(*part)) {
            return Err(stray_part());
        }
        Ok(())
    }

    fn has_count(&mut self, key: &[u8]) -> Result<bool, Outcome> {
        Ok(self.head(&erasure_count_key(key), false)?.is_some())
    }

    fn is_erased_key(&mut self, key: &[u8]) -> Result<bool, Outcome> {
        let space = self.spaces.of(key);
        let is_forgettable = space.is_some_and(|space| space.rules.is_forgettable);
        if !is_forgettable {
            return Ok(false);
        }
        Ok(self.has_count(key)? || self.has_erased_version(key)?)
    }

    /// Finds an erasure from before erasures were final, which has left no count.
    fn has_erased_version(&mut self, key: &[u8]) -> Result<bool, Outcome> {
        let head = self.head(key, false)?;
        Ok(head.is_some_and(|head| head.forgotten >= head.oldest))
    }

    /// Like [`Step::has_erased_version`], for the parts that the new `value` of `record` drops.
    fn replaces_erased_part(&mut self, record: &[u8], value: &[u8]) -> Result<bool, Outcome> {
        let Some(old) = self
            .head(record, false)?
            .and_then(|head| head.version.value)
        else {
            return Ok(false);
        };

        let new = references_in(value).unwrap_or_default();
        for (group, reference) in references_in(&old).unwrap_or_default() {
            let part = reference.key(record);
            if reference.space.is_erasable
                && new.get(&group) != Some(&reference)
                && !self.is_dropped(&part)
                && self.has_erased_version(&part)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn erased(&self, key: &[u8]) -> Outcome {
        let space = self
            .spaces
            .of(key)
            .expect("an erased key must have a space");
        let why = "a version of the record has been erased, and this write could restore it";
        space.refused(Code::Erased, why)
    }
}

fn stray_part() -> Outcome {
    let why = "a part must be written together with the record that refers to it";
    refused(Code::Confidential, why)
}
