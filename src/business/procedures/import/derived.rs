//! Handles the rows of a space with computed fields or defaults.
//!
//! The client fills those in when it writes. A row is therefore compared only in the fields that it
//! has, and a row whose key depends on such a field must get that key before it is compared.
//!
//! If the key has the next number, nothing identifies the row but its values, and two equal
//! payments are two records. An equal record may come from an earlier import of this row or from
//! anything else, so the import asks. The answer is a time after which the file's records were
//! created. Unlike "these rows are new", that remains true when the same command is run again.
//!
//! Invariants:
//! - A row that equals a record is neither skipped nor written without that answer, unless the file
//!   has another row for that record. Enforced by `give_number`. Tested by
//!   `a_numbered_row_is_neither_dropped_nor_written_twice`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use consortium_blocks::time;
use consortium_client::entries::{self, Content};
use consortium_client::unstable::derived_records;
use consortium_crypto::Digest;
use consortium_records::{Condition, Transaction, Update};
use consortium_rulebook::{Derivation, Field, Space};
use consortium_sheets::{Entry, comparable, is_same_value};

use super::batches::refusal_of_row;
use super::decision::{filled_fields, to_json};
use super::private::fields_of;
use super::{Error, Judge};

/// The most records whose keys differ only in their numbers, because they are all kept in memory.
const SERIES_RECORDS_MAX: usize = 100_000;

/// A record that may be the result of an earlier import of a row that gets the next number.
#[derive(Debug, thiserror::Error)]
pub enum Ambiguity {
    /// The user has not said after which time the file's records were created. If none of them
    /// exists yet, the answer is `now_us`.
    #[error(
        "the row has the values of '{}' from {}, so it may have been imported before",
        key.escape_ascii(),
        time::write(*written_us)
    )]
    Unanswered {
        key: Bytes,
        written_us: u64,
        now_us: u64,
    },
    #[error(
        "the row has the values of '{}', but the ledger does not show that this key has created \
         it. If that is the row's record, remove the row. If the row is new, state its number",
        key.escape_ascii()
    )]
    OtherWriter { key: Bytes },
    #[error(
        "the row has the values of '{}' in the open agreement {agreement}. If that is the row's \
         record, remove the row. If the row is new, state its number",
        key.escape_ascii()
    )]
    Proposed { key: Bytes, agreement: Digest },
}

/// The numbers that the rows of one file have taken.
pub struct Numbering {
    /// The user's statement that no record of this file was created up to this time.
    imported_after_us: Option<u64>,
    /// The keys of the rows that need no number.
    reserved: BTreeSet<Vec<u8>>,
    /// The series by the part of their keys before the number.
    series: BTreeMap<Bytes, Series>,
}

/// The records whose keys differ only in their numbers.
struct Series {
    next: u64,
    /// The ledger's time when the records were read.
    read_us: u64,
    /// The first versions of those that no row stands for yet, by their [`fingerprint`].
    unclaimed: BTreeMap<Vec<u8>, VecDeque<entries::Entry>>,
    /// Those that the company has proposed, by their [`fingerprint`].
    proposed: BTreeMap<Vec<u8>, Vec<Proposed>>,
}

/// A record that has taken its number, but is still waiting in an open agreement.
struct Proposed {
    agreement: Digest,
    key: Bytes,
    /// The whole record, unless the agreement does not open. It may then have any private values.
    value: Option<Bytes>,
}

impl Numbering {
    pub fn new(imported_after_us: Option<u64>) -> Self {
        Self {
            imported_after_us,
            reserved: BTreeSet::new(),
            series: BTreeMap::new(),
        }
    }

    /// Prevents other rows from getting the key of `row`, if it has one of its own. Call this for
    /// all rows before the first gets a number.
    pub fn reserve(&mut self, row: &Entry) {
        if !row.takes_number {
            self.reserved.insert(row.key.clone());
        }
    }

    /// Returns whether the first version `record` could have been written for a numbered row.
    fn is_candidate(&self, record: &entries::Entry) -> bool {
        let times = record.time_us.zip(self.imported_after_us);
        let is_older = times.is_some_and(|(written_us, after_us)| written_us <= after_us);
        !is_older && !self.reserved.contains(&record.key[..])
    }
}

impl Judge {
    /// Derives the key of `row`, if it has only a prefix. Returns why that is impossible, if it is.
    /// If the key ends with the next number, it is provisional until [`Judge::give_number`].
    pub async fn give_key(&self, row: &mut Entry) -> Result<Option<String>, Error> {
        let space = self.derived_space(&row.key);
        let Some(space) = space.filter(|space| space.key.is_some() && space.prefix == row.key)
        else {
            return Ok(None);
        };

        // A stated figure can depend on earlier rows, so only the later steps judge it.
        let inputs = self.without_computed(&row.key, row.value.clone(), &[]);
        let put = Transaction::default().put(row.key.clone(), inputs);
        let write = Update::from(put);
        let key = match Box::pin(derived_records(&self.entries, &write)).await {
            Ok(mut records) => match records.pop() {
                Some(record) => record.key,
                None => return Ok(Some("the rulebook has changed during the import".into())),
            },
            Err(error) => return refusal_of_row(error.into()).map(Some),
        };

        let stated = filled_fields(&row.value);
        let takes_number = |field: &Field| {
            field.derivation == Some(Derivation::Next) && !stated.contains_key(&field.name)
        };
        row.takes_number = space.fields.iter().any(takes_number) && split_number(&key).is_some();
        row.key = key.into();
        Ok(None)
    }

