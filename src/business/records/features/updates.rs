//! Executes updates, which set fields of records.
//!
//! An update reads its records and computes their new values. It then executes as an ordinary
//! transaction with those puts, so it meets the same rights, rules and quotas. Its result has the
//! new values, because followers see only operations and results. The texts and the constants are
//! part of certified results, so they must not change.
//!
//! Invariants:
//! - A rejected update changes nothing. Tested by `transcripts_have_their_recorded_output`.
//! - The work on JSON is counted before it is done. Enforced by `new_values`.

use std::mem;

use bytes::Bytes;
use consortium_application::Outcome;
use consortium_application::map::VALUE_BYTES_MAX;
use consortium_confidential::PRIVATE;

use super::reserved;
use super::step::Step;
use crate::encoding::code::{Code, refused};
use crate::encoding::fields::FieldError;
use crate::encoding::update::{FieldSet, SEPARATOR, Update};
use crate::state::lookahead::Lookahead;

/// The maximum size of an update's records, each counted with its set's fields and expected values.
/// It keeps an event below 8 MiB, which is the most that clients of every release read.
const RECORDS_BYTES_MAX: usize = 2 << 20;
/// The bytes of JSON that count as one step of a rule.
const JSON_BYTES_PER_STEP: usize = 3;
/// A record counts as two keys, because it is looked up for its old value and again for the put.
const KEYS_PER_RECORD: usize = 2;

impl Step<'_, '_> {
    /// Executes `update`, and returns the new values of its records.
    pub(crate) fn update(&mut self, update: Update) -> Result<Bytes, Outcome> {
        let result = self.execute_update(update);
        self.draft.declared_class = None;
        result.map_err(|refusal| self.with_failed_key(refusal))
    }

    fn execute_update(&mut self, mut update: Update) -> Result<Bytes, Outcome> {
        let declared = update.transaction.take_declaration();
        self.draft.declared_class = declared.map(|declared| declared.class);

        // Followers of shared tables read only ordinary transactions.
        let changes = &update.transaction.changes;
        let mut keys = changes.iter().map(|(key, _)| key).chain(update.records());
        if keys.any(|key| self.is_table_key(key)) {
            return Err(reserved::refusal());
        }

        let ordinary_count = update.transaction.conditions.len() + changes.len();
        let records_count = update.records().count();
        self.meter
            .keys(ordinary_count + KEYS_PER_RECORD * records_count)?;
        let records = self.looking_ahead(&update, |step| step.read_records(&update))?;
        let result = self.new_values(&update.sets, &records)?;

        let resolved = update.resolve(&result);
        self.change_all(resolved.expect("the result must have a value for each record"))?;
        Ok(result)
    }

    /// Checks that the signer may make the changes of a proposed update. Its records need not exist
    /// yet, just as the conditions of a proposal need not hold.
    pub(super) fn check_proposed_update(&mut self, update: &Update) -> Result<(), Outcome> {
        self.check_proposed(&update.transaction)?;
        if update.records().any(|key| self.is_table_key(key)) {
            return Err(reserved::refusal());
        }

        // Such an update could never execute, but followers would expand it for each key.
        let sets = update.sets.iter();
        let least_bytes: usize = sets.map(|set| set.keys.len() * json_bytes(set, &[])).sum();
        if least_bytes > RECORDS_BYTES_MAX {
            return Err(refused(Code::Costly, TOO_MUCH));
        }

        self.meter.keys(update.records().count())?;
        let checked = self.looking_ahead(update, |step| {
            for key in update.records() {
                step.read_record(key)?;
            }
            Ok(())
        });
        checked.map_err(|refusal| self.with_failed_key(refusal))
    }

    /// Calls `read`, which looks up the records of `update` in their order.
    fn looking_ahead<T>(&mut self, update: &Update, read: impl FnOnce(&mut Self) -> T) -> T {
        let ahead = Lookahead::of_keys(update.records().map(|key| &key[..]));
        let of_block = mem::replace(&mut self.draft.ahead, ahead);
        let result = read(self);
        self.draft.ahead = of_block;
        result
    }

