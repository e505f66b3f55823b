//! Executes the operations of `records`, as `docs/reference/records.md` specifies.
//!
//! Invariants:
//! - All checks happen before the first change, so a rejected operation changes nothing.
//! - A `kv` operation has the same outcome as in the `kv` application, unless its key is reserved
//!   or lies in a space (a key prefix with an owner and rules).

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use consortium_blocks::quota::Resource;
use consortium_confidential::PRIVATE;
use consortium_crypto::{Digest, PublicKey};

use super::super::kv::{self, outcome};
use super::super::map::value_digest;
use super::super::tree::LEAF_BYTES_MAX;
use super::super::{Block, Outcome, Signer, Signers};
use super::budget::{KEYS_MAX, Meter, costly};
use super::counters::{is_stand_in, key_charge, version_charge};
use super::draft::{Draft, versions_to_drop};
use super::operation::{Code, Condition, Operation, Transaction};
use super::prefetch::Prefetcher;
use super::removals::Removals;
use super::reserved::{self, Effect, is_reserved};
use super::rights::{Spaces, refused};
use super::rows::{self, Head, Version};

/// The number of short entries that a transaction keeps from its checks to its changes. Each one
/// holds its page in memory, so further entries and long ones are read again.
const KEPT_HEADS_MAX: usize = 1024;

/// The context in which one operation executes.
pub(super) struct Step<'a, 'b> {
    pub(super) draft: &'a mut Draft,
    pub(super) spaces: &'a mut Spaces,
    pub(super) removals: &'a mut Removals,
    pub(super) meter: Meter<'a, 'b>,
    pub(super) block: &'a Block<'a>,
    pub(super) signer: &'a Signer,
    /// The parties that have accepted, while an agreement executes. `signer` is then its proposer.
    pub(super) cosigners: &'a [Signer],
    pub(super) signers: &'a Signers,
    /// A cache of the values that this block's read operations have returned. A value is removed
    /// from the cache when its key changes.
    pub(super) returned: &'a mut BTreeMap<Vec<u8>, Bytes>,
}

/// The room that one operation needs. Deletions need none, so that they always work.
#[derive(Clone, Copy, Default)]
pub(super) struct Growth {
    pub(super) key_bytes: u64,
    pub(super) stored_bytes: u64,
}

impl Growth {
    /// Adds the change of `key` from `head` to `new`, which `account` makes.
    fn add(&mut self, account: &str, key: &[u8], head: &Option<Head>, new: Option<&[u8]>) {
        let is_own = |head: &Head| head.version.value.is_some() && head.version.is_by(account);
        if new.is_some() {
            self.stored_bytes += version_charge(key, new);
            self.key_bytes += u64::from(!head.as_ref().is_some_and(is_own)) * key_charge(key);
        }
    }
}

impl Step<'_, '_> {
    pub(super) fn run(mut self, bytes: &[u8]) -> Outcome {
        let done = if self.meter.must_wait() {
            Some(Err(Outcome::postponed()))
        } else if self.has_quotas() && Operation::count_keys(bytes) > Some(KEYS_MAX) {
            Some(Err(costly()))
        } else if !self.has_quotas() && Operation::has_format_3_tag(bytes) {
            None
        } else if Operation::has_records_tag(bytes) {
            let read = Operation::from_bytes(bytes).ok();
            read.map(|read| self.execute_records(read, bytes))
        } else {
            let read = kv::Operation::from_bytes(bytes).ok();
            read.map(|read| self.execute_kv(read))
        };
        match done {
            Some(Ok(bytes)) => outcome(kv::Code::Done, bytes),
            Some(Err(refusal)) => {
                self.meter.note_refusal(&refusal);
                refusal
            }
            None => bare_outcome(kv::Code::Malformed),
        }
    }

    fn execute_kv(&mut self, operation: kv::Operation<'_>) -> Result<Bytes, Outcome> {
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
        self.check_rules(std::iter::once((key, new)))?;
        let mut growth = Growth::default();
        growth.add(self.signer.account(), key, &head, new);
        self.take_room(growth)?;
        let new = new.map(|value| self.draft.buffer.concat(&[value]));
        self.write(key, head, new);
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
        self.returned.insert(key.to_vec(), value.clone());
        Ok(Some(value))
    }

