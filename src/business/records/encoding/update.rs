//! Updates, which set some fields of many JSON records atomically, and their canonical encoding.
//!
//! The keys of a set are sorted, and each one omits the bytes that it shares with the previous one.
//! Thousands of them therefore fit into one operation. The encoding is specified in
//! `docs/reference/records.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::map::KEY;
use consortium_application::read::{Bound, Cursor, check_end, cursor_over};

use super::fields::{FieldError, Patch};
use super::form::{FormError, require};
use super::transaction::Transaction;

/// The maximum number of records whose fields one update sets.
pub const UPDATE_RECORDS_MAX: usize = 8192;
/// The maximum number of ordinary conditions and changes in an update, as in an agreement.
const ORDINARY_KEYS_MAX: usize = 256;
/// The maximum length of all the records' keys together, which bounds the work of decoding them.
const KEYS_BYTES_MAX: usize = 1 << 20;

/// The byte that precedes each new value in a result. JSON text cannot contain it.
pub(crate) const SEPARATOR: u8 = 0x1e;

/// An encoded update leaves room for the other fields of a proposal in an operation of 128 KiB.
const UPDATE: Bound = Bound {
    field: "the update",
    min: 1,
    max: 127 << 10,
};
const FIELDS: Bound = Bound {
    field: "the fields",
    min: 2,
    max: 64 << 10,
};

/// The only key that the placeholder of an update changes. Older clients show it to their users.
const PLACEHOLDER_KEY: &str = "_update/upgrade-the-client-to-read-it";

/// New values for some top-level fields of one or more records, which are JSON objects.
///
/// ```text
/// FieldSet::new(packs, r#"{"holder":"haulier"}"#).only_if(r#"{"holder":"maker"}"#)
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FieldSet {
    /// The keys of the records, which must all exist.
    pub keys: BTreeSet<Bytes>,
    /// A JSON object with the fields to replace or add. Values are copied as they are written.
    pub fields: String,
    /// A JSON object with the values that fields must have before. They cannot be arrays or
    /// objects. Numbers are compared as they are written, and a missing field counts as `null`.
    pub expected: String,
}

/// A transaction that also sets fields of records. It requires format 5.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// The ordinary conditions and changes, of which there can be 256.
    pub transaction: Transaction,
    /// The fields to set. There must be at least one set, and no key may be changed twice.
    pub sets: Vec<FieldSet>,
}

impl FieldSet {
    /// Describes setting the `fields`, a JSON object, in each of the records at `keys`.
    pub fn new(keys: impl IntoIterator<Item: Into<Bytes>>, fields: impl Into<String>) -> Self {
        Self {
            keys: keys.into_iter().map(Into::into).collect(),
            fields: fields.into(),
            expected: "{}".to_owned(),
        }
    }

    /// Requires each record to have the field values in the JSON object `expected`.
    #[must_use]
    pub fn only_if(self, expected: impl Into<String>) -> Self {
        let expected = expected.into();
        Self { expected, ..self }
    }

    /// Returns `record` with the fields set, exactly as the members would compute it.
    ///
    /// # Errors
    ///
    /// Returns [`FieldError`] if the record is absent, is not an object or has unexpected values.
    pub fn apply(&self, record: Option<&[u8]>) -> Result<Bytes, FieldError> {
        let patch = self.patch()?;
        let mut changed = Vec::new();
        patch.apply(record.ok_or(FieldError::Absent)?, &mut changed)?;
        Ok(changed.into())
    }

    pub(crate) fn patch(&self) -> Result<Patch<'_>, FormError> {
        Patch::new(&self.fields, &self.expected)
    }

    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        FIELDS.write(self.fields.as_bytes(), out)?;
        FIELDS.write(self.expected.as_bytes(), out)?;
        out.extend_from_slice(&(self.keys.len() as u16).to_le_bytes());

        let mut previous: &[u8] = &[];
        for key in &self.keys {
            KEY.check(key.len())?;
            let shared = shared_bytes(previous, key);
            let rest = &key[usize::from(shared)..];
            out.push(shared);
            out.extend_from_slice(&(rest.len() as u16).to_le_bytes());
            out.extend_from_slice(rest);
            previous = key;
        }
        Ok(())
    }

    /// Reads a set that has at most `records_max` keys.
    fn read(cursor: &mut Cursor<'_>, records_max: usize) -> Result<Self, FormError> {
        let fields = read_text(cursor)?;
        let expected = read_text(cursor)?;
        let count = usize::from(cursor.u16()?);
        require(count <= records_max, TOO_MANY_RECORDS)?;

        // The keys share one buffer, instead of needing an allocation each.
        let mut buffer = Vec::new();
        let mut ranges = Vec::new();
        let mut previous = 0..0;
        for _ in 0..count {
            let shared = cursor.u8()?;
            let rest_bytes = cursor.u16()?;
            let rest = cursor.take(rest_bytes.into())?;
            require(usize::from(shared) <= previous.len(), NOT_CANONICAL)?;

            let start = buffer.len();
            buffer.extend_from_within(previous.start..previous.start + usize::from(shared));
            buffer.extend_from_slice(rest);
            let key = &buffer[start..];
            KEY.check(key.len())?;

            let before = &buffer[previous];
            require(before < key, NOT_CANONICAL)?;
            require(shared_bytes(before, key) == shared, NOT_CANONICAL)?;
            previous = start..buffer.len();
            ranges.push(previous.clone());
        }

        let buffer = Bytes::from(buffer);
        let keys = ranges.into_iter().map(|range| buffer.slice(range));
        Ok(Self {
            keys: keys.collect(),
            fields,
            expected,
        })
    }
}

