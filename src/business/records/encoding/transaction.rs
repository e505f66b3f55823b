//! Transactions, which change several keys atomically, and their canonical encoding.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::map::{KEY, VALUE};
use consortium_application::read::{Bound, Cursor, cursor_over, unknown};

use super::form::{FormError, copy, read_some, require, write_some};

/// The maximum total number of conditions and changes in one transaction, from format 3. The keys
/// that its rules read count too.
pub const KEYS_MAX: usize = 4096;

/// The lowest tag of a `records` operation. The tags of `kv` are all below it.
pub(crate) const TRANSACT: u8 = 0x10;

/// A set of changes that is applied atomically. It takes effect only if all its conditions hold and
/// the signer is allowed to make every change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The conditions on the state before the transaction, each with its key.
    pub conditions: Vec<(Bytes, Condition)>,
    /// The new value of each key, or `None` to delete it. A key may appear only once.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}

/// A condition on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The key has no value.
    Absent,
    /// The key has this value.
    Value(Bytes),
    /// The key's newest version has this number. A deletion also counts as a version. Use 0 for a
    /// key without any version.
    Version(u64),
}

impl Transaction {
    /// Adds a change that sets `key` to `value`.
    pub fn put(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.changes.push((key.into(), Some(value.into())));
        self
    }

    /// Adds a change that deletes `key`.
    pub fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.changes.push((key.into(), None));
        self
    }

    /// Adds a condition on `key`.
    pub fn only_if(mut self, key: impl Into<Bytes>, condition: Condition) -> Self {
        self.conditions.push((key.into(), condition));
        self
    }

    /// Returns the keys of the changes, in their order.
    pub fn changed_keys(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.changes.iter().map(|(key, _)| key)
    }

    /// Returns the keys of the conditions, and then those of the changes. A key can appear twice.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let conditions = self.conditions.iter().map(|(key, _)| key);
        conditions.chain(self.changed_keys())
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        write_count(self.conditions.len(), out)?;
        for (key, condition) in &self.conditions {
            KEY.write(key, out)?;
            match condition {
                Condition::Absent => out.push(0),
                Condition::Value(value) => {
                    out.push(1);
                    VALUE.write(value, out)?;
                }
                Condition::Version(number) => {
                    out.push(2);
                    out.extend_from_slice(&number.to_le_bytes());
                }
            }
        }

        write_count(self.changes.len(), out)?;
        for (key, value) in &self.changes {
            KEY.write(key, out)?;
            write_some(value.as_ref(), out, |value, out| VALUE.write(value, out))?;
        }

        self.check_keys()
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let mut transaction = Self::default();
        for _ in 0..cursor.u16()? {
            let key = copy(cursor, KEY)?;
            let condition = match cursor.u8()? {
                0 => Condition::Absent,
                1 => Condition::Value(copy(cursor, VALUE)?),
                2 => Condition::Version(cursor.u64()?),
                value => return Err(unknown("condition", value).into()),
            };
            transaction.conditions.push((key, condition));
        }

        // The changes share one copy of the input, instead of needing two allocations each.
        let count = cursor.u16()?;
        let length = cursor.rest().len();
        let shared = Bytes::copy_from_slice(cursor.rest());
        let field = |cursor: &mut Cursor<'_>, bound: Bound| {
            let field_bytes = bound.read(cursor)?.len();
            let end = length - cursor.rest().len();
            Ok::<_, FormError>(shared.slice(end - field_bytes..end))
        };

        for _ in 0..count {
            let key = field(cursor, KEY)?;
            let value = read_some(cursor, |cursor| field(cursor, VALUE))?;
            transaction.changes.push((key, value));
        }

        transaction.check_keys()?;
        Ok(transaction)
    }

    fn check_keys(&self) -> Result<(), FormError> {
        let mut keys = BTreeSet::new();
        let is_ascending = self.changes.is_sorted_by(|(one, _), (next, _)| one < next);
        let is_each_once = is_ascending || self.changes.iter().all(|(key, _)| keys.insert(key));
        require(is_each_once, "the transaction changes a key twice")
    }

    /// Returns whether `bytes` starts like a transaction with at least one condition.
    pub(crate) fn has_conditions(bytes: &[u8]) -> bool {
        matches!(bytes, [TRANSACT, low, high, ..] if [*low, *high] != [0, 0])
    }

    /// Returns the number of conditions and changes, if `bytes` is a transaction. Unlike decoding
    /// it, this allocates nothing.
    pub(crate) fn count_keys(bytes: &[u8]) -> Option<usize> {
        let cursor = &mut cursor_over(bytes.strip_prefix(&[TRANSACT])?);
        let conditions = usize::from(cursor.u16().ok()?);
        if conditions > KEYS_MAX {
            return Some(conditions);
        }

        for _ in 0..conditions {
            read_condition_key(cursor)?;
        }
        Some(conditions + usize::from(cursor.u16().ok()?))
    }

    /// Passes the keys of the changes and then those of the conditions to `visit`, which is the
    /// order in which they are looked up. Returns `None` at the first sign that `bytes` is not a
    /// transaction.
    pub(crate) fn visit_keys(bytes: &[u8], mut visit: impl FnMut(&[u8])) -> Option<()> {
        let cursor = &mut cursor_over(bytes.strip_prefix(&[TRANSACT])?);
        let count = cursor.u16().ok()?;
        let conditions = &mut cursor_over(cursor.rest());
        for _ in 0..count {
            read_condition_key(cursor)?;
        }

        for _ in 0..cursor.u16().ok()? {
            visit(KEY.read(cursor).ok()?);
            read_some(cursor, |cursor| VALUE.read(cursor)).ok()?;
        }

        for _ in 0..count {
            visit(read_condition_key(conditions)?);
        }
        Some(())
    }
}

/// Skips a condition without checking its kind, and returns its key.
fn read_condition_key<'a>(cursor: &mut Cursor<'a>) -> Option<&'a [u8]> {
    let key = KEY.read(cursor).ok()?;
    match cursor.u8().ok()? {
        1 => VALUE.read(cursor).ok()?,
        2 => cursor.take(size_of::<u64>()).ok()?,
        _ => &[],
    };
    Some(key)
}

fn write_count(count: usize, out: &mut Vec<u8>) -> Result<(), FormError> {
    let rule =
        FormError::Rule("a transaction can have at most 65,535 conditions and 65,535 changes");
    out.extend_from_slice(&u16::try_from(count).or(Err(rule))?.to_le_bytes());
    Ok(())
}