    fn execute_records(&mut self, operation: Operation, bytes: &[u8]) -> Result<Bytes, Outcome> {
        if !matches!(operation, Operation::Transact(_)) {
            self.meter.keys(1)?;
        }
        match operation {
            Operation::Transact(transaction) => return self.transact(transaction),
            Operation::CreateSpace(prefix, rules) => self.create_space(prefix, rules)?,
            Operation::ClaimSpace(prefix, rules) => self.claim_space(prefix, rules)?,
            Operation::ChangeSpace(prefix, change) => {
                return self.change_space(&prefix, &change, bytes);
            }
            Operation::RemoveSpace(prefix) => return self.remove_space(&prefix, bytes),
            Operation::ClearSpace(prefix) => self.clear_space(&prefix)?,
            Operation::RemoveAccount(account) => self.remove_account(&account)?,
            Operation::CreateSpaceWith(space) => self.create_space_with(*space)?,
            Operation::SetRules {
                prefix,
                replaces,
                rule_set,
            } => return self.set_rules(&prefix, replaces, &rule_set, bytes),
            Operation::AnnounceReadingKey(key) => self.announce_reading_key(key)?,
            Operation::ChangeReaders(prefix, change) => {
                return self.change_readers(&prefix, &change);
            }
            Operation::Propose(proposal) => return self.propose(proposal, bytes),
            Operation::Accept(id, transaction) => return self.accept(&id, transaction),
            Operation::Reject(id) => self.reject(&id)?,
            Operation::Forget(key) => {
                self.spaces.check_forget(&key, self.signer)?;
                let head = self.head(&key, true)?;
                self.draft
                    .forget(&key, head.ok_or(bare_outcome(kv::Code::Absent))?);
            }
        }
        Ok(Bytes::new())
    }

    pub(super) fn transact(&mut self, transaction: Transaction) -> Result<Bytes, Outcome> {
        self.meter
            .keys(transaction.conditions.len() + transaction.changes.len())?;
        let mut growth = Growth::default();
        let (mut heads, mut heads_left) = (Vec::new(), KEPT_HEADS_MAX);
        let mut prefetcher = Prefetcher::default();
        for (index, (key, new)) in transaction.changes.iter().enumerate() {
            prefetcher.advance(self.draft, &transaction.changes, index);
            let head = self.check_write(key, new.as_deref())?;
            growth.add(self.signer.account(), key, &head, new.as_deref());
            let is_short = value(&head).is_none_or(|value| value.len() <= LEAF_BYTES_MAX);
            let is_kept = head.is_none() || is_short && heads_left > 0;
            heads_left -= usize::from(is_kept && head.is_some());
            heads.push(is_kept.then_some(head));
        }
        // Check each distinct condition only once, because a check may have to read a long value.
        // For each key, `held` lists the conditions that were already found true. These lists stay
        // short, because only a few different conditions can be true for one key.
        let mut held: BTreeMap<&Bytes, Vec<&Condition>> = BTreeMap::new();
        for (index, (key, condition)) in transaction.conditions.iter().enumerate() {
            let held = held.entry(key).or_default();
            if held.contains(&condition) {
                continue;
            }
            held.push(condition);
            let head = self.head(key, false)?;
            let holds = match condition {
                Condition::Absent => value(&head).is_none(),
                Condition::Value(wanted) => value(&head) == Some(wanted),
                Condition::Version(number) => *number == head.map_or(0, |it| it.version.number),
            };
            if !holds {
                return Err(refused(
                    Code::Unmet,
                    format!("condition {index} does not hold"),
                ));
            }
        }
        let changes = transaction.changes.iter();
        self.check_rules(changes.map(|(key, new)| (&key[..], new.as_deref())))?;
        self.take_room(growth)?;
        let mut keys = transaction.changes.iter();
        let reports_effects = keys.any(|(key, _)| self.is_table_key(key));
        let mut result_text = String::new();
        // A transaction changes each key once, so the entries from the checks are still current.
        for ((key, new), kept) in transaction.changes.into_iter().zip(heads) {
            let head = kept.unwrap_or_else(|| self.draft.head(&key));
            let version = self
                .draft
                .next_number(&key, self.spaces.of(&key), head.as_ref());
            let effect = Effect::of(version, value(&head).is_some(), new.is_some());
            if effect != Effect::Nothing {
                self.write(&key, head, new);
            }
            if reports_effects {
                write!(result_text, "{effect} ").expect("writing to a String must not fail");
            }
        }
        Ok(Bytes::copy_from_slice(result_text.trim_end().as_bytes()))
    }