const TOO_MANY_RECORDS: &str = "an update can set the fields of at most 8,192 records";
const NOT_CANONICAL: &str = "the keys of a set must be sorted, and must omit all shared bytes";

/// Returns how many bytes at the start of `key` the encoding takes from `previous`.
fn shared_bytes(previous: &[u8], key: &[u8]) -> u8 {
    let pairs = previous.iter().zip(key).take(u8::MAX.into());
    pairs.take_while(|(one, other)| one == other).count() as u8
}

fn read_text(cursor: &mut Cursor<'_>) -> Result<String, FormError> {
    let text = str::from_utf8(FIELDS.read(cursor)?);
    Ok(text
        .or(Err(FormError::Rule("fields must be UTF-8")))?
        .into())
}

impl From<Transaction> for Update {
    fn from(transaction: Transaction) -> Self {
        Self::new(transaction, Vec::new())
    }
}

impl From<FieldSet> for Update {
    fn from(set: FieldSet) -> Self {
        Self::new(Transaction::default(), vec![set])
    }
}

impl Update {
    /// Describes an update that applies `transaction` and all `sets`, or none of them.
    pub fn new(transaction: Transaction, sets: Vec<FieldSet>) -> Self {
        Self { transaction, sets }
    }

    /// Returns the keys of the records whose fields are set, in the order of the result's values.
    pub fn records(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.sets.iter().flat_map(|set| &set.keys)
    }

    /// Returns the ordinary transaction to which the update came, given the `result` of the
    /// operation that executed it. Returns `None` unless the result has all the new values.
    pub fn resolve(&self, result: &[u8]) -> Option<Transaction> {
        let result = Bytes::copy_from_slice(result);
        let mut values = result.split(|byte| *byte == SEPARATOR).skip(1);

        let mut resolved = self.transaction.clone().numbered(&result)?;
        for key in self.records() {
            resolved = resolved.put(key.clone(), result.slice_ref(values.next()?));
        }

        // A member truncates the results that it remembers, which can cut the last value.
        let (_, last) = resolved.changes.last()?;
        super::fields::fields_of(last.as_deref()?)?;
        values.next().is_none().then_some(resolved)
    }

    /// Returns the part of an operation's `result` that precedes the new values of an update.
    pub fn without_values(result: &[u8]) -> &[u8] {
        let mut parts = result.split(|byte| *byte == SEPARATOR);
        parts.next().unwrap_or_default()
    }

    /// Returns a transaction that names the same keys, in which each record is replaced by the
    /// fields to set. It serves the checks that concern keys, and must never be executed or shown.
    pub fn outline(&self) -> Transaction {
        let mut outline = self.transaction.clone();
        for set in &self.sets {
            let fields = Bytes::copy_from_slice(set.fields.as_bytes());
            let puts = set
                .keys
                .iter()
                .map(|key| (key.clone(), Some(fields.clone())));
            outline.changes.extend(puts);
        }
        outline
    }

    /// Returns the transaction that stands for the update in the row of its agreement. It has the
    /// title and the number of changes.
    pub(crate) fn placeholder(&self) -> Transaction {
        let count = self.transaction.changes.len() + self.records().count();
        let placeholder = Transaction::default().put(PLACEHOLDER_KEY, count.to_string());
        match self.transaction.title() {
            Some(title) => placeholder.with_title_condition(title),
            None => placeholder,
        }
    }

    fn check(&self) -> Result<(), FormError> {
        let ordinary = &self.transaction;
        require(
            ordinary.conditions.len() + ordinary.changes.len() <= ORDINARY_KEYS_MAX,
            "an update can have at most 256 ordinary conditions and changes",
        )?;

        let has_keys = !self.sets.is_empty() && self.sets.iter().all(|set| !set.keys.is_empty());
        require(has_keys, "an update needs a set, and each set needs a key")?;
        require(
            self.records().count() <= UPDATE_RECORDS_MAX,
            TOO_MANY_RECORDS,
        )?;
        require(
            self.records().map(Bytes::len).sum::<usize>() <= KEYS_BYTES_MAX,
            "the keys of an update can have at most 1 MiB together",
        )?;
        for set in &self.sets {
            set.patch()?;
        }

        let changed = ordinary.changed_keys();
        let mut keys = Vec::from_iter(self.records().chain(changed));
        keys.sort();
        let is_each_once = keys.is_sorted_by(|one, next| one < next);
        require(is_each_once, "the update changes a key twice")
    }

    /// Writes the update as a part.
    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        self.check()?;

        let mut body = Vec::new();
        self.transaction.write(&mut body)?;
        body.extend_from_slice(&(self.sets.len() as u16).to_le_bytes());
        for set in &self.sets {
            set.write(&mut body)?;
        }
        Ok(UPDATE.write(&body, out)?)
    }

    pub(crate) fn read(outer: &mut Cursor<'_>) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(UPDATE.read(outer)?);
        let mut update = Self::new(Transaction::read(cursor)?, Vec::new());

        let mut records_left = UPDATE_RECORDS_MAX;
        for _ in 0..cursor.u16()? {
            let set = FieldSet::read(cursor, records_left)?;
            records_left -= set.keys.len();
            update.sets.push(set);
        }

        check_end(cursor.rest())?;
        update.check()?;
        Ok(update)
    }
}

impl Transaction {
    /// Returns the number of changes of the update for which this may be the placeholder. Anybody
    /// can propose a transaction of this form, so only the update's own row is proof.
    pub(crate) fn placeholder_changes(&self) -> Option<usize> {
        match &self.changes[..] {
            [(key, Some(count))] if key == PLACEHOLDER_KEY => {
                let count: u16 = str::from_utf8(count).ok()?.parse().ok()?;
                Some(count.into())
            }
            _ => None,
        }
    }
}
