//! Executes the operations on keys, as `docs/reference/records.md` specifies.
//!
//! Invariants:
//! - All checks happen before the first change, so a rejected operation changes nothing. Tested by
//!   `a_transaction_makes_all_its_changes_or_none`.
//! - A `kv` operation has the same outcome as in the `kv` application, unless its key is reserved,
//!   is closed or lies in a space (a key prefix with an owner and rules), or it meets a limit on
//!   storage or work or one of the checks that format 3 added. Tested by
//!   `outside_of_spaces_outcomes_values_and_proofs_are_those_of_kv`.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use consortium_application::kv::{self, outcome};
use consortium_application::map::value_digest;
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;
use consortium_confidential::PRIVATE;
use consortium_crypto::{Digest, PublicKey};

use super::reserved::{self, Effect};
use super::step::{Growth, Step};
use crate::encoding::code::{Code, refused};
use crate::encoding::person::{self, person_in};
use crate::encoding::rows::{self, Head, Version};
use crate::encoding::table_keys::is_reserved;
use crate::encoding::totals::is_total_key;
use crate::encoding::transaction::{Condition, Transaction};
use crate::merkle::tree::LEAF_BYTES_MAX;
use crate::state::counters::is_stand_in;
use crate::state::draft::versions_to_drop;
use crate::state::totals::Shifts;

/// The number of short entries that a transaction keeps from its checks to its changes. Each one
/// holds its page in memory, so further entries and long ones are read again.
const KEPT_HEADS_MAX: usize = 1024;

impl Step<'_, '_> {
    pub(crate) fn execute_kv(&mut self, operation: kv::Operation<'_>) -> Result<Bytes, Outcome> {
        let (key, new) = match operation {
            kv::Operation::Raw { .. } => return Err(bare_outcome(kv::Code::Raw)),
            kv::Operation::Get { key } => {
                self.meter.keys(1)?;
                return self.get(key)?.ok_or_else(|| bare_outcome(kv::Code::Absent));
            }
            kv::Operation::Delete { key } => (key, None),
            kv::Operation::Put { key, value: new }
            | kv::Operation::CompareAndSet { key, new, .. } => (key, Some(new)),
        };
        if self.is_table_key(key) {
            return Err(reserved::refusal());
        }

        self.meter.keys(1)?;
        let head = self.check_write(key, new)?;
        let new = new.map(|value| self.as_stored(key, value));

        let present = value(&head);
        let result_text = match operation {
            kv::Operation::CompareAndSet { old, .. } if present != old => {
                let digest = present.map(|value| value_digest(value).0.to_vec());
                return Err(outcome(
                    kv::Code::Mismatch,
                    digest.unwrap_or_default().into(),
                ));
            }
            kv::Operation::Delete { .. } if present.is_none() => {
                return Err(bare_outcome(kv::Code::Absent));
            }
            kv::Operation::Put { .. } if present.is_some() => &[1][..],
            kv::Operation::Put { .. } => &[0],
            kv::Operation::CompareAndSet { .. }
            | kv::Operation::Delete { .. }
            | kv::Operation::Get { .. }
            | kv::Operation::Raw { .. } => &[],
        };

        let mut shifts = Shifts::default();
        self.plan_totals(key, present, new, &mut shifts)?;
        self.check_rules(std::iter::once((key, new)), &shifts)?;
        self.check_protections(key, new, &shifts)?;
        if let Some(value) = new {
            self.check_put_after_erasure(key, value)?;
        }
        let mut growth = Growth::default();
        growth.add(self.draft, self.signer.account(), key, &head, new);
        self.charge_totals(&shifts, &mut growth)?;
        let ended = self.closings_ended_by(std::iter::once((key, new)))?;
        self.take_room(growth)?;

        self.end_closings(&ended);
        self.write(key, head, new, self.recorded_signers(None));
        Ok(Bytes::from_static(result_text))
    }

    /// Returns the value of `key`. All results of a block are in memory at once, so repeated reads
    /// of a value share one copy of it.
    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, Outcome> {
        if let Some(value) = self.returned.get(key) {
            return Ok(Some(value.clone()));
        }

        let Some(mut value) = self.head(key, false)?.and_then(|head| head.version.value) else {
            return Ok(None);
        };

        if value.len() <= LEAF_BYTES_MAX {
            // A longer value has been counted with its page.
            self.meter.long(value.len() as u64)?;
            // Copy a short value. Without the copy, the value would be a slice of its B+ tree page
            // and would keep that whole page in memory.
            value = Bytes::copy_from_slice(&value);
        }

        // A total changes without a write to its key.
        if !is_total_key(key) {
            self.returned.insert(key.to_vec(), value.clone());
        }
        Ok(Some(value))
    }

