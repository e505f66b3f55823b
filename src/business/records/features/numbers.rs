//! Gives records the next numbers of their sequences, and keeps a sequence from being exhausted.
//!
//! The numbers replace the ends of [open keys](crate::encoding::numbers) before anything is
//! checked, so the write then meets the same rights, rules and quotas as one with stated numbers.
//! The highest number of a sequence is a total, which only a successful write raises. A rejected
//! write therefore leaves no gap. The texts and the constant are part of certified results.
//!
//! Invariants:
//! - No number is assigned twice, and a stated one leaves room for 10^15 more. Tested by
//!   `the_members_number_records_and_nobody_ends_a_sequence`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::map::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use consortium_application::{Outcome, Signer};
use consortium_blocks::Feature;

use super::step::Step;
use crate::encoding::code::{Code, refused};
use crate::encoding::numbers::{numbers_text, split_open_key, with_number};
use crate::encoding::totals::Measure;
use crate::encoding::transaction::Transaction;

/// The highest number to which a writer can skip. It has 15 digits, so the numbers that follow it
/// are still exact in JavaScript.
const STATED_MAX: i128 = 999_999_999_999_999;
/// The bytes of JSON that count as one step of a rule.
const JSON_BYTES_PER_STEP: usize = 3;

impl Step<'_, '_> {
    /// Numbers the open keys of `transaction`, and lets `execute` make the changes.
    pub(crate) fn with_numbers(
        &mut self,
        mut transaction: Transaction,
        execute: impl FnOnce(&mut Self, Transaction) -> Result<Bytes, Outcome>,
    ) -> Result<Bytes, Outcome> {
        if !self.may_have_open_keys(&transaction) {
            return execute(self, transaction);
        }

        // A number must not be that of another change of the same transaction.
        let mut taken: BTreeMap<Bytes, i128> = BTreeMap::new();
        for (key, _) in &transaction.changes {
            if let Some((counter, number)) = self.place_in_sequence(key) {
                let highest = taken.entry(counter).or_default();
                *highest = number.max(*highest);
            }
        }

        let mut numbers = Vec::new();
        let mut open_keys = BTreeMap::new();
        for (index, (key, record)) in transaction.changes.iter_mut().enumerate() {
            let (Some(counter), Some(record)) = (self.counter_of_open(key), record) else {
                continue;
            };

            let stored = self.highest_number(&counter)?;
            let highest = taken.entry(counter).or_default();
            *highest = stored.max(*highest) + 1;
            let number = u64::try_from(*highest).expect("a key's number must fit into 63 bits");

            let (numbered_key, numbered) = self.number_record(key, record, number)?;
            open_keys.insert(numbered_key.clone(), key.clone());
            *key = numbered_key;
            *record = numbered;
            numbers.push((index, number));
        }

        let result = execute(self, transaction);
        if let Some(key) = self.failed_key.as_ref().and_then(|key| open_keys.get(key)) {
            *self.failed_key = Some(key.clone());
        }
        if numbers.is_empty() {
            return result;
        }
        Ok([&numbers_text(&numbers)[..], &result?].concat().into())
    }

    /// Checks that writing `key` does not skip so far that its sequence could run out of numbers.
    pub(super) fn check_stated_number(&mut self, key: &[u8]) -> Result<(), Outcome> {
        if !self.has(Feature::AssignedNumbers) {
            return Ok(());
        }
        let Some((counter, number)) = self.place_in_sequence(key) else {
            return Ok(());
        };
        if number <= STATED_MAX || number <= self.highest_number(&counter)? + 1 {
            return Ok(());
        }

        *self.failed_key = Some(Bytes::copy_from_slice(key));
        let why =
            "a stated number can have at most 15 digits, because later records continue from it";
        Err(refused(Code::Reserved, why))
    }

    fn may_have_open_keys(&self, transaction: &Transaction) -> bool {
        let keys = || transaction.changed_keys();

        // The followers of votes and of shared tables expect results without numbers.
        keys().any(|key| key.ends_with(b"}"))
            && self.has(Feature::AssignedNumbers)
            && *self.signer != Signer::Vote
            && !keys().any(|key| self.is_table_key(key))
    }

    /// Returns the key of the total that has the highest number of the sequence of `key`, and the
    /// number of `key` itself.
    fn place_in_sequence(&self, key: &[u8]) -> Option<(Bytes, i128)> {
        let mut totals = self.spaces.totals.over(key).iter();
        let kept = totals.find(|kept| kept.total.measure == Measure::Highest)?;
        let (group, number) = kept.total.contribution(key, &[])?;
        Some(([&kept.prefix[..], &group].concat().into(), number))
    }

    fn counter_of_open(&self, key: &[u8]) -> Option<Bytes> {
        let (stem, _) = split_open_key(key)?;
        let (counter, _) = self.place_in_sequence(&[stem, b"1"].concat())?;
        Some(counter)
    }

    fn highest_number(&mut self, counter: &[u8]) -> Result<i128, Outcome> {
        self.meter.keys(1)?;
        let head = self.head(counter, true)?;
        let Some(value) = head.and_then(|head| head.version.value) else {
            return Ok(0);
        };

        let kept = self.spaces.totals.of_entry(counter);
        let highest = kept.and_then(|kept| kept.total.from_value(&value));
        Ok(highest.expect("a stored total must decode"))
    }

    fn number_record(
        &mut self,
        key: &Bytes,
        record: &[u8],
        number: u64,
    ) -> Result<(Bytes, Bytes), Outcome> {
        self.meter
            .parsing((record.len() / JSON_BYTES_PER_STEP) as u64)?;

        let fits = |(key, record): &(Bytes, Bytes)| {
            key.len() <= KEY_BYTES_MAX && record.len() <= VALUE_BYTES_MAX
        };
        if let Some(numbered) = with_number(key, record, number).filter(fits) {
            return Ok(numbered);
        }

        *self.failed_key = Some(key.clone());
        let why = "a record can get a number only if it is a JSON object with room for that";
        Err(refused(Code::Unmet, why))
    }
}
