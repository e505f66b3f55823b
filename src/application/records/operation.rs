//! What `records` does beyond `kv`: its operations, their one encoding, and the codes of refusals.
//!
//! Source: `docs/reference/records.md`. In: bytes. Out: [`Operation`]s, and back.
//! Holds: one operation has one encoding; what decodes is within every bound.
//! Elsewhere: put, get, delete and compare-and-set (`kv`), what operations do (`execute`).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::super::kv;
use super::super::map::{KEY, VALUE};
use super::super::read::{Bound, Cursor};
use super::form::{FormError, copy, demand, read_some, unknown, write_some};
use super::space::{Mode, Rules, Who};

/// The first byte of the first operation here; those of `kv` are below.
const TRANSACT: u8 = 0x10;
const CREATE_SPACE: u8 = 0x11;
const CHANGE_SPACE: u8 = 0x12;
const FORGET: u8 = 0x13;
const REMOVE_SPACE: u8 = 0x14;

const PREFIX: Bound = Bound {
    field: "prefix",
    ..KEY
};

/// One act on the records, beside those of [`kv::Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Several changes, all or none.
    Transact(Transaction),
    /// Makes a space of a prefix that has no entries; the signer, a member or its client, owns it.
    CreateSpace(Bytes, Rules),
    /// Changes the space of a prefix: by its owner, or where that loosens it, by a vote.
    ChangeSpace(Bytes, SpaceChange),
    /// Has every value erased that a key of a forgettable space has held so far; by its owner.
    Forget(Bytes),
    /// Ends the space of a prefix: by its owner while nothing was written there, else by a vote,
    /// which leaves its entries open to everybody. A forgettable one with entries stays.
    RemoveSpace(Bytes),
}

/// Changes that happen together, if all conditions hold and the signer may make each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// What must stand under these keys before.
    pub conditions: Vec<(Bytes, Condition)>,
    /// The new value of each key, which stands here once; none deletes it.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}

/// What must stand under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// Nothing.
    Absent,
    /// This value.
    Value(Bytes),
    /// The version of this number, a deletion too; 0 for a key that has none.
    Version(u64),
}

/// What becomes otherwise in a space; the default is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceChange {
    /// Who owns it from now on.
    pub owner: Option<Who>,
    /// Who may write from now on.
    pub add_writers: BTreeSet<Who>,
    /// Who may not any more.
    pub remove_writers: BTreeSet<Who>,
    /// What may become of entries.
    pub mode: Option<Mode>,
    /// See [`Keep`](super::Keep).
    pub keep_versions: Option<u32>,
    /// See [`Keep`](super::Keep).
    pub keep_seconds: Option<u32>,
}

impl Transaction {
    /// The same, which also sets `key` to `value`.
    pub fn put(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.changes.push((key.into(), Some(value.into())));
        self
    }

    /// The same, which also deletes `key`.
    pub fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.changes.push((key.into(), None));
        self
    }

    /// The same, but only if `condition` holds of `key`.
    pub fn only_if(mut self, key: impl Into<Bytes>, condition: Condition) -> Self {
        self.conditions.push((key.into(), condition));
        self
    }

    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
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

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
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
        for _ in 0..cursor.u16()? {
            let key = copy(cursor, KEY)?;
            let value = read_some(cursor, |cursor| copy(cursor, VALUE))?;
            transaction.changes.push((key, value));
        }
        transaction.check_keys().map(|()| transaction)
    }

    fn check_keys(&self) -> Result<(), FormError> {
        let mut keys = BTreeSet::new();
        let is_each_once = self.changes.iter().all(|(key, _)| keys.insert(key));
        demand(is_each_once, "the transaction changes a key twice")
    }
}

impl SpaceChange {
    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        write_some(self.owner.as_ref(), out, Who::write)?;
        Who::write_all(&self.add_writers, out)?;
        Who::write_all(&self.remove_writers, out)?;
        out.push(self.mode.is_some().into());
        out.extend(self.mode.map(|mode| mode as u8));
        for bound in [self.keep_versions, self.keep_seconds] {
            out.push(bound.is_some().into());
            out.extend(bound.into_iter().flat_map(u32::to_le_bytes));
        }
        Ok(())
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            owner: read_some(cursor, Who::read)?,
            add_writers: Who::read_all(cursor)?,
            remove_writers: Who::read_all(cursor)?,
            mode: read_some(cursor, Mode::read)?,
            keep_versions: read_some(cursor, Cursor::u32)?,
            keep_seconds: read_some(cursor, Cursor::u32)?,
        })
    }
}