    /// If `row` takes the next number, chooses either an unused key or that of its earlier record.
    pub async fn give_number(
        &self,
        row: &mut Entry,
        numbering: &mut Numbering,
    ) -> Result<Option<Ambiguity>, Error> {
        if !row.takes_number {
            return Ok(None);
        }
        let provisional = Bytes::copy_from_slice(&row.key);
        let space = self
            .space_of(&provisional)
            .expect("a space has numbered the row");
        let (stem, next) = split_number(&provisional).expect("the key ends with a number");

        if !numbering.series.contains_key(&stem) {
            let series = Box::pin(self.read_series(space, &stem, next, numbering)).await?;
            numbering.series.insert(stem.clone(), series);
        }
        let series = numbering
            .series
            .get_mut(&stem)
            .expect("the series has been read");

        if let Some(record) = series.claim(space, &row.value) {
            if numbering.imported_after_us.is_none() {
                return Ok(Some(Ambiguity::Unanswered {
                    key: record.key,
                    written_us: record.time_us.unwrap_or_default(),
                    now_us: series.read_us,
                }));
            }
            // The answer concerns only this user's imports, and others can write equal records.
            if !self.has_created(&record) {
                return Ok(Some(Ambiguity::OtherWriter { key: record.key }));
            }
            row.key = record.key.into();
            row.takes_number = false;
            return Ok(None);
        }

        // A new number would make it a second record once both agreements are accepted.
        if let Some(proposed) = series.proposal_of(space, &row.value) {
            return Ok(Some(Ambiguity::Proposed {
                key: proposed.key.clone(),
                agreement: proposed.agreement,
            }));
        }

        loop {
            row.key = [&stem, series.next.to_string().as_bytes()].concat();
            series.next += 1;
            if !numbering.reserved.contains(&row.key) {
                return Ok(None);
            }
        }
    }

    /// Returns whether `record` is a first version that our key has written.
    fn has_created(&self, record: &entries::Entry) -> bool {
        record.version == Some(1) && record.client == Some(self.client.public())
    }

    async fn read_series(
        &self,
        space: &Space,
        stem: &Bytes,
        next: u64,
        numbering: &Numbering,
    ) -> Result<Series, Error> {
        let mut unclaimed = BTreeMap::<_, VecDeque<_>>::new();
        let mut listing = self.entries.list(stem.clone()).await?;
        let read_us = listing.page().time_us;
        let mut count = 0;
        while let Some(mut record) = listing.next().await? {
            if split_number(&record.key).is_none_or(|(own, _)| own != stem) {
                continue;
            }
            count += 1;
            if count > SERIES_RECORDS_MAX {
                let reason = "too many records have such keys, so state the numbers in the file";
                return Err(Error::Batch {
                    reason: reason.into(),
                });
            }

            // A record that has been edited since an earlier import is still that of its row.
            if record.version > Some(1) {
                let mut history = self.entries.history(&record.key[..]).await?;
                while let Some(earlier) = history.next().await? {
                    if matches!(earlier.content, Content::Value(_)) {
                        record = earlier;
                    }
                }
            }
            if let Content::Value(value) = &record.content
                && numbering.is_candidate(&record)
            {
                let alike = unclaimed.entry(fingerprint(space, value)).or_default();
                alike.push_back(record);
            }
        }

        // Our own records come first. A listing has 10 before 9, but equal rows must get their keys
        // in the same order again.
        for alike in unclaimed.values_mut() {
            alike
                .make_contiguous()
                .sort_by_key(|record| (!self.has_created(record), record.key.len()));
        }
        Ok(Series {
            next,
            read_us,
            unclaimed,
            proposed: Box::pin(self.proposed_in(space, stem)).await?,
        })
    }

    /// Returns the new records of a series in the company's open agreements.
    async fn proposed_in(
        &self,
        space: &Space,
        stem: &Bytes,
    ) -> Result<BTreeMap<Vec<u8>, Vec<Proposed>>, Error> {
        let mut proposed = BTreeMap::<_, Vec<_>>::new();
        let agreements = match self.entries.own_proposals().await {
            // A token for a prefix cannot list agreements.
            Err(entries::Error::Read(error)) if error.is_proof_withheld() => Vec::new(),
            agreements => agreements?,
        };

        for agreement in agreements {
            let terms = &agreement.transaction;
            let is_new = |key: &Bytes| {
                let is_in_series = split_number(key).is_some_and(|(own, _)| own == stem);
                is_in_series
                    && terms
                        .conditions
                        .contains(&(key.clone(), Condition::Version(0)))
            };
            if !terms.changes.iter().any(|(key, _)| is_new(key)) {
                continue;
            }

            let opened = Box::pin(self.entries.open_agreement(&agreement)).await.ok();
            let shown = opened.as_ref().unwrap_or(&agreement);
            for (key, value) in &shown.transaction.changes {
                if let Some(value) = value
                    && is_new(key)
                {
                    let alike = proposed.entry(fingerprint(space, value)).or_default();
                    alike.push(Proposed {
                        agreement: agreement.id,
                        key: key.clone(),
                        value: opened.is_some().then(|| value.clone()),
                    });
                }
            }
        }
        Ok(proposed)
    }