    pub(crate) fn transact(&mut self, mut transaction: Transaction) -> Result<Bytes, Outcome> {
        let declared = if self.has(Feature::SizeClasses) {
            transaction.take_declaration()
        } else {
            None
        };
        let is_kv = declared.is_some_and(|declared| declared.is_kv);

        self.draft.declared_class = declared.map(|declared| declared.class);
        let result = match transaction.as_kv() {
            Some(operation) if is_kv => self.execute_kv(operation),
            _ => {
                let count = transaction.conditions.len() + transaction.changes.len();
                let counted = self.meter.keys(count);
                counted.and_then(|()| self.change_all(transaction))
            }
        };
        self.draft.declared_class = None;

        result
    }

    /// Executes a transaction whose keys have been counted.
    pub(super) fn change_all(&mut self, mut transaction: Transaction) -> Result<Bytes, Outcome> {
        let mut growth = Growth::default();
        let mut shifts = Shifts::default();
        let mut heads = Vec::new();
        let mut heads_left = KEPT_HEADS_MAX;
        for (key, new) in &transaction.changes {
            let head = match self.check_write(key, new.as_deref()) {
                Ok(head) => head,
                Err(refusal) => {
                    *self.failed_key = Some(key.clone());
                    return Err(refusal);
                }
            };
            let new = new.as_deref().map(|value| self.as_stored(key, value));
            growth.add(self.draft, self.signer.account(), key, &head, new);
            self.plan_totals(key, value(&head), new, &mut shifts)?;

            let is_short = value(&head).is_none_or(|value| value.len() <= LEAF_BYTES_MAX);
            let is_kept = head.is_none() || is_short && heads_left > 0;
            heads_left -= usize::from(is_kept && head.is_some());
            heads.push(is_kept.then_some(head));
        }

        for (key, new) in &mut transaction.changes {
            if let Some(value) = new {
                value.truncate(self.as_stored(key, value).len());
            }
        }

        // Check each distinct condition only once, because a check may have to read a long value.
        // For each key, `held` lists the conditions that were already found true. These lists stay
        // short, because only a few different conditions can be true for one key.
        let mut held: BTreeMap<&Bytes, Vec<&Condition>> = BTreeMap::new();
        for (index, pair) in transaction.conditions.iter().enumerate() {
            if self.has(Feature::Updates) && person_in(pair).is_some() {
                continue;
            }

            let (key, condition) = pair;
            let held = held.entry(key).or_default();
            if held.contains(&condition) {
                continue;
            }
            held.push(condition);

            let head = self.head(key, false)?;
            let holds = match condition {
                Condition::Absent => value(&head).is_none(),
                Condition::Value(wanted) => value(&head) == Some(wanted),
                Condition::Version(number) => *number == head.map_or(0, |head| head.version.number),
            };
            if !holds {
                *self.failed_key = Some(key.clone());
                return Err(refused(
                    Code::Unmet,
                    format!("condition {index} does not hold"),
                ));
            }
        }

        let changes = transaction.changes.iter();
        self.check_rules(
            changes.map(|(key, new)| (&key[..], new.as_deref())),
            &shifts,
        )?;
        for (key, new) in &transaction.changes {
            self.check_protections(key, new.as_deref(), &shifts)?;
        }
        self.check_erasures(&transaction)?;
        self.charge_totals(&shifts, &mut growth)?;
        let changes = transaction.changes.iter();
        let ended = self.closings_ended_by(changes.map(|(key, new)| (&key[..], new.as_deref())))?;
        self.take_room(growth)?;
        self.end_closings(&ended);

        let mut keys = transaction.changes.iter();
        let reports_effects = keys.any(|(key, _)| self.is_table_key(key));
        let mut result_text = String::new();
        let signers = self.recorded_signers(self.person_of(&transaction));
        // A transaction changes each key once, so the entries from the checks are still current.
        for ((key, new), kept) in transaction.changes.into_iter().zip(heads) {
            let head = kept.unwrap_or_else(|| self.draft.head(&key));
            // The number of a new key needs a lookup, so it is skipped unless it is reported.
            let version = if reports_effects {
                self.draft
                    .next_number(&key, self.spaces.of(&key), head.as_ref())
            } else {
                0
            };
            let effect = Effect::of(version, value(&head).is_some(), new.is_some());

            if effect != Effect::Nothing {
                self.write(&key, head, new.as_deref(), signers.clone());
            }
            if reports_effects {
                write!(result_text, "{effect} ").expect("writing to a String must not fail");
            }
        }

        Ok(Bytes::copy_from_slice(result_text.trim_end().as_bytes()))
    }

