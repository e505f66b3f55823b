//! Executes the operations of `records`, as `docs/reference/records.md` specifies.
//!
//! Invariants:
//! - All checks happen before the first change, so a rejected operation changes nothing.
//! - A `kv` operation has the same outcome as in the `kv` application, unless its key is reserved
//!   or lies in a space (a key prefix with an owner and rules).

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};

use super::super::kv::{self, outcome};
use super::super::map::value_digest;
use super::super::tree::LEAF_BYTES_MAX;
use super::super::{Block, Outcome, Signer, Signers};
use super::draft::Draft;
use super::operation::{Code, Condition, Operation, Transaction};
use super::reserved::{self, Effect, is_reserved};
use super::rights::{Spaces, refused};
use super::rows::{self, ENTRY, Head, SPACE, Version};
use super::space::{Keep, Space};

/// Creating a space (an owned key prefix) purges the history of the deleted keys under its prefix.
/// To bound that work, the creation fails if there are more deleted keys than this.
const DELETED_MAX: usize = 1024;

/// The context in which one operation executes.
pub(super) struct Step<'a> {
    pub(super) draft: &'a mut Draft,
    pub(super) spaces: &'a mut Spaces,
    pub(super) block: &'a Block<'a>,
    pub(super) signer: &'a Signer,
    pub(super) signers: &'a Signers,
    /// A cache of the values that this block's read operations have returned. A value is removed
    /// from the cache when its key changes.
    pub(super) returned: &'a mut BTreeMap<Vec<u8>, Bytes>,
}