    /// Returns the `value` of a row for `key` with the derived fields of `record` that it lacks.
    pub(super) fn filled_from(&self, key: &[u8], value: &[u8], record: &[u8]) -> Vec<u8> {
        match self.derived_space(key) {
            Some(space) => filled_from(space, value, record),
            None => value.to_vec(),
        }
    }

    /// Returns whether `row` is the export of a record, and so may repeat computed values whose
    /// inputs its user has edited.
    pub(super) fn may_have_old_figures(&self, row: &Entry) -> bool {
        let is_exported = row.exported_version.is_some_and(|version| version > 0);
        is_exported && self.derived_space(&row.key).is_some()
    }

    /// Returns `row` without its computed fields, if it was exported before its record got this
    /// `version`. An earlier import of the same row has computed them again, so only the other
    /// fields show whether the row differs. Such a row is only compared, and never written.
    pub(super) fn without_outdated_figures(&self, row: &Entry, version: u64) -> Option<Entry> {
        if !self.may_have_old_figures(row) || row.exported_version >= Some(version) {
            return None;
        }
        Some(Entry {
            value: self.without_computed(&row.key, row.value.clone(), &[]),
            ..row.clone()
        })
    }

    /// Removes the computed fields that a row has not `changed`, because their inputs may have.
    /// Those that name readers stay, so that the write is refused if it would get other readers.
    pub(super) fn without_computed(
        &self,
        key: &[u8],
        merged: Vec<u8>,
        changed: &[String],
    ) -> Vec<u8> {
        let (Some(space), Some(mut fields)) = (self.derived_space(key), fields_of(&merged)) else {
            return merged;
        };

        fields.retain(|name, _| {
            let mut groups = space.groups.iter();
            !space.field(name).is_some_and(Field::is_computed)
                || changed.contains(name)
                || groups.any(|group| group.reader_fields.contains(name))
        });
        to_json(&fields)
    }

    pub(super) fn derived_space(&self, key: &[u8]) -> Option<&Space> {
        let space = self.space_of(key);
        space.filter(|space| space.has_derived_fields())
    }
}

impl Series {
    /// Returns a proposed record that may have the values of `row`.
    fn proposal_of(&self, space: &Space, row: &[u8]) -> Option<&Proposed> {
        let is_same = |value: &Bytes| is_same_value(&filled_from(space, row, value), value);
        let mut alike = self.proposed.get(&fingerprint(space, row))?.iter();
        alike.find(|record| record.value.as_ref().is_none_or(is_same))
    }

    /// Removes the first record that has the values of `row`, and returns it. A field that we
    /// cannot read may have had any value, for example before it was erased.
    fn claim(&mut self, space: &Space, row: &[u8]) -> Option<entries::Entry> {
        let is_same = |record: &entries::Entry| {
            let (Content::Value(value), Some(mut stated)) = (&record.content, fields_of(row))
            else {
                return false;
            };
            for hidden in &record.hidden_fields {
                stated.remove(&hidden.name);
            }
            is_same_value(&filled_from(space, &to_json(&stated), value), value)
        };

        let alike = self.unclaimed.get_mut(&fingerprint(space, row))?;
        let index = alike.iter().position(is_same)?;
        alike.remove(index)
    }
}

fn filled_from(space: &Space, row: &[u8], record: &[u8]) -> Vec<u8> {
    let Some(mut fields) = fields_of(row) else {
        return row.to_vec();
    };

    for (name, value) in fields_of(record).unwrap_or_default() {
        if space
            .field(&name)
            .is_some_and(|field| field.derivation.is_some())
        {
            fields.entry(name).or_insert(value);
        }
    }
    to_json(&fields)
}

/// Returns bytes that a row shares with its record, whatever was filled in or cannot be read.
fn fingerprint(space: &Space, value: &[u8]) -> Vec<u8> {
    let is_stated = |field: &Field| field.derivation.is_none() && !field.is_private();
    let mut fields = fields_of(value).unwrap_or_default();
    fields.retain(|name, _| space.field(name).is_some_and(is_stated));
    comparable(&to_json(&fields)).unwrap_or_default()
}

/// Splits `key` before the digits at its end.
fn split_number(key: &Bytes) -> Option<(Bytes, u64)> {
    let digits = key.iter().rev().take_while(|byte| byte.is_ascii_digit());
    let start = key.len() - digits.count();
    let number = str::from_utf8(&key[start..]).ok()?.parse().ok()?;
    Some((key.slice(..start), number))
}