impl Operation {
    /// Whether `bytes` are meant as one of these, and not as one of `kv`.
    pub(super) fn is_meant(bytes: &[u8]) -> bool {
        bytes.first() >= Some(&TRANSACT)
    }

    /// The keys or the prefix that it changes.
    pub fn keys(&self) -> Vec<Bytes> {
        match self {
            Self::Transact(all) => all.changes.iter().map(|(key, _)| key.clone()).collect(),
            Self::CreateSpace(key, _)
            | Self::ChangeSpace(key, _)
            | Self::Forget(key)
            | Self::RemoveSpace(key) => {
                vec![key.clone()]
            }
        }
    }

    /// Its encoding.
    ///
    /// Errors: [`FormError`] where a field is out of its bound, or a key changes twice.
    pub fn to_bytes(&self) -> Result<Vec<u8>, FormError> {
        let mut out = Vec::new();
        match self {
            Self::Transact(transaction) => {
                out.push(TRANSACT);
                transaction.write(&mut out)?;
            }
            Self::CreateSpace(prefix, rules) => {
                out.push(CREATE_SPACE);
                PREFIX.write(prefix, &mut out)?;
                rules.write(&mut out)?;
            }
            Self::ChangeSpace(prefix, change) => {
                out.push(CHANGE_SPACE);
                PREFIX.write(prefix, &mut out)?;
                change.write(&mut out)?;
            }
            Self::RemoveSpace(prefix) => {
                out.push(REMOVE_SPACE);
                PREFIX.write(prefix, &mut out)?;
            }
            Self::Forget(key) => {
                out.push(FORGET);
                KEY.write(key, &mut out)?;
            }
        }
        Ok(out)
    }

    /// Reads what [`Operation::to_bytes`] wrote.
    ///
    /// Errors: [`FormError`] for everything else.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut Cursor(bytes);
        let operation = match cursor.u8()? {
            TRANSACT => Self::Transact(Transaction::read(cursor)?),
            CREATE_SPACE => Self::CreateSpace(copy(cursor, PREFIX)?, Rules::read(cursor)?),
            CHANGE_SPACE => Self::ChangeSpace(copy(cursor, PREFIX)?, SpaceChange::read(cursor)?),
            REMOVE_SPACE => Self::RemoveSpace(copy(cursor, PREFIX)?),
            FORGET => Self::Forget(copy(cursor, KEY)?),
            value => return Err(unknown("operation", value).into()),
        };
        Cursor(cursor.0).end()?;
        Ok(operation)
    }
}

fn write_count(count: usize, out: &mut Vec<u8>) -> Result<(), FormError> {
    let rule = FormError::Rule("a transaction has at most 65,535 conditions, and as many changes");
    out.extend_from_slice(&u16::try_from(count).or(Err(rule))?.to_le_bytes());
    Ok(())
}

/// Why an operation changed nothing, beside the codes of [`kv::Code`]. The bytes of its outcome
/// say it in words, with the space and its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
#[non_exhaustive]
pub enum Code {
    /// The signer lacks the right.
    Denied = 6,
    /// The entry stays as it is, or may only grow.
    Fixed = 7,
    /// A condition of a transaction does not hold.
    Unmet = 8,
    /// The prefix overlaps a space, or has entries.
    Occupied = 9,
    /// The change loosens the rules: the members have to vote on it.
    NeedsVote = 10,
    /// Nobody could write or own, a name is no member's, or the rules contradict each other.
    BadRules = 11,
    /// No space has this prefix, or the key is in no forgettable one.
    NoSpace = 12,
    /// A forgettable space takes salted digests alone.
    Forgettable = 13,
}

const CODES: [(Code, &str); 8] = [
    (Code::Denied, "denied"),
    (Code::Fixed, "fixed"),
    (Code::Unmet, "unmet"),
    (Code::Occupied, "occupied"),
    (Code::NeedsVote, "needs_vote"),
    (Code::BadRules, "bad_rules"),
    (Code::NoSpace, "no_space"),
    (Code::Forgettable, "forgettable"),
];

impl TryFrom<u16> for Code {
    type Error = u16;
    fn try_from(code: u16) -> Result<Self, u16> {
        let found = CODES.iter().find(|(known, _)| *known as u16 == code);
        found.map(|(known, _)| *known).ok_or(code)
    }
}

/// The word for the code of a result of `records`, in snake case; those of `kv` are among them.
pub fn code_name(code: u16) -> Option<&'static str> {
    let found = CODES.iter().find(|(known, _)| *known as u16 == code);
    let of_kv = || kv::Code::try_from(code).ok().map(kv::Code::name);
    found.map(|(_, name)| *name).or_else(of_kv)
}