    /// Checks that the signer may write the value `new` to `key`. Returns the key's newest version.
    pub(crate) fn check_write(
        &mut self,
        key: &[u8],
        new: Option<&[u8]>,
    ) -> Result<Option<Head>, Outcome> {
        let head = self.head(key, true)?;
        let signed = new;
        let new = new.map(|value| self.as_stored(key, value));

        if self.is_tried_part(key) {
            return Ok(head);
        }
        if new.is_some() {
            self.check_declared(key)?;
        }

        if let Some(space) = self.spaces.of(key) {
            space.check_writer(self.signer)?;
            space.check_change(value(&head), new)?;
        } else if is_reserved(key) {
            return Err(reserved::refusal());
        }

        if self.has(Feature::Quotas) {
            self.check_quota_write(key, head.as_ref(), new)?;
        } else if new.is_some() && self.draft.is_full() {
            return Err(bare_outcome(kv::Code::Full));
        }

        if self.has(Feature::ConfidentialSpaces) && key.starts_with(PRIVATE.as_bytes()) {
            self.check_envelope(key, signed)?;
        }

        Ok(head)
    }

    /// Runs the additional checks that format 3 requires for a write, and counts the write's work
    /// on the key's history.
    fn check_quota_write(
        &mut self,
        key: &[u8],
        head: Option<&Head>,
        new: Option<&[u8]>,
    ) -> Result<(), Outcome> {
        // Anyone can sign for this key, and its versions would be mistaken for those written by a
        // vote, which are charged to no account.
        if self.signer.key() == Some(&PublicKey(Digest::ZERO)) {
            let why = "the all-zero key cannot write: sign with another key";
            return Err(refused(Code::Reserved, why));
        }

        let is_put = new.is_some();
        let space = self.spaces.of(key);
        let account = self.signer.account();
        let is_own = head.is_some_and(|head| head.version.is_by(account));
        if space.is_none() && (is_put || !is_own) {
            reserved::check_member_key(key, self.signer, self.signers)?;
        }

        // Such a value is charged at the maximum size, which only erasing it refunds.
        if new.is_some_and(is_stand_in) && !space.is_some_and(|space| space.rules.is_forgettable) {
            let why = "the value has the form of a salted digest, which only a forgettable space \
                       takes: choose another value";
            return Err(refused(Code::Reserved, why));
        }

        if is_put {
            self.check_not_removed(space)?;
            let is_exempt = *self.signer == Signer::Vote || space.is_some();
            if !is_exempt && self.removals.blocks_put(key, account) {
                let why = "a member is creating a space on this prefix: choose another key";
                return Err(refused(Code::Reserved, why));
            }
        }

        // A put in a forgettable space can add one size class and drop older ones, side by side.
        if self.has(Feature::SizeClasses) && space.is_some_and(|space| space.rules.is_forgettable) {
            let row = rows::size_class(key, head.map_or(0, |head| head.oldest));
            self.meter.touch(self.draft, &row, true)?;
        }

        let Some(head) = head else {
            if let Some(row) = self.draft.retired_row(key) {
                self.meter.touch(self.draft, &row, false)?;
            }
            return Ok(());
        };

        let dropped = (head.oldest..).take(versions_to_drop(head, space) as usize);
        for number in dropped.chain([head.version.number]) {
            self.meter
                .touch(self.draft, &rows::earlier(key, number), true)?;
        }
        Ok(())
    }

    /// Returns the person that `transaction` names, if the format and the signer allow one.
    pub(super) fn person_of<'t>(&self, transaction: &'t Transaction) -> Option<&'t str> {
        if !self.has(Feature::Updates) || !matches!(self.signer, Signer::Client { .. }) {
            return None;
        }
        transaction.person()
    }

    /// Returns the names for a version. `person` is that of the first signer.
    fn recorded_signers(&self, person: Option<&str>) -> Option<String> {
        let mut names = self.signer.name()?;
        if self.cosigners.is_empty() {
            return Some(person::join(names, person));
        }

        let mut with_people = person::join(names.clone(), person);
        for (index, cosigner) in self.cosigners.iter().enumerate() {
            let name = cosigner.name()?;
            let person = self.draft.acceptors_people.get(index);
            names = names + "," + &name;
            with_people += ",";
            with_people += &person::join(name, person.and_then(Option::as_deref));
        }

        // The people must not let one party block an agreement whose signers' names fit.
        if with_people.len() > usize::from(u8::MAX) {
            return Some(names);
        }
        Some(with_people)
    }

    fn write(
        &mut self,
        key: &[u8],
        head: Option<Head>,
        value: Option<&[u8]>,
        signer: Option<String>,
    ) {
        self.returned.remove(key);

        let next = Version {
            number: 0,
            height: self.block.height,
            time_us: self.block.timestamp_us,
            client: *self.signer.key().unwrap_or(&PublicKey(Digest::ZERO)),
            signer,
            value: value.map(|_| Bytes::new()),
            is_forgotten: false,
        };

        self.removals.note_write(self.draft, key, &next);
        self.draft.change(key, self.spaces, head, next, value);
    }
}

fn value(head: &Option<Head>) -> Option<&[u8]> {
    head.as_ref()?.version.value.as_deref()
}

pub(crate) fn bare_outcome(code: kv::Code) -> Outcome {
    outcome(code, Bytes::new())
}