    /// Returns the current values of the records of `update`.
    fn read_records(&mut self, update: &Update) -> Result<Vec<Bytes>, Outcome> {
        let mut records = Vec::new();
        let mut total_bytes = 0;
        for set in &update.sets {
            for key in &set.keys {
                let Some(record) = self.read_record(key)? else {
                    return Err(self.unmet(key, &FieldError::Absent));
                };

                total_bytes += json_bytes(set, &record);
                if total_bytes > RECORDS_BYTES_MAX {
                    return Err(refused(Code::Costly, TOO_MUCH));
                }
                // Without a copy, each record would keep its whole page in memory.
                records.push(Bytes::copy_from_slice(&record));
            }
        }
        Ok(records)
    }

    /// Returns the value of `key`, if the signer may write it and the members can read it.
    fn read_record(&mut self, key: &Bytes) -> Result<Option<Bytes>, Outcome> {
        let checked = self.head(key, true).and_then(|head| {
            if let Some(space) = self.spaces.of(key) {
                space.check_writer(self.signer)?;
                if space.rules.is_forgettable {
                    return Err(space.refused(Code::Forgettable, UNREADABLE));
                }
            }
            if key.starts_with(PRIVATE.as_bytes()) {
                return Err(refused(Code::Confidential, UNREADABLE));
            }
            Ok(head.and_then(|head| head.version.value))
        });

        if checked.is_err() {
            *self.failed_key = Some(key.clone());
        }
        checked
    }

    /// Applies `sets` to their `records`, and returns the new values in the form of the result.
    fn new_values(&mut self, sets: &[FieldSet], records: &[Bytes]) -> Result<Bytes, Outcome> {
        let set_of_each = sets
            .iter()
            .flat_map(|set| set.keys.iter().map(move |_| set));
        let sizes = set_of_each
            .zip(records)
            .map(|(set, record)| json_bytes(set, record));
        let total_bytes: usize = sizes.sum();

        // The values are written and returned, although the operation does not contain them.
        self.meter.long(2 * total_bytes as u64)?;
        self.meter
            .parsing((total_bytes / JSON_BYTES_PER_STEP) as u64)?;

        let mut result = Vec::with_capacity(total_bytes);
        let mut records = records.iter();
        for set in sets {
            let patch = set.patch().expect("a decoded set must be valid");
            for (key, record) in set.keys.iter().zip(&mut records) {
                result.push(SEPARATOR);
                let start = result.len();
                if let Err(error) = patch.apply(record, &mut result) {
                    return Err(self.unmet(key, &error));
                }

                if result.len() - start > VALUE_BYTES_MAX {
                    *self.failed_key = Some(key.clone());
                    let why = "the record would be longer than 128 KiB";
                    return Err(refused(Code::Costly, why));
                }
            }
        }
        Ok(result.into())
    }

    fn unmet(&mut self, key: &Bytes, error: &FieldError) -> Outcome {
        *self.failed_key = Some(key.clone());
        refused(Code::Unmet, error.to_string())
    }

    /// Adds the key that has failed to the text of `refusal`, because an update has thousands.
    fn with_failed_key(&self, mut refusal: Outcome) -> Outcome {
        if let Some(key) = &*self.failed_key
            && !refusal.is_postponed()
        {
            refusal.bytes = [&refusal.bytes, &b" (key "[..], key, b")"].concat().into();
        }
        refusal
    }
}

const TOO_MUCH: &str = "the records of an update can have at most 2 MiB together: split it";
const UNREADABLE: &str = "the members cannot read the record, so they cannot set its fields";

/// Returns the JSON that is read to apply `set` to `record`. The new value is no longer than that.
fn json_bytes(set: &FieldSet, record: &[u8]) -> usize {
    record.len() + set.fields.len() + set.expected.len()
}