    /// Returns the newest version of `key`, after counting the work of reading or changing it.
    pub(super) fn head(&mut self, key: &[u8], is_written: bool) -> Result<Option<Head>, Outcome> {
        let (meter, applications) = (&mut self.meter, self.draft.applications);
        self.draft.metered_head(key, |place, buffered| {
            meter.touch_at(applications, place, buffered, is_written)
        })
    }

    /// Checks that the signer may write the value `new` to `key`. Returns the key's newest version.
    pub(super) fn check_write(
        &mut self,
        key: &[u8],
        new: Option<&[u8]>,
    ) -> Result<Option<Head>, Outcome> {
        let head = self.head(key, true)?;
        if let Some(space) = self.spaces.of(key) {
            space.check_writer(self.signer)?;
            space.check_change(value(&head), new)?;
        } else if is_reserved(key) {
            return Err(reserved::refusal());
        }
        if self.has_quotas() {
            self.check_quota_write(key, head.as_ref(), new)?;
            if key.starts_with(PRIVATE.as_bytes()) {
                self.check_envelope(key, new)?;
            }
        } else if new.is_some() && self.draft.is_full() {
            return Err(bare_outcome(kv::Code::Full));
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
        let (space, account) = (self.spaces.of(key), self.signer.account());
        let is_own = head.is_some_and(|head| head.version.is_by(account));
        if space.is_none() && (is_put || !is_own) {
            reserved::check_member_key(key, self.signer, self.signers)?;
        }
        // Such a value is charged at the maximum size, which only erasing it refunds.
        if new.is_some_and(is_stand_in) && !space.is_some_and(|it| it.rules.is_forgettable) {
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
        let Some(head) = head else {
            return Ok(());
        };
        let dropped = (head.oldest..).take(versions_to_drop(head, space) as usize);
        for number in dropped.chain([head.version.number]) {
            self.meter
                .touch(self.draft, &rows::earlier(key, number), true)?;
        }
        Ok(())
    }

    /// Takes the room that `growth` needs. This must be the last check of an operation.
    pub(super) fn take_room(&mut self, growth: Growth) -> Result<(), Outcome> {
        let budget = self.meter.budget.as_mut();
        let Some(budget) = budget.filter(|_| *self.signer != Signer::Vote) else {
            return Ok(());
        };
        let used = &self.draft.counters;
        let needs = [
            (Resource::KeyBytes, &used.key_bytes, growth.key_bytes),
            (
                Resource::StoredBytes,
                &used.stored_bytes,
                growth.stored_bytes,
            ),
        ];
        budget.take(self.signer.account(), needs)
    }

    /// Returns whether `key` belongs to a shared table, which only transactions may write.
    pub(super) fn is_table_key(&self, key: &[u8]) -> bool {
        key.first() == Some(&b'_')
            && (is_reserved(key) || self.has_quotas() && reserved::is_private_table(key))
    }

    pub(super) fn has_quotas(&self) -> bool {
        self.signers.rules().has_quotas()
    }

    fn write(&mut self, key: &[u8], head: Option<Head>, value: Option<Bytes>) {
        self.returned.remove(key);
        let mut signer = self.signer.name();
        for cosigner in self.cosigners {
            signer = signer.zip(cosigner.name()).map(|(all, it)| all + "," + &it);
        }
        let next = Version {
            number: 0,
            height: self.block.height,
            time_us: self.block.timestamp_us,
            client: *self.signer.key().unwrap_or(&PublicKey(Digest::ZERO)),
            signer,
            value,
            is_forgotten: false,
        };
        self.removals.note_write(self.draft, key, &next);
        self.draft.write(key, self.spaces.of(key), head, next);
    }
}

fn value(head: &Option<Head>) -> Option<&[u8]> {
    head.as_ref()?.version.value.as_deref()
}

fn bare_outcome(code: kv::Code) -> Outcome {
    outcome(code, Bytes::new())
}