impl Step<'_> {
    pub(super) fn run(mut self, bytes: &[u8]) -> Outcome {
        let done = if Operation::has_records_tag(bytes) {
            let read = Operation::from_bytes(bytes).ok();
            read.map(|read| self.execute_records(read))
        } else {
            let read = kv::Operation::from_bytes(bytes).ok();
            read.map(|read| self.execute_kv(read))
        };
        match done {
            Some(Ok(bytes)) => outcome(kv::Code::Done, bytes),
            Some(Err(refusal)) => refusal,
            None => bare_outcome(kv::Code::Malformed),
        }
    }

    fn execute_kv(&mut self, operation: kv::Operation<'_>) -> Result<Bytes, Outcome> {
        let (key, new) = match operation {
            kv::Operation::Raw { .. } => return Err(bare_outcome(kv::Code::Raw)),
            kv::Operation::Get { key } => {
                return self.get(key).ok_or_else(|| bare_outcome(kv::Code::Absent));
            }
            kv::Operation::Delete { key } => (key, None),
            kv::Operation::Put { key, value: new }
            | kv::Operation::CompareAndSet { key, new, .. } => (key, Some(new)),
        };
        if is_reserved(key) {
            return Err(reserved::refusal());
        }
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
        self.write(key, head, new.map(Bytes::copy_from_slice));
        Ok(Bytes::from_static(result_text))
    }

    /// Returns the value of `key`. All results of a block are in memory at once, so repeated reads
    /// of a value share one copy of it.
    fn get(&mut self, key: &[u8]) -> Option<Bytes> {
        if let Some(value) = self.returned.get(key) {
            return Some(value.clone());
        }
        let mut value = self.draft.head(key)?.version.value?;
        if value.len() <= LEAF_BYTES_MAX {
            // Copy a short value. Without the copy, the value would be a slice of its B+ tree page
            // and would keep that whole page in memory.
            value = Bytes::copy_from_slice(&value);
        }
        self.returned.insert(key.to_vec(), value.clone());
        Some(value)
    }

    fn execute_records(&mut self, operation: Operation) -> Result<Bytes, Outcome> {
        let (signer, signers) = (self.signer, self.signers);
        match operation {
            Operation::Transact(transaction) => return self.transact(transaction),
            Operation::CreateSpace(prefix, rules) => {
                reserved::check_space(&prefix, signer)?;
                let space = self.spaces.created(prefix, rules, signer, signers)?;
                self.clear(&space.prefix)?;
                self.set_space(space);
            }
            Operation::ChangeSpace(prefix, change) => {
                let space = self.spaces.changed(&prefix, &change, signer, signers)?;
                self.set_space(space);
            }
            Operation::RemoveSpace(prefix) => {
                let was_written = self.heads(&prefix, 1).pop().is_some();
                self.spaces.remove(&prefix, was_written, signer)?;
                self.draft.set(rows::row(SPACE, &prefix), None);
            }
            Operation::Forget(key) => {
                self.spaces.check_forget(&key, signer)?;
                let mut head = self
                    .draft
                    .head(&key)
                    .ok_or(bare_outcome(kv::Code::Absent))?;
                head.forgotten = head.version.number;
                self.draft.set_head(&key, &head);
            }
        }
        Ok(Bytes::new())
    }

    fn transact(&mut self, transaction: Transaction) -> Result<Bytes, Outcome> {
        for (key, new) in &transaction.changes {
            self.check_write(key, new.as_deref())?;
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
            let head = self.draft.head(key);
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
        let reports_effects = transaction.changes.iter().any(|(key, _)| is_reserved(key));
        let mut result_text = String::new();
        // Read each entry again instead of keeping it from the checks above. Keeping the entries
        // could hold thousands of long values in memory.
        for (key, new) in transaction.changes {
            let head = self.draft.head(&key);
            let version = head.as_ref().map_or(0, |head| head.version.number) + 1;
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

    /// Checks that the signer may write the value `new` to `key`. Returns the key's newest version.
    fn check_write(&self, key: &[u8], new: Option<&[u8]>) -> Result<Option<Head>, Outcome> {
        let head = self.draft.head(key);
        if let Some(space) = self.spaces.of(key) {
            space.check_writer(self.signer)?;
            space.check_change(value(&head), new)?;
        } else if is_reserved(key) {
            return Err(reserved::refusal());
        }
        if new.is_some() && self.draft.is_full() {
            Err(bare_outcome(kv::Code::Full))
        } else {
            Ok(head)
        }
    }

    fn write(&mut self, key: &[u8], head: Option<Head>, value: Option<Bytes>) {
        self.returned.remove(key);
        let next = Version {
            number: 0,
            height: self.block.height,
            time_us: self.block.timestamp_us,
            client: *self.signer.key().unwrap_or(&PublicKey(Digest::ZERO)),
            signer: self.signer.name(),
            value,
            is_forgotten: false,
        };
        self.draft.write(key, self.spaces.of(key), head, next);
    }

    /// Prepares `prefix` to become a space (an owned key prefix). Fails if any key under it has a
    /// value. Purges the history of deleted keys, because that history would otherwise appear to
    /// belong to the new owner.
    fn clear(&mut self, prefix: &[u8]) -> Result<(), Outcome> {
        let found = self.heads(prefix, DELETED_MAX + 1);
        let stays = |(_, head): &(Bytes, Head)| {
            let earlier = head.version.number - head.oldest;
            head.version.value.is_some() || earlier >= Keep::OUTSIDE.versions.into()
        };
        if found.len() > DELETED_MAX || found.iter().any(stays) {
            let why = "the prefix has entries, or too many deleted ones";
            return Err(refused(Code::Occupied, why));
        }
        for (key, head) in found {
            self.draft.purge(&key, head);
        }
        Ok(())
    }

    /// Returns up to `count` keys under `prefix` with their newest versions, stopping at the first
    /// key that has a value.
    fn heads(&self, prefix: &[u8], count: usize) -> Vec<(Bytes, Head)> {
        let mut found = Vec::new();
        self.draft.rows_of(&rows::row(ENTRY, prefix), |row, body| {
            let head = Head::from_body(&body).ok();
            let is_deleted = value(&head).is_none();
            found.extend(head.map(|head| (row.slice(1..), head)));
            is_deleted && found.len() < count
        });
        found
    }

    fn set_space(&mut self, space: Space) {
        let row = rows::row(SPACE, &space.prefix);
        self.draft.set(row, Some(space.to_body()));
        self.spaces.insert(space);
    }
}

fn value(head: &Option<Head>) -> Option<&[u8]> {
    head.as_ref()?.version.value.as_deref()
}

fn bare_outcome(code: kv::Code) -> Outcome {
    outcome(code, Bytes::new())
}
